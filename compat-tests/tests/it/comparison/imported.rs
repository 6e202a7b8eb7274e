//! Random commands at a source that is being imported, with every option that it has, and every key compared
//! afterwards.

use compat_tests::client::Client;
use compat_tests::random::{number_from, seed};
use compat_tests::redis::Redis;
use compat_tests::standalone::Standalone;
use compat_tests::table::{self, Row};

use super::generator::Generator;
use super::random::{EXCLUDED, GROUPS, block};
use crate::import::Importer;

/// Blocks of a thousand commands before each switch. Later commands hide what earlier ones did.
const BLOCKS: usize = 3;

/// Switches; `COMPAT_ROUNDS` sets more.
const ROUNDS: u64 = 1;

fn import_random_commands(start: fn(&[&str]) -> Redis) {
    let seed = seed();
    println!("COMPAT_SEED={seed}");
    let mut generator = Generator::new(seed, Vec::new());
    for _ in 0..number_from("COMPAT_ROUNDS").unwrap_or(ROUNDS) {
        let (redis, node) =
            (start(&["--repl-diskless-sync-delay", "0"]), Standalone::start(&["fsync=no"]));
        let mut source = Client::connect(redis.port).expect("it runs");
        let all = table::read(&mut source);
        let is_sent = |row: &&Row| {
            GROUPS.contains(&row.group.as_str())
                && !EXCLUDED.iter().any(|(name, _)| *name == row.name)
        };
        let rows: Vec<Row> = all.iter().flat_map(Row::callable).filter(is_sent).cloned().collect();
        let importer = Importer::new(redis.port, node.port);
        let following = importer.follow(&[]);
        let mut sent = Vec::new();
        for _ in 0..BLOCKS {
            let mut client = Client::connect(redis.port).expect("it runs");
            for words in block(&rows, &mut generator).into_iter().flatten() {
                if !client.call(&words).is_error() {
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
