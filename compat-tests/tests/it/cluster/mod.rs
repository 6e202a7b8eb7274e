//! How a cluster behaves towards its clients.

mod across_limits;
mod across_shards;
mod addresses;
mod as_one_shard;
mod clients;
mod cost;
mod databases;
mod forwarding;
mod multi_shard;
mod replica_comparison;
mod routing;
mod scale;
mod single_redis;
mod views;
mod whole_copies;
