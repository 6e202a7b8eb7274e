//! Sends many thousands of random commands to both servers. They depend on a seed that is printed.
//!
//! A difference is shrunk to a few commands and saved as a story. `COMPAT_SEED` replays a run,
//! `COMPAT_COMMANDS` sets the number of commands.

use std::path::Path;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::random::{Random, number_from, seed};
use compat_tests::redis::Redis;
use compat_tests::resp;
use compat_tests::table::{self, Arg, Row};
use compat_tests::words;

use super::generator::{self, Generator, Step};
use super::{Follower, Servers, Words, agreement, connect};

/// These take less than a minute.
const COMMANDS: u64 = 100_000;
/// A few blocks are enough to find replies that are not determined.
const COMMANDS_TO_TWO_REDIS: usize = 20_000;
/// Fewer, because each takes a round trip between two nodes.
const COMMANDS_FORWARDED: usize = 20_000;
/// Both servers are emptied after this many commands. Shrinking starts with one such block.
const BLOCK_COMMANDS: usize = 1_000;
/// A run stops after it has found this many commands with different replies.
const DIFFERENCES_MAX: usize = 10;

/// The groups whose commands are compared.
const GROUPS: [&str; 11] = [
    "string",
    "bitmap",
    "hyperloglog",
    "list",
    "set",
    "hash",
    "sorted-set",
    "geo",
    "stream",
    "generic",
    "transactions",
];

/// Commands that are left out, with the reason.
const EXCLUDED: [(&str, &str); 14] = [
    ("hscan", "its items are no pairs with NOVALUES; stories have both"),
    ("restore", "the payloads of Redis 8.8 have a newer version; stories have both directions"),
    ("wait", "blocks"),
    ("waitaof", "blocks"),
    ("object|freq", "depends on maxmemory-policy; a story has it"),
    (
        "object|refcount",
        "whether Redis shares a small integer depends on the command that created it",
    ),
    ("object|encoding", "of short strings depends on the key's length in Redis; stories have it"),
    ("object|help", "text"),
    ("xinfo|help", "text"),
    ("xgroup|help", "text"),
    ("swapdb", "swaps whole databases; a story has it"),
    ("migrate", "refused"),
    ("pfselftest", "takes seconds"),
    ("pfdebug", "shows implementation details"),
];

/// Limits of the small encodings: the setting, its default for the start of each block, and values that
/// most collections exceed.
const LIMITS: [(&str, &str, &[&str]); 9] = [
    ("hash-max-listpack-entries", "512", &["0", "4", "20"]),
    ("hash-max-listpack-value", "64", &["0", "5"]),
    ("list-max-listpack-size", "-2", &["1", "4", "-1", "50"]),
    ("set-max-intset-entries", "512", &["0", "4", "30"]),
    ("zset-max-listpack-entries", "128", &["0", "4", "20"]),
    ("zset-max-listpack-value", "64", &["0", "5"]),
    ("stream-node-max-bytes", "4096", &["0", "100", "1000"]),
    ("stream-node-max-entries", "100", &["0", "1", "5"]),
    ("hll-sparse-max-bytes", "3000", &["0", "50", "300"]),
];

/// Commands that read a whole key, one for each type. The others answer WRONGTYPE.
const READERS: [&[&str]; 12] = [
    &["TYPE"],
    &["PTTL"],
    &["GET"],
    &["LRANGE", "0", "-1"],
    &["SMEMBERS"],
    &["HGETALL"],
    &["ZRANGE", "0", "-1", "WITHSCORES"],
    &["XRANGE", "-", "+"],
    &["XINFO GROUPS"],
    &["XPENDING", "g"],
    &["TYPE"],
    &["OBJECT ENCODING"],
];

