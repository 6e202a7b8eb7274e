//! What the programs print for `--version`.

/// The version, and in a release build its commit: `0.2.0 (1a2b3c4d5e)`.
pub const WITH_COMMIT: &str = env!("RINGFORT_VERSION");
