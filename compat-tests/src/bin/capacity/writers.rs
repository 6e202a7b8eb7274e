//! The data of `sizes`, and the clients that keep writing and reading them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::machines::log_in;
use compat_tests::random::Random;
use compat_tests::resp::{self, Value};

const VALUE_BYTES: usize = 1000;
/// A key with its value in the server's memory.
pub(crate) const KEY_BYTES: f64 = 1100.0;
/// Values are taken from so much text: far more than a compressor looks at.
const TEXT_BYTES: usize = 32 << 20;
const PIPELINE: usize = 100;
/// Between a client's turns, each of which has two writes and a read.
const PAUSE: Duration = Duration::from_millis(5);

/// Keys with values that can be compressed to a half.
pub(crate) struct Data {
    pub(crate) keys: usize,
    text: Vec<u8>,
}

impl Data {
    pub(crate) fn new(keys: usize) -> Data {
        let mut random = Random::new(1);
        let word = |number: usize| {
            if number % 64 < 32 { random.bits().to_le_bytes() } else { *b"the same" }
        };
        Data { keys, text: (0..TEXT_BYTES / 8).flat_map(word).collect() }
    }

    fn pair(&self, number: usize) -> (String, &[u8]) {
        let at = Random::new(number as u64).index(TEXT_BYTES - VALUE_BYTES);
        (format!("key:{number}"), &self.text[at..][..VALUE_BYTES])
    }

    /// Writes all keys, as fast as one connection can.
    pub(crate) fn fill(&self, port: u16) {
        let mut client = log_in(port).expect("the machine answers");
        for first in (0..self.keys).step_by(PIPELINE) {
            let (numbers, mut requests) = (first..self.keys.min(first + PIPELINE), Vec::new());
            for (key, value) in numbers.clone().map(|number| self.pair(number)) {
                resp::request(&[b"SET", key.as_bytes(), value], &mut requests);
            }
            let replies = client.pipeline(&requests, numbers.len()).expect("the machine answers");
            replies
                .iter()
                .for_each(|reply| assert_eq!(reply.escape_ascii().to_string(), "+OK\\r\\n"));
        }
    }

    /// Checks the number of keys, besides `others`, and every hundredth value.
    pub(crate) fn check(&self, port: u16, others: usize) {
        let mut client = log_in(port).expect("the machine answers");
        assert_eq!(client.call(&["DBSIZE"]), Value::Integer((self.keys + others) as i64));
        for (key, value) in (0..self.keys).step_by(100).map(|number| self.pair(number)) {
            assert!(
                client.call(&["GET", &key]) == Value::Bulk(value.to_vec()),
                "{key} has another value"
            );
        }
    }
}

/// A client that counts its turns in the store, so that it notices a lost write.
pub(crate) struct Writer {
    client: Client,
    counter: String,
    turns: i64,
    random: Random,
}

impl Writer {
    pub(crate) fn connect(number: usize, port: u16) -> Writer {
        let client = log_in(port).expect("the machine answers");
        Writer {
            client,
            counter: format!("turns:{number}"),
            turns: 0,
            random: Random::new(number as u64),
        }
    }

    /// Writes its counter, after all keys were deleted.
    pub(crate) fn count_again(&mut self) {
        self.turns = 1;
        assert_eq!(self.client.call(&["INCR", &self.counter]), Value::Integer(1));
    }

    /// Takes turns until it is stopped. Returns the longest wait for a reply.
    pub(crate) fn run(&mut self, data: &Data, is_stopped: &AtomicBool) -> Duration {
        let mut longest = Duration::ZERO;
        while !is_stopped.load(Ordering::Relaxed) {
            let (key, value) = data.pair(self.random.index(data.keys));
            self.turns += 1;
            let turn: [(&[&[u8]], _); 3] = [
                (&[b"SET", key.as_bytes(), value], Value::Status("OK".into())),
                (&[b"GET", key.as_bytes()], Value::Bulk(value.to_vec())),
                (&[b"INCR", self.counter.as_bytes()], Value::Integer(self.turns)),
            ];
            for (command, expected) in turn {
                let begun = Instant::now();
                let reply = self.client.call(command);
                longest = longest.max(begun.elapsed());
                assert!(reply == expected, "{} for {key} got {reply}", command[0].escape_ascii());
            }
            std::thread::sleep(PAUSE);
        }
        longest
    }
}
