//! The fuzz target of messages between replicas, as an ordinary test.

#[path = "../../compat-tests/fuzz/targets/peer.rs"]
mod peer;

#[test]
fn any_message_is_refused_or_survives_a_round_trip() {
    test_support::fuzz::replay("peer", 200_000, peer::run);
}
