//! Random commands at a source that is being imported, with every option that it has, and every key compared
//! afterwards.

use compat_tests::client::Client;
use compat_tests::random::{number_from, seed};
use compat_tests::redis::Redis;
use compat_tests::standalone::Standalone;
use compat_tests::table::{self, Row};

use super::generator::Generator;
use super::random::{block, is_compared};
use crate::import::Importer;

/// Blocks of a thousand commands before each switch. Later commands hide what earlier ones did.
const BLOCKS: usize = 3;

/// Switches; `COMPAT_ROUNDS` sets more.
const ROUNDS: u64 = 1;

fn rows_of(redis: &Redis) -> Vec<Row> {
    let all = table::read(&mut Client::connect(redis.port).expect("it runs"));
    all.iter().flat_map(Row::callable).filter(|row| is_compared(row)).cloned().collect()
}

fn import_random_commands(start: fn(&[&str]) -> Redis) {
    let seed = seed();
    println!("COMPAT_SEED={seed}");
    let mut generator = Generator::new(seed, Vec::new());
    for _ in 0..number_from("COMPAT_ROUNDS").unwrap_or(ROUNDS) {
        let (redis, node) =
            (start(&["--repl-diskless-sync-delay", "0"]), Standalone::start(&["fsync=no"]));
        let rows = rows_of(&redis);
        let importer = Importer::new(redis.port, node.port);
        let following = importer.follow(&[]);
        let mut sent = Vec::new();
        for _ in 0..BLOCKS {
            let mut client = Client::connect(redis.port).expect("it runs");
            for words in block(&rows, &mut generator).into_iter().flatten() {
                if !needs_the_comparison(&words) && !client.call(&words).is_error() {
                    sent.push(words);
                }
            }
        }
        drop(following);
        let (is_done, said) = importer.run(&["--switch", "--compare", "all"]);
        assert!(
            is_done && said.contains("all are equal"),
            "seed {seed}: {said}{}",
            last_commands(&sent, &said)
        );
    }
}

/// Whether a command is one of those that `docs/operate/migrate.md` leaves to the comparison at the switch.
fn needs_the_comparison(words: &super::Words) -> bool {
    let has = |wanted: &str| words.iter().any(|word| word.eq_ignore_ascii_case(wanted.as_bytes()));
    (has("bitfield") && has("fail")) || (has("setid") && has("entriesread"))
}

/// The last commands that name the first key which the importer has found to differ.
fn last_commands(sent: &[super::Words], said: &str) -> String {
    let names = said.split("copied again: ").nth(1).unwrap_or_default();
    let key = names.split([',', '\n']).next().unwrap_or_default();
    let shown = |word: &Vec<u8>| word[..word.len().min(30)].escape_ascii().to_string();
    let about =
        sent.iter().rev().filter(|words| words.iter().take(4).any(|word| shown(word) == key));
    about
        .take(25)
        .map(|words| words.iter().take(16).map(shown).collect::<Vec<_>>().join(" ") + "\n")
        .collect()
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_seed_gives_the_same_commands_for_every_process_of_redis() {
    let seed = seed();
    let [one, other] = [(); 2]
        .map(|()| block(&rows_of(&Redis::start(&[])), &mut Generator::new(seed, Vec::new())));
    assert!(one == other, "seed {seed} does not replay");
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn random_commands_at_redis_8_arrive_without_repairs() {
    import_random_commands(Redis::start_newer);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn random_commands_at_an_older_redis_arrive_without_repairs() {
    import_random_commands(Redis::start);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn random_commands_at_valkey_arrive_without_repairs() {
    import_random_commands(Redis::start_valkey);
}
