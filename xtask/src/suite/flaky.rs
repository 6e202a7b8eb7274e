//! Tells which tests failed only because the machine was busy. These get a second try.
//!
//! Invariant: a lost write, a wrong reply and replicas that differ never get one. So a failure is final unless the
//! test itself calls it a matter of timing (`compat_tests::timing`), in every panic of its output.

/// The most tests of a run that get a second try. More than a few point to a slower server, not to chance. By eye.
pub(super) const RETRIED_MAX: usize = 5;
/// A test with random inputs prints this variable, followed by `=` and its seed.
pub(super) const SEED_VARIABLE: &str = "COMPAT_SEED";
/// How the message of a failure of timing begins; see `compat-tests/src/timing.rs`.
const TIMING: &str = "TIMING: ";
/// In the message of a node or of `ringfort admin` whose replicas differ. A failed test prints the end of their logs.
const REPLICAS_DIFFER: &str = "replicas differ";

/// Whether a test with this output failed only by its timing. Its other threads and its nodes may have panicked, too,
/// and for a worse reason.
pub(super) fn is_of_timing(output: &str) -> bool {
    let mut panics = output.split(" panicked at ").skip(1).peekable();
    let is_marked = |panic: &str| panic.lines().nth(1).is_some_and(|line| line.starts_with(TIMING));
    panics.peek().is_some() && panics.all(is_marked) && !output.contains(REPLICAS_DIFFER)
}

/// The seed that a test printed, with which the second try gets the same inputs.
pub(super) fn seed(output: &str) -> Option<&str> {
    output.split(SEED_VARIABLE).skip(1).find_map(|after| {
        let mut numbers = after.strip_prefix('=')?.split(|c: char| !c.is_ascii_digit());
        numbers.next().filter(|seed| !seed.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE: &str = "thread 't' (7) panicked at a.rs:1:2:\nTIMING: the median gap is too long\n";
    const LOST: &str = "thread 't' (8) panicked at b.rs:3:4:\n2 writes were lost\n";

    #[test]
    fn a_late_test_gets_a_second_try_with_its_seed() {
        let output = format!("COMPAT_SEED=42, and\n{LATE}");
        assert!(is_of_timing(&output));
        assert_eq!([seed(&output), seed(LATE)], [Some("42"), None]);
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
            assert!(!is_of_timing(&output), "{output}");
        }
    }

    #[test]
    fn the_tests_and_the_nodes_print_the_words_that_are_looked_for() {
        let source = |path: &str| crate::shell::read(&crate::shell::root().join(path)).unwrap();
        assert!(source("compat-tests/src/timing.rs").contains(&format!("{TIMING:?}")));
        assert!(source("crates/shard/src/consistency/driver.rs").contains(REPLICAS_DIFFER));
    }
}
