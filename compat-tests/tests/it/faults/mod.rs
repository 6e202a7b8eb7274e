//! Acknowledged writes survive crashes, offline nodes, partitions, power cuts, and full or corrupt disks.
//!
//! `cargo xtask faults` injects these faults for as long as you like; here each occurs once or twice.

mod absence;
mod crash;
mod disk;
mod hangups;
mod long_command;
mod refused_start;
mod strikes;
mod trials;

/// Number of clients of each load in these tests.
const CLIENTS: usize = 8;
