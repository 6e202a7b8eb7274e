//! No client can take a machine down. `cargo xtask faults overload` runs the cases at full size, and times them.

mod clients;
mod crowds;
mod full;
mod leaving;
mod locked_slots;
mod long_replies;
mod machines;
mod many_arguments;
mod margin;
mod multiplied;
mod patterns;
mod reserve;
mod scripts;
mod searches;
mod shifts;

use compat_tests::client::Client;
use compat_tests::overload::{CASES, Overload};
use compat_tests::random::{self, Random};
use compat_tests::standalone::Standalone;

const MB: usize = 1 << 20;

/// A number of INFO.
fn info(client: &mut Client, name: &str) -> usize {
    let text = client.call(&["INFO", "everything"]).text();
    let value =
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    value.unwrap_or_else(|| panic!("INFO has no {name}"))
}

/// How many wait for memory.
fn waiters(node: &Standalone) -> usize {
    let page = compat_tests::http::get(node.port, "/metrics").expect("it answers");
    let value =
        page.lines().find_map(|line| line.strip_prefix("ringfort_memory_waiters ")?.parse().ok());
    value.expect("it has this metric")
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn machines_with_the_advised_memory_withstand_every_case() {
    let (overload, mut random) = (Overload::start(10), Random::new(random::seed()));
    let mixes = (0..3).map(|_| Overload::mix(&mut random));
    for cases in CASES.iter().map(|case| vec![case]).chain(mixes) {
        println!("{:?}", cases.iter().map(|case| case.name).collect::<Vec<_>>());
        overload.round(&cases);
    }
}
