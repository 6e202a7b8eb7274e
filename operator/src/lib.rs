//! The Kubernetes operator: turns each KVStore into StatefulSets, cluster members and slot
//! assignments.
//!
//! `run` holds the leader-election `lease` and starts one `reconcile` loop per store. A loop
//! observes (`observe`), plans (`plan`), executes (`act`) and writes the status (`status`).
//!
//! `plan`, `objects` (the Kubernetes manifests), `observed_state` (what the observed objects mean)
//! and `status` are pure functions. `certificates` issues and renews TLS certificates; `password` gives
//! the nodes the password of the user `default`, and `users` the other users, both through
//! `client_port`; `outside` gives clients outside the Kubernetes cluster an address for each replica.
//!
//! `backup` runs pods that back up a store, or restore it. `recovery` brings back shards that have lost their volumes.
//!
//! `cache` watches the objects of all stores, `restart_permits` lets stores restart one after the other, `rollback`
//! reverts a pod template that does not start, and `definition` keeps the CustomResourceDefinition up to date.
//! `default_shards` fills in the one default that the definition cannot express.
//!
//! A round does not depend on earlier ones. Cached objects only tell whether there is something to do: steps are
//! planned from fresh lists. The plan leaves members and shards to `cluster::plan`, and its tests run it in a world in
//! which anything may fail at any step. `act` sends nodes the same requests as `ringfort admin`. A pod's node waits for
//! its assignment to a shard, and keeps it with its data (decision 0012).

pub mod act;
pub mod backup;
pub mod cache;
pub mod certificates;
pub mod client_port;
pub mod crd;
pub mod default_shards;
pub mod definition;
pub mod lease;
pub mod objects;
pub mod observe;
pub mod observed_state;
pub mod outside;
pub mod password;
pub mod plan;
pub mod reconcile;
pub mod recovery;
pub mod restart_permits;
pub mod rollback;
pub mod run;
pub mod status;
pub mod users;
