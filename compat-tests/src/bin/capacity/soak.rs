//! Mixed work at full speed on three shards, with a bounded number of keys: nothing may keep growing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::log_in;
use compat_tests::random::Random;
use compat_tests::resp;

use crate::{Outcome, usage};

const CLIENTS: u64 = 120;
const KEYS: u64 = 20_000;
/// Turns in one pipeline, and pipelines on one connection.
const TURNS: usize = 8;
const PIPELINES: usize = 100;
/// Rows of the table. The first half is for reaching the steady state.
const PERIODS: u32 = 6;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Of the last period's peak, relative to those of the first half.
const GROWTH_MAX: f64 = 1.15;

const LIMITER: &str = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], 5000) end return n";

/// The commands of each kind of turn. `#` is a random key's number, `%` one of a few, and `VALUE` has any length.
const KINDS: [&[&[&str]]; 10] = [
    &[&["SET", "session:#", "VALUE", "EX", "30"]],
    &[&["GET", "session:#"], &["MGET", "session:%", "limit:#", "other:#"]],
    &[&["EVAL", LIMITER, "1", "limit:#"]],
    &[&["LPUSH", "list:%", "VALUE"], &["BRPOP", "list:%", "5"]],
    &[&["ZADD", "due:%", "#", "job:#"], &["ZREMRANGEBYRANK", "due:%", "0", "-1000"]],
    &[&["XADD", "events:%", "MAXLEN", "~", "1000", "*", "field", "VALUE"]],
    &[&["HSET", "user:#", "field:%", "#"], &["EXPIRE", "user:#", "60"]],
    &[&["MULTI"], &["SET", "other:#", "VALUE"], &["INCR", "count:%"], &["EXEC"]],
    &[&["SUBSCRIBE", "own:#"], &["UNSUBSCRIBE", "own:#"], &["PUBLISH", "news:%", "VALUE"]],
    &[&["DEL", "other:#"]],
];

#[derive(Default)]
struct Counts {
    commands: AtomicU64,
    errors: AtomicU64,
}

pub(crate) fn run(minutes: f64) -> Outcome {
    let (fleet, counts) = (Fleet::start(3, 3, AS_DEPLOYED), &Counts::default());
    let (period, begun) = (Duration::from_secs_f64(minutes * 60.0) / PERIODS, Instant::now());
    let mut table = "| minute | commands/s | errors | memory, MB | descriptors | disk, MB |\n|--:|--:|--:|--:|--:|--:|\n".to_owned();
    let (mut peaks, mut faults) = (Vec::new(), Vec::new());
    std::thread::scope(|scope| {
        for (seed, port) in (0..CLIENTS).zip(fleet.ports().into_iter().cycle()) {
            scope.spawn(move || client(port, Random::new(seed), begun + period * PERIODS, counts));
        }
        for number in 1..=PERIODS {
            let peak @ [memory, descriptors, disk] = peaks_until(&fleet, begun + period * number);
            let rate = counts.commands.swap(0, Ordering::Relaxed) as f64 / period.as_secs_f64();
            let (errors, minute) =
                (counts.errors.swap(0, Ordering::Relaxed), (period * number).as_secs_f64() / 60.0);
            let (memory, disk) = (memory / 1_000_000, disk / 1_000_000);
            let row = format!(
                "| {minute:.0} | {rate:.0} | {errors} | {memory} | {descriptors} | {disk} |\n"
            );
            eprint!("{row}");
            table += &row;
            peaks.push(peak);
            faults
                .extend((errors > 0).then(|| format!("{errors} errors until minute {minute:.0}")));
        }
    });
    for (at, what) in
        ["memory", "the number of descriptors", "the data folder"].into_iter().enumerate()
    {
        let steady = peaks[..peaks.len() / 2].iter().map(|peak| peak[at]).max().unwrap_or(0);
        if steady == 0 {
            faults.push(format!("{what} was not measured"));
        } else if peaks[peaks.len() - 1][at] as f64 > steady as f64 * GROWTH_MAX {
            faults.push(format!("{what} keeps growing"));
        }
    }
    Outcome { table, faults }
}

/// The most memory, descriptors and disk of any machine.
fn peaks_until(fleet: &Fleet, end: Instant) -> [u64; 3] {
    let mut peaks = [0; 3];
    while Instant::now() < end {
        for (port, machine) in &fleet.machines {
            let id = machine.id();
            let now = [
                usage::peak_memory_bytes(id),
                usage::descriptors(id),
                usage::disk_bytes(&fleet.path(port)),
            ];
            peaks = std::array::from_fn(|at| peaks[at].max(now[at]));
        }
        std::thread::sleep(SAMPLE_INTERVAL);
    }
    peaks
}

fn client(port: u16, mut random: Random, end: Instant, counts: &Counts) {
    while Instant::now() < end {
        let mut client = log_in(port).expect("the machine answers");
        for _ in (0..PIPELINES).take_while(|_| Instant::now() < end) {
            let mut requests = Vec::new();
            let count = (0..TURNS).map(|_| turn(&mut random, &mut requests)).sum();
            let sent = Instant::now();
            let Ok(replies) = client.pipeline(&requests, count) else {
                counts.errors.fetch_add(1, Ordering::Relaxed);
                eprintln!("no reply from port {port} after {:.1?}", sent.elapsed());
                break;
            };
            for error in replies.iter().filter(|reply| reply.starts_with(b"-")) {
                if counts.errors.fetch_add(1, Ordering::Relaxed) == 0 {
                    eprintln!("{}", error.escape_ascii());
                }
            }
            counts.commands.fetch_add(count as u64, Ordering::Relaxed);
        }
    }
}

/// Appends the requests of a turn, and returns their number.
fn turn(random: &mut Random, requests: &mut Vec<u8>) -> usize {
    let (key, few) = (random.below(KEYS).to_string(), random.below(16).to_string());
    let value: String =
        (0..1 << random.below(8)).map(|_| format!("{:016x}", random.bits())).collect();
    let commands = random.pick(&KINDS);
    for command in *commands {
        let word = |word: &&str| {
            if *word == "VALUE" {
                value.clone()
            } else {
                word.replace('#', &key).replace('%', &few)
            }
        };
        resp::request(&command.iter().map(word).collect::<Vec<_>>(), requests);
    }
    commands.len()
}
