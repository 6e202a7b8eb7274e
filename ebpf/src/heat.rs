//! `--heat`: prints the hottest slots, as counted in the kernel.

use std::io::{IsTerminal, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Map, json};

use crate::capture::Heat;
use crate::cli::Cli;
use crate::client::SLOTS;
use crate::error::TraceError;
use crate::names::Replica;
use crate::output;
use crate::session::{cluster, traced_cgroup};

/// Time between two tables, and between two checks whether to stop.
const TABLE: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// Counts until it is stopped.
pub fn run(cli: &Cli, stop: &AtomicBool) -> Result<(), TraceError> {
    let mut heat = Heat::start(traced_cgroup(cli)?.as_deref())?;
    let (replicas, updates) = cluster(cli)?;
    for port in &cli.ports {
        heat.add_port(*port)?;
    }
    add_ports(&mut heat, &replicas)?;
    eprintln!("tracing how often each slot is accessed");
    let started = Instant::now();
    let (mut last_counts, mut last) = (vec![0; SLOTS as usize], started);
    let mut total: u64 = 0;
    let mut stopping = false;
    while !stopping {
        let ended = cli.duration.is_some_and(|ns| started.elapsed() >= Duration::from_nanos(ns));
        stopping = ended || stop.load(Ordering::Relaxed);
        if !stopping && last.elapsed() < TABLE {
            std::thread::sleep(POLL);
            continue;
        }
        if let Some(replicas) = updates.as_ref().and_then(|updates| updates.try_iter().last()) {
            add_ports(&mut heat, &replicas)?;
        }
        let now = heat.read();
        let new: Vec<u64> =
            now.iter().zip(&last_counts).map(|(now, before)| now - before).collect();
        total += new.iter().sum::<u64>();
        let seconds = last.elapsed().as_secs_f64();
        (last_counts, last) = (now, Instant::now());
        if print(cli, &new, seconds).is_err() {
            break;
        }
    }
    eprintln!("{total} commands on slots in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

fn add_ports(heat: &mut Heat, replicas: &[Replica]) -> Result<(), TraceError> {
    let mut ports = replicas.iter().flat_map(|replica| &replica.client);
    ports.try_for_each(|address| heat.add_port(address.port()))
}

fn print(cli: &Cli, counts: &[u64], seconds: f64) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    if cli.view.json {
        let hot = counts.iter().enumerate().filter(|(_, count)| **count > 0);
        let slots: Map<_, _> = hot.map(|(slot, n)| (slot.to_string(), (*n).into())).collect();
        return writeln!(out, "{}", json!({ "kind": "heat", "seconds": seconds, "slots": slots }));
    }
    // On a terminal, the new table replaces the old one.
    let clear = if out.is_terminal() { "\x1b[2J\x1b[H" } else { "" };
    writeln!(out, "{clear}{}", output::slots(counts, seconds))
}
