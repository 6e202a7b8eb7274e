//! `ringfort start`, and the commands of `ringfort admin` for its machines.

mod changes;
mod queue;
mod refusals;
mod story;

use serde_json::Value;

/// The number of entries in a list of each machine, as `shards` or `leads`.
fn counts(machines: &[Value], list: &str) -> Vec<usize> {
    machines.iter().map(|machine| machine[list].as_array().map_or(0, Vec::len)).collect()
}
