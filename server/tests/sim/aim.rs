//! Aims a fault at a step of a transaction across shards: it strikes in the instant in which a leader has taken it.

use test_support::Random;

use super::faults::Kind;
use super::net::Host;
use super::node::SimNode;

/// Faults that take effect at once.
const SUDDEN: [Kind; 7] = [
    Kind::Kill,
    Kind::PowerCut,
    Kind::Freeze,
    Kind::Sleep,
    Kind::Isolate,
    Kind::OneWay,
    Kind::Transfer,
];

/// A step, by what it does to a leader's sessions, prepared batches and outcomes.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Run,
    Release,
    Prepare,
    Commit,
    Finish,
    Forget,
}

/// A fault that waits for its step.
pub struct Aim {
    pub kind: Kind,
    pub step: Step,
    /// `None`: the leader itself. Another node may be the coordinator, or home.
    victim: Option<Host>,
    counts: Vec<Option<[usize; 3]>>,
}

impl Aim {
    /// For half of the faults that can be aimed.
    pub fn choose(kind: Kind, host: Host, random: &mut Random) -> Option<Aim> {
        (SUDDEN.contains(&kind) && random.percent(50)).then(|| {
            use Step::{Commit, Finish, Forget, Prepare, Release, Run};
            let step = *random.pick(&[Run, Release, Prepare, Commit, Finish, Forget]);
            Aim { kind, step, victim: random.percent(50).then_some(host), counts: Vec::new() }
        })
    }

    /// The node to strike, if the step was taken since the last call.
    pub fn victim(&mut self, nodes: &[SimNode]) -> Option<Host> {
        let counts_of = |node: &SimNode| {
            node.server().filter(|it| it.shard.group().leads()).map(|it| it.shard.batch_counts())
        };
        let before = std::mem::replace(&mut self.counts, nodes.iter().map(counts_of).collect());
        let has_taken = |(before, now): (&Option<[usize; 3]>, &Option<[usize; 3]>)| {
            let (Some(before), Some(now)) = (before, now) else { return false };
            match self.step {
                Step::Run => now[0] > before[0],
                Step::Release => now[0] < before[0] && now[1..] == before[1..],
                Step::Prepare => now[1] > before[1],
                Step::Commit => now[2] > before[2],
                Step::Finish => now[1] < before[1],
                Step::Forget => now[2] < before[2],
            }
        };
        let leader = before.iter().zip(&self.counts).position(has_taken)?;
        Some(self.victim.unwrap_or(leader))
    }
}
