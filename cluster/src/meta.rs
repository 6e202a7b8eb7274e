//! The protocol by which nodes watch the topology and request changes of it.

pub use ::proto::meta as proto;
