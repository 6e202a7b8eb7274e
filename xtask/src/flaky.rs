//! Gives a second try to black-box tests that failed only because the machine was busy.
//!
//! Invariant: a lost write, a wrong reply and replicas that differ never get one. So a failure is final unless the
//! test itself calls it a matter of timing (`compat_tests::timing`), in every panic of its output. Output that cannot
//! be attributed to a test is final, too.

use std::fmt::Write as _;

use crate::shell::{TaskResult, Tested, panics_among};

/// The most tests of a run that get a second try. More than a few point to a slower server, not to chance. By eye.
const RETRIED_MAX: usize = 5;
/// How the message of a failure of timing begins; see `compat-tests/src/timing.rs`.
const TIMING: &str = "TIMING: ";
/// In the message of a node or of `ringfort admin` whose replicas differ. A failed test prints the end of their logs.
const REPLICAS_DIFFER: &str = "replicas differ";
/// A test with random inputs prints this variable, followed by `=` and its seed.
pub(crate) const SEED_VARIABLE: &str = "COMPAT_SEED";

/// The tests of one run that wait for a second try, and those that passed it.
#[derive(Default)]
pub(crate) struct Retries {
    waiting: Vec<Failure>,
    flaky: Vec<Failure>,
}

/// A failed test.
pub(crate) struct Failure {
    pub(crate) name: String,
    output: Vec<String>,
}

impl Retries {
    /// Judges a first try. Keeps the failures of timing for [`Retries::run`]; the error has all others.
    pub(crate) fn judge(&mut self, tested: &Tested) -> TaskResult {
        let Err(exit) = &tested.result else { return Ok(()) };
        let Some(failures) = failures(&tested.lines) else { return tested.explained() };
        let mut error = String::new();
        for failure in failures {
            if !failure.is_of_timing() {
                error += &failure.panics();
            } else if self.waiting.len() < RETRIED_MAX {
                self.waiting.push(failure);
            } else {
                error += &failure.panics();
                writeln!(error, "no second try: at most {RETRIED_MAX} tests get one")
                    .expect("writing to a String");
            }
        }
        if error.is_empty() { Ok(()) } else { Err(error + exit) }
    }

