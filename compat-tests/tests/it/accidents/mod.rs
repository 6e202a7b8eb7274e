//! Ordinary accidents, and commands, that must cost a shard neither its data nor its service.

mod addresses;
mod clocks;
mod commands;
mod copies;
mod disk;
mod memory;
mod settings;
mod volumes;

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::resp::Value;
use compat_tests::{http, wait};

/// Longer than anything here takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// The reply to a command; `None` if the node does not answer.
fn try_call(port: u16, line: &str) -> Option<Value> {
    let words: Vec<&str> = line.split(' ').collect();
    Client::connect_within(port, Duration::from_secs(5)).ok()?.try_call(&words).ok()
}

/// Sends a command until the reply is no error, and returns it as text.
fn insist(port: u16, line: &str) -> String {
    wait::until(line, LIMIT, || try_call(port, line).filter(|reply| !reply.is_error())).text()
}

/// The value of a metric at the node with this client port.
fn metric(port: u16, name: &str) -> Option<f64> {
    let metrics = http::get(port, "/metrics")?;
    let line = metrics.lines().find(|line| line.starts_with(name))?;
    line.rsplit(' ').next()?.parse().ok()
}
