//! A degraded machine, a broken link or a long distance does not stop the cluster.
//!
//! `cargo xtask faults gray` measures what each fault costs.

mod changes;
mod disks;
mod placement;
mod queues;
mod regions;
mod replacement;
mod replies;
mod routes;
mod sidekiq;
mod status;
mod timeouts;