    /// Whether a test waits for its second try.
    pub(crate) fn are_due(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Runs each waiting test once more. The error has both failures of those that fail again.
    pub(crate) fn run(
        &mut self,
        mut run_alone: impl FnMut(&Failure) -> TaskResult<Tested>,
    ) -> TaskResult {
        let mut errors = Vec::new();
        for failure in std::mem::take(&mut self.waiting) {
            match run_alone(&failure).and_then(|tested| expect_one_passed(&tested)) {
                Ok(()) => self.flaky.push(failure),
                Err(error) => {
                    errors.push(format!(
                        "{} failed twice:\n{}{error}",
                        failure.name,
                        failure.panics()
                    ));
                }
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }

    /// The summary's lines about tests that passed their second try.
    pub(crate) fn summary(&self) -> String {
        let lines = |failure: &Failure| {
            format!(
                "FLAKY: {} passed alone, after this failure:\n{}",
                failure.name,
                failure.panics()
            )
        };
        self.flaky.iter().map(lines).collect()
    }
}

impl Failure {
    /// The seed that it printed, with which the second try gets the same inputs.
    pub(crate) fn seed(&self) -> Option<&str> {
        self.output.iter().find_map(|line| {
            let after = line.split_once(SEED_VARIABLE)?.1.strip_prefix('=')?;
            after.split(|c: char| !c.is_ascii_digit()).next().filter(|seed| !seed.is_empty())
        })
    }

    /// Other threads of the test and the nodes may have panicked, too, and for a worse reason.
    fn is_of_timing(&self) -> bool {
        let lines = &self.output;
        let panics: Vec<usize> =
            (0..lines.len()).filter(|index| lines[*index].contains(" panicked at ")).collect();
        let is_marked =
            |index: &usize| lines.get(index + 1).is_some_and(|line| line.starts_with(TIMING));
        !panics.is_empty()
            && panics.iter().all(is_marked)
            && !lines.iter().any(|line| line.contains(REPLICAS_DIFFER))
    }

    fn panics(&self) -> String {
        match panics_among(&self.output) {
            none if none.is_empty() => format!("{} failed without a panic\n", self.name),
            panics => panics,
        }
    }
}

/// A name that matches no test would pass, too.
fn expect_one_passed(tested: &Tested) -> TaskResult {
    tested.explained()?;
    let has_run = tested.lines.iter().any(|line| line.starts_with("test result: ok. 1 passed;"));
    if has_run { Ok(()) } else { Err("its second try did not run".into()) }
}

/// The failed tests in the output of one test program; `None` unless it has the output of each.
///
/// The output ends with a section for each failed test, the list of their names, and the result.
fn failures(lines: &[String]) -> Option<Vec<Failure>> {
    let list = lines.iter().rposition(|line| line == "failures:")?;
    let (sections, end) = lines.split_at(list);
    let names: Vec<&str> = end[1..].iter().map_while(|line| line.strip_prefix("    ")).collect();
    let count = format!("; {} failed;", names.len());
    let result = end.iter().find(|line| line.starts_with("test result: FAILED."))?;
    if names.is_empty() || !result.contains(&count) {
        return None;
    }
    let start_of = |name: &&str| {
        let header = format!("---- {name} stdout ----");
        sections.iter().position(|line| *line == header)
    };
    let starts: Vec<usize> = names.iter().map(start_of).collect::<Option<_>>()?;
    let failure = |(name, start): (&&str, &usize)| {
        let next = starts.iter().filter(|other| *other > start).min().unwrap_or(&list);
        Failure { name: (*name).to_owned(), output: sections[start + 1..*next].to_vec() }
    };
    Some(names.iter().zip(&starts).map(failure).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE: &str = "thread 't' (7) panicked at a.rs:1:2:\nTIMING: the median gap is too long\n";
    const LOST: &str = "thread 't' (8) panicked at b.rs:3:4:\n2 writes were lost\n";

    fn tested(printed: &str, result: TaskResult) -> Tested {
        Tested { lines: printed.lines().map(String::from).collect(), result }
    }

    /// What a test program prints with `--show-output` if one test passes and these fail with this output.
    fn failed(tests: &[(&str, &str)]) -> Tested {
        let mut text =
            format!("successes:\n\n---- good stdout ----\n{LOST}\nsuccesses:\n    good\n\n");
        text += "failures:\n\n";
        text.extend(
            tests.iter().map(|(name, output)| format!("---- {name} stdout ----\n{output}\n")),
        );
        text += "\nfailures:\n";
        text.extend(tests.iter().map(|(name, _)| format!("    {name}\n")));
        text += &format!("\ntest result: FAILED. 1 passed; {} failed; 0 ignored\n", tests.len());
        tested(&text, Err("exit status: 101".into()))
    }

    fn passed(count: usize) -> TaskResult<Tested> {
        Ok(tested(&format!("test result: ok. {count} passed; 0 failed; 0 ignored"), Ok(())))
    }

    fn waiting_after(first: &Tested) -> Retries {
        let mut retries = Retries::default();
        assert_eq!(retries.judge(first), Ok(()));
        retries
    }

    #[test]
    fn a_late_test_that_passes_alone_is_named_with_its_first_failure() {
        let mut retries =
            waiting_after(&failed(&[("a::late", &format!("COMPAT_SEED=42, and\n{LATE}"))]));
        let second = retries.run(|failure| {
            assert_eq!((failure.name.as_str(), failure.seed()), ("a::late", Some("42")));
            passed(1)
        });
        assert_eq!(second, Ok(()));
        let wanted = format!("FLAKY: a::late passed alone, after this failure:\n{LATE}");
        assert_eq!(retries.summary().trim_end(), wanted.trim_end());
    }

    #[test]
    fn a_second_failure_is_final() {
        let mut retries = waiting_after(&failed(&[("late", LATE)]));
        let error = retries.run(|_| Ok(failed(&[("late", LATE)]))).unwrap_err();
        assert!(error.starts_with("late failed twice:"), "{error}");
        assert!(!retries.are_due() && retries.summary().is_empty());
    }

    #[test]
    fn a_second_try_that_runs_no_test_fails() {
        assert!(waiting_after(&failed(&[("late", LATE)])).run(|_| passed(0)).is_err());
    }

    #[test]
    fn a_failure_that_could_be_about_data_gets_no_second_try() {
        let outputs = [
            LOST.to_owned(),
            format!("{LOST}{LATE}"),
            format!("{LATE}{LOST}"),
            format!("{LATE}--- node-0's log ends:\n{LOST}"),
            format!("{LATE}--- node-0's log ends:\nERROR the replicas differ: node 2\n"),
            "thread 't' (7) panicked at a.rs:1:2:\ntimed out after 30s, waiting for all members\n"
                .into(),
            "thread 't' (7) panicked at a.rs:1:2:\nwrong reply:\nTIMING: quoted\n".into(),
            "Error: no panic\n".into(),
        ];
        for output in outputs {
            let mut retries = Retries::default();
            assert!(retries.judge(&failed(&[("test", &output)])).is_err(), "{output}");
            assert!(!retries.are_due(), "{output}");
        }
    }

    #[test]
    fn a_lost_write_fails_the_run_beside_a_late_test() {
        let mut retries = Retries::default();
        let error = retries.judge(&failed(&[("late", LATE), ("lost", LOST)])).unwrap_err();
        assert!(error.contains("2 writes were lost") && !error.contains(TIMING), "{error}");
        assert_eq!(retries.waiting.iter().map(|test| &test.name).collect::<Vec<_>>(), ["late"]);
    }

    #[test]
    fn output_that_does_not_account_for_every_failure_is_final() {
        let whole = failed(&[("late", LATE)]).lines.join("\n");
        let outputs = [
            LATE.to_owned(),
            whole.replace("1 failed", "2 failed"),
            whole.replace("---- late stdout ----", ""),
            whole.replace("test result", "killed"),
        ];
        for output in outputs {
            let mut retries = Retries::default();
            assert!(retries.judge(&tested(&output, Err("killed".into()))).is_err(), "{output}");
            assert!(!retries.are_due(), "{output}");
        }
    }

    #[test]
    fn only_a_few_tests_of_a_run_get_a_second_try() {
        let mut retries = Retries::default();
        for _ in 0..RETRIED_MAX {
            assert_eq!(retries.judge(&failed(&[("late", LATE)])), Ok(()));
        }
        let error = retries.judge(&failed(&[("late", LATE)])).unwrap_err();
        assert!(error.contains("no second try"), "{error}");
    }

    #[test]
    fn the_tests_and_the_nodes_print_the_words_that_are_looked_for() {
        let source = |path: &str| crate::shell::read(&crate::shell::root().join(path)).unwrap();
        assert!(source("compat-tests/src/timing.rs").contains(&format!("{TIMING:?}")));
        assert!(source("crates/shard/src/consistency/driver.rs").contains(REPLICAS_DIFFER));
    }
}
