//! Which slots and keys get the commands that run on this node.
//!
//! Each thread takes samples of the commands that it answers. A sample counts for all commands since the one
//! before it. There are about [`SAMPLES_PER_SECOND`] on a thread, and at least one in [`GAP_MAX`] commands, so
//! a busy node spends less than a thousandth of its time on them.
//!
//! Followers apply the same writes, but answer nobody. So the counts of all nodes add up to those of the
//! cluster, whichever node a client is connected to.

mod hot_keys;
mod prefixes;
pub mod session;
mod slot_heat;

use std::cell::Cell;
use std::time::{Duration, Instant};

use keyspace::Call;
use keyspace::slot::slot_of;
use parking_lot::Mutex;

pub use self::hot_keys::HotKey;
use self::hot_keys::HotKeys;
use self::session::Sessions;
pub use self::slot_heat::SlotHeat;

/// Enough to find a key with a thousandth of the commands within seconds.
const SAMPLES_PER_SECOND: u32 = 1_000;

/// Most commands that one sample counts for. After a busy time, a thread that gets few commands needs this many
/// to notice it.
const GAP_MAX: u32 = 128;

/// Keys of one command that are counted. A command with thousands of them would push out all others.
const KEYS_OF_COMMAND_MAX: usize = 16;

/// What one sample, or all commands that it counts for, cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Commands.
    pub commands: u64,
    /// Execution time.
    pub ns: u64,
    /// Bytes of requests.
    pub input_bytes: u64,
    /// Bytes of replies.
    pub output_bytes: u64,
}

impl Cost {
    /// Adds another cost.
    pub fn add(&mut self, other: Cost) {
        self.commands += other.commands;
        self.ns += other.ns;
        self.input_bytes += other.input_bytes;
        self.output_bytes += other.output_bytes;
    }
}

/// Decides which commands of its thread are samples.
struct Sampler {
    /// Commands until the next sample.
    left: Cell<u32>,
    /// What `left` was after the last sample.
    gap: Cell<u32>,
    /// The mean gap, adapted to the rate of commands.
    mean_gap: Cell<u32>,
    /// Fraction of 2^32; spreads the gaps evenly around their mean, so that no pattern in a pipeline is always or
    /// never met.
    phase: Cell<u32>,
    window: Cell<Option<Window>>,
}

/// The time over which the rate of commands is measured: a second, or less if its samples are used up earlier.
///
/// It spans many samples, since the commands of a pipeline follow each other far faster than their mean rate.
#[derive(Clone, Copy)]
struct Window {
    start: Instant,
    samples: u32,
    commands: u64,
}

thread_local! {
    static SAMPLER: Sampler = const { Sampler::new() };
}

/// The samples of one node.
#[derive(Default)]
pub struct Heat {
    /// By slot.
    pub slots: SlotHeat,
    /// By key, while HOTKEYS asks for it.
    pub sessions: Sessions,
    hot_keys: Mutex<HotKeys>,
    /// By the prefixes of their keys: this node's transactions across shards.
    spread: Mutex<HotKeys>,
}

/// Whether the command that was just answered is a sample.
#[inline]
pub(super) fn is_due() -> bool {
    SAMPLER.with(Sampler::count_down)
}

impl Heat {
    /// Counts a sample. `run` is the time and the number of the commands since the clock was last read.
    #[cold]
    pub(super) fn sample(&self, call: &Call<'_>, reply_bytes: usize, run: (Option<Instant>, u32)) {
        let now = Instant::now();
        let commands =
            u64::from(SAMPLER.with(|sampler| sampler.next_gap(now, self.sessions.ratio())));
        let (since, in_run) = run;
        let run_ns = since.map_or(0, |since| saturating_ns(now, since));
        let input_bytes: usize = call.args.iter().map(|arg| arg.len()).sum();
        let cost = Cost {
            commands,
            ns: commands * run_ns / u64::from(in_run.max(1)),
            input_bytes: commands * input_bytes as u64,
            output_bytes: commands * reply_bytes as u64,
        };
        let mut keys = 0;
        // A malformed command has no keys, and its error was answered.
        let _ = call.command.spec.key_indexes(call.args, &mut |index| {
            keys += 1;
            if keys > KEYS_OF_COMMAND_MAX {
                return;
            }
            let key = call.args[index];
            let slot = slot_of(key);
            if keys == 1 {
                self.slots.add(slot, cost);
            }
            self.hot_keys.lock().add(call.db, slot, key, cost.commands as f64);
            if self.sessions.ratio().is_some() {
                self.sessions.add(call.db, slot, key, cost);
            }
        });
    }

    /// Lets older samples count less. Called once a second.
    pub(super) fn tick(&self) {
        self.hot_keys.lock().decay();
        self.spread.lock().decay();
        self.slots.tick();
    }

