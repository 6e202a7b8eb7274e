//! The ports of a local cluster's nodes: whether they are free, and who uses them.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use base::Backoff;
use cluster::{HTTP_PORT_OFFSET, PEER_PORT_OFFSET};

use super::layout::{HOST, NodeLayout};

/// How long to wait for the nodes of a killed `ringfort up` to release their ports. The kernel kills
/// them at once, but a process with some GB of memory takes a second or two to end.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff between attempts, each of which searches all processes for the port.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(25);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(200);

/// The distances of a node's ports from its client port.
const OFFSETS: [u16; 3] = [0, PEER_PORT_OFFSET, HTTP_PORT_OFFSET];

/// Waits until the ports of all nodes are free. An error says what to do: stop the program that uses
/// the port, or else follow `or_else`.
pub(super) fn wait_until_free(
    nodes: impl IntoIterator<Item = NodeLayout>,
    or_else: &'static str,
) -> Result<(), PortError> {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    let deadline = Instant::now() + PREDECESSOR_TIMEOUT;
    for node in nodes {
        while let Err(conflict) = check(&node, or_else) {
            if !conflict.may_be_released() || Instant::now() >= deadline {
                return Err(conflict);
            }
            std::thread::sleep(backoff.next_delay());
        }
    }
    Ok(())
}

/// A port that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PortError {
    #[error(
        "port {port}, which node {node_id} needs, is in use{}: stop the program that uses it{or_else}",
        user.as_ref().map(|user| format!(" by {user}")).unwrap_or_default()
    )]
    InUse { port: u16, node_id: u64, user: Option<String>, or_else: &'static str },
    #[error("cannot listen on {HOST}:{port}: {source}")]
    Listen { port: u16, source: std::io::Error },
}

impl PortError {
    /// Whether the port is probably used by a node that is ending. Such a process has no open files any more, so
    /// its name may not be found.
    fn may_be_released(&self) -> bool {
        let PortError::InUse { user, .. } = self else { return false };
        user.as_ref().is_none_or(|user| user.starts_with(env!("CARGO_PKG_NAME")))
    }
}

/// Checks whether a node's ports are free now.
pub(super) fn check(node: &NodeLayout, or_else: &'static str) -> Result<(), PortError> {
    for port in OFFSETS.map(|offset| node.port + offset) {
        let Err(source) = TcpListener::bind((HOST, port)) else { continue };
        return Err(match source.kind() {
            ErrorKind::AddrInUse => {
                PortError::InUse { port, node_id: node.node_id, user: user_of(port), or_else }
            }
            _ => PortError::Listen { port, source },
        });
    }
    Ok(())
}

/// The process that uses a local port, as `name (process 7)`, if the system reports it.
fn user_of(port: u16) -> Option<String> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(std::fs::read_to_string);
    let sockets: Vec<String> = tables.iter().flatten().flat_map(|t| sockets_at(t, port)).collect();
    let processes = std::fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
    processes.filter(|process| has_open(process, &sockets)).find_map(|process| {
        // `self` is there too, and not a number.
        let id: u32 = process.file_name()?.to_str()?.parse().ok()?;
        let name = std::fs::read_to_string(process.join("comm")).ok()?;
        Some(format!("{} (process {id})", name.trim()))
    })
}

/// The sockets at a local port in the kernel's table, as links in `/proc/ID/fd` name them.
fn sockets_at(table: &str, port: u16) -> impl Iterator<Item = String> {
    let port = format!(":{port:04X}");
    table.lines().skip(1).filter_map(move |line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (local, inode) = (fields.get(1)?, fields.get(9)?);
        local.ends_with(&port).then(|| format!("socket:[{inode}]"))
    })
}

fn has_open(process: &Path, sockets: &[String]) -> bool {
    let Ok(files) = std::fs::read_dir(process.join("fd")) else { return false };
    let links = files.flatten().filter_map(|file| std::fs::read_link(file.path()).ok());
    links.into_iter().any(|link| sockets.iter().any(|socket| link.as_os_str() == socket.as_str()))
}

/// A warning if the kernel may give some of the nodes' ports to outgoing connections. A node that
/// restarts would then find its port in use.
pub(super) fn warning(nodes: impl IntoIterator<Item = NodeLayout>) -> Option<String> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut ends = range.split_whitespace().filter_map(|end| end.parse().ok());
    let range = ends.next()?..=ends.next()?;
    let reserved = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_reserved_ports");
    warning_for(nodes, &range, reserved.unwrap_or_default().trim())
}

fn warning_for(
    nodes: impl IntoIterator<Item = NodeLayout>,
    range: &RangeInclusive<u16>,
    reserved: &str,
) -> Option<String> {
    let ports = nodes.into_iter().flat_map(|node| OFFSETS.map(|offset| node.port + offset));
    let is_ephemeral = |port: &u16| range.contains(port) && !is_listed(reserved, *port);
    let ephemeral: Vec<u16> = ports.filter(is_ephemeral).collect();
    let (first, last) = (ephemeral.iter().min()?, ephemeral.iter().max()?);
    Some(format!(
        "warning: the system gives ports {} to {} to outgoing connections, so a node may find its \
         port in use when it restarts. Create the cluster with a lower --port, or reserve the \
         ports: sysctl net.ipv4.ip_local_reserved_ports={first}-{last}",
        range.start(),
        range.end()
    ))
}

/// Whether a list such as `7000,8000-8010` has the port.
fn is_listed(list: &str, port: u16) -> bool {
    list.split(',').any(|part| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let ends = (first.trim().parse::<u16>(), last.trim().parse::<u16>());
        matches!(ends, (Ok(first), Ok(last)) if (first..=last).contains(&port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(port: u16) -> NodeLayout {
        NodeLayout { node_id: 1, shard: 0, port, dir: "node-1".into() }
    }

    fn listen() -> (TcpListener, u16) {
        let port = test_support::ports::reserve();
        (TcpListener::bind((HOST, port)).unwrap(), port)
    }

    #[test]
    fn up_waits_for_a_port_that_a_node_is_about_to_release() {
        // This test's process has the program's name, like a node.
        let (taken, port) = listen();
        let release = std::thread::spawn(move || {
            std::thread::sleep(RETRY_DELAY_MAX);
            drop(taken);
        });
        wait_until_free([node(port)], "").unwrap();
        release.join().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_port_in_use_is_reported_with_its_process() {
        let (_taken, port) = listen();
        let text = check(&node(port), "").unwrap_err().to_string();
        assert!(
            text.contains(&format!("port {port}, which node 1 needs, is in use by ")),
            "{text}"
        );
        assert!(text.contains(&format!("(process {})", std::process::id())), "{text}");
    }

    #[test]
    fn ports_for_outgoing_connections_are_warned_about() {
        let warning = |port, reserved| warning_for([node(port)], &(32_768..=60_999), reserved);
        assert_eq!(warning(12_767, ""), None);
        let text = warning(12_768, "").unwrap();
        assert!(text.contains("ports 32768 to 60999") && text.ends_with("=32768-32768"), "{text}");
        assert_eq!(warning(12_768, "80,32768-32770"), None);
    }
}
