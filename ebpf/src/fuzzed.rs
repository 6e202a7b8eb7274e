//! Runs the fuzz target for captured segments as an ordinary test.

#[path = "../../compat-tests/fuzz/targets/trace.rs"]
mod trace;

#[test]
fn any_segments_are_read_without_a_panic() {
    test_support::fuzz::replay("trace", 100_000, trace::run);
}
