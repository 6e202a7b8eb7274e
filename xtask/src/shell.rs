//! Runs other programs, and knows the paths of the repository and the build.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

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
        if failed == 0 { Ok(()) } else { Err(format!("{failed} of {} steps failed", self.0.len())) }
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
        Err(error) => Err(not_started(command, &error)),
    }
}

/// Prints a command without running it.
pub(crate) fn show(command: &Command) {
    println!("$ {}", shown(command));
}

/// Runs a command and returns its output.
pub(crate) fn output(command: &mut Command) -> TaskResult<String> {
    let shown = shown(command);
    let output = command.output().map_err(|error| not_started(command, &error))?;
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

fn not_started(command: &Command, error: &std::io::Error) -> String {
    format!("cannot start the program {}: {error}", command.get_program().display())
}

fn shown(command: &Command) -> String {
    let name = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(name).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}
