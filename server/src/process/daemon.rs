//! Runs a node in the background (`daemonize yes`), and writes the file with its process id.
//!
//! The program starts itself again instead of forking, since a fork of a process with threads is unsafe.
//! The first process ends when the second one has bound its ports, so that a script sees whether the start
//! failed.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

/// Set for the second process.
const VARIABLE: &str = "RINGFORT_IN_BACKGROUND";

/// Why the node does not run in the background.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("cannot start in the background: {0}")]
    Spawn(#[from] io::Error),
    /// The second process has printed the reason.
    #[error("the node did not start in the background: {0}")]
    Exited(ExitStatus),
}

/// Whether this is the second process.
pub fn is_daemon() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Starts the program again, and waits until it has bound its ports. Copies its standard error until then.
pub fn start() -> Result<(), DaemonError> {
    let program = std::env::current_exe()?;
    let mut child = Command::new(program)
        .args(std::env::args_os().skip(1))
        .env(VARIABLE, "1")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let (started, errors) = (child.stdout.take(), child.stderr.take());
    let copying = std::thread::spawn(move || {
        // This process may have no standard error.
        errors.map(|mut errors| io::copy(&mut errors, &mut io::stderr()))
    });
    let has_ports = started.is_some_and(|mut pipe| pipe.read_exact(&mut [0]).is_ok());
    if has_ports {
        return Ok(());
    }
    let ended = child.wait()?;
    // The reason is in what the thread copies.
    let _ = copying.join();
    Err(DaemonError::Exited(ended))
}

/// Called by a node that has bound its ports: leaves the terminal, and lets the first process end.
pub fn detach() {
    if !is_daemon() {
        return;
    }
    // It fails for a process that leads a session already.
    #[cfg(unix)]
    let _ = rustix::process::setsid();
    // The first process may have been killed meanwhile.
    let _ = io::stdout().write_all(b"\n").and_then(|()| io::stdout().flush());
}

/// A file that the node removes when it stops: the one with its process id, or its Unix socket.
pub struct RunFile(PathBuf);

impl RunFile {
    /// Of a file that exists.
    pub fn of(path: &Path) -> RunFile {
        RunFile(path.to_owned())
    }

    /// Writes the process id. As with Redis, the node also runs without the file.
    pub fn pidfile(path: &Path) -> Option<RunFile> {
        let is_new = !path.exists();
        let written = std::fs::write(path, format!("{}\n", std::process::id()));
        match written
            .and_then(|()| if is_new { super::private::exempt(path, 0o666) } else { Ok(()) })
        {
            Ok(()) => Some(RunFile::of(path)),
            Err(error) => {
                tracing::warn!("cannot write the pidfile {}: {error}", path.display());
                None
            }
        }
    }
}

impl Drop for RunFile {
    fn drop(&mut self) {
        // If it stays, the next start replaces it.
        let _ = std::fs::remove_file(&self.0);
    }
}
