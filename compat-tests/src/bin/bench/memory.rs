//! Resident memory of an empty node, and of one with a million small keys.

use compat_tests::process::Process;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::cpu_time::read;
use crate::keys;
use crate::rivals::Rivals;
use crate::server::{Server, WITHOUT_FSYNC};

const KEYS: usize = 1_000_000;
const VALUE_BYTES: usize = 32;
const MIB: f64 = (1 << 20) as f64;

/// Starts new servers in each round.
pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut rivals = Rivals::new(rounds)?;
    let table = "Resident memory, less is better";
    let rounds: Vec<[Sample; 3]> = rivals.interleave(table, |side| {
        let server = Server::start(side, WITHOUT_FSYNC);
        let before = server.process().resident_bytes();
        keys::fill(server.port(), KEYS, VALUE_BYTES)?;
        let grown = grown(server.process(), before);
        Ok(Sample::from([
            (Measure::ResidentMib, (before as f64 + grown) / MIB),
            (Measure::BytesPerKey, grown / KEYS as f64),
            (Measure::EmptyMib, before as f64 / MIB),
        ]))
    })?;
    for (row, measure) in [
        ("MiB with a million keys (16-byte names, 32-byte values)", Measure::ResidentMib),
        ("bytes per key", Measure::BytesPerKey),
        ("MiB of an empty node", Measure::EmptyMib),
    ] {
        let only = |sample: &Sample| Sample::from([(measure, sample[&measure])]);
        let rounds: Vec<_> = rounds.iter().map(|round| round.each_ref().map(only)).collect();
        rivals.add(&format!("{table}: {row}"), &[(Measure::ResidentMib, 1.0)], &rounds);
    }
    Ok(rivals.cases)
}

/// How much a process' memory has grown since it was `before`.
pub(crate) fn grown(process: &Process, before: u64) -> f64 {
    process.resident_bytes().saturating_sub(before) as f64
}

/// Makes [`peak_bytes`] start anew.
pub(crate) fn reset_peak(id: u32) -> BenchResult {
    let path = format!("/proc/{id}/clear_refs");
    std::fs::write(&path, "5").map_err(|error| format!("{path}: {error}"))
}

/// The peak memory of a process since its start, or since [`reset_peak`].
pub(crate) fn peak_bytes(id: u32) -> BenchResult<u64> {
    let path = format!("/proc/{id}/status");
    let status = read(&path)?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib: Option<u64> = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kib.map(|kib| kib * 1024).ok_or(format!("{path}: no VmHWM"))
}
