//! Faults of wall clocks. The monotonic clock stays right, as no program can turn it back.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::FaultTest;
use crate::cluster::info_field;
use crate::load::Load;
use crate::wait;

/// Clock offsets, in seconds.
const JUMPS: [i64; 4] = [3600, -3600, 30, -30];
/// libfaketime reads its file every second.
const JUMP_LIMIT: Duration = Duration::from_secs(10);

/// A prefix for a node's command, which gives it a clock of its own; the clock is right at first.
pub fn own_clock(folder: &Path, node: usize) -> Vec<String> {
    let file = clock_file(folder, node);
    std::fs::write(&file, "+0\n").expect("a writable folder");
    // From Debian's package `faketime`; it replaces the C library's clock functions.
    let library =
        format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH);
    vec![
        "env".into(),
        format!("LD_PRELOAD={library}"),
        format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
        "FAKETIME_CACHE_DURATION=1".into(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
    ]
}

/// A prefix for a command, whose clock is then ahead by these seconds. It keeps a file in the folder.
pub fn shifted_clock(folder: &Path, seconds: i64) -> Vec<String> {
    let prefix = own_clock(folder, 0);
    std::fs::write(clock_file(folder, 0), format!("{seconds:+}\n")).expect("our own file");
    prefix
}

pub(super) fn jump(test: &mut FaultTest, load: &Load) {
    let node = test.random.index(test.cluster.nodes.len());
    let seconds = *test.random.pick(&JUMPS);
    set_clock(test.dir.path(), node, test.cluster.nodes[node].port, seconds);
    load.wait_for_more(super::WRITES_BEFORE);
}

/// Sets a node's [`own_clock`] ahead by these seconds, and waits until the node with this port sees that.
pub fn set_clock(folder: &Path, node: usize, port: u16, seconds: i64) {
    std::fs::write(clock_file(folder, node), format!("{seconds:+}\n")).expect("our own file");
    wait::until_true("a node's clock to jump", JUMP_LIMIT, || {
        // TIME answers with the clock of the shard.
        let Some(time) = info_field(port, "server", "server_time_usec") else { return false };
        let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("our clock is right");
        let ahead = time.parse::<i64>().expect("microseconds") / 1_000_000 - since.as_secs() as i64;
        (ahead - seconds).abs() <= 2
    });
}

fn clock_file(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("clock-{node}"))
}
