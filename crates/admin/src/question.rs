//! Asks the user before something is removed or lost.

use std::io::{self, IsTerminal as _};

/// Asks a question whose default answer is no. `None`: there is no terminal to ask on.
pub fn ask(question: &str) -> Option<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() || is_in_background() {
        return None;
    }
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).ok()?;
    Some(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}

/// Whether this is a job like `ringfort up &`, which the shell would suspend when it reads the terminal.
fn is_in_background() -> bool {
    #[cfg(unix)]
    {
        let foreground = rustix::termios::tcgetpgrp(io::stdin());
        foreground.is_ok_and(|group| group != rustix::process::getpgrp())
    }
    #[cfg(not(unix))]
    {
        false
    }
}
