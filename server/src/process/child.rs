//! One node as a child process: starts, watches and stops it, and never leaves it behind.
//!
//! The child has its own process group, so that Ctrl-C in a terminal reaches only the parent, which stops all
//! nodes in order. On Linux the kernel kills the child when the parent dies. Elsewhere the parent kills it at a
//! regular exit, but a killed parent leaves it running.
#![cfg_attr(target_os = "linux", allow(unsafe_code))]

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use tokio::process::{Child, Command};
use tokio::sync::watch;

/// Limits of what is shown of a dead node's log.
const TAIL_BYTES_MAX: u64 = 8 * 1024;
const TAIL_LINES_MAX: usize = 8;

/// The state that a child is to reach, from weak to strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub enum TargetState {
    /// Keep running.
    Run,
    /// Shut down in order.
    Stop,
    /// Be killed.
    Kill,
}

/// The path with which this program can be run again.
fn own_program() -> std::path::PathBuf {
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    // If an upgrade has replaced the file, this link still runs the old version.
    program.unwrap_or_else(|| "/proc/self/exe".into())
}

/// The command that runs a node with this program and a configuration file.
pub fn node_command(config: &Path) -> Command {
    let mut command = Command::new(own_program());
    command
        .arg("serve")
        .arg("--config")
        .arg(config)
        .stdin(Stdio::null())
        // Its output goes to a file or a pipe, where colours are noise.
        .env("NO_COLOR", "1")
        // systemd waits for the parent.
        .env_remove("NOTIFY_SOCKET")
        .kill_on_drop(true);
    #[cfg(unix)]
    command.process_group(0);
    #[cfg(target_os = "linux")]
    die_with_parent(&mut command);
    command
}

#[cfg(target_os = "linux")]
fn die_with_parent(command: &mut Command) {
    use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
    let parent = getpid();
    let ask = move || -> io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have died before the kernel was asked.
        if getppid() != Some(parent) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(())
    };
    // SAFETY: between fork and exec only async-signal-safe calls are allowed. The closure makes two
    // plain system calls, and neither allocates nor takes locks; the error is built of a constant.
    unsafe { command.pre_exec(ask) };
}

/// Brings the child to its target state until it has exited. Returns how, as part of a sentence: `ended with exit code
/// 1`.
pub async fn supervise(mut child: Child, mut targets: watch::Receiver<TargetState>) -> String {
    let status = follow(&mut child, &mut targets).await;
    status.map_or_else(|error| format!("was lost: {error}"), in_words)
}

async fn follow(
    child: &mut Child,
    targets: &mut watch::Receiver<TargetState>,
) -> io::Result<ExitStatus> {
    let target = tokio::select! {
        status = child.wait() => return status,
        target = wait_for_target(targets, TargetState::Stop) => target,
    };
    if target == TargetState::Stop && terminate(child) {
        tokio::select! {
            status = child.wait() => return status,
            _ = wait_for_target(targets, TargetState::Kill) => {}
        }
    }
    // An error means that the child has already exited.
    let _ = child.start_kill();
    child.wait().await
}

/// Waits until the target state is at least this strong. If the sender is gone, nobody needs the child any
/// more.
async fn wait_for_target(
    targets: &mut watch::Receiver<TargetState>,
    least: TargetState,
) -> TargetState {
    targets.wait_for(|target| *target >= least).await.map_or(TargetState::Kill, |target| *target)
}

/// Sends SIGTERM. `false`: that failed, or the platform has no signals.
fn terminate(child: &Child) -> bool {
    #[cfg(unix)]
    {
        use rustix::process::{Pid, Signal, kill_process};
        // The id stays reserved until the child was waited for, so it cannot be another process.
        let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        pid.is_some_and(|pid| kill_process(pid, Signal::TERM).is_ok())
    }
    #[cfg(not(unix))]
    {
        let _ = child;
        false
    }
}

fn in_words(status: ExitStatus) -> String {
    #[cfg(unix)]
    {
        use std::os::unix::process::ExitStatusExt;
        if let Some(signal) = status.signal() {
            return format!("was killed by signal {signal}");
        }
    }
    match status.code() {
        Some(code) => format!("ended with exit code {code}"),
        None => "ended".into(),
    }
}

/// The last lines of a log.
pub fn log_tail(path: &Path) -> Vec<String> {
    let read = || -> io::Result<String> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES_MAX)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    match read() {
        Ok(text) => {
            let lines: Vec<&str> = text.lines().collect();
            let first = lines.len().saturating_sub(TAIL_LINES_MAX);
            lines[first..].iter().map(|line| (*line).to_owned()).collect()
        }
        Err(error) => vec![format!("(cannot be read: {error})")],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_tail_is_the_last_lines_of_a_log_of_any_length() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        assert!(log_tail(&path)[0].starts_with("(cannot be read: "));
        std::fs::write(&path, "one\ntwo\n").unwrap();
        assert_eq!(log_tail(&path), ["one", "two"]);
        let long: String = (0..10_000).map(|n| format!("line {n}\n")).collect();
        std::fs::write(&path, long).unwrap();
        let tail = log_tail(&path);
        assert_eq!((tail.len(), tail[7].as_str()), (8, "line 9999"));
    }

    async fn ended(script: &str, target: TargetState) -> String {
        let child = Command::new("sh").args(["-c", script]).kill_on_drop(true).spawn().unwrap();
        let (_targets, received) = watch::channel(target);
        supervise(child, received).await
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn children_exit_as_requested_and_their_exit_is_reported() {
        assert_eq!(ended("exit 3", TargetState::Run).await, "ended with exit code 3");
        assert_eq!(ended("kill -9 $$", TargetState::Run).await, "was killed by signal 9");
        assert_eq!(ended("exec sleep 600", TargetState::Stop).await, "was killed by signal 15");
        assert_eq!(
            ended("trap '' TERM; exec sleep 600", TargetState::Kill).await,
            "was killed by signal 9"
        );
    }
}
