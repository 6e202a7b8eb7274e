//! TLS for connections between nodes and from clients, and authentication by certificate.
//!
//! A process has one folder with its credentials, whose files are named as in Kubernetes Secrets:
//!
//! ```text
//! tls.crt   its certificate, followed by intermediate certificates
//! tls.key   the certificate's private key
//! ca.crt    the trusted certificate authorities
//! ```
//!
//! Nodes authenticate each other (mutual TLS). A valid signature of the authority is not enough,
//! since it may sign certificates for clients and other clusters too: the certificate also has to
//! name the cluster and the node ([`names`]).
//!
//! Leaves out: authorization. Callers check what a [`Certificate`] names.

mod burst;
mod coalescer;
mod credentials;
mod issue;
pub mod names;
mod outside;
mod pacer;
mod resolver;
mod segments;
mod socket;
mod stream;
pub mod tunnel;
mod wire;

pub use credentials::{ClientAuth, CredentialFiles, Credentials, expiry_warning};
pub use issue::{Authority, Issued};
pub use names::Certificate;
pub use outside::OutsideTrust;
pub use resolver::{Resolved, Resolver};
pub use segments::{SEGMENT_BYTES_MAX, segment_bytes};
pub use socket::Socket;
pub use stream::{Hangup, PeerStream};
pub use wire::{ExpectedPeer, Path, Peer, Wire};

/// A problem with certificates or keys. The message names the file, never its content.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);
