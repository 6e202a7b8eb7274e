//! Counts and times the commands that a thread runs one after the other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyspace::{Args, Call, Spec};
use resp::Reply;
use smallvec::SmallVec;

use super::command_log::{self, Logged, Reason};
use super::table::{self, CommandTraits};
use super::{Metrics, heat};

/// With this many different commands since the last clock reading, the clock is read again.
const PENDING_MAX: usize = 8;

/// With more arguments than this, even a command of constant cost may take long.
const SHORT_ARGS_MAX: usize = 64;

/// See the module's documentation. No time is counted between [`Meter::pause`] and the next
/// command.
pub struct Meter {
    metrics: Arc<Metrics>,
    /// It counts nothing that [`Timed`] reports.
    is_off: bool,
    /// The last clock reading: the time since then is not assigned to commands yet. `None`: paused.
    clock_read_at: Option<Instant>,
    /// The last command's row, to recognize a repeated command without a lookup.
    spec: Option<&'static Spec>,
    traits: CommandTraits,
    /// Whether every command is timed individually.
    exact: bool,
    /// Bytes from which a reply is logged.
    large_reply_bytes: usize,
    /// Calls of the last command since the last clock reading.
    calls: u32,
    /// Calls of the commands before it, since the same reading.
    pending: SmallVec<[(CommandTraits, u32); PENDING_MAX]>,
    logged: Vec<Logged>,
}

/// Reports a list of calls to a meter while they run one after the other.
pub struct Timed<'m, 'c> {
    meter: &'m mut Meter,
    /// The calls without a reply yet.
    calls: &'c [Call<'c>],
}

impl<'m, 'c> Timed<'m, 'c> {
    /// Starts timing: the first call is about to run.
    #[inline]
    pub fn begin(meter: &'m mut Meter, calls: &'c [Call<'c>]) -> Timed<'m, 'c> {
        let calls = if meter.is_off { &[] } else { calls };
        if let Some(first) = calls.first() {
            meter.begin(&first.command.spec);
        }
        Timed { meter, calls }
    }

    /// Reports the reply of the next call, and its length in bytes.
    #[inline]
    pub fn answered(&mut self, reply: &Reply<'_>, reply_bytes: usize) {
        if let Reply::Error(text) = reply
            && !self.meter.is_off
        {
            self.meter.failed();
            self.meter.metrics.errors.count(text);
        }
        let Some((answered, rest)) = self.calls.split_first() else { return };
        if heat::is_due() {
            self.meter.metrics.heat.sample(answered, reply_bytes, self.meter.current_run());
        }
        self.meter.end(answered.args, reply_bytes);
        self.calls = rest;
        if let Some(next) = rest.first() {
            self.meter.begin(&next.command.spec);
        }
    }
}

impl Timed<'_, '_> {
    /// The next call has ended without a reply, and will run again.
    pub fn take_back(self) {
        if !self.calls.is_empty() {
            self.meter.calls = self.meter.calls.saturating_sub(1);
        }
    }
}

impl Meter {
    /// A paused meter.
    pub fn new(metrics: Arc<Metrics>) -> Meter {
        Meter {
            metrics,
            is_off: false,
            clock_read_at: None,
            spec: None,
            traits: CommandTraits::default(),
            exact: false,
            large_reply_bytes: 0,
            calls: 0,
            pending: SmallVec::new(),
            logged: Vec::new(),
        }
    }

    /// For commands that another node has counted already.
    pub fn switch_off(&mut self) {
        self.is_off = true;
    }

    /// A command is about to run.
    #[inline]
    pub fn begin(&mut self, spec: &'static Spec) {
        if !self.spec.is_some_and(|last| std::ptr::eq(last, spec)) {
            self.switch_command(spec);
        }
        if self.clock_read_at.is_none() {
            self.clock_read_at = Some(Instant::now());
            self.exact = self.metrics.thresholds.is_exact();
            self.large_reply_bytes = self.metrics.thresholds.large_reply_bytes();
        } else if !self.traits.is_short {
            // Assign the time so far, so that the commands before this one are not charged for it.
            self.divide_time();
        }
        self.calls += 1;
    }

    /// The command has run, and its reply has this length.
    #[inline]
    pub fn end(&mut self, args: Args<'_>, reply_bytes: usize) {
        if !self.traits.is_short || self.exact || args.len() > SHORT_ARGS_MAX {
            self.check_duration(args);
        }
        if reply_bytes >= self.large_reply_bytes {
            self.logged.extend(large_reply(self.traits, args, reply_bytes));
        }
    }

    /// When the clock was last read, and the commands that began since.
    fn current_run(&self) -> (Option<Instant>, u32) {
        let pending = self.pending.iter().map(|(_, calls)| calls).sum::<u32>();
        (self.clock_read_at, self.calls + pending)
    }

    /// The last command answered with an error.
    #[cold]
    pub fn failed(&self) {
        self.metrics.commands.failed(self.traits);
    }

