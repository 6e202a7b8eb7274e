//! Stand-ins for systems without BPF: starting a capture fails.

use std::path::Path;

use super::{Losses, Options};
use crate::error::TraceError;
use crate::tcp::{Role, Segment};

const NO_BPF: &str = "ringfort-trace needs Linux 5.8 or newer: it captures packets with BPF";

/// Cannot be constructed.
pub enum Capture {}

/// Cannot be constructed.
pub enum Heat {}

impl Heat {
    /// Always fails.
    pub fn start(_: Option<&Path>) -> Result<Heat, TraceError> {
        Err(TraceError::Unsupported(NO_BPF.into()))
    }

    /// See `heat.rs`.
    pub fn add_port(&mut self, _: u16) -> Result<(), TraceError> {
        match *self {}
    }

    /// See `heat.rs`.
    pub fn read(&self) -> Vec<u64> {
        match *self {}
    }
}

impl Capture {
    /// Always fails.
    pub fn start(_: &Options) -> Result<Capture, TraceError> {
        Err(TraceError::Unsupported(NO_BPF.into()))
    }

    /// See `kernel.rs`.
    pub fn set_role(&mut self, _: u16, _: Role) -> Result<(), TraceError> {
        match *self {}
    }

    /// See `kernel.rs`.
    pub fn stop(&mut self) {
        match *self {}
    }

    /// See `kernel.rs`.
    pub fn read(&mut self, _: usize, _: &mut dyn FnMut(&Segment<'_>)) -> usize {
        match *self {}
    }

    /// See `kernel.rs`.
    pub fn now_ns() -> u64 {
        0
    }

    /// See `kernel.rs`.
    pub fn losses(&self) -> Losses {
        match *self {}
    }
}
