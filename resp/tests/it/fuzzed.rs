//! The fuzz target for requests, as an ordinary test.

#[path = "../../../compat-tests/fuzz/targets/request.rs"]
mod request;

#[test]
fn requests_do_not_depend_on_how_their_bytes_are_split() {
    test_support::fuzz::replay("request", 200_000, request::run);
}