    /// The hottest keys of the last seconds with their commands a second, the hottest first.
    pub fn hot_keys(&self, count: usize) -> Vec<(HotKey, f64)> {
        self.hot_keys.lock().top(count)
    }

    /// CONFIG RESETSTAT.
    pub(super) fn reset(&self) {
        self.slots.reset();
    }
}

fn saturating_ns(now: Instant, before: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(before).as_nanos()).unwrap_or(u64::MAX)
}

impl Sampler {
    /// The first command is a sample.
    const fn new() -> Sampler {
        Sampler {
            left: Cell::new(1),
            gap: Cell::new(1),
            mean_gap: Cell::new(1),
            phase: Cell::new(0),
            window: Cell::new(None),
        }
    }

    /// Counts a command. Returns whether it is a sample; then [`Sampler::next_gap`] has to follow.
    #[inline]
    fn count_down(&self) -> bool {
        let left = self.left.get() - 1;
        self.left.set(left);
        left == 0
    }

    /// Returns the number of commands since the last sample, and chooses the next one. `mean_gap` overrides its own.
    fn next_gap(&self, now: Instant, mean_gap: Option<u32>) -> u32 {
        /// The golden ratio: its multiples are spread evenly, however many there are.
        const STEP: u32 = 0x9e37_79b9;
        let gap = self.gap.get();
        self.adapt_mean_gap(gap, now);
        let mean = mean_gap.unwrap_or(self.mean_gap.get());
        let phase = self.phase.get().wrapping_add(STEP);
        // From 1 to 2 * mean - 1.
        let spread = ((2 * u64::from(mean) - 1) * u64::from(phase)) >> 32;
        let next = 1 + u32::try_from(spread).unwrap_or(u32::MAX - 1);
        self.phase.set(phase);
        self.gap.set(next);
        self.left.set(next);
        gap
    }

    /// Adds a sample to the window, and sets the mean gap when the window ends.
    fn adapt_mean_gap(&self, commands: u32, now: Instant) {
        let empty = Window { start: now, samples: 0, commands: 0 };
        let mut window = self.window.get().unwrap_or(empty);
        window.samples += 1;
        window.commands += u64::from(commands);
        let elapsed = now.saturating_duration_since(window.start);
        if elapsed >= Duration::from_secs(1) || window.samples >= SAMPLES_PER_SECOND {
            let wanted_samples = elapsed.as_secs_f64() * f64::from(SAMPLES_PER_SECOND);
            let mean = (window.commands as f64 / wanted_samples).round() as u32;
            self.mean_gap.set(mean.clamp(1, GAP_MAX));
            window = empty;
        }
        self.window.set(Some(window));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sampler with a clock.
    struct Thread {
        sampler: Sampler,
        now: Instant,
    }

    impl Thread {
        fn new() -> Thread {
            Thread { sampler: Sampler::new(), now: Instant::now() }
        }

        /// Answers a command after a pause. Returns what it counts for if it is a sample.
        fn answer(&mut self, pause: Duration) -> Option<u32> {
            self.now += pause;
            self.sampler.count_down().then(|| self.sampler.next_gap(self.now, None))
        }

        /// Answers commands at a constant rate, and returns the samples and what they count for.
        fn run(&mut self, commands: u32, every: Duration) -> (u32, u32) {
            let samples = (0..commands).filter_map(|_| self.answer(every));
            samples.fold((0, 0), |(samples, counted), gap| (samples + 1, counted + gap))
        }
    }

    #[test]
    fn few_commands_are_all_samples_and_many_are_not() {
        let mut thread = Thread::new();
        assert_eq!(thread.run(1_000, Duration::from_millis(10)).0, 1_000);
        let (samples, counted) = thread.run(1_000_000, Duration::from_micros(1));
        assert!((7_000..10_000).contains(&samples), "{samples} samples");
        assert!(counted.abs_diff(1_000_000) <= 2 * GAP_MAX, "{counted} counted");
        // It notices soon that there are few commands again.
        assert!(thread.run(2_000, Duration::from_millis(10)).0 > 1_000);
    }

    #[test]
    fn pipelines_with_pauses_get_as_many_samples_as_steady_commands() {
        let mut thread = Thread::new();
        let mut samples = 0;
        // Ten seconds.
        for _ in 0..1_000 {
            samples += thread.run(1, Duration::from_millis(10)).0;
            samples += thread.run(49, Duration::from_micros(1)).0;
        }
        assert!((9_000..12_000).contains(&samples), "{samples} samples");
    }

    #[test]
    fn samples_meet_every_position_of_a_repeated_pipeline() {
        let mut thread = Thread::new();
        let every = Duration::from_micros(10);
        thread.run(100_000, every);
        let mut met = [0; 16];
        for command in 0..160_000 {
            met[command % 16] += thread.answer(every).unwrap_or(0);
        }
        assert!(met.iter().all(|count| (7_000..13_000).contains(count)), "{met:?}");
    }
}
