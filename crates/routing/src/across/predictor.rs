//! Predicts the replies of a script's calls from the replicas in this process, so that a call costs no round trip.
//!
//! The predicted commands go to the leaders later, all at once, with the locks that they need. If the leaders reply the
//! same, the script has run as it would have with them, since it depends on nothing but its replies. If not, the batch
//! is aborted. So a replica that lags costs time, and never correctness.

use std::collections::BTreeMap;

use keyspace::DATABASES_MAX;
use keyspace::across::{KeyId, Reach, decode_replies};
use keyspace::entry::EntryWriter;
use parking_lot::Mutex;
use resp::{ArgVec, Reply};
use shard::Mirror;
use smallvec::SmallVec;

/// Commands that may wait for their leaders, and their bytes with those of their replies. A step with more would keep a
/// leader's thread for many milliseconds.
const COMMANDS_MAX: usize = 2048;
const BYTES_MAX: usize = 1 << 20;

/// The runner's thread predicts, and the batch's task verifies.
pub(super) struct Predictor {
    /// The shard for commands without keys.
    home: u32,
    /// Locked while a command runs, so only while the runner waits by anybody else.
    pub(super) mirrors: Mutex<BTreeMap<u32, Mirror>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    unverified: BTreeMap<u32, Predicted>,
    /// The member that runs, and the keys that it has used since it was last asked.
    member: usize,
    met: Vec<KeyId>,
    is_stopped: bool,
}

/// The commands of one shard that its leader has not run yet.
#[derive(Default)]
pub(super) struct Predicted {
    pub(super) commands: EntryWriter,
    pub(super) keys: Vec<KeyId>,
    replies: Vec<u8>,
    /// Each member, with the end of its replies.
    ends: Vec<(usize, usize)>,
}

impl Predicted {
    /// The length of their replies, if `replies` begin with them. If not, the member whose reply differs first.
    pub(super) fn verify(&self, replies: &[u8]) -> Result<usize, usize> {
        if replies.starts_with(&self.replies) {
            return Ok(self.replies.len());
        }
        let same = self.replies.iter().zip(replies).take_while(|(one, other)| one == other).count();
        Err(self.ends.iter().find(|(_, end)| *end > same).map_or(0, |(member, _)| *member))
    }
}

impl Predictor {
    pub(super) fn new(home: u32) -> Predictor {
        Predictor { home, mirrors: Mutex::default(), state: Mutex::default() }
    }

    /// The replies to parts; `None`: their leaders have to be asked first, and nothing has changed. `are_locked`: they
    /// have just been, and the mirrors have caught up.
    pub(super) fn predict(
        &self,
        parts: &EntryWriter,
        are_locked: bool,
    ) -> Option<Vec<Reply<'static>>> {
        (are_locked || !self.needs_leaders()).then_some(())?;
        let (mut mirrors, mut args) = (self.mirrors.lock(), ArgVec::new());
        let (mut records, mut reach) = (parts.reader(), Reach::default());
        let mut routes = SmallVec::<[(u32, usize); 4]>::new();
        // Long reads are left to the leaders, since their replies need a reservation.
        let mut bytes_max = BYTES_MAX;
        while let Some(db) = records.next_command(&mut args) {
            if keyspace::lookup(&args).is_none_or(|command| command.run.writes()) {
                bytes_max = usize::MAX;
            }
            let first = reach.keys.len();
            reach.add_command(&args);
            let keys = &reach.keys[first..];
            let has_them = |(shard, mirror): &(&u32, &Mirror)| {
                keys.first().map_or(**shard == self.home, |key| mirror.serves(key.slot()))
            };
            let (shard, mirror) = mirrors.iter().find(has_them)?;
            // ONCE needs to know what its shard says about kept replies.
            let needs_leader = !are_locked && (db >= DATABASES_MAX || mirror.is_outdated(keys));
            (!reach.is_all && !reach.has_patterns && !needs_leader).then_some(())?;
            routes.push((*shard, reach.keys.len()));
        }
        let (mut records, mut replies, mut first) = (parts.reader(), Vec::new(), 0);
        for (shard, end) in routes {
            let (db, before) = (records.next_command(&mut args)?, replies.len());
            let ran = mirrors.get_mut(&shard)?.run((db, &args), bytes_max, &mut replies);
            ran.expect("the runner makes valid parts, and a mirror has its leader's databases")
                .then_some(())?;
            let State { unverified, member, .. } = &mut *self.state.lock();
            let predicted = unverified.entry(shard).or_default();
            predicted.commands.command(db, &args);
            predicted.keys.extend(&reach.keys[std::mem::replace(&mut first, end)..end]);
            predicted.replies.extend(&replies[before..]);
            predicted.ends.pop_if(|(of, _)| of == member);
            predicted.ends.push((*member, predicted.replies.len()));
        }
        self.state.lock().met.extend(reach.keys);
        Some(decode_replies(&replies).expect("they were just encoded"))
    }

    /// Whether it predicts nothing more until the leaders have run what it has.
    pub(super) fn needs_leaders(&self) -> bool {
        let state = self.state.lock();
        let all = || state.unverified.values();
        state.is_stopped
            || all().map(|predicted| predicted.commands.records()).sum::<usize>() >= COMMANDS_MAX
            || all().map(|it| it.commands.bytes() + it.replies.len()).sum::<usize>() >= BYTES_MAX
    }

    /// The shards with commands that their leaders have not run.
    pub(super) fn unverified(&self) -> Vec<u32> {
        self.state.lock().unverified.keys().copied().collect()
    }

    /// Takes those of one shard, which have to precede whatever else it runs.
    pub(super) fn take(&self, shard: u32) -> Option<Predicted> {
        self.state.lock().unverified.remove(&shard)
    }

    pub(super) fn begin_member(&self, index: usize) {
        self.state.lock().member = index;
    }

    /// The keys of the predictions since the last call.
    pub(super) fn take_met(&self) -> Vec<KeyId> {
        std::mem::take(&mut self.state.lock().met)
    }

    /// Sends the runner to the batch's task with its next call.
    pub(super) fn stop(&self) {
        self.state.lock().is_stopped = true;
    }
}
