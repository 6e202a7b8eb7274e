//! The terminal as a full screen for `top`: draws text that fits, reads keys, and restores the terminal.

use std::io::{self, IsTerminal as _, Read as _, Write as _};

#[cfg(unix)]
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};

/// Switches to the alternate screen, hides the cursor and turns line wrapping off; and the reverse. Without
/// wrapping, characters of double width cannot break the layout either.
const OPEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const CLOSE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
/// Moves to the top left; erases the rest of the line; erases the rest of the screen.
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";

/// `q`, `Q`, Ctrl-C and Ctrl-Z. A suspended program would leave the shell on this screen, and has nothing to resume.
const QUIT_KEYS: &[u8] = b"qQ\x03\x1a";

/// Dropping it restores the terminal.
pub(crate) struct Screen {
    /// The input modes to restore. `None`: standard input is not a terminal.
    #[cfg(unix)]
    modes: Option<Termios>,
}

impl Screen {
    pub(crate) fn open() -> Screen {
        let screen = Screen {
            #[cfg(unix)]
            modes: read_single_keys(),
        };
        print!("{OPEN}");
        screen
    }

    /// Replaces the text on the screen without flicker.
    pub(crate) fn show(&self, text: &str) -> io::Result<()> {
        let (rows, columns) = size();
        let lines = fitted(text, rows, columns).join(&format!("{CLEAR_LINE}\n"));
        let mut out = io::stdout().lock();
        write!(out, "{HOME}{lines}{CLEAR_LINE}\n{CLEAR_BELOW}")?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Errors mean that the terminal is gone.
        #[cfg(unix)]
        if let Some(modes) = &self.modes {
            let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, modes);
        }
        let mut out = io::stdout().lock();
        let _ = write!(out, "{CLOSE}").and_then(|()| out.flush());
    }
}

/// Waits for a quit key. Never returns if the input ends without one.
pub(crate) async fn quit_key() {
    let (pressed, received) = tokio::sync::oneshot::channel();
    // Not tokio's stdin, whose blocked read would keep the runtime from shutting down.
    std::thread::spawn(move || {
        let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
        if io::stdin().is_terminal() && keys.any(|key| QUIT_KEYS.contains(&key)) {
            let _ = pressed.send(());
        }
    });
    if received.await.is_err() {
        std::future::pending().await
    }
}

/// Listens for SIGINT, SIGTERM and SIGTSTP at once; the future waits for any of them.
#[cfg(unix)]
pub(crate) fn quit_signal() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut suspend = signal(SignalKind::from_raw(rustix::process::Signal::TSTP.as_raw()))?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = suspend.recv() => {}
        }
    })
}

/// The future waits for Ctrl-C.
#[cfg(not(unix))]
pub(crate) fn quit_signal() -> io::Result<impl Future<Output = ()>> {
    Ok(async { drop(tokio::signal::ctrl_c().await) })
}

/// Makes the terminal deliver keys without Enter and without echo. Returns its previous modes.
#[cfg(unix)]
fn read_single_keys() -> Option<Termios> {
    let before = termios::tcgetattr(io::stdin()).ok()?;
    let mut modes = before.clone();
    // Without ISIG, Ctrl-Z cannot return to the shell with these modes still set.
    modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
    modes.special_codes[SpecialCodeIndex::VMIN] = 1;
    modes.special_codes[SpecialCodeIndex::VTIME] = 0;
    termios::tcsetattr(io::stdin(), OptionalActions::Now, &modes).ok()?;
    Some(before)
}

/// The terminal's rows and columns; unlimited where it reports none.
fn size() -> (usize, usize) {
    #[cfg(unix)]
    if let Ok(size) = termios::tcgetwinsize(io::stdout()) {
        let known = |count: u16| if count == 0 { usize::MAX } else { count.into() };
        return (known(size.ws_row), known(size.ws_col));
    }
    (usize::MAX, usize::MAX)
}

/// The part of `text` that fits. The last row and column stay empty: a line break in the last row would scroll,
/// and erasing the rest of a full line would erase its last character.
fn fitted(text: &str, rows: usize, columns: usize) -> Vec<String> {
    let width = columns.saturating_sub(1);
    let cut = |line: &str| match line.chars().nth(width) {
        Some(_) => line.chars().take(width.saturating_sub(1)).chain(['…']).collect(),
        None => line.to_owned(),
    };
    text.lines().take(rows.saturating_sub(1)).map(cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_command_does_not_fill_the_screen() {
        let text = format!("12345\nRPUSH {}\näöüäöü\nbelow the screen\n", "x".repeat(4_000));
        assert_eq!(fitted(&text, 4, 6), ["12345", "RPUS…", "äöüä…"]);
        assert_eq!(fitted(&text, usize::MAX, usize::MAX).join("\n"), text.trim_end());
        assert!(fitted(&text, 1, 1).is_empty());
    }
}
