//! What everything else is built on: settings, measurements, and small tools. Knows no shard and no client.

pub mod clock;
pub mod free;
pub mod hangups;
pub mod long_work;
pub mod measure;
pub mod settings;
pub mod stats;
