//! Lets a release import a Redis, since an import has records of its own in checkpoints, logs and messages.

use std::process::Command;
use std::time::Duration;

use super::expect_admin;
use crate::client::Client;
use crate::process::Process;
use crate::redis::Redis;
use crate::standalone::program;
use crate::{ports, wait};

/// The list that is imported; `read.txt` asks for it.
const KEY: &str = "list:imported";
const COPY_LIMIT: Duration = Duration::from_secs(60);

/// Calls `meanwhile` while the node with this client port follows a Redis, between two of its writes.
pub(super) fn during(port: u16, meanwhile: impl FnOnce()) {
    let (redis, dir) = (Redis::start(&[]), tempfile::tempdir().expect("a temporary folder"));
    let connect = |port| Client::connect(port).expect("a running server accepts connections");
    let (mut source, mut target) = (connect(redis.port), connect(port));
    source.call(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let (node, url) = (ports::address(port, 10_000), format!("redis://127.0.0.1:{}", redis.port));
    let mut command = Command::new(program());
    command.args(["admin", "--node", &node.to_string(), "import", &url, "--existing", "replace"]);
    let mut importer = Process::start("import", command.arg("--spool").arg(dir.path()), dir.path());
    let mut push = |element: &str| {
        let length = source.call(&["RPUSH", KEY, element]);
        wait::until_true("a write to be imported", COPY_LIMIT, || {
            importer.expect_running();
            target.call(&["LLEN", KEY]) == length
        });
    };
    push("first");
    push("second");
    meanwhile();
    push("third");
    importer.kill();
    expect_admin(port, &["import", "--cancel"]);
}
