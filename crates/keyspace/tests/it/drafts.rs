//! Commands that run on a script's draft must return the same replies as on the keyspace itself,
//! and have the same effect: both on the leader, and on a replica that only applies the effects.
//!
//! Set `KEYSPACE_SEED` for other random calls.

use bytes::BytesMut;
use keyspace::{Call, Clock, lookup};
use resp::{Protocol, Reply};

use crate::generator::{GeneratedCall, Generator};
use crate::world::World;

const DATABASES: u8 = 2;
const CALLS: usize = 6_000;

/// Whether the reply depends on the tables' capacity or order.
fn depends_on_tables(made: &GeneratedCall) -> bool {
    ["memory", "scan", "keys"].contains(&made.named.words[0])
}

/// Calls that rightly have another effect in a script. Reads with random results use the entry's
/// random numbers outside of scripts, but not in them, so the next write gets others. And SORT
/// without sorting (BY without a `*`) still sorts sets in a script, as in Redis.
fn differs_in_scripts(made: &GeneratedCall) -> bool {
    let is_by = |pair: &[Vec<u8>]| pair[0].eq_ignore_ascii_case(b"by") && !pair[1].contains(&b'*');
    match made.named.words[0] {
        "randomkey" | "srandmember" | "hrandfield" | "zrandmember" => true,
        "sort" | "sort_ro" => made.args.windows(2).any(is_by),
        _ => false,
    }
}

fn bytes(reply: &Reply<'_>) -> String {
    let mut bytes = BytesMut::new();
    reply.encode(Protocol::Resp3, &mut bytes);
    bytes.escape_ascii().to_string()
}

#[test]
fn commands_on_a_draft_have_the_same_replies_and_effects() {
    let seed = std::env::var("KEYSPACE_SEED").map_or(7, |seed| seed.parse().expect("a number"));
    println!("KEYSPACE_SEED={seed} chooses these calls");
    let mut generator = Generator::for_scripts(seed);
    let [mut plain, mut drafted, mut replica] = [(); 3].map(|()| World::new(DATABASES));
    for _ in 0..CALLS / 6 {
        let calls = std::iter::repeat_with(|| generator.make());
        let mut made: Vec<GeneratedCall> =
            calls.filter(|made| !differs_in_scripts(made)).take(6).collect();
        made.insert(0, generator.make_setup());
        let db = u8::from(generator.random.once_in(4));
        let args: Vec<Vec<&[u8]>> =
            made.iter().map(|made| made.args.iter().map(Vec::as_slice).collect()).collect();
        let calls: Vec<Call<'_>> = args
            .iter()
            .map(|args| Call { command: lookup(args).expect("a command"), args, db })
            .collect();
        let pause_ms = generator.random.below(40) as u64;
        for world in [&mut plain, &mut drafted, &mut replica] {
            world.now_ms += pause_ms;
            world.db = db;
        }
        let requests: Vec<Vec<Vec<u8>>> = made.iter().map(|made| made.args.clone()).collect();
        let expected = plain.entry(&requests);
        drafted.effects.clear();
        let answers = drafted.script(&calls);
        replica.entries += 1;
        if !drafted.effects.is_empty() {
            let clock = Clock { now_ms: replica.now_ms, seed: replica.entries };
            replica.apply_effects(&drafted.effects, clock);
        }
        let all: Vec<String> = requests
            .iter()
            .map(|words| words.iter().map(|word| format!("\"{}\" ", word.escape_ascii())).collect())
            .collect();
        for (index, made) in made.iter().enumerate() {
            if !depends_on_tables(made) {
                let (ours, theirs) = (bytes(&answers[index]), bytes(&expected[index]));
                assert_eq!(ours, theirs, "{} in\n{}", all[index], all.join("\n"));
            }
            if let ("dump", Reply::Bulk(payload)) = (made.named.words[0], &answers[index]) {
                generator.payloads.push(payload.to_vec());
            }
        }
        let digests = plain.all_digests();
        assert_eq!(digests, drafted.all_digests(), "drafted:\n{}", all.join("\n"));
        assert_eq!(digests, replica.all_digests(), "replica:\n{}", all.join("\n"));
    }
}
