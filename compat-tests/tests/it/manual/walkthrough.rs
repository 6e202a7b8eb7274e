//! Runs the `console` blocks of the README and the tutorial, and compares their output.
//!
//! A line that begins with `$ ` is a command. The lines below it must appear in its output, in order; a leading
//! `...` stands for any text. A command that prints `ready` keeps running until the next [`CTRL_C`]. The only
//! change to the commands is their ports.

use std::process::Command;
use std::time::Duration;

use compat_tests::process::Process;
use compat_tests::standalone::program;
use compat_tests::{ports, timing};
use rustix::process::Signal;
use tempfile::TempDir;

use super::read;

/// Marks where the text tells the reader to stop the running command.
const CTRL_C: &str = "<!-- test: Ctrl-C -->";
/// The largest cluster of the tutorial.
const NODES_MAX: u16 = 9;
/// Enough to start nine nodes, or to add a shard, on a busy machine.
const STEP_LIMIT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn the_commands_of_the_readme_work() {
    follow("README.md");
}

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn the_commands_of_the_tutorial_work() {
    follow("docs/start.md");
}

enum Step<'a> {
    Run { command: &'a str, expected: Vec<&'a str> },
    CtrlC,
}

fn follow(page: &str) {
    let text = read(page);
    let steps = steps(&text);
    assert!(!steps.is_empty(), "{page} has no console block");
    let terminal = Terminal::new();
    let mut server: Option<Process> = None;
    for (number, step) in steps.iter().enumerate() {
        let Step::Run { command, expected } = step else {
            let mut stopped = server.take().expect("Ctrl-C follows a command that keeps running");
            stopped.signal(Signal::INT);
            timing::until("the exit after Ctrl-C", STEP_LIMIT, || stopped.exit_status());
            continue;
        };
        let expected: Vec<String> = expected.iter().map(|line| terminal.move_ports(line)).collect();
        let mut process = terminal.start(number, command);
        if expected.iter().any(|line| line.contains("ready")) {
            timing::until_true(command, STEP_LIMIT, || {
                process.expect_running();
                contains_lines(&process.log(), &expected)
            });
            assert!(server.replace(process).is_none(), "`{command}` needs a Ctrl-C before it");
        } else {
            let status = timing::until(command, STEP_LIMIT, || process.exit_status());
            let output = process.log();
            assert!(status.success(), "`{command}` failed:\n{output}");
            assert!(contains_lines(&output, &expected), "`{command}` printed:\n{output}");
        }
    }
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    let mut language = "";
    for line in page.lines() {
        if let Some(name) = line.strip_prefix("```") {
            language = name;
        } else if line == CTRL_C {
            steps.push(Step::CtrlC);
        } else if language == "sh" {
            assert!(line.starts_with("cargo "), "`{line}` is not run: put it into a console block");
        } else if language == "console" {
            match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(Step::Run { command, expected: Vec::new() }),
                (None, Some(Step::Run { expected, .. })) => expected.push(line),
                (None, _) => panic!("the output `{line}` follows no command"),
            }
        }
    }
    steps
}

fn contains_lines(output: &str, expected: &[String]) -> bool {
    let mut lines = output.lines();
    expected.iter().all(|expected| {
        lines.any(|line| match expected.strip_prefix("...") {
            Some(end) => line.ends_with(end),
            None => line == expected,
        })
    })
}

/// The reader's terminal: an empty folder, `ringfort` in `PATH`, and ports that no other test uses.
struct Terminal {
    dir: TempDir,
    first_port: u16,
}

impl Terminal {
    fn new() -> Terminal {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let program = program().canonicalize().expect("the server is built");
        std::os::unix::fs::symlink(program, dir.path().join("ringfort")).expect("a link");
        Terminal { dir, first_port: ports::free_block(NODES_MAX) }
    }

    fn start(&self, step: usize, command: &str) -> Process {
        let line = self.move_ports(&with_default_ports(command));
        let path = std::env::var("PATH").expect("PATH is set");
        let mut shell = Command::new("sh");
        // With `exec`, signals reach the server instead of a shell; `kill` may be part of the shell.
        let exec = if line.starts_with("ringfort") { "exec " } else { "" };
        shell.args(["-c", &format!("{exec}{line}")]).current_dir(self.dir.path());
        shell.env("PATH", format!("{}:{path}", self.dir.path().display()));
        Process::start(&format!("step-{step}"), &mut shell, self.dir.path())
    }

    /// Replaces the documented ports by the reserved ones.
    fn move_ports(&self, text: &str) -> String {
        let moved = |piece: &str| {
            let port = match piece.parse::<u16>().ok()? {
                6379 => 7000,
                port => port,
            };
            let node = (port % 10_000).checked_sub(7000).filter(|node| *node < NODES_MAX)?;
            Some((port / 10_000 * 10_000 + self.first_port + node).to_string())
        };
        let pieces = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        let pieces = pieces.map(String::from_utf8_lossy);
        pieces.map(|piece| moved(&piece).unwrap_or_else(|| piece.into_owned())).collect()
    }
}

/// Spells out the default ports, so that they can be replaced.
fn with_default_ports(command: &str) -> String {
    if command == "ringfort" {
        "ringfort serve --listen 127.0.0.1:6379".to_owned()
    } else if command.starts_with("ringfort up") {
        format!("{command} --port 7000")
    } else if command.starts_with("ringfort admin") && !command.contains("--node") {
        command.replacen("admin", "admin --node 17000,17001", 1)
    } else if let Some(arguments) = command.strip_prefix("redis-cli") {
        // A later `-p` wins. `--no-raw` prints replies as in a terminal.
        format!("redis-cli --no-raw -p 6379{arguments}")
    } else {
        command.to_owned()
    }
}
