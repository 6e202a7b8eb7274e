//! The data that the cases use, and what they have in common.

use std::time::{Duration, Instant};

use super::connection::{Connection, Ports};
use crate::random::Random;

pub(super) const MB: usize = 1 << 20;

/// At full size.
const DOCUMENTS: usize = 20_000;
const TEXTS: usize = 4_000;
const KEYS: usize = 500_000;
const ELEMENTS: usize = 100_000;

/// Values of 1 MB under `value:0` and so on.
pub(super) const VALUES: usize = 12;

/// What a case can use.
pub(super) struct Load {
    pub(super) ports: Ports,
    /// Counts and sizes are divided by this.
    divisor: usize,
    /// Every large value is a part of these.
    pub(super) bytes: Vec<u8>,
    /// A search of the index `texts` that takes long.
    pub(super) slow_query: String,
}

pub(super) fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

fn word(random: &mut Random) -> String {
    (0..7).map(|_| char::from(b'a' + random.below(26) as u8)).collect()
}

impl Load {
    /// Stores the data.
    pub(super) fn new(ports: Ports, divisor: usize) -> Load {
        let mut random = Random::new(1);
        let bytes = (0..50 * MB / divisor + 2 * MB).map(|_| random.below(256) as u8).collect();
        let mut load = Load { ports, divisor, bytes, slow_query: String::new() };
        let client = &mut load.ports.connect(0);
        let with = |line: &str, last: &[u8]| [words(line), vec![last.to_vec()]].concat();
        client.call_all((0..VALUES).map(|n| with(&format!("SET value:{n}"), load.value(n))));
        client.call(&with("SET large", load.large()));
        client.call(&words("FT.CREATE documents PREFIX 1 d: SCHEMA n NUMERIC SORTABLE"));
        client.call(&words("FT.CREATE texts PREFIX 1 t: SCHEMA t TEXT NOSTEM"));
        client.call_all(
            (0..load.documents())
                .map(|n| with(&format!("HSET d:{n} n {n} body"), &load.bytes[n..][..4000])),
        );
        let mut text = || (0..20).map(|_| word(&mut random)).collect::<Vec<_>>().join(" ");
        client.call_all(
            (0..load.scaled(TEXTS)).map(|n| with(&format!("HSET t:{n} t"), text().as_bytes())),
        );
        let push = [words("RPUSH list"), vec![vec![b'e'; 100]; 100]].concat();
        client.call_all(std::iter::repeat_n(push, load.elements() / 100));
        client.call(&["SELECT", "1"]);
        client.call_all((0..load.keys()).map(|n| words(&format!("SET key:{n:08} 1"))));
        client.call(&["SELECT", "0"]);
        client.call(&words("FT.SEARCH texts nothing"));
        for terms in (2..=12).map(|power| 1 << power) {
            load.slow_query = (0..terms)
                .map(|_| format!("%%{}%%", word(&mut random)))
                .collect::<Vec<_>>()
                .join("|");
            let began = Instant::now();
            client.call(&load.slow_search());
            if began.elapsed() > Duration::from_millis(if divisor == 1 { 500 } else { 200 }) {
                break;
            }
        }
        load
    }

    pub(super) fn scaled(&self, full: usize) -> usize {
        full.div_ceil(self.divisor)
    }

    pub(super) fn value(&self, number: usize) -> &[u8] {
        &self.bytes[number % VALUES..][..MB]
    }

    pub(super) fn large(&self) -> &[u8] {
        &self.bytes[..self.scaled(20 * MB)]
    }

    pub(super) fn documents(&self) -> usize {
        self.scaled(DOCUMENTS)
    }

    /// In database 1.
    pub(super) fn keys(&self) -> usize {
        self.scaled(KEYS)
    }

    pub(super) fn elements(&self) -> usize {
        self.scaled(ELEMENTS)
    }

    pub(super) fn slow_search(&self) -> [&str; 6] {
        ["FT.SEARCH", "texts", &self.slow_query, "LIMIT", "0", "0"]
    }

    /// The time for which a slow client does not read.
    pub(super) fn dawdle(&self) {
        std::thread::sleep(Duration::from_secs(4) / self.divisor.min(4) as u32);
    }

    /// Runs so many clients at once, each with its number.
    pub(super) fn clients(&self, count: usize, run: impl Fn(&mut Connection, usize) + Sync) {
        let (connections, run): (Vec<Connection>, _) =
            ((0..count).map(|n| self.ports.connect(n)).collect(), &run);
        std::thread::scope(|scope| {
            for (number, mut connection) in connections.into_iter().enumerate() {
                scope.spawn(move || run(&mut connection, number));
            }
        });
    }
}
