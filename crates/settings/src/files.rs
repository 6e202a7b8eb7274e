//! Raises the process' limit of open files for the configured number of clients, or lowers that
//! number.
//!
//! Each client takes one file descriptor. The log needs one for each new segment, and a node that
//! cannot write its log stops. Therefore some descriptors are always reserved.

use super::Settings;
use super::table::Id;
use super::value::Value;
use crate::InvalidValue;

/// File descriptors reserved for other purposes: a standalone node uses about 100, mostly for
/// checkpoints; each other node adds a few, and HTTP up to 512.
const RESERVED_MAX: u64 = 1_000;

/// The reserve where the system's limit is low: enough for a small cluster.
const RESERVED_MIN: u64 = 256;

/// Called before the node starts: raises the limit of open files for `maxclients`, or lowers
/// `maxclients` to what the system allows.
pub fn adjust_open_files_limit(settings: &Settings) {
    let wanted = settings.maxclients();
    let servable = servable(wanted);
    if servable < wanted {
        tracing::warn!(
            "maxclients is lowered from {wanted} to {servable}: the limit of open files (`ulimit \
             -Hn`) is too low"
        );
        settings.store(Id::Maxclients.row(), Value::Number(servable));
    }
}

/// How many clients all `nodes` of a process can serve together, after raising the limit of open files for them.
pub fn clients_of_all(nodes: usize) -> usize {
    /// Listeners, the log, checkpoints, and the connections of `ringfort admin`.
    const RESERVED_BY_NODE: u64 = 32;
    /// Linux' usual ceiling.
    const FILES_MAX: u64 = 1 << 20;
    let files =
        raise_limit(FILES_MAX).saturating_sub(RESERVED_BY_NODE * nodes.saturating_sub(1) as u64);
    usize::try_from(clients_within(files, FILES_MAX)).unwrap_or(usize::MAX)
}

/// Checks a new value of CONFIG SET: fails with Redis' error if the system's limit of open files is
/// too low for that many clients.
pub(super) fn check_open_files(id: Id, value: Value) -> Result<Value, InvalidValue> {
    match value {
        Value::Number(wanted) if id == Id::Maxclients && servable(wanted) < wanted => {
            Err(InvalidValue(format!(
                "The operating system is not able to handle the specified number of clients, try with {}",
                servable(wanted)
            )))
        }
        value => Ok(value),
    }
}

/// Whether the system allows no more clients than `maxclients`, which may thus have been lowered.
pub(super) fn is_at_limit(settings: &Settings) -> bool {
    servable(settings.maxclients() + 1) <= settings.maxclients()
}

/// How many of `clients` can be served, after raising the limit of open files for them.
fn servable(clients: u64) -> u64 {
    clients_within(raise_limit(clients.saturating_add(RESERVED_MAX)), clients)
}

fn clients_within(files: u64, clients: u64) -> u64 {
    let reserved = (files / 4).clamp(RESERVED_MIN, RESERVED_MAX);
    clients.min(files.saturating_sub(reserved).max(1))
}

/// Raises the limit of open files towards `wanted`, as far as the system allows, and returns it.
#[cfg(unix)]
fn raise_limit(wanted: u64) -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let now = limit.current.unwrap_or(u64::MAX);
    let most = limit.maximum.unwrap_or(u64::MAX).min(wanted);
    if now >= most {
        return now;
    }
    let more = Rlimit { current: Some(most), ..limit };
    setrlimit(Resource::Nofile, more).map_or(now, |()| most)
}

/// Other systems have no such limit.
#[cfg(not(unix))]
fn raise_limit(wanted: u64) -> u64 {
    wanted
}

/// The limit of open files; `None`: there is no limit.
#[cfg(unix)]
pub fn limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

/// Other systems have no such limit.
#[cfg(not(unix))]
pub fn limit() -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use super::{RESERVED_MAX, clients_within};

    #[test]
    fn clients_leave_file_descriptors_for_the_log() {
        for clients in [1, 50, 2_000, 10_000] {
            assert_eq!(clients_within(clients + RESERVED_MAX, clients), clients);
        }
        assert_eq!(clients_within(1024, 10_000), 768);
        assert_eq!(clients_within(20_000, 50_000), 19_000);
        assert_eq!(clients_within(100, 10_000), 1);
    }
}
