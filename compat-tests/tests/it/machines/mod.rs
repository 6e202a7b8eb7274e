//! `ringfort start`, and the commands of `ringfort admin` for its machines.

mod changes;
mod clients;
mod copies;
mod disks;
mod hosting;
mod outages;
mod queue;
mod refusals;
mod story;

use serde_json::Value;

/// The number of entries in a list of each machine, as `shards` or `leads`.
fn counts(machines: &[Value], list: &str) -> Vec<usize> {
    machines.iter().map(|machine| machine[list].as_array().map_or(0, Vec::len)).collect()
}

/// The folders of a machine whose names begin so.
fn folders(
    machines: &compat_tests::machines::Machines,
    host: usize,
    prefix: &str,
) -> Vec<std::path::PathBuf> {
    let all = std::fs::read_dir(machines.data_dir(host)).expect("it exists").flatten();
    all.filter(|one| one.file_name().to_string_lossy().starts_with(prefix))
        .map(|one| one.path())
        .collect()
}
