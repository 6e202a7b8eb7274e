//! The signals that ask the process to stop.

use std::io;

/// Receives stop signals. Registered for the whole run, so that no signal is lost between two waits.
#[cfg(unix)]
pub struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    /// Registers the signal handlers.
    pub fn listen() -> io::Result<Signals> {
        use tokio::signal::unix::{SignalKind, signal};
        let explain = |error| io::Error::other(format!("cannot catch signals: {error}"));
        let listen = |kind| signal(kind).map_err(explain);
        Ok(Signals {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Ignores SIGHUP from now on, as Redis does: a service outlives its terminal.
    pub fn ignoring_hangups(self) -> io::Result<Signals> {
        use tokio::signal::unix::{SignalKind, signal};
        // The handler stays when its receiver is dropped.
        signal(SignalKind::hangup()).map(|_| self)
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
        }
    }
}

/// Receives stop signals.
#[cfg(not(unix))]
pub struct Signals;

#[cfg(not(unix))]
impl Signals {
    /// Registers nothing: Ctrl-C is caught only during [`Signals::next`].
    pub fn listen() -> io::Result<Signals> {
        Ok(Signals)
    }

    /// There is no SIGHUP.
    pub fn ignoring_hangups(self) -> io::Result<Signals> {
        Ok(self)
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        if tokio::signal::ctrl_c().await.is_err() {
            // Without a handler Ctrl-C ends this process at once.
            std::future::pending::<()>().await;
        }
        "Ctrl-C"
    }
}
