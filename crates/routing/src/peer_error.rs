//! Why a call or a stream to another node failed.

/// The caller logs it and tries again later.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The topology has no address for the node.
    #[error("no address is known")]
    NoAddress,
    /// The node did not accept a stream.
    #[error("no connection in time")]
    NoConnection,
    /// The node did not answer.
    #[error("no answer in time")]
    NoAnswer,
    /// The node refused the call, or the stream broke.
    #[error(transparent)]
    Call(#[from] tonic::Status),
    /// The node sent something that cannot be used.
    #[error("{0}")]
    Invalid(String),
}
