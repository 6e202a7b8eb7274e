//! Runs a job's segments on one draft of the keyspace, one after the other.

use std::sync::Arc;

use keyspace::entry::{Record, RecordReader};
use keyspace::script::Engine;
use keyspace::{Call, PREFETCH_KEYS_MAX, Shortage};
use metrics::{Meter, Metrics};
use raft::Unreadable;
use resp::Reply;

use super::host::ShardScriptHost;
use super::{Drafted, Job};
use crate::interpreter::{self, OnReply, ReadStore, Store};
use crate::request::{Outcome, Request, RunAs, Segment, SegmentReceiver};

/// Reply to a killed script, and to everything in the same segment. It begins as in Redis.
pub(super) const KILLED: Reply<'static> = Reply::error(
    "ERR Script killed by user with SCRIPT KILL... Nothing that was sent with it was executed",
);

/// After effects of more bytes, the remaining segments wait for the next entry. Each of them may
/// add several times as much, and an entry with all of them could be refused as too large.
const EFFECTS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The same for the replies of forwarded segments with effects, which go into the entry too.
const REPLIES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A script on the draft was killed or has to wait, so the draft cannot be used.
struct DraftKilled;

/// Runs a job. If a script is killed, or stopped for lack of room, its segment has no effects, and the others run again
/// on a new draft.
pub(super) fn run(
    engine: &mut Engine,
    job: Job,
    host: &ShardScriptHost,
    metrics: &Arc<Metrics>,
) -> Drafted {
    let Job { segments, clock, term, before, .. } = job;
    let mut meter = Meter::new(metrics.clone());
    let (mut segments, mut killed, mut ran) = (segments, Vec::new(), 0);
    // After an interruption, the later segments run without the earlier ones, only to find further interruptions.
    // Beginning again after each would take time by the square of their number.
    let (mut interrupted, mut lacks_earlier) = (Vec::new(), false);
    let mut replies_bytes = 0;
    engine.begin_after(clock, &before);
    loop {
        if ran == 0 {
            replies_bytes = 0;
        }
        if ran < segments.len() && ran.is_multiple_of(PREFETCH_KEYS_MAX / 2) {
            engine.prefetch(segments[ran..].iter().map(|segment| &segment.request.writes));
        }
        let effects_bytes = engine.effects_bytes();
        let is_end = ran == segments.len()
            || effects_bytes > EFFECTS_BYTES_MAX
            || replies_bytes > REPLIES_BYTES_MAX
            || engine.would_wait(&segments[ran].request.writes);
        if is_end && std::mem::take(&mut lacks_earlier) {
            ran = 0;
            engine.begin_after(clock, &before);
        } else if is_end {
            break;
        } else if run_request(engine, &mut segments[ran], term, host, &mut meter) {
            let segment = &mut segments[ran];
            segment.has_effects = engine.effects_bytes() > effects_bytes;
            if segment.has_effects && segment.request.receipt.is_some() {
                replies_bytes += segment.response.out.len();
            }
            ran += 1;
        } else if let Some((outcome, met)) = host.take_interruption() {
            let mut segment = segments.remove(ran);
            lacks_earlier = ran > 0;
            segment.response.clear_replies();
            segment.response.outcome = outcome;
            segment.met.get_or_insert_default().add(&met);
            interrupted.push(segment);
            engine.begin_after(clock, &before);
        } else if engine.must_wait() && !engine.lacks_room() {
            // A script met a key that it had not declared. The draft has a part of its writes.
            engine.begin(clock);
            ran = 0;
            break;
        } else {
            let mut segment = segments.remove(std::mem::take(&mut ran));
            // The script may have finished before it was killed, or be part of a transaction: replace
            // all replies.
            let refusal = engine.met_shortage().map_or(KILLED, Shortage::reply);
            segment.refuse(Outcome::Done, &refusal, &metrics.errors);
            killed.push(segment);
            lacks_earlier = false;
            engine.begin_after(clock, &before);
        }
    }
    let mut deferred = segments.split_off(ran);
    deferred.iter_mut().for_each(|segment| segment.response.clear_replies());
    let (effects, published) = engine.finish();
    Drafted { segments, killed, interrupted, deferred, effects, published }
}

/// Runs a segment's request on the engine's draft. `false`: the draft cannot be used.
pub(super) fn run_request(
    engine: &mut Engine,
    Segment { request, response, return_to, .. }: &mut Segment,
    term: u64,
    host: &ShardScriptHost,
    meter: &mut Meter,
) -> bool {
    response.clear_replies();
    *host.caller.lock() = return_to.as_ref().and_then(SegmentReceiver::caller);
    host.set_user(request.scripts().and_then(|RunAs(user)| user.clone()));
    let mut draft =
        Draft { engine, host, request, writes: request.writes.reader(), term, replies: (0, 0) };
    let result = interpreter::run(&mut draft, None, (request, response), (meter, &host.memory));
    // Those of the next attempt may be a little longer.
    response.wanted_bytes = if result.is_err() { draft.replies.0 + draft.replies.0 / 8 } else { 0 };
    meter.pause();
    result.is_ok()
}

/// The draft, while one request runs on it.
struct Draft<'a> {
    engine: &'a mut Engine,
    host: &'a ShardScriptHost,
    writes: RecordReader<'a>,
    term: u64,
    request: &'a Request,
    /// The size of the replies so far, and their records.
    replies: (usize, u32),
}