    /// Nothing runs until the next command begins.
    #[inline]
    pub fn pause(&mut self) {
        if self.clock_read_at.is_some() {
            self.divide_time();
            self.clock_read_at = None;
        }
    }

    /// Takes the commands for COMMANDLOG since the last call.
    #[inline]
    pub fn take_logged(&mut self) -> Vec<Logged> {
        std::mem::take(&mut self.logged)
    }

    fn switch_command(&mut self, spec: &'static Spec) {
        if self.calls > 0 {
            let (traits, calls) = (self.traits, std::mem::take(&mut self.calls));
            match self.pending.iter_mut().find(|(other, _)| *other == traits) {
                Some((_, sum)) => *sum += calls,
                None => self.pending.push((traits, calls)),
            }
            if self.pending.len() == PENDING_MAX {
                self.divide_time();
            }
        }
        (self.spec, self.traits) = (Some(spec), table::traits_of(spec));
    }

    /// Divides the time since the last clock reading equally among the commands that ran since, and
    /// returns it. The gap between two commands is charged to the second.
    fn divide_time(&mut self) -> u64 {
        let (Some(before), all @ 1..) = self.current_run() else { return 0 };
        self.metrics.commands.collect_lookups();
        let now = Instant::now();
        self.clock_read_at = Some(now);
        let ns = u64::try_from((now - before).as_nanos()).unwrap_or(u64::MAX);
        if self.calls > 0 {
            self.metrics.commands.add_calls(self.traits, self.calls, ns / u64::from(all));
            self.calls = 0;
        }
        for (traits, calls) in self.pending.drain(..) {
            self.metrics.commands.add_calls(traits, calls, ns / u64::from(all));
        }
        ns
    }

    fn check_duration(&mut self, args: Args<'_>) {
        let ns = self.divide_time();
        self.logged.extend(self.metrics.record_if_slow(self.traits, args, ns));
    }
}

impl Metrics {
    /// Records a blocking command whose wait has ended, with `error` if that was its reply. `time` is
    /// the last attempt's. The call itself was counted when it began to wait. Returns it for each log that it
    /// belongs into.
    pub fn record_unblocked(
        &self,
        spec: &'static Spec,
        args: Args<'_>,
        time: Duration,
        error: Option<&str>,
        reply_bytes: usize,
    ) -> impl Iterator<Item = Logged> + use<> {
        let traits = table::traits_of(spec);
        if let Some(text) = error {
            self.commands.failed(traits);
            self.errors.count(text);
        }
        let ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.commands.add_time(traits, ns);
        let is_large = reply_bytes >= self.thresholds.large_reply_bytes();
        let large = is_large.then(|| large_reply(traits, args, reply_bytes)).flatten();
        self.record_if_slow(traits, args, ns).into_iter().chain(large)
    }

    /// Records a command's time for LATENCY; returns the command if it belongs into SLOWLOG.
    fn record_if_slow(&self, traits: CommandTraits, args: Args<'_>, ns: u64) -> Option<Logged> {
        if ns >= self.thresholds.latency_threshold_ns() {
            self.latency.record(traits.is_fast, ns);
        }
        if ns < self.thresholds.slowlog_threshold_ns() {
            return None;
        }
        command_log::logged(traits, Reason::Slow, ns / 1000, args)
    }
}

fn large_reply(traits: CommandTraits, args: Args<'_>, bytes: usize) -> Option<Logged> {
    command_log::logged(traits, Reason::LargeReply, bytes as u64, args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(name: &str) -> &'static Spec {
        &keyspace::lookup(&[name.as_bytes()]).expect("a command").spec
    }

    #[test]
    fn short_commands_share_the_time_and_others_are_timed_individually() {
        let metrics = Arc::<Metrics>::default();
        let counted = |name: &str| metrics.commands.calls(spec(name));
        let before = ["getset", "strlen", "lcs"].map(counted);
        let mut meter = Meter::new(metrics.clone());
        for name in ["getset", "getset", "strlen", "getset"] {
            meter.begin(spec(name));
            meter.end(&[name.as_bytes()], 0);
        }
        assert_eq!(["getset", "strlen", "lcs"].map(counted), before, "the time is not divided yet");
        meter.begin(spec("lcs"));
        assert_eq!(["getset", "strlen"].map(counted), [before[0] + 3, before[1] + 1]);
        meter.end(&[b"lcs"], 0);
        assert_eq!(counted("lcs"), before[2] + 1);
        meter.begin(spec("getset"));
        meter.pause();
        assert_eq!(counted("getset"), before[0] + 4);
        let names: [&[&[u8]]; 2] = [&[b"lcs"], &[b"strlen"]];
        let calls = names.map(|args| Call {
            command: keyspace::lookup(args).expect("a command"),
            args,
            db: 0,
        });
        let mut timed = Timed::begin(&mut meter, &calls);
        timed.answered(&Reply::OK, 5);
        timed.answered(&Reply::OK, 5);
        meter.pause();
        assert_eq!(["strlen", "lcs"].map(counted), [before[1] + 2, before[2] + 2]);
    }
}
