//! What the tracer prints.

pub mod describe;
mod heat;
pub mod json;
pub mod text;
mod transaction;

pub use heat::slots;
pub use text::duration;
