//! `cargo xtask fuzz`: runs the fuzz targets with cargo-fuzz.
//!
//! The targets are in `compat-tests/fuzz/`, a workspace of its own, with a seed corpus for each as an archive.
//! Inputs that reach new code are kept in the build folder for the next run. A failing input is
//! written there too and reported.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::shell::{TaskResult, command, output, root, run as run_program, target};
use crate::tools;

/// The targets in `compat-tests/fuzz/fuzz_targets`.
const TARGETS: [&str; 7] = ["apply", "checkpoint", "payload", "peer", "query", "request", "trace"];
/// Minimum number of inputs per second for a run to be meaningful.
const INPUTS_MIN: u64 = 20;
/// No sanitizer, since there is hardly any unsafe code, and no tracing of comparisons: each would
/// double the time per input. The build folder follows.
const OPTIONS: [&str; 6] =
    ["--sanitizer", "none", "--no-trace-compares", "--codegen-units", "4", "--target-dir"];

/// An input fails beyond these. The longest string has 512 MB and may have as much spare capacity, and `apply` holds it
/// in three replicas and a checkpoint. It also applies an entry four times, each for up to four seconds, which
/// instrumentation makes about three times as long.
const LIMITS: [&str; 3] = ["-malloc_limit_mb=1100", "-rss_limit_mb=3072", "-timeout=50"];

/// Runs one target or all, for `seconds` each, two at a time.
pub(crate) fn run(wanted: Option<&str>, seconds: u32, minimize_corpus: bool) -> TaskResult {
    let targets: Vec<Target> = TARGETS
        .into_iter()
        .filter(|name| wanted.is_none_or(|wanted| wanted == *name))
        .map(|name| Target { name, build: target().join("fuzz") })
        .collect();
    if targets.is_empty() {
        return Err(format!("no such target; there are {}", TARGETS.join(", ")));
    }
    tools::ensure(&[tools::CXX])?;
    if output(&mut fuzz("--version")).is_err() {
        run_program(command("cargo").args(["install", "--locked", "--quiet", "cargo-fuzz"]))?;
    }
    run_program(fuzz("build").args(OPTIONS).arg(target().join("fuzz")).args(wanted))?;
    let mut failed = Vec::new();
    for pair in targets.chunks(2) {
        let ended: Vec<TaskResult<u64>> = std::thread::scope(|scope| {
            let running: Vec<_> =
                pair.iter().map(|target| scope.spawn(|| target.search(seconds))).collect();
            running.into_iter().map(|one| one.join().expect("no panic")).collect()
        });
        for (Target { name, .. }, ended) in pair.iter().zip(ended) {
            match ended {
                Ok(inputs) => println!("fuzz {name}: {inputs} inputs, none failed"),
                Err(error) => {
                    println!("fuzz {name}: FAILED\n{error}");
                    failed.push(*name);
                }
            }
        }
    }
    if !failed.is_empty() {
        return Err(format!("inputs failed: {}", failed.join(", ")));
    }
    if minimize_corpus { targets.iter().try_for_each(Target::minimize_corpus) } else { Ok(()) }
}

struct Target {
    name: &'static str,
    build: PathBuf,
}

impl Target {
    /// Fuzzes the target; returns the number of inputs, or the panic message and the input that
    /// caused it.
    fn search(&self, seconds: u32) -> TaskResult<u64> {
        let corpus = self.folder("corpus")?;
        let archive = self.archive();
        if archive.exists() {
            let mut tar = command("tar");
            output(
                tar.arg("--extract").arg("--file").arg(archive).arg("--directory").arg(&corpus),
            )?;
        }
        let mut run = self.command(&[&corpus]);
        run.arg(format!("-max_total_time={seconds}"));
        // Long inputs from the start: resetting the keyspace costs more than fifty calls.
        run.args(["-len_control=0", "-max_len=1024"]);
        // Do not rescan the corpus folder, which is slow once it is large: no other process adds to
        // it.
        run.arg("-reload=0");
        run.arg(format!("-artifact_prefix={}/{}-", self.build.display(), self.name));
        let ended = run.output().map_err(|error| format!("cargo fuzz: {error}"))?;
        let said = String::from_utf8_lossy(&ended.stderr);
        // `Done 12345 runs in 61 second(s)`.
        let done = said.lines().rev().find_map(|line| line.strip_prefix("Done ")?.split_once(' '));
        match done.and_then(|(inputs, _)| inputs.parse().ok()) {
            Some(inputs) if ended.status.success() && inputs >= INPUTS_MIN * u64::from(seconds) => {
                Ok(inputs)
            }
            _ => {
                let panic = said.lines().skip_while(|line| !line.contains("panicked at")).take(5);
                // The first names the limit that an input exceeded.
                let marks = ["ERROR: libFuzzer", "Test unit written to"];
                let input =
                    said.lines().filter(|line| marks.iter().any(|mark| line.contains(mark)));
                let told: Vec<&str> = panic.chain(input).collect();
                Err(if told.is_empty() { said.into_owned() } else { told.join("\n") })
            }
        }
    }

    /// Rewrites the archive with the smallest set of inputs that has the same coverage.
    fn minimize_corpus(&self) -> TaskResult {
        let (kept, corpus) = (self.folder("kept")?, self.folder("corpus")?);
        // Start from an empty folder: earlier inputs may be redundant now.
        std::fs::remove_dir_all(&kept).map_err(|e| format!("{}: {e}", kept.display()))?;
        self.folder("kept")?;
        run_program(self.command(&[&kept, &corpus]).arg("-merge=1"))?;
        let archives = root().join("compat-tests/fuzz/corpus");
        std::fs::create_dir_all(&archives).map_err(|e| format!("{}: {e}", archives.display()))?;
        let mut tar = command("tar");
        tar.args(["--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "--sort=name"]);
        tar.args(["--create", "--auto-compress", "--file"]).arg(self.archive());
        run_program(tar.arg("--directory").arg(kept).arg("."))
    }

    fn command(&self, corpora: &[&Path]) -> Command {
        let mut run = fuzz("run");
        run.args(OPTIONS).arg(&self.build).arg(self.name).args(corpora).arg("--").args(LIMITS);
        run
    }

    fn archive(&self) -> PathBuf {
        root().join("compat-tests/fuzz/corpus").join(self.name).with_extension("tar.gz")
    }

    fn folder(&self, kind: &str) -> TaskResult<PathBuf> {
        let folder = self.build.join(kind).join(self.name);
        std::fs::create_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        Ok(folder)
    }
}

fn fuzz(word: &str) -> Command {
    let mut fuzz = command("cargo");
    // Coverage instrumentation is the only nightly feature that it needs.
    fuzz.args(["fuzz", word]).env("RUSTC_BOOTSTRAP", "1");
    if word != "--version" {
        fuzz.arg("--fuzz-dir").arg(root().join("compat-tests/fuzz"));
    }
    fuzz
}
