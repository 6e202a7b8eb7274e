//! Tests of search through the crate's interface.

mod bad_input;
mod cluster;
mod cursors;
#[path = "../../../../compat-tests/fuzz/targets/query.rs"]
mod fuzzed;
mod graph;
mod model;
mod scores;

/// The seed of a random test, which `SEED` replays.
fn random() -> fastrand::Rng {
    let seed = std::env::var("SEED")
        .map_or_else(|_| fastrand::u64(..), |seed| seed.parse().expect("a number"));
    println!("SEED={seed}");
    fastrand::Rng::with_seed(seed)
}
