//! Runs the fuzz targets that only need this crate as ordinary tests.

#[path = "../../../../compat-tests/fuzz/targets/apply.rs"]
mod apply;
#[path = "../../../../compat-tests/fuzz/targets/checkpoint.rs"]
mod checkpoint;
#[path = "../../../../compat-tests/fuzz/targets/payload.rs"]
mod payload;

use test_support::fuzz::replay;

#[test]
fn replicas_are_equal_after_any_entry() {
    replay("apply", 20_000, apply::run);
}

/// Each of these would reply with gigabytes.
#[test]
fn entries_that_multiply_stay_within_the_limits() {
    use apply::{COUNTED_REPEATS, LONG_VALUE, MORE_WORD, NUMBERS, REPEATED_PAIRS, REPEATS};
    let word = |word: &str| match apply::WORDS.iter().position(|known| *known == word.as_bytes()) {
        Some(index) => vec![index as u8],
        None => {
            let index = apply::MORE_WORDS.iter().position(|known| *known == word.as_bytes());
            vec![MORE_WORD, index.expect("a word of the fuzzer") as u8]
        }
    };
    let command = |name: &str, args: &[Vec<u8>]| {
        let row = keyspace::lookup(&[name.as_bytes()]).expect("a command");
        let index = apply::COMMANDS.iter().position(|(_, known)| std::ptr::eq(*known, row));
        let [high, low] = (index.expect("a command") as u16).to_be_bytes();
        [vec![high, low, args.len() as u8], args.concat()].concat()
    };
    let (key, long, many) = (|| word("d"), || vec![LONG_VALUE, 19], |kind| vec![kind, 13]);
    let fields = [many(COUNTED_REPEATS), word("a")].concat();
    let inputs = [
        [command("set", &[key(), long()]), command("mget", &[key(), many(REPEATS)])],
        [
            command("hset", &[key(), word("a"), long()]),
            command("hgetex", &[key(), word("FIELDS"), fields]),
        ],
        [command("sadd", &[key(), long()]), command("srandmember", &[key(), word("-100000")])],
        [
            command("rpush", &[key(), many(NUMBERS)]),
            command("sort", &[key(), word("GET"), word("#"), many(REPEATED_PAIRS)]),
        ],
    ];
    for commands in inputs {
        apply::run(&[apply::MULTIPLYING.to_vec(), commands.concat()].concat());
    }
}

#[test]
fn any_checkpoint_unit_is_rejected_or_valid() {
    replay("checkpoint", 100_000, checkpoint::run);
}

#[test]
fn any_restore_payload_is_rejected_or_valid() {
    replay("payload", 100_000, payload::run);
}