impl From<Unreadable> for DraftKilled {
    fn from(why: Unreadable) -> DraftKilled {
        unreachable!("a request is checked before it is queued: {why:?}")
    }
}

impl ReadStore for Draft<'_> {
    type Error = DraftKilled;

    fn read(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), DraftKilled> {
        self.write(calls, reply)
    }
}

impl<'a> Store<'a> for Draft<'a> {
    const IS_DRAFT: bool = true;

    fn writes(&mut self) -> &mut RecordReader<'a> {
        &mut self.writes
    }

    fn write(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), DraftKilled> {
        let Draft { engine, host, request, replies, .. } = self;
        let mut has_room = true;
        replies.1 += 1;
        let mut put = |answer: Reply<'_>| {
            replies.0 += answer.size().bytes();
            has_room = has_room && !host.exceeds_room(request, *replies);
            if has_room {
                reply(answer);
            }
        };
        let has_run = calls.iter().all(|call| host.starts(call) && engine.call(call, &mut put));
        (has_run && has_room).then_some(()).ok_or(DraftKilled)
    }

    fn term(&self) -> u64 {
        self.term
    }

    fn has_changed(&self, keys: &[(u8, &[u8])]) -> bool {
        self.engine.changed_any(keys)
    }

    fn run_leaders_record(&mut self, _: Record<'a>) -> Result<(), DraftKilled> {
        unreachable!("only a leader's own entry holds such a record")
    }

    /// Waiters are served when the effects are applied.
    fn after_write(&mut self, _: Option<&mut Meter>) -> Result<(), DraftKilled> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use keyspace::entry::RequestId;
    use keyspace::script::ScriptHost;
    use keyspace::{Args, Clock, Keyspace};
    use resp::Protocol;

    use super::*;
    use crate::request::{Receipt, Transaction};

    /// Kills the script that calls PING.
    struct Killer(Arc<Keyspace>);

    impl ScriptHost for Killer {
        fn refuses(&self, _: &Call<'_>) -> Option<String> {
            None
        }
        fn is_cluster(&self) -> bool {
            false
        }
        fn answer(&self, _: Args<'_>) -> Option<Reply<'static>> {
            self.0.kill_script();
            Some(Reply::OK)
        }
        fn knows(&self, _: Args<'_>) -> bool {
            false
        }
        fn log(&self, _: u8, _: &str) {}
    }

    fn run_all(segments: Vec<Segment>) -> Drafted {
        let keyspace = Arc::new(Keyspace::new(1));
        let host = ShardScriptHost::without_server(keyspace.clone());
        let mut engine = Engine::new(keyspace.clone(), Arc::new(Killer(keyspace)));
        let segments = segments.into_iter().map(Box::new).collect();
        let clock = Clock { now_ms: 1_800_000_000_000, seed: 5 };
        let job = Job { segments, clock, term: 1, batch: 0, before: Default::default() };
        run(&mut engine, job, &host, &Arc::default())
    }

    #[test]
    fn a_killed_script_gets_an_error_even_if_it_finished() {
        let set: Vec<&[u8]> = vec![b"set", b"k", b"1"];
        let eval: Vec<&[u8]> = vec![b"eval", b"redis.call('ping') return 'done'", b"0"];
        let (mut alone, mut within) = (Segment::default(), Segment::default());
        alone.request.script(0, &eval, false, RunAs(None));
        let commands = &[(0, set.clone()), (0, eval), (0, set)];
        let scripts = Some(RunAs(None));
        within
            .request
            .transaction(Transaction { commands, writes: true, scripts, watch: None }, false);
        let drafted = run_all(vec![alone, within]);
        assert!(drafted.effects.is_empty());
        let mut expected = BytesMut::new();
        KILLED.encode(Protocol::default(), &mut expected);
        let answers: Vec<&[u8]> =
            drafted.killed.iter().map(|segment| segment.response.out.start()).collect();
        assert_eq!(answers, [&expected[..]; 2]);
    }

    #[test]
    fn scripts_behind_large_replies_for_the_log_wait_for_the_next_entry() {
        let forwarded = |text: &[u8]| {
            let (mut segment, reply) = (Segment::default(), vec![b'x'; REPLIES_BYTES_MAX]);
            segment.request.script(0, &[b"eval", text, b"1", b"k", &reply], false, RunAs(None));
            let id = RequestId { boot: 1, number: 1 };
            segment.request.receipt = Some(Receipt { id, term: 1, lane: None });
            segment
        };
        let text = b"redis.call('incr', KEYS[1]) return ARGV[1]";
        let drafted = run_all(vec![forwarded(text), forwarded(text)]);
        assert_eq!([drafted.segments.len(), drafted.deferred.len()], [1, 1]);
        assert!(drafted.segments[0].has_effects);
    }

    #[test]
    fn scripts_behind_large_effects_wait_for_the_next_entry() {
        let set = |value: &[u8]| {
            let mut segment = Segment::default();
            let text = b"return redis.call('set', KEYS[1], ARGV[1])";
            segment.request.script(0, &[b"eval", text, b"1", b"k", value], false, RunAs(None));
            segment
        };
        let drafted = run_all(vec![set(&vec![b'x'; EFFECTS_BYTES_MAX]), set(b"y"), set(b"z")]);
        assert_eq!([drafted.segments.len(), drafted.deferred.len()], [1, 2]);
    }
}