#[test]
#[ignore = "cargo xtask test: redis"]
fn random_commands_are_answered_as_by_redis() {
    let servers = Servers::start();
    let rows = rows(&mut servers.ours.client(), &mut servers.connect(2)[1]);
    assert!(rows.len() > 40, "only {} commands are compared", rows.len());
    let total = number_from("COMPAT_COMMANDS").unwrap_or(COMMANDS) as usize;
    compare([servers.ours.port, servers.redis.port], &rows, total);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn random_commands_are_answered_as_by_redis_at_a_follower() {
    let (follower, redis) = (Follower::start(), Redis::start_newer(&[]));
    let ports = [follower.port, redis.port];
    let [mut ours, mut theirs] = connect(ports, 2);
    let rows = rows(&mut ours, &mut theirs);
    assert!(rows.len() > 150, "only {} commands are compared", rows.len());
    let total = number_from("COMPAT_COMMANDS").map_or(COMMANDS_FORWARDED, |total| total as usize);
    compare(ports, &rows, total);
    follower.finish();
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn random_commands_are_answered_as_by_redis_behind_a_balancer() {
    let ((_fleet, balancer), redis) = (super::behind_a_balancer(), Redis::start_newer(&[]));
    let ports = [balancer.port, redis.port];
    let [mut ours, mut theirs] = connect(ports, 2);
    let rows = rows(&mut ours, &mut theirs);
    assert!(rows.len() > 150, "only {} commands are compared", rows.len());
    let total = number_from("COMPAT_COMMANDS").map_or(COMMANDS_FORWARDED, |total| total as usize);
    compare(ports, &rows, total);
}

/// If two equal servers seem to differ, the comparison is wrong.
#[test]
#[ignore = "cargo xtask test: redis"]
fn two_redis_servers_answer_random_commands_alike() {
    let servers = [Redis::start_newer(&[]), Redis::start_newer(&[])];
    let [mut one, mut other] = servers.each_ref().map(|redis| Client::connect(redis.port).unwrap());
    let rows = rows(&mut one, &mut other);
    assert!(rows.len() > 150, "Redis has more than {} commands", rows.len());
    let total =
        number_from("COMPAT_COMMANDS").map_or(COMMANDS_TO_TWO_REDIS, |total| total as usize);
    compare(servers.each_ref().map(|redis| redis.port), &rows, total);
}

/// A follower forwards commands to the leader, so its replies take another path than those of a leader.
#[test]
fn followers_answer_random_commands_like_leaders() {
    // A long election timeout, so that a leader on a busy machine keeps its leadership.
    let settings = ["fsync=no", "raft-election-ms=2000"];
    let clusters = [1, 2].map(|replicas| Cluster::start(1, replicas, &settings));
    let leader_before = clusters[1].leader(0);
    let ports = [&clusters[1], &clusters[0]].map(|cluster| {
        let leader = cluster.leader(0);
        let follower = (0..cluster.nodes.len()).find(|index| *index != leader);
        cluster.nodes[follower.unwrap_or(leader)].port
    });
    let [mut follower, mut leader] = ports.map(|port| Client::connect(port).unwrap());
    let rows = rows(&mut follower, &mut leader);
    let total = number_from("COMPAT_COMMANDS").map_or(COMMANDS_FORWARDED, |total| total as usize);
    compare(ports, &rows, total);
    assert_eq!(clusters[1].leader(0), leader_before, "the follower became the leader");
}

pub(super) fn is_compared(row: &Row) -> bool {
    GROUPS.contains(&row.group.as_str()) && !EXCLUDED.iter().any(|(name, _)| *name == row.name)
}

/// The rows of the commands that are compared: those that both servers have, with the options of both.
fn rows(ours: &mut Client, redis: &mut Client) -> Vec<Row> {
    let theirs = table::read(redis);
    let all = table::read(ours);
    // The rows are those of Redis, because the roles depend on the arguments' names.
    let theirs: Vec<&Row> =
        theirs.iter().flat_map(Row::callable).filter(|row| is_compared(row)).collect();
    let in_redis = |row: &Row| {
        let other = theirs.iter().find(|other| other.name == row.name)?;
        let mut tokens = Vec::new();
        add_tokens(&row.args, &mut tokens);
        Some(Row { args: with_tokens(&other.args, &tokens), ..(*other).clone() })
    };
    all.iter().flat_map(Row::callable).filter_map(in_redis).collect()
}

fn add_tokens(args: &[Arg], tokens: &mut Vec<String>) {
    for arg in args {
        tokens.extend(arg.token.clone());
        add_tokens(&arg.args, tokens);
    }
}

/// The arguments without those that need other keywords than these.
fn with_tokens(args: &[Arg], tokens: &[String]) -> Vec<Arg> {
    let known = args.iter().filter(|arg| arg.token.as_ref().is_none_or(|t| tokens.contains(t)));
    let known = known.map(|arg| Arg { args: with_tokens(&arg.args, tokens), ..arg.clone() });
    // All alternatives of a choice may need other keywords.
    known.filter(|arg| !arg.args.is_empty() || !["oneof", "block"].contains(&&*arg.kind)).collect()
}

/// Compares two servers, ours first. Panics if replies differ.
fn compare(ports: [u16; 2], rows: &[Row], total: usize) {
    let seed = seed();
    println!("COMPAT_SEED={seed} COMPAT_COMMANDS={total}");
    let servers = Ports(ports);
    let mut generator = Generator::new(seed, dumps(ports[1]));
    let (mut sent, mut found) = (0, Vec::new());
    while sent < total && found.len() < DIFFERENCES_MAX {
        let protocol = if generator.random().once_in(2) { 2 } else { 3 };
        let block = block(rows, &mut generator);
        sent += block.iter().map(Vec::len).sum::<usize>();
        if let Some(at) = servers.first_difference(protocol, &block) {
            let shrunk = servers.shrink(protocol, block[..=at].to_vec());
            let differs = shrunk.last().and_then(|step| step.last()).map(|words| name(rows, words));
            if found.iter().any(|(known, _)| *known == differs) {
                continue;
            }
            let story = servers.story(protocol, &shrunk);
            let place = saved(&format!("{seed}-{}", found.len()), protocol, &shrunk);
            println!("{place}{story}");
            found.push((differs, story));
        }
    }
    let stories: Vec<&str> = found.iter().map(|(_, story)| story.as_str()).collect();
    assert!(found.is_empty(), "seed {seed}, {sent} commands:\n{}", stories.join("\n"));
    println!("{sent} commands of {} kinds answered alike", rows.len());
}

/// The name of a command: its first word, followed by the second if that is a subcommand.
fn name(rows: &[Row], words: &Words) -> String {
    let text = |at: usize| String::from_utf8_lossy(&words[at]).to_ascii_lowercase();
    let both = if words.len() > 1 { format!("{}|{}", text(0), text(1)) } else { text(0) };
    if rows.iter().any(|row| row.name == both) { both } else { text(0) }
}

/// Payloads of DUMP in Redis, one for each type and encoding.
fn dumps(port: u16) -> Vec<Vec<u8>> {
    let mut redis = Client::connect(port).expect("a running server accepts connections");
    let many: Vec<String> = (0..600).map(|number| format!("m{number}")).collect();
    let pairs: Vec<String> = many.iter().flat_map(|m| [m[1..].to_owned(), m.clone()]).collect();
    let numbers: Vec<&str> = many.iter().map(|name| &name[1..]).collect();
    let mut dumps = Vec::new();
    let mut dump = |line: &str, more: &[&str]| {
        let words: Vec<&str> = line.split(' ').chain(more.iter().copied()).collect();
        let written = redis.call(&words);
        assert!(!written.is_error(), "{line}: {written}");
        if let resp::Value::Bulk(payload) = redis.call(&["DUMP", words[1]]) {
            dumps.push(payload);
        }
        redis.call(&["DEL", words[1]]);
    };
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let pairs: Vec<&str> = pairs.iter().map(String::as_str).collect();
    for line in ["SET k v", "SET k 12345", "RPUSH k a 1 b", "SADD k 1 2 3", "SADD k a b"] {
        dump(line, &[]);
    }
    for line in ["HSET k f v g 1", "ZADD k 1 a 2.5 b -inf c", "XADD k 1-1 f v", "PFADD k a b c"] {
        dump(line, &[]);
    }
    let long = "x".repeat(500);
    dump("SET k", &[&long]);
    for line in ["RPUSH k", "SADD k", "PFADD k"] {
        dump(line, &many);
    }
    dump("SADD k", &numbers);
    for line in ["HSET k", "ZADD k", "XADD k 7-7"] {
        dump(line, &pairs);
    }
    dumps
}

/// Commands that add data. They are sent more often than others, so that collections grow.
const BUILDERS: [&str; 18] = [
    "append",
    "setbit",
    "bitfield",
    "pfadd",
    "rpush",
    "lpush",
    "linsert",
    "sadd",
    "sunionstore",
    "hset",
    "hmset",
    "zadd",
    "zincrby",
    "geoadd",
    "xadd",
    "xadd",
    "xgroup|create",
    "xreadgroup",
];

pub(super) fn block(rows: &[Row], generator: &mut Generator) -> Vec<Step> {
    let mut block = limits(generator.random());
    let limited = !block.is_empty();
    let refused = [b"SET", generator::LEX_WRONG, b"v"];
    block.push(vec![refused.map(<[u8]>::to_vec).into()]);
    generator.reset();
    // Most commands of a block are of two groups, so that they build large collections together.
    let focus: [&str; 2] = std::array::from_fn(|_| *generator.random().pick(&GROUPS[..9]));
    let in_focus = |row: &&Row| focus.contains(&row.group.as_str());
    let builds = |row: &&Row| in_focus(row) && BUILDERS.contains(&row.name.as_str());
    let builders: Vec<&Row> = rows.iter().filter(builds).collect();
    // The position at which the open transaction ends.
    let mut exec_at = None;
    while block.len() < BLOCK_COMMANDS {
        let random = generator.random();
        if exec_at.is_some_and(|at| block.len() >= at) {
            exec_at = None;
            block.push(vec![vec![b"EXEC".to_vec()]]);
        }
        if random.once_in(200) {
            let db = random.pick(&["0", "0", "1", "15", "16"]);
            block.push(vec![vec![b"SELECT".to_vec(), db.as_bytes().to_vec()]]);
        }
        let row = match random.index(4) {
            0 if !builders.is_empty() => *random.pick(&builders),
            _ => random.pick(rows),
        };
        if (!in_focus(&row) && random.index(3) > 0) || (is_rare(row) && !random.once_in(3)) {
            continue;
        }
        // Ringfort chooses the encoding of a restored key by all limits, Redis only by the number of elements.
        if limited && row.name == "restore" {
            continue;
        }
        if row.name == "multi" && !random.once_in(4) {
            exec_at = Some(block.len() + 2 + random.index(8));
        }
        block.extend(generator.step(row));
    }
    block.extend(readers(rows));
    block
}

/// Too many transactions would leave few commands outside them, and blocking commands take a thousand
/// times as long as others.
fn is_rare(row: &Row) -> bool {
    let waits = row.name.starts_with('b') && ["list", "sorted-set"].contains(&&*row.group);
    row.group == "transactions" || waits || row.name.starts_with("xread")
}

/// Sets some of the encoding limits in two of three blocks.
fn limits(random: &mut Random) -> Vec<Step> {
    let mut steps = Vec::new();
    let some = random.index(3);
    for (name, _, values) in LIMITS {
        if some > 0 && random.once_in(2) {
            steps.push(vec![config_set(name, random.pick::<&str>(values))]);
        }
    }
    steps
}

fn config_set(name: &str, value: &str) -> Words {
    ["CONFIG", "SET", name, value].map(|word| word.as_bytes().to_vec()).into()
}

/// Commands that read all remaining data at the end of a block.
fn readers(rows: &[Row]) -> Vec<Step> {
    let readers = READERS.iter().filter(|reader| {
        let words: Words = reader[0].split(' ').map(|word| word.as_bytes().to_vec()).collect();
        rows.iter().any(|row| row.name == name(rows, &words))
    });
    let readers: Vec<&&[&str]> = readers.collect();
    let command = |reader: &[&str], key: &[u8]| -> Words {
        let mut words: Words = reader[0].split(' ').map(|word| word.as_bytes().to_vec()).collect();
        words.push(key.to_vec());
        words.extend(reader[1..].iter().map(|word| word.as_bytes().to_vec()));
        words
    };
    let line = |line: &str| vec![words::split(line).expect("a plain line")];
    let mut steps = vec![line("EXEC"), line("SELECT 0"), line("KEYS *")];
    for key in generator::all_keys() {
        let mut commands: Vec<Words> = readers.iter().map(|reader| command(reader, key)).collect();
        let encoding = commands.split_off(readers.len() - 2);
        steps.extend(commands.into_iter().map(|words| vec![words]));
        steps.push(encoding);
    }
    steps
}

/// The ports of both servers, ours first.
struct Ports([u16; 2]);

impl Ports {
    /// Empties both servers, and returns the index of the first step with different replies.
    fn first_difference(&self, protocol: u8, block: &[Step]) -> Option<usize> {
        let [ours, redis] = self.replies(protocol, block);
        let commands: Vec<&Words> = block.iter().flatten().collect();
        let at = agreement::first_difference(&commands, &ours, &redis)?;
        let mut end = 0;
        block.iter().position(|step| {
            end += step.len();
            end > at
        })
    }

    fn replies(&self, protocol: u8, block: &[Step]) -> [Vec<Vec<u8>>; 2] {
        let mut requests = Vec::new();
        let mut count = 0;
        for command in block.iter().flatten() {
            resp::request(command, &mut requests);
            count += 1;
        }
        self.0.map(|port| {
            let client = Client::connect_speaking(port, protocol);
            let mut client = client.expect("a running server accepts connections");
            client.call(&["FLUSHALL"]);
            for (name, default, _) in LIMITS {
                client.call(&config_set(name, default));
            }
            let replies = client.pipeline(&requests, count);
            replies.unwrap_or_else(|error| {
                panic!("port {port}: {error}; {}", saved("unanswered", protocol, block))
            })
        })
    }

    /// Removes smaller and smaller pieces for as long as the replies still differ.
    fn shrink(&self, protocol: u8, mut block: Vec<Step>) -> Vec<Step> {
        let mut piece = block.len() / 2;
        while piece > 0 {
            let mut at = 0;
            while at < block.len() {
                let mut smaller = block.clone();
                smaller.drain(at..(at + piece).min(block.len()));
                match self.first_difference(protocol, &smaller) {
                    Some(index) => {
                        smaller.truncate(index + 1);
                        block = smaller;
                    }
                    None => at += piece,
                }
            }
            piece /= 2;
        }
        block
    }

    fn story(&self, protocol: u8, block: &[Step]) -> String {
        let [ours, redis] = self.replies(protocol, block);
        let mut text = String::new();
        for ((command, ours), redis) in block.iter().flatten().zip(&ours).zip(&redis) {
            let [ours, redis] = [ours, redis].map(|reply| shown(reply));
            text.push_str(&format!("> {}\nours:  {ours}\nredis: {redis}\n", line(command)));
        }
        text
    }
}

/// Longer replies and lines would hide the difference.
const SHOWN_BYTES_MAX: usize = 2_000;

fn shown(reply: &[u8]) -> String {
    let cut = if reply.len() > SHOWN_BYTES_MAX { "..." } else { "" };
    format!("{}{cut}", reply[..reply.len().min(SHOWN_BYTES_MAX)].escape_ascii())
}

fn line(command: &Words) -> String {
    shown(words::join(command).as_bytes()).replace("\\\\", "\\").replace("\\\"", "\"")
}

fn lines(protocol: u8, block: &[Step]) -> String {
    let mut text = format!("== found at random, in RESP{protocol}\n");
    for command in block.iter().flatten() {
        text.push_str(&words::join(command));
        text.push('\n');
    }
    text
}

/// Saves the commands as a story in the target folder. Returns a line with the path.
fn saved(name: &str, protocol: u8, block: &[Step]) -> String {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("random-{name}.txt"));
    match std::fs::write(&path, lines(protocol, block)) {
        Ok(()) => format!("saved as {}\n", path.display()),
        Err(error) => format!("not saved as {}: {error}\n", path.display()),
    }
}
