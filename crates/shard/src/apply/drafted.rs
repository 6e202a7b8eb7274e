//! Applies the effects of scripts, which ran on the leader before their entry existed.

use keyspace::entry::Record;
use keyspace::{Allowance, KeyRef, PREFETCH_KEYS_MAX};
use raft::Unreadable;
use resp::ArgVec;
use smallvec::SmallVec;

use super::applying::Applying;
use crate::interpreter::calls;
use crate::request::{Outcome, Segment};

/// Effects are one write, so their keys are prefetched before it: as many as stay in the cache.
const PREFETCHED_CHUNKS_MAX: usize = 16;

impl<'a> Applying<'a> {
    /// Applies the effects of segments that ran on a draft, and delivers them: they already have their replies.
    pub(super) fn apply_drafted(&mut self, drafted: Vec<Box<Segment>>) -> Result<(), Unreadable> {
        let Record::Effects { after, commands } = self.record()? else {
            return Err("the effects of scripts are missing".into());
        };
        // The record holds the effects of several scripts, so they have no single writer.
        self.changes.writer = match &drafted[..] {
            [only] => only.request.client,
            _ => 0,
        };
        let ran = self.write_effects(after, &commands)?;
        self.has_applied_effects = ran;
        self.serve(None)?;
        // If not, the data had changed since the scripts ran, and they run again.
        let outcome = if ran { Outcome::Done } else { Outcome::NotLeader };
        for mut segment in drafted {
            (segment.response.index, segment.response.outcome) = (self.index, outcome);
            if ran {
                self.machine.witness.note_own(&segment, self.index);
            }
            self.deliveries.deliver(segment);
        }
        Ok(())
    }

