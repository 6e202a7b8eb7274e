//! What the tests of several crates share. No program depends on it.

pub mod allocations;
pub mod fuzz;
pub mod ports;
mod random;

pub use random::Random;
