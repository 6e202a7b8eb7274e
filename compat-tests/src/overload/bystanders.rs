//! At each machine, a client with small commands for all shards, which checks and times them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::connection::Ports;

/// Enough for some in each shard.
const KEYS: u64 = 12;
const PAUSE: Duration = Duration::from_millis(5);

/// What they have seen.
#[derive(Default)]
pub(super) struct Bystanders {
    pub(super) is_over: AtomicBool,
    /// In microseconds.
    pub(super) longest_set: AtomicU64,
    pub(super) longest_read: AtomicU64,
    pub(super) rounds: AtomicU64,
}

impl Bystanders {
    /// Reads in a connection of its own, since a write may wait.
    pub(super) fn read(&self, ports: &Ports, machine: usize) {
        let mut client = ports.connect(machine);
        for round in (0..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let key = format!("d:{}", round % KEYS);
            timed(&self.longest_read, || assert_eq!(client.call(&["HGETALL", &key]).strings, 4));
            timed(&self.longest_read, || {
                drop(client.call(&["GET", &format!("bystander:{machine}:{}", round % KEYS)]))
            });
            std::thread::sleep(PAUSE);
        }
    }

    /// Panics at an error, a wrong reply, or a closed connection.
    pub(super) fn write(&self, ports: &Ports, machine: usize) {
        let mut client = ports.connect(machine);
        let name = |round: u64| format!("bystander:{machine}:{}", round % KEYS);
        for key in 0..KEYS {
            client.call(&["SET", &name(key), &key.to_string()]);
        }
        for round in (KEYS..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let key = name(round);
            timed(&self.longest_read, || {
                client.send(&["GET", &key]);
                client.expect_string((round - KEYS).to_string().as_bytes());
            });
            timed(&self.longest_set, || drop(client.call(&["SET", &key, &round.to_string()])));
            self.rounds.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(PAUSE);
        }
    }
}

fn timed(longest: &AtomicU64, command: impl FnOnce()) {
    let began = Instant::now();
    command();
    longest.fetch_max(began.elapsed().as_micros() as u64, Ordering::Relaxed);
}
