//! A process under test: its output goes to a file, and it is killed on drop.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::time::ClockId;
use rustix::process::{Pid, Signal};

use crate::{kept_logs, timing};

/// Lines of a log that a failing test shows, and characters of each.
const TAIL_LINES: usize = 20;
const TAIL_COLUMNS: usize = 240;

/// The unit of times in `/proc` (`USER_HZ`), which does not depend on the kernel's own clock rate.
pub const TICKS_PER_SECOND: f64 = 100.0;

/// A process in a process group of its own, so that its children are killed with it.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    exit_status: Option<ExitStatus>,
}

impl Process {
    /// Starts it, with its output appended to `<dir>/<name>.log`. The kernel kills it when the calling thread
    /// ends, so that thread must outlive this value.
    pub fn start(name: &str, command: &mut Command, dir: &Path) -> Process {
        kept_logs::watch(dir);
        let log = dir.join(format!("{name}.log"));
        let open = || File::options().create(true).append(true).open(&log).expect("a log file");
        let child = killed_with_parent(command)
            .stdin(Stdio::null())
            .stdout(open())
            .stderr(open())
            .process_group(0)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Process { name: name.to_owned(), child, log, exit_status: None }
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its output so far.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Its output from this offset on.
    pub fn log_from(&self, byte: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut log = File::open(&self.log).expect("our own log");
        log.seek(SeekFrom::Start(byte)).expect("a place in a file");
        log.read_to_end(&mut bytes).expect("our own log");
        bytes
    }

    /// Whether SIGSTOP has stopped all its threads.
    pub fn is_stopped(&self) -> bool {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.id())).expect("it runs");
        tasks.flatten().all(|task| {
            let stat = std::fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            // The state follows the program's name, which may contain anything.
            stat.rsplit(") ").next().is_some_and(|state| state.starts_with('T'))
        })
    }

    /// Its exit status, if it has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_none() {
            self.exit_status = self.child.try_wait().expect("our own child can be waited for");
        }
        self.exit_status
    }

    /// Panics with the end of its log if it has exited.
    pub fn expect_running(&mut self) {
        if let Some(status) = self.exit_status() {
            panic!("{} ended: {status}\n{}", self.name, self.tail());
        }
    }

    /// Kills it and its children with SIGKILL, like a crash: nothing is flushed or closed.
    pub fn kill(&mut self) {
        self.signal_group(Signal::KILL);
        if self.exit_status.is_none() {
            self.exit_status = Some(self.child.wait().expect("our own child can be waited for"));
        }
    }

    /// Sends SIGTERM, and waits for the exit.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        let what = format!("{} to stop", self.name);
        timing::until(&what, Duration::from_secs(30), || self.exit_status())
    }

    /// Sends a signal to the process, but not to its children.
    pub fn signal(&self, signal: Signal) {
        // The process may have exited already.
        let _ = rustix::process::kill_process(self.pid(), signal);
    }

    /// CPU time that it has used, in seconds.
    pub fn cpu_seconds(&self) -> f64 {
        cpu_seconds(self.id())
    }

    /// Its resident memory, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    /// The most that it has had since [`Process::reset_peak`].
    pub fn peak_bytes(&self) -> u64 {
        self.status_bytes("VmHWM:")
    }

    /// The same without the pages of its program, which the kernel can drop.
    pub fn anonymous_peak_bytes(&self) -> u64 {
        self.peak_bytes() - self.status_bytes("RssFile:")
    }

    /// See [`Process::peak_bytes`].
    pub fn reset_peak(&self) {
        std::fs::write(format!("/proc/{}/clear_refs", self.id()), "5").expect("it runs");
    }

    fn status_bytes(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id()))
            .expect("a running process has a status");
        let line =
            status.lines().find(|line| line.starts_with(name)).expect("it has not been killed");
        let kib: u64 = line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).expect("a size");
        kib * 1024
    }

    /// The log's last lines.
    pub fn tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let from = lines.len().saturating_sub(TAIL_LINES);
        let cut = |line: &&str| line.chars().take(TAIL_COLUMNS).collect::<String>();
        let tail: Vec<String> = lines[from..].iter().map(cut).collect();
        format!("--- {}'s log ends:\n{}\n---", self.name, tail.join("\n"))
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    fn signal_group(&self, signal: Signal) {
        let _ = rustix::process::kill_process_group(self.pid(), signal);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("{}", self.tail());
        }
    }
}

/// Wraps a command so that the kernel kills it when the starting thread ends. Otherwise a killed test would
/// leave processes behind.
fn killed_with_parent(command: &Command) -> Command {
    let mut wrapped = Command::new("setpriv");
    wrapped.args(["--pdeathsig", "KILL"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapped.env(name, value),
            None => wrapped.env_remove(name),
        };
    }
    if let Some(dir) = command.get_current_dir() {
        wrapped.current_dir(dir);
    }
    wrapped
}

/// The command that consists of these words: a program, perhaps with a prefix such as `nsenter`, and arguments.
pub fn command(words: &[String]) -> Command {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command
}

/// CPU time of a process in seconds, with its threads and children that have ended. Ringfort writes checkpoints in
/// such threads, Redis in such children.
pub fn cpu_seconds(id: u32) -> f64 {
    let pid = nix::unistd::Pid::from_raw(id.cast_signed());
    // The times in `stat` have a resolution of only 10 ms.
    let own = ClockId::pid_cpu_clock_id(pid).and_then(ClockId::now).expect("a running process");
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).expect("a running process");
    // The name may contain anything, but ends with the last parenthesis. The 14th and 15th field after it are the
    // user and system time of the children.
    let after_name = stat.rsplit_once(')').map_or("", |(_, after)| after);
    let ticks =
        after_name.split_whitespace().skip(13).take(2).filter_map(|n| n.parse::<f64>().ok());
    Duration::from(own).as_secs_f64() + ticks.sum::<f64>() / TICKS_PER_SECOND
}

#[cfg(test)]
mod tests {
    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    #[test]
    fn the_cpu_time_of_a_thread_counts_after_it_has_ended() {
        let before = cpu_seconds(std::process::id());
        let work = || while clock_gettime(ClockId::ThreadCPUTime).tv_nsec < 50_000_000 {};
        std::thread::spawn(work).join().unwrap();
        assert!(cpu_seconds(std::process::id()) - before >= 0.05);
    }
}
