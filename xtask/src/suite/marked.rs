//! Finds the tests that `cargo test` ignores, and reads their marks.
//!
//! A mark is the reason of the attribute that ignores a test: its task, and after a colon what it needs, such as
//! `cargo xtask test: root, redis`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{cargo_test, needs};
use crate::shell::{TaskResult, command, output};

/// The need of a test that limits a time or a count, or that an election would fail.
const ALONE: &str = "alone";

/// A marked test.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Test {
    pub(super) name: String,
    pub(super) is_long: bool,
    pub(super) is_alone: bool,
    pub(super) needs: Vec<String>,
    program: PathBuf,
    /// That of its package.
    folder: PathBuf,
}

impl Test {
    /// The command that runs it, and ends it after this many seconds.
    pub(super) fn command(&self, seconds_max: u32) -> Command {
        let mut test = command("timeout");
        test.args(["--verbose", "--foreground", &seconds_max.to_string()]).arg(&self.program);
        test.args(["--ignored", "--show-output", "--exact", &self.name]).current_dir(&self.folder);
        test
    }
}

/// Builds all tests, and returns the marked ones whose names contain `part`. Fails if no name of any test does.
pub(super) fn list(part: &str) -> TaskResult<Vec<Test>> {
    let mut build = cargo_test();
    build.args(["--no-run", "--message-format=json-render-diagnostics"]).stderr(Stdio::inherit());
    let (mut tests, mut is_any_found) = (Vec::new(), false);
    for line in output(&mut build)?.lines() {
        let built: Value = serde_json::from_str(line).unwrap_or_default();
        let path = |name: &str| built[name].as_str().map(Path::new);
        if let (Some(program), Some(manifest)) = (path("executable"), path("manifest_path"))
            && built["profile"]["test"] == true
        {
            let (program, folder) = (program.to_owned(), manifest.with_file_name(""));
            is_any_found |= !names_in(&program, &[part])?.is_empty();
            for test in marked_in(&program, part)? {
                tests.push(Test { program: program.clone(), folder: folder.clone(), ..test });
            }
        }
    }
    if !is_any_found {
        return Err(format!("no test's name contains `{part}`: `cargo test -- --list` shows them"));
    }
    tests.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(tests)
}

fn names_in(program: &Path, choice: &[&str]) -> TaskResult<Vec<String>> {
    let listed = output(command(program).arg("--list").args(choice))?;
    Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
}

fn marked_in(program: &Path, part: &str) -> TaskResult<Vec<Test>> {
    let names = names_in(program, &["--ignored", part])?;
    if names.is_empty() {
        return Ok(Vec::new());
    }
    // A list has no reasons. A run prints them, and runs none of these.
    let printed = output(command(program).arg("--exact").args(&names))?;
    let marked = |name: String| {
        let start = format!("test {name} ... ignored, ");
        let mark = printed.lines().find_map(|line| line.strip_prefix(&start));
        let test = mark.and_then(parse).ok_or(format!("{name} is ignored without a valid mark"))?;
        Ok(Test { name, ..test })
    };
    names.into_iter().map(marked).collect()
}

/// Whether this is a valid reason to ignore a test.
pub(crate) fn is_mark(text: &str) -> bool {
    parse(text).is_some()
}

fn parse(mark: &str) -> Option<Test> {
    let (task, listed) = mark.split_once(": ").unwrap_or((mark, ""));
    let is_long = match task {
        "cargo xtask test" => false,
        "cargo xtask long" => true,
        _ => return None,
    };
    let (alone, needs): (Vec<&str>, _) = listed.split_terminator(", ").partition(|n| *n == ALONE);
    let are_known = needs.iter().all(|need| needs::is_known(need));
    let needs = needs.into_iter().map(String::from).collect();
    are_known.then_some(Test { is_long, is_alone: !alone.is_empty(), needs, ..Test::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_by_a_part() {
        let program = std::env::current_exe().unwrap();
        let found = names_in(&program, &["by_a_part"]).unwrap();
        assert_eq!(found, ["suite::marked::tests::names_are_found_by_a_part"]);
        assert!(names_in(&program, &[""]).unwrap().contains(&found[0]));
        assert!(names_in(&program, &["no such test"]).unwrap().is_empty());
    }

    #[test]
    fn a_mark_names_a_task_and_known_needs() {
        assert_eq!(parse("cargo xtask test"), Some(Test::default()));
        let test = parse("cargo xtask long: root, alone, redis").unwrap();
        assert!(test.is_long && test.is_alone);
        assert_eq!(test.needs, ["root", "redis"]);
        assert_eq!(
            [parse("flaky"), parse("cargo xtask test: luck"), parse("")],
            [None, None, None]
        );
    }
}
