//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser};

use crate::error::TraceError;

/// Shows what crosses the wire between clients and replicas, and between replicas.
///
/// Copies packets with BPF: the nodes need no setting and no restart.
#[derive(Debug, Parser)]
#[command(name = "ringfort-trace", version = version::WITH_COMMIT)]
pub struct Cli {
    /// Peer address of any node, to read the cluster's topology from; by default the usual local ones
    #[arg(long, value_name = "HOST:PORT")]
    pub node: Option<String>,
    /// Also trace clients on this port; without --node, no topology is read; may be repeated
    #[arg(long = "port", value_name = "PORT")]
    pub ports: Vec<u16>,
    /// Also trace nodes on this port; may be repeated
    #[arg(long = "peer-port", value_name = "PORT")]
    pub peer_ports: Vec<u16>,
    /// Cgroup whose sockets are traced; by default the whole machine or container
    #[arg(long, value_name = "DIR")]
    pub cgroup: Option<PathBuf>,
    /// Trace only the pod with this UID; its cgroup is looked up below --cgroup
    #[arg(long, value_name = "UID")]
    pub pod: Option<String>,
    /// The kubelet's folder of pod logs, to read the names of pods from
    #[arg(long, value_name = "DIR", default_value = "/var/log/pods")]
    pub pod_logs: PathBuf,
    /// Also trace connections at the end that opened them; with both ends here, messages appear twice
    #[arg(long)]
    pub both_ends: bool,

    #[command(flatten)]
    pub view: View,

    /// Print only the command rate of each slot, every second, counted in the kernel; works with --json
    #[arg(long, conflicts_with_all = ["follow", "check", "top", "pcap", "otlp"])]
    pub heat: bool,

    /// Show values in commands and replies, except for commands that carry secrets, such as AUTH
    #[arg(long)]
    pub values: bool,
    /// Show heartbeats and the ends of successful calls
    #[arg(long)]
    pub heartbeats: bool,
    /// Show only this shard; may be repeated, as may --replica, --key and --command
    #[arg(long = "shard", value_name = "N")]
    pub shards: Vec<u32>,
    /// Show only this replica, by its name in the trace
    #[arg(long = "replica", value_name = "NAME")]
    pub replicas: Vec<String>,
    /// Show only commands on matching keys; `*` matches anything
    #[arg(long = "key", value_name = "PATTERN")]
    pub keys: Vec<String>,
    /// Show only this command
    #[arg(long = "command", value_name = "NAME")]
    pub commands: Vec<String>,
    /// Show only what took at least this long, such as 5ms
    #[arg(long, value_name = "TIME", value_parser = nanoseconds, default_value = "0ms")]
    pub slow: u64,

    /// Stop after this time, such as 30s; by default at Ctrl-C
    #[arg(long = "for", value_name = "TIME", value_parser = nanoseconds)]
    pub duration: Option<u64>,
    /// Buffer for packets that were not read yet, in MiB; a power of two
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = buffer)]
    pub buffer: u32,
}

/// The kind of output; by default one line for each event.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct View {
    /// Print each event as a JSON object on a line
    #[arg(long)]
    pub json: bool,
    /// Print each write as a tree: forwarded, sent to followers, acknowledged, answered
    #[arg(long)]
    pub follow: bool,
    /// Print only violations of Raft's guarantees; exit status 1 if there was one
    #[arg(long)]
    pub check: bool,
    /// Show a live table of commands and slots
    #[arg(long)]
    pub top: bool,
    /// Write packets to this file, for Wireshark
    #[arg(long, value_name = "FILE")]
    pub pcap: Option<PathBuf>,
    /// Send commands as spans to an OpenTelemetry collector: http://HOST:4318
    #[arg(long, value_name = "URL")]
    pub otlp: Option<String>,
}

fn nanoseconds(text: &str) -> Result<u64, TraceError> {
    let invalid = || TraceError::Usage("expected a number with a unit: us, ms, s or m".into());
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let factor = match unit {
        "us" | "µs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        _ => return Err(invalid()),
    };
    let number: u64 = number.parse().map_err(|_| invalid())?;
    number.checked_mul(factor).ok_or_else(|| TraceError::Usage("the time is too long".into()))
}

fn buffer(text: &str) -> Result<u32, TraceError> {
    match text.parse::<u32>() {
        Ok(size) if size.is_power_of_two() && size <= 1024 => Ok(size),
        _ => Err(TraceError::Usage("expected a power of two, at most 1024".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        assert_eq!(nanoseconds("5ms").unwrap(), 5_000_000);
        assert_eq!(nanoseconds("2m").unwrap(), 120_000_000_000);
        assert!(nanoseconds("5").is_err() && nanoseconds("ms").is_err());
        assert!(
            nanoseconds("99999999999999999999s").is_err() && nanoseconds("9999999999999m").is_err()
        );
    }
}
