//! The operator's tests without Kubernetes; `tests/kube` has those with a real API server.

mod api_server;
mod backup;
mod objects;
mod pages;
mod plan;
mod recovery;
mod requests;
mod rollback;
mod simulation;
mod status;
mod users;
