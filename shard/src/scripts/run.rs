//! Runs a job's segments on one draft of the keyspace, one after the other.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use keyspace::entry::{Record, RecordReader};
use keyspace::script::Engine;
use keyspace::{Args, Call, Run};
use resp::{Protocol, Reply, encode_array_header};

use super::host::ShardScriptHost;
use super::{Drafted, Job};
use crate::base::measure::{Meter, Timed, report};
use crate::segment::{OpKind, REPLIES_BYTES_MAX, Segment, omit_executed, put_read};

/// Reply to a killed script, and to everything in the same segment. It begins as in Redis.
const KILLED: Reply<'static> = Reply::error(
    "ERR Script killed by user with SCRIPT KILL... Nothing that was sent with it was executed",
);

/// After effects of more bytes, the remaining segments wait for the next entry. Each of them may
/// add several times as much, and an entry with all of them could be refused as too large.
const EFFECTS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The buffer for a segment's replies, and the meter for its commands.
struct Output<'a> {
    protocol: Protocol,
    out: &'a mut BytesMut,
    ends: &'a mut Vec<u32>,
    meter: &'a mut Meter,
}

/// A script on the draft was killed, so the draft cannot be used.
struct DraftKilled;

/// Runs a job. If a script is killed, its segment has no effects, and the others run again on a new
/// draft.
pub(super) fn run(
    engine: &mut Engine,
    job: Job,
    host: &ShardScriptHost,
    started: &AtomicU64,
) -> Drafted {
    let Job { segments, clock, term, .. } = job;
    let mut meter = Meter::default();
    let (mut remaining, mut killed) = (segments, Vec::new());
    let deferred = loop {
        engine.begin(clock);
        let mut ran = 0;
        let killed_at = remaining.iter_mut().position(|segment| {
            if engine.effects_bytes() > EFFECTS_BYTES_MAX {
                return false;
            }
            ran += 1;
            started.fetch_add(1, Ordering::Relaxed);
            segment.out.clear();
            segment.ends.clear();
            host.set_user(segment.script_user.clone());
            let mut report = segment.report.take();
            let was_killed = report::collect(&mut report, || {
                let ran = run_segment(engine, segment, term, &mut meter);
                meter.pause();
                ran.is_err()
            });
            segment.report = report;
            segment.logged = meter.take_logged();
            was_killed
        });
        let Some(index) = killed_at else { break remaining.split_off(ran) };
        let mut segment = remaining.remove(index);
        // The script may have finished before it was killed, or be part of a transaction: replace
        // all replies.
        segment.refuse(&KILLED);
        killed.push(segment);
    };
    let (effects, published) = engine.finish();
    Drafted { segments: remaining, killed, deferred, effects, published }
}

fn run_segment(
    engine: &mut Engine,
    segment: &mut Segment,
    term: u64,
    meter: &mut Meter,
) -> Result<(), DraftKilled> {
    let Segment { ops, writes, reads, literals, protocol, out, ends, .. } = segment;
    let (mut writes, mut reads) = (writes.reader(), reads.reader());
    let mut literals = &literals[..];
    for op in ops.iter() {
        let before = out.len();
        if op.kind == OpKind::Literal {
            let (reply, rest) = literals.split_at(op.count as usize);
            out.extend_from_slice(reply);
            literals = rest;
            continue;
        }
        let records = if op.kind == OpKind::Write { &mut writes } else { &mut reads };
        for _ in 0..op.count {
            run_record(
                engine,
                &next(records),
                term,
                &mut Output { protocol: *protocol, out, ends, meter },
            )?;
        }
        if op.silent {
            out.truncate(before);
        }
    }
    Ok(())
}

fn next<'a>(records: &mut RecordReader<'a>) -> Record<'a> {
    let record = records.next_record();
    record.ok().flatten().expect("operations and records were added together, or checked")
}

fn run_record(
    engine: &mut Engine,
    record: &Record<'_>,
    term: u64,
    output: &mut Output<'_>,
) -> Result<(), DraftKilled> {
    match record {
        Record::Command { db, args } => call(engine, *db, args, output),
        Record::Transaction { term: watched_in, watched, commands } => {
            let broken =
                !watched.is_empty() && (*watched_in != term || engine.changed_any(watched));
            if broken {
                Reply::NullArray.encode(output.protocol, output.out);
                return Ok(());
            }
            encode_array_header(commands.len(), output.protocol, output.out);
            output.ends.clear();
            for (db, args) in commands {
                call(engine, *db, args, output)?;
                output.ends.push(u32::try_from(output.out.len()).unwrap_or(u32::MAX));
            }
            Ok(())
        }
        Record::Waiter { .. } | Record::Ready { .. } | Record::Effects { .. } => {
            unreachable!("only a leader's own entry holds such a record")
        }
    }
}

fn call(
    engine: &mut Engine,
    db: u8,
    args: Args<'_>,
    output: &mut Output<'_>,
) -> Result<(), DraftKilled> {
    let command = keyspace::lookup(args).expect("dispatch checked the command");
    let calls = [Call { command, args, db }];
    let Output { protocol, out, meter, .. } = output;
    let mut timed = Timed::begin(meter, &calls);
    let whole = engine.call(&calls[0], &mut |reply| {
        let before = out.len();
        match command.run {
            Run::Read(_) => put_read(&reply, *protocol, out),
            // Later than in apply, which can tell whether a reply has what was taken out of the data.
            _ if before / 2 > REPLIES_BYTES_MAX => omit_executed(&reply).encode(*protocol, out),
            _ => reply.encode(*protocol, out),
        }
        timed.answered(&reply, out.len() - before);
    });
    if whole { Ok(()) } else { Err(DraftKilled) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use keyspace::script::ScriptHost;
    use keyspace::{Clock, Keyspace};

    use super::*;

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
        fn is_out_of_memory(&self) -> bool {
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
        let job = Job { segments, clock, term: 1, batch: 0 };
        run(&mut engine, job, &host, &AtomicU64::default())
    }

    #[test]
    fn a_killed_script_gets_an_error_even_if_it_finished() {
        let set: Vec<&[u8]> = vec![b"set", b"k", b"1"];
        let eval: Vec<&[u8]> = vec![b"eval", b"redis.call('ping') return 'done'", b"0"];
        let (mut alone, mut within) = (Segment::default(), Segment::default());
        alone.write(0, &eval, false);
        within.transaction(true, None, &[(0, set.clone()), (0, eval), (0, set)], false);
        let drafted = run_all(vec![alone, within]);
        assert!(drafted.effects.is_empty());
        let mut expected = BytesMut::new();
        KILLED.encode(Protocol::default(), &mut expected);
        let answers: Vec<&BytesMut> = drafted.killed.iter().map(|segment| &segment.out).collect();
        assert_eq!(answers, [&expected, &expected]);
    }

    #[test]
    fn scripts_behind_large_effects_wait_for_the_next_entry() {
        let set = |value: &[u8]| {
            let mut segment = Segment::default();
            let text = b"return redis.call('set', KEYS[1], ARGV[1])";
            segment.write(0, &[b"eval", text, b"1", b"k", value], false);
            segment
        };
        let drafted = run_all(vec![set(&vec![b'x'; EFFECTS_BYTES_MAX]), set(b"y"), set(b"z")]);
        assert_eq!([drafted.segments.len(), drafted.deferred.len()], [1, 2]);
    }
}