    /// Applies scripts' effects if the data are the same as the scripts saw. The result is the same
    /// on every replica.
    pub(super) fn write_effects(
        &mut self,
        after: u64,
        commands: &[(u8, ArgVec<'_>)],
    ) -> Result<bool, Unreadable> {
        if self.machine.keyspace.last_seed() != after {
            self.note_unexpected();
            return Ok(false);
        }
        let calls = calls(commands, false)?;
        self.commands += calls.len() as u64;
        // The script thread has them in another processor's cache.
        for calls in calls.chunks(PREFETCH_KEYS_MAX).take(PREFETCHED_CHUNKS_MAX) {
            let keyspace = &self.machine.keyspace;
            let keys = calls.iter().filter(|call| keyspace.should_prefetch(call.db));
            let keys = keys.filter_map(|call| Some(KeyRef { db: call.db, key: call.args.get(1)? }));
            keyspace.prefetch(&keys.collect::<SmallVec<[_; PREFETCH_KEYS_MAX]>>());
        }
        let allowance = self.machine.keyspace.replace_allowance(Allowance::UNLIMITED);
        let ran = self.run(&calls, &mut |_| {});
        self.machine.keyspace.replace_allowance(allowance);
        Ok(ran)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use keyspace::entry::{EntriesInFlight, EntryReader, EntryWriter, Origin, Trailer};
    use keyspace::script::{Engine, ScriptHost};
    use keyspace::{Args, Call, Clock};
    use raft::{Committed, Machine};
    use resp::Reply;
    use tokio::sync::oneshot;

    use super::*;
    use crate::apply::tests::machine;
    use crate::apply::{ShardMachine, applying::Applying};
    use crate::propose::Contents;
    use crate::request::SegmentReceiver;

    const CLOCK: Clock = Clock { now_ms: 1_800_000_000_000, seed: 5 };

    struct Alone;

    impl ScriptHost for Alone {
        fn refuses(&self, _: &Call<'_>) -> Option<String> {
            None
        }
        fn is_cluster(&self) -> bool {
            false
        }
        fn answer(&self, _: Args<'_>) -> Option<Reply<'static>> {
            None
        }
        fn knows(&self, _: Args<'_>) -> bool {
            false
        }
        fn log(&self, _: u8, _: &str) {}
    }

    /// A segment whose script has run on this machine's state, and the receiver of its reply.
    fn drafted(machine: &ShardMachine) -> (Contents, oneshot::Receiver<Box<Segment>>) {
        drafted_after(machine, &EntriesInFlight::default())
    }

    fn drafted_after(
        machine: &ShardMachine,
        in_flight: &EntriesInFlight,
    ) -> (Contents, oneshot::Receiver<Box<Segment>>) {
        let mut engine = Engine::new(machine.keyspace.clone(), Arc::new(Alone));
        engine.begin_after(CLOCK, in_flight);
        let args: [&[u8]; 3] = [b"eval", b"return redis.call('incr', 'n')", b"0"];
        let command = keyspace::lookup(&args).unwrap();
        assert!(engine.call(&Call { command, args: &args, db: 0 }, &mut |_| {}));
        let (sender, answer) = oneshot::channel();
        let script =
            Segment { return_to: Some(SegmentReceiver::Task(sender)), ..Segment::default() };
        (Contents::of_scripts(&engine.finish().0, vec![Box::new(script)]), answer)
    }

    fn apply(machine: &ShardMachine, writes: &EntryWriter, clock: Clock) {
        let mut writer = EntryWriter::default();
        writer.append(writes);
        let payload = writer.finish(Origin { boot: 99, batch: 0 }, clock);
        machine.apply(Committed { index: 1, term: 1, payload: &payload }).unwrap();
    }

    fn lead(machine: &ShardMachine, contents: Contents) {
        let mut writer = EntryWriter::default();
        writer.append(&contents.effects);
        let payload = writer.finish(Origin { boot: 99, batch: 0 }, CLOCK);
        let reader = EntryReader::new(&payload).unwrap();
        let mut applying = Applying::new(machine, &reader, (1, 7), true);
        applying.apply_drafted(contents.drafted).unwrap();
        applying.deliveries.flush();
    }

    fn n(machine: &ShardMachine) -> Option<keyspace::Kind> {
        machine.keyspace.kind(0, b"n")
    }

    #[test]
    fn effects_are_applied_to_the_data_that_the_script_saw() {
        let (leader, follower) = (machine(), machine());
        let (contents, answer) = drafted(&leader);
        assert!(n(&leader).is_none(), "nothing has happened yet");
        apply(&follower, &contents.effects, CLOCK);
        lead(&leader, contents);
        let script = answer.blocking_recv().unwrap();
        assert_eq!((script.response.outcome, script.response.index), (Outcome::Done, 7));
        assert!(n(&leader).is_some() && n(&follower).is_some());
    }

    #[test]
    fn effects_are_dropped_on_every_replica_if_the_data_changed() {
        let (leader, follower) = (machine(), machine());
        let (contents, answer) = drafted(&leader);
        let mut between = Segment::default();
        between.request.write(0, &[b"set", b"other", b"1"], false);
        for machine in [&leader, &follower] {
            apply(machine, &between.request.writes, Clock { seed: 4, ..CLOCK });
        }
        apply(&follower, &contents.effects, CLOCK);
        lead(&leader, contents);
        assert_eq!(answer.blocking_recv().unwrap().response.outcome, Outcome::NotLeader);
        assert!(n(&leader).is_none() && n(&follower).is_none());
    }

    #[test]
    fn effects_are_dropped_if_any_entry_that_they_counted_on_is_missing() {
        for (is_first_lost, runs) in [(false, true), (true, false)] {
            let machine = machine();
            let entry = |seed: u64, args: &[&[u8]]| {
                let mut writer = EntryWriter::default();
                writer.command(0, args);
                let trailer = Trailer { follows: Some(seed - 1), ..Trailer::default() };
                writer.finish_with(
                    Origin { boot: 99, batch: seed },
                    Clock { seed, ..CLOCK },
                    trailer,
                )
            };
            let in_flight = vec![entry(1, &[b"set", b"a", b"1"]), entry(2, &[b"set", b"b", b"1"])];
            let (contents, _) = drafted_after(&machine, &EntriesInFlight(in_flight.clone()));
            for payload in &in_flight[usize::from(is_first_lost)..] {
                machine.apply(Committed { index: 1, term: 1, payload }).unwrap();
            }
            apply(&machine, &contents.effects, CLOCK);
            assert_eq!(n(&machine).is_some(), runs);
        }
    }
}
