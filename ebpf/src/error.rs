//! Why a trace cannot start or continue, by what the user has to change.

use std::io;

/// Ends the tracer with exit status 2.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// Correct the command line.
    #[error("{0}")]
    Usage(String),
    /// Grant these capabilities.
    #[cfg(target_os = "linux")]
    #[error("ringfort-trace lacks {}: run it as root, or grant it these capabilities", .0.join(", "))]
    MissingCapabilities(Vec<&'static str>),
    /// Use another kernel or cgroup: the BPF program cannot run here.
    #[error("{0}")]
    Unsupported(String),
    /// Start a node, or name another one. Has the error of each node that was tried.
    #[error(
        "cannot read the cluster's topology from a node ({}); pass a node's peer address with --node, or a client \
         port with --port",
        .0.join("; ")
    )]
    NoTopology(Vec<String>),
    /// The operating system failed; the text names the file or the action.
    #[error("{0}: {1}")]
    Io(String, io::Error),
}
