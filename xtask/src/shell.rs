//! Runs other programs, and knows the paths of the repository and the build.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The most lines of a panic that the summary repeats, and characters of each.
const PANIC_LINES: usize = 16;
const PANIC_COLUMNS: usize = 240;
/// How the line after a panic's message starts. `---` heads the log of a process, or the next test.
const AFTER_A_PANIC: [&str; 4] = ["note: run with", "stack backtrace:", "---", "failures:"];

/// A task's result; the error is a message for the terminal.
pub(crate) type TaskResult<T = ()> = Result<T, String>;

/// The steps of a task. Later steps run even if an earlier one fails, and a summary at the end
/// shows results and durations.
#[derive(Default)]
pub(crate) struct Steps(Vec<(&'static str, Duration, TaskResult)>);

impl Steps {
    /// Runs a step and records its result.
    pub(crate) fn run(&mut self, name: &'static str, step: impl FnOnce() -> TaskResult) {
        let started = Instant::now();
        let done = step();
        self.0.push((name, started.elapsed(), done));
    }

    /// Runs a step that the following ones depend on; returns its error at once.
    pub(crate) fn run_required<T>(
        &mut self,
        name: &'static str,
        step: impl FnOnce() -> TaskResult<T>,
    ) -> TaskResult<T> {
        let started = Instant::now();
        let made = step()?;
        self.0.push((name, started.elapsed(), Ok(())));
        Ok(made)
    }

    /// Prints the summary; fails if a step has failed.
    pub(crate) fn finish(self) -> TaskResult {
        for (name, took, done) in &self.0 {
            match done {
                Ok(()) => println!("{:>5} s  {name}", took.as_secs()),
                Err(error) => println!("{:>5} s  {name}: FAILED\n{error}", took.as_secs()),
            }
        }
        let failed = self.0.iter().filter(|(.., done)| done.is_err()).count();
        println!("steps: {} passed, {failed} failed", self.0.len() - failed);
        if failed == 0 { Ok(()) } else { Err(format!("{failed} steps failed")) }
    }
}

/// The repository's root.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is a folder of the repository")
}

/// Cargo's build folder.
pub(crate) fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => root().join(dir),
        None => root().join("target"),
    }
}

/// The path of the server's release build.
pub(crate) fn server() -> PathBuf {
    target().join("release").join(format!("ringfort{}", std::env::consts::EXE_SUFFIX))
}

/// The cargo that runs this program.
pub(crate) fn cargo() -> Command {
    command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A command that runs in the repository's root. Removes the variables that cargo sets for this
/// package: build scripts would take them for changes, and half of everything would be rebuilt
/// after each manual call of cargo.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    for (name, _) in std::env::vars_os() {
        let is_ours = ["CARGO_PKG_", "CARGO_MANIFEST_"];
        if is_ours.iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command with inherited output; fails unless it succeeds.
pub(crate) fn run(command: &mut Command) -> TaskResult {
    let shown = shown(command);
    eprintln!("$ {shown}");
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{shown}: {status}")),
        Err(error) => Err(format!("{shown}: {error}")),
    }
}

/// Runs tests like [`run`]. The error repeats where and why they failed, which a long output hides.
pub(crate) fn run_tests(command: &mut Command) -> TaskResult {
    Tested::run(command)?.explained()
}

/// What a run of tests printed, and how it ended.
pub(crate) struct Tested {
    pub(crate) lines: Vec<String>,
    pub(crate) result: TaskResult,
}

impl Tested {
    /// Runs tests, and prints their output as it arrives. Fails only if they cannot be run.
    pub(crate) fn run(command: &mut Command) -> TaskResult<Tested> {
        let shown = shown(command);
        eprintln!("$ {shown}");
        let failed = |error| format!("{shown}: {error}");
        let mut child = command.stdout(Stdio::piped()).spawn().map_err(failed)?;
        let printed = BufReader::new(child.stdout.take().expect("its output is a pipe"));
        let lines = printed.split(b'\n').map_while(Result::ok);
        let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
        let lines = lines.inspect(|line| println!("{line}")).collect();
        let status = child.wait().map_err(failed)?;
        let result = if status.success() { Ok(()) } else { Err(format!("{shown}: {status}")) };
        Ok(Tested { lines, result })
    }

    /// The result, with the panics before an error.
    pub(crate) fn explained(&self) -> TaskResult {
        self.result.clone().map_err(|exit| panics_among(&self.lines) + &exit)
    }
}

/// The first lines of each panic in the output of tests.
pub(crate) fn panics_among(lines: &[String]) -> String {
    let (mut panics, mut wanted) = (String::new(), 0);
    for line in lines {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            wanted = PANIC_LINES;
        } else if AFTER_A_PANIC.iter().any(|start| line.starts_with(start)) {
            wanted = 0;
        }
        if wanted > 0 {
            wanted -= 1;
            panics.extend(line.chars().take(PANIC_COLUMNS).chain(['\n']));
        }
    }
    panics
}

/// A command that runs with the lowest priority, while others run.
pub(crate) struct Background {
    shown: String,
    child: Child,
}

impl Background {
    /// Starts it; its output is kept until [`Background::finish`].
    pub(crate) fn start(wanted: &Command) -> TaskResult<Background> {
        let shown = shown(wanted);
        let mut nice = command("nice");
        nice.args(["-n", "19"]).arg(wanted.get_program()).args(wanted.get_args());
        nice.envs(wanted.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let child = nice.stdout(Stdio::piped()).spawn();
        Ok(Background { child: child.map_err(|error| format!("{shown}: {error}"))?, shown })
    }

    /// Waits for its end and prints its output; fails unless it succeeded.
    pub(crate) fn finish(self) -> TaskResult {
        let Background { shown, child } = self;
        eprintln!("$ {shown}");
        let ended = child.wait_with_output().map_err(|error| format!("{shown}: {error}"))?;
        print!("{}", String::from_utf8_lossy(&ended.stdout));
        if ended.status.success() { Ok(()) } else { Err(format!("{shown}: {}", ended.status)) }
    }
}

/// Prints a command without running it.
pub(crate) fn show(command: &Command) {
    println!("$ {}", shown(command));
}

/// Runs a command and returns its output.
pub(crate) fn output(command: &mut Command) -> TaskResult<String> {
    let shown = shown(command);
    let output = command.output().map_err(|error| format!("{shown}: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{shown}: {}\n{said}", output.status));
    }
    String::from_utf8(output.stdout).map_err(|_| format!("{shown}: its output is not text"))
}

/// Reads a text file; the error names the file.
pub(crate) fn read(path: &Path) -> TaskResult<String> {
    std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn shown(command: &Command) -> String {
    let name = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(name).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beginning_of_each_panic_is_kept() {
        let panics = |text: &str| panics_among(&text.lines().map(String::from).collect::<Vec<_>>());
        let panic = "thread 'a' (7) panicked at a.rs:1:2:\nnot equal\n  left: 1\n right: 2\n";
        let printed = format!("test a ... FAILED\n{panic}--- a log\n{panic}failures:\n");
        assert_eq!(panics(&printed), panic.repeat(2));
        let long = format!("{panic}{}", "more\n".repeat(100));
        assert_eq!(panics(&long).lines().count(), PANIC_LINES);
    }
}
