//! Runs `ringfort-trace`, and puts nodes into a cgroup of their own.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::process::Process;
use crate::standalone::program;
use crate::timing;

/// The kernel verifies the BPF program, which takes milliseconds, or seconds on a busy machine.
const START_LIMIT: Duration = Duration::from_secs(30);

/// Bits of `CapEff` in /proc/self/status.
const CAP_SYS_ADMIN: u32 = 21;
const CAP_BPF: u32 = 39;

/// A running tracer.
pub struct Tracer {
    process: Process,
    _dir: TempDir,
}

/// The tracer's output.
pub struct Trace {
    /// The objects that `--json` prints.
    pub events: Vec<Value>,
    /// All other lines.
    pub text: String,
    /// The exit status.
    pub status: ExitStatus,
}

impl Tracer {
    /// Starts it, and waits until it traces.
    pub fn start(arguments: &[&str]) -> Tracer {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let beside = program().with_file_name("ringfort-trace");
        let path = std::env::var_os("RINGFORT_TRACE_BIN").map_or(beside, PathBuf::from);
        assert!(path.is_file(), "the tracer is not built: run `cargo xtask test`");
        let mut process = Process::start("trace", Command::new(path).args(arguments), dir.path());
        timing::until_true("the tracer to trace", START_LIMIT, || {
            process.expect_running();
            process.log().contains("tracing ")
        });
        Tracer { process, _dir: dir }
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Its resident memory.
    pub fn memory_bytes(&self) -> u64 {
        self.process.resident_bytes()
    }

    /// Stops it, and returns its output.
    pub fn stop(mut self) -> Trace {
        let status = self.process.terminate();
        let log = self.process.log();
        let (objects, text): (Vec<&str>, Vec<&str>) =
            log.lines().partition(|line| line.starts_with('{'));
        let events = objects.iter().map(|line| serde_json::from_str(line).expect("JSON"));
        Trace { events: events.collect(), text: text.join("\n"), status }
    }
}

impl Trace {
    /// The summary at the end of its output: what was traced, and what was not.
    pub fn summary(&self) -> &str {
        let last = self.text.lines().rev().find(|line| line.contains(" segments with "));
        last.and_then(|line| self.text.rfind(line)).map_or("", |at| &self.text[at..])
    }

    /// The number at the beginning of the line that contains this text; 0 if there is none.
    pub fn count(&self, words: &str) -> u64 {
        let line = self.text.lines().find(|line| line.contains(words));
        line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or(0)
    }
}

/// Whether this process may load BPF programs. If not, prints that the test was not run.
pub fn may_trace(test: &str) -> bool {
    crate::expect_marked_for_root();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let held = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let held = held.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok()).unwrap_or(0);
    let may = [CAP_BPF, CAP_SYS_ADMIN].iter().any(|bit| held >> bit & 1 == 1);
    if !may {
        eprintln!("NOT RUN: {test}: loading BPF programs needs CAP_BPF");
    }
    may
}

static COUNT: AtomicU32 = AtomicU32::new(0);

/// A new cgroup; removed on drop, so it has to outlive its processes.
pub struct Cgroup {
    path: PathBuf,
    inner: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup, and nested ones of these names in it.
    pub fn create(nested: &[&str]) -> Cgroup {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").expect("Linux");
        let mount = mounts.lines().find(|line| line.contains(" - cgroup2 ")).expect("cgroup2");
        let root = Path::new(mount.split(' ').nth(4).expect("a mount point"));
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = root.join(format!("ringfort-test-{}-{number}", std::process::id()));
        let inner = nested.iter().fold(path.clone(), |path, name| path.join(name));
        std::fs::create_dir_all(&inner).expect("root may make cgroups");
        Cgroup { path, inner }
    }

    /// A prefix for a command, which runs it in the innermost cgroup. The tests' own process stays outside, since
    /// it also starts the nodes of other tests.
    pub fn prefix(&self) -> [&str; 4] {
        let inner = self.inner.to_str().expect("an ASCII path");
        ["sh", "-c", r#"echo $$ > "$0/cgroup.procs" && exec "$@""#, inner]
    }

    /// Its folder.
    pub fn path(&self) -> &str {
        self.path.to_str().expect("an ASCII path")
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // Killed processes leave their cgroup a moment later.
        let inner = self.inner.ancestors().take_while(|path| path.starts_with(&self.path));
        let paths: Vec<&Path> = inner.collect();
        let gone = || paths.iter().all(|path| !path.exists() || std::fs::remove_dir(path).is_ok());
        for _ in 0..100 {
            if gone() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
