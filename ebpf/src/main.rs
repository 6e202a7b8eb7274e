//! `ringfort-trace`: shows RESP and gRPC as they cross the wire.
//!
//! A program in the kernel (`bpf/capture.c`) copies the TCP segments of the nodes' ports. Everything else
//! happens here, in layers without I/O: `tcp` reassembles streams, `client` pairs commands with replies,
//! `http2` and `grpc` read the messages between nodes, and `wire` holds all connections and produces events.
//! `session` is the loop that prints them.
//!
//! Each layer can start in the middle of a stream, and counts what it could not decode. `writes` finds the same command
//! in all places, for `follow` and `check`. `bpf/heat.c` copies nothing, and counts commands by slot. Decision 0010 has
//! the reasons.

// In a binary, `pub` only means that other modules use an item.
#![allow(unreachable_pub)]

mod capture;
mod check;
mod cli;
mod client;
mod error;
mod filter;
mod fingerprint;
mod follow;
#[cfg(test)]
mod fuzzed;
mod grpc;
mod heat;
mod http2;
mod names;
mod otlp;
mod output;
mod pcap;
mod pods;
mod redirects;
mod session;
mod tcp;
mod top;
mod topology;
mod wire;
mod writes;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::TraceError;

fn main() -> ExitCode {
    let cli = cli::Cli::parse();
    let stop = Arc::new(AtomicBool::new(false));
    let caught = stop_at_signals(&stop)
        .map_err(|error| TraceError::Io("cannot catch signals".into(), error));
    match caught.and_then(|()| session::run(&cli, &stop)) {
        Ok(false) => ExitCode::SUCCESS,
        Ok(true) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Ctrl-C and SIGTERM end the trace, not the process, which still prints its summary. That holds once this returns,
/// however late the new thread runs.
fn stop_at_signals(stop: &Arc<AtomicBool>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listen = |kind| runtime.block_on(async { signal(kind) });
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let stop = Arc::clone(stop);
    let waiting = async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        stop.store(true, Ordering::Relaxed);
    };
    std::thread::spawn(move || runtime.block_on(waiting));
    Ok(())
}
