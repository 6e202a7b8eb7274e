//! Kills a standalone node at random moments of its starts and checkpoints. No other node has its data, so all
//! acknowledged writes are checked before each kill that is not during a start.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::TrialOptions;
use crate::client::Client;
use crate::random::Random;
use crate::resp::Value;
use crate::standalone::Standalone;

/// Kills in a round.
const KILLS: u64 = 100;
/// Maximum time from a start, or from the end of one, to the kill. A start takes about half of that.
const ALIVE_MAX: Duration = Duration::from_millis(120);
/// Number of keys, which are overwritten constantly.
const KEYS: usize = 300;
/// Large enough that a slot has many chunks, and that there is always a checkpoint.
const VALUE_BYTES: usize = 20_000;
/// The minimum number of entries between two checkpoints.
const SETTINGS: [&str; 2] = ["checkpoint-entries=10", "checkpoint-log-bytes=1mb"];

/// The acknowledged value of each key, and the last write if it was not answered.
#[derive(Default)]
struct Written {
    acknowledged: BTreeMap<String, String>,
    unanswered: Option<(String, String)>,
}

pub(super) fn run(options: TrialOptions) -> String {
    let (started, mut random) = (Instant::now(), Random::new(options.seed));
    let mut node = Standalone::start(&SETTINGS);
    let mut written = Written::default();
    let (mut kills, mut checks) = (0, 0);
    while kills < options.rounds * KILLS && started.elapsed() < options.time {
        if random.index(2) == 0 {
            // Kill it while it starts.
            thread::sleep(alive(&mut random));
            node.process.kill();
        } else {
            node.wait_until_ready();
            let mut client = node.client();
            written.check(&mut client);
            checks += 1;
            thread::scope(|scope| {
                let (alive, process) = (alive(&mut random), &node.process);
                scope.spawn(move || {
                    thread::sleep(alive);
                    process.signal(Signal::KILL);
                });
                written.write_until_killed(&mut client, &mut random);
            });
            node.process.kill();
        }
        kills += 1;
        node.start_again();
    }
    node.wait_until_ready();
    written.check(&mut node.client());
    let keys = written.acknowledged.len();
    format!("{kills} kills, {keys} keys complete in {} checks", checks + 1)
}

fn bulk(value: &str) -> Value {
    Value::Bulk(value.as_bytes().to_vec())
}

fn alive(random: &mut Random) -> Duration {
    ALIVE_MAX.mul_f64(random.index(100) as f64 / 100.0)
}

impl Written {
    fn check(&mut self, client: &mut Client) {
        if let Some((key, value)) = self.unanswered.take()
            && client.call(&["GET", &key]) == bulk(&value)
        {
            self.acknowledged.insert(key, value);
        }
        for (key, value) in &self.acknowledged {
            let found = client.call(&["GET", key]);
            assert!(found == bulk(value), "{key} does not have its acknowledged value");
        }
    }

    fn write_until_killed(&mut self, client: &mut Client, random: &mut Random) {
        loop {
            let key = format!("key:{}", random.index(KEYS));
            let value = random.index(10).to_string().repeat(random.index(VALUE_BYTES));
            match client.try_call(&["SET", &key, &value]) {
                Ok(answer) => {
                    assert_eq!(answer.to_string(), "+OK");
                    self.acknowledged.insert(key, value);
                }
                Err(_) => {
                    self.unanswered = Some((key, value));
                    return;
                }
            }
        }
    }
}
