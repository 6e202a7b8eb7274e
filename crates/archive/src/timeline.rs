//! Computes the moments to which one timeline can restore its shard. Every function makes one pass over the objects.

use std::collections::BTreeMap;

use crate::names::{CheckpointObject, Era, LogObject, TimelineId};
use crate::{Span, Watermark};

/// A shard's log from some entry on, and the checkpoints in it. Objects may be missing, and may overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Which one it is.
    pub id: TimelineId,
    /// Its era.
    pub era: Era,
    /// By their last entries.
    pub checkpoints: Vec<CheckpointObject>,
    /// By the entries before their first ones.
    pub logs: Vec<LogObject>,
}

/// The fewest logs that have a range of entries without a gap.
#[derive(Debug, Default)]
pub(crate) struct Chain<'t> {
    pub(crate) logs: Vec<&'t LogObject>,
    /// For each log, the time until which its entries were written. Never falls.
    pub(crate) times: Vec<u64>,
}

/// A checkpoint at which a restore can begin.
#[derive(Clone, Debug)]
pub(crate) struct Start<'t> {
    /// The checkpoint, and then those that it is based on.
    pub(crate) parts: Vec<&'t CheckpointObject>,
    /// The moments that it reaches; may be empty.
    pub(crate) span: Span,
    /// The last entry that it reaches.
    pub(crate) reach: u64,
    /// The chain that continues it, and the first log after it.
    next: Option<(usize, usize)>,
}

/// What to read of a shard to restore it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The timeline.
    pub timeline: TimelineId,
    /// Where to begin: a checkpoint, and those that it is based on.
    pub checkpoints: Vec<CheckpointObject>,
    /// What to apply after it.
    pub logs: Vec<LogObject>,
    /// The entries up to this index were written before the moment, whatever times they have.
    pub certain: u64,
    /// Later ones were written after this time.
    pub certain_ms: u64,
}

/// A timeline's chains and starts.
pub(crate) struct Coverage<'t> {
    id: &'t TimelineId,
    pub(crate) chains: Vec<Chain<'t>>,
    /// The oldest first.
    pub(crate) starts: Vec<Start<'t>>,
}

impl Chain<'_> {
    fn push_time(&mut self, last_ms: u64) {
        crate::legacy::correct_clock_jump(&mut self.times, last_ms);
        self.times.push(last_ms.max(self.times.last().copied().unwrap_or(0)));
    }

    pub(crate) fn reach(&self) -> u64 {
        self.logs.last().map_or(0, |log| log.last.index)
    }
}

impl Timeline {
    /// The size of all objects.
    pub fn bytes(&self) -> u64 {
        let logs = self.logs.iter().map(|log| log.bytes);
        self.checkpoints.iter().map(|checkpoint| checkpoint.bytes).chain(logs).sum()
    }

    /// The names of all objects: the logs, and then the checkpoints before their bases.
    pub fn names(&self) -> impl Iterator<Item = String> {
        let checkpoints = self.checkpoints.iter().rev().map(|one| self.id.checkpoint(one));
        self.logs.iter().map(|log| self.id.log(log)).chain(checkpoints)
    }

    /// `mark` is what the ledger says of it.
    pub(crate) fn coverage(&self, mark: Option<&Watermark>) -> Coverage<'_> {
        let chains = self.chains();
        let mut whole: BTreeMap<u64, Vec<&CheckpointObject>> = BTreeMap::new();
        let mut starts = Vec::new();
        for checkpoint in &self.checkpoints {
            let index = checkpoint.at.index;
            let bases = match checkpoint.base {
                0 => &[][..],
                base if let Some(bases) = whole.get(&base).filter(|_| base < index) => bases,
                _ => continue,
            };
            let parts = [&[checkpoint], bases].concat();
            if whole.get(&index).is_none_or(|known| known.len() >= parts.len()) {
                whole.insert(index, parts.clone());
            }
            starts.push(start(parts, &chains, mark));
        }
        Coverage { id: &self.id, chains, starts }
    }

    fn chains(&self) -> Vec<Chain<'_>> {
        let (mut chains, mut logs) = (Vec::new(), self.logs.iter().peekable());
        while let Some(first) = logs.peek() {
            let (mut chain, mut at) = (Chain::default(), first.after.index);
            loop {
                let reachable = std::iter::from_fn(|| logs.next_if(|log| log.after.index <= at));
                let longest = reachable.max_by_key(|log| log.last.index);
                let Some(log) = longest.filter(|log| log.last.index > at) else { break };
                at = log.last.index;
                chain.logs.push(log);
                chain.push_time(log.last_ms);
            }
            chains.extend((!chain.logs.is_empty()).then_some(chain));
        }
        chains
    }
}

fn start<'t>(
    parts: Vec<&'t CheckpointObject>,
    chains: &[Chain<'t>],
    mark: Option<&Watermark>,
) -> Start<'t> {
    let (index, mut from_ms) = (parts[0].at.index, parts[0].at_ms);
    let which = chains.partition_point(|chain| chain.reach() < index);
    let chain = chains.get(which).filter(|chain| chain.logs[0].after.index <= index);
    let (mut until_ms, mut reach, mut next) = (None, index, None);
    if let Some(chain) = chain {
        let first = chain.logs.partition_point(|log| log.last.index <= index);
        // Its own time may be that of a clock which was behind.
        from_ms = from_ms.max(first.checked_sub(1).map_or(0, |before| chain.times[before]));
        // More entries of the last millisecond may follow.
        until_ms = chain.times.last().and_then(|time| time.checked_sub(1));
        (reach, next) = (chain.reach(), Some((which, first)));
    }
    let marked_ms = mark.filter(|mark| mark.index <= reach).map(|mark| mark.until_ms);
    let span = match until_ms.max(marked_ms) {
        Some(until_ms) => Span { from_ms, until_ms },
        None => Span { from_ms: from_ms.max(1), until_ms: 0 },
    };
    Start { parts, span, reach, next }
}

impl<'t> Coverage<'t> {
    /// The last checkpoint that reaches a moment.
    pub(crate) fn start_for(&self, at_ms: u64) -> Option<&Start<'t>> {
        self.starts.iter().rfind(|start| start.span.contains(at_ms))
    }

    /// What to read for a moment that `start` reaches.
    pub(crate) fn plan(&self, start: &Start<'t>, at_ms: u64) -> Plan {
        let mut plan = Plan {
            timeline: self.id.clone(),
            checkpoints: start.parts.iter().copied().cloned().collect(),
            logs: Vec::new(),
            certain: start.parts[0].at.index,
            certain_ms: 0,
        };
        let Some((chain, first)) = start.next else { return plan };
        let Chain { logs, times } = &self.chains[chain];
        let later = times.partition_point(|time| *time <= at_ms).max(first);
        if let Some(before) = later.checked_sub(1) {
            (plan.certain, plan.certain_ms) = (logs[before].last.index, times[before]);
        }
        // Several logs that were stored at once may have the same time.
        let end = times.get(later).map_or(later, |next| times.partition_point(|time| time <= next));
        plan.logs = logs[first..end].iter().copied().cloned().collect();
        plan
    }
}
