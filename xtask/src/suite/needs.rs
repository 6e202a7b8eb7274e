//! What a marked test can need, and how this machine gets it.

use std::collections::BTreeMap;

use crate::shell::TaskResult;
use crate::tools::{self, Tool};
use crate::{clients, minio, redis};

/// What `cargo xtask test` needs. Only long tests need the other clients, which take minutes to compile.
pub(super) const USUAL: [&str; 11] = [
    "root",
    "faketime",
    "profilers",
    "terminal",
    "dpkg",
    "redis",
    "minio",
    "exporter",
    "node",
    "frameworks",
    "search",
];

type Provide = fn() -> TaskResult;

const NEEDS: [(&str, Provide); 14] = [
    ("root", || tools::expect_root().and_then(|()| tools::ensure(&tools::FOR_FAULTS))),
    ("faketime", || tools::ensure(&[tools::FAKETIME])),
    ("profilers", || tools::ensure(&tools::PROFILERS)),
    ("terminal", || tools::ensure(&[Tool::new("script", "bsdutils"), Tool::new("ss", "iproute2")])),
    ("dpkg", || tools::ensure(&[tools::DPKG])),
    ("redis-cli", || tools::ensure(&[tools::REDIS_CLI, tools::REDIS_BENCHMARK])),
    ("redis", || {
        tools::ensure(&[tools::REDIS_SERVER, tools::REDIS_CLI, tools::REDIS_BENCHMARK])?;
        redis::install()
    }),
    ("minio", minio::install),
    ("exporter", || {
        tools::ensure(&[Tool::new("prometheus-redis-exporter", "prometheus-redis-exporter")])
    }),
    ("python", || clients::install_named(&["redis-py"])),
    ("node", || clients::install_named(&["ioredis"])),
    ("frameworks", || clients::install_named(&["Celery", "arq", "BullMQ", "Redisson", "Sidekiq"])),
    ("search", || clients::install_named(&["LangGraph", "redisvl"])),
    // Their tests run with those that could be installed, and name the others as not run.
    ("clients", || clients::install().map(drop)),
];

pub(super) fn is_known(need: &str) -> bool {
    NEEDS.iter().any(|(name, _)| *name == need)
}

/// This machine: the needs that it was asked for, and whether it has them.
#[derive(Default)]
pub(super) struct Machine(BTreeMap<String, TaskResult>);

impl Machine {
    /// Installs something, once. The error says why the machine lacks it.
    pub(super) fn provide(&mut self, need: &str) -> TaskResult {
        let provide = || match NEEDS.iter().find(|(name, _)| *name == need) {
            Some((_, provide)) => provide().map_err(|why| format!("{need}: {why}")),
            None => Err(format!("{need}: choose from {}", NEEDS.map(|(name, _)| name).join(", "))),
        };
        self.0.entry(need.to_owned()).or_insert_with(provide).clone()
    }
}
