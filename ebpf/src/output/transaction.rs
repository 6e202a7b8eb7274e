//! Describes the steps of transactions across shards, their answers, and their records in the log (decision 0040).
//!
//! Commands, keys and replies are only counted, since they are data.

use bytes::Bytes;
use prost::Message;
use proto::transaction::record::Kind;
use proto::transaction::step::Action;
use proto::transaction::{Answer, Id, Mode, Record, Run, Status, Step};

use super::describe::{count_of, group, records};

/// An encoded [`Step`].
pub(super) fn step(encoded: &Bytes) -> String {
    let Ok(step) = Step::decode(encoded.clone()) else { return "unreadable step".to_owned() };
    let mut parts = vec![match &step.action {
        Some(Action::Run(asked)) => run(asked),
        Some(Action::Prepare(prepare)) => format!("prepare, home {}", group(Some(prepare.home))),
        Some(Action::Commit(commit)) if commit.prepared.is_empty() => "commit".to_owned(),
        Some(Action::Commit(commit)) => {
            let shards: Vec<_> = commit.prepared.iter().map(|shard| group(Some(*shard))).collect();
            format!("commit, prepared at {}", shards.join(" "))
        }
        Some(Action::Release(_)) => "release".to_owned(),
        Some(Action::Finish(finish)) if finish.is_committed => "finish as committed".to_owned(),
        Some(Action::Finish(_)) => "finish as aborted".to_owned(),
        Some(Action::Inquire(_)) => "ask for the outcome".to_owned(),
        Some(Action::KeepAlive(_)) => "keep the session open".to_owned(),
        Some(Action::Await(_)) => "wait for a key".to_owned(),
        Some(Action::Recall(_)) => "ask whether watched keys have changed".to_owned(),
        Some(Action::ForgetOnly(_)) => return forget(&step),
        None => "unknown step".to_owned(),
    }];
    if !step.forget.is_empty() {
        parts.push(forget(&step));
    }
    match step.id {
        Some(id) => format!("batch {}: {}", batch(id), parts.join(", ")),
        None => parts.join(", "),
    }
}

fn run(run: &Run) -> String {
    let locked = match run.locks_all {
        true => Some("the shard".to_owned()),
        false => (!run.keys.is_empty()).then(|| count_of(run.keys.len() as u64, "key")),
    };
    let lock = match run.mode() {
        Mode::Shared => locked.map(|locked| format!("read-lock {locked}")),
        Mode::Exclusive | Mode::Unspecified => locked.map(|locked| format!("lock {locked}")),
    };
    let watched: usize = run.watches.iter().map(|watch| watch.keys.len()).sum();
    let check = (watched > 0).then(|| format!("check {}", count_of(watched as u64, "watched key")));
    let commands = records(&run.commands);
    let commands = (commands > 0).then(|| format!("run {}", count_of(commands, "command")));
    let parts: Vec<String> = [lock, check, commands].into_iter().flatten().collect();
    if parts.is_empty() { "run nothing".to_owned() } else { parts.join(", ") }
}

fn forget(step: &Step) -> String {
    format!("forget {}", count_of(step.forget.len() as u64, "outcome"))
}

/// The batch of an encoded [`Step`], as [`step`] names it.
pub(super) fn batch_of_step(encoded: &Bytes) -> Option<String> {
    Step::decode(encoded.clone()).ok()?.id.map(batch)
}

/// Four digits of the coordinator's random number tell a cluster's nodes apart, and keep the line short.
fn batch(id: Id) -> String {
    format!("{:04x}-{}", id.boot >> 48, id.number)
}

/// An encoded [`Answer`].
pub(super) fn answer(encoded: &Bytes) -> String {
    let Ok(answer) = Answer::decode(encoded.clone()) else { return "unreadable answer".to_owned() };
    let mut text = match answer.status() {
        Status::Unknown => "unknown whether it took effect",
        Status::Done => "done",
        Status::Unavailable => "no effect: does not lead, or the session has ended",
        Status::Moved => "no effect: slots moved",
        Status::Conflict => "another batch has a key",
        Status::InDoubt => "a key is locked by a batch in doubt",
        Status::Full => "out of memory",
        Status::DiskFull => "the disks are full",
        Status::NoMemory => "no memory just now",
        Status::TooLarge => "too large",
        Status::Killed => "the script was killed",
        Status::Aborted => "aborted",
        Status::Pending => "pending",
        Status::Busy => "a long script is in the way",
    }
    .to_owned();
    if answer.watches_hold.contains(&false) {
        text.push_str(", a watched key has changed");
    }
    if answer.effects_bytes > 0 {
        text = format!("{text}, {} of effects", count_of(answer.effects_bytes, "byte"));
    }
    text
}

/// A record in a log entry.
pub(super) fn record(record: &Record) -> String {
    let what = match &record.kind {
        Some(Kind::Prepared(_)) => "prepared",
        Some(Kind::Committed(_)) => "committed",
        Some(Kind::Finished(finish)) if finish.is_committed => "finished",
        Some(Kind::Finished(_)) => "aborted",
        Some(Kind::Forgotten(_)) => "forgotten",
        None => "changed",
    };
    format!("batch {} {what}", batch(record.id.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use proto::transaction::{Commit, Finish, Forget, Key, Prepare, Watched};
    use proto::{forward, raft};

    use super::*;
    use crate::grpc::{PeerMessage, entry_with_batches};
    use crate::output::describe::message;

    const ID: Id = Id { boot: 0x0a3f << 48 | 9, number: 7 };

    fn described(step: Step) -> String {
        let step = step.encode_to_vec().into();
        message(&PeerMessage::Execute(forward::ExecuteRequest {
            id: 4,
            step,
            ..Default::default()
        }))
    }

    #[test]
    fn steps_are_described_without_their_data() {
        let keys = vec![Key { db: 0, name: "secret".into() }];
        let run = Run {
            mode: Mode::Exclusive.into(),
            keys: vec![1, 2],
            watches: vec![Watched { keys, ..Watched::default() }],
            commands: Bytes::from_static(b"\x01\x00\x03\x03SET\x01k\x06secret"),
            ..Run::default()
        };
        let all = Run { mode: Mode::Shared.into(), locks_all: true, ..Run::default() };
        for (action, expected) in [
            (Action::Run(run), "lock 2 keys, check 1 watched key, run 1 command"),
            (Action::Run(all), "read-lock the shard"),
            (Action::Prepare(Prepare { home: 0, epoch: 3 }), "prepare, home s0"),
            (
                Action::Commit(Commit { prepared: vec![1, 2], epoch: 3, is_awaited: false }),
                "commit, prepared at s1 s2",
            ),
            (Action::Finish(Finish { is_committed: false }), "finish as aborted"),
        ] {
            let step = Step { id: Some(ID), action: Some(action), ..Step::default() };
            assert_eq!(described(step), format!("step #4: batch 0a3f-7: {expected}"));
        }
        let action = Some(Action::ForgetOnly(Forget {}));
        let forget = Step { forget: vec![ID, ID], action, ..Step::default() };
        assert_eq!(described(forget), "step #4: forget 2 outcomes");
    }

    #[test]
    fn answers_are_described_without_their_replies() {
        let described = |answer: Answer| {
            let answer = answer.encode_to_vec().into();
            let response = forward::ExecuteResponse { id: 4, answer, ..Default::default() };
            message(&PeerMessage::Executed(response))
        };
        let (status, replies) = (Status::Done.into(), "+secret\r\n".into());
        let done = Answer { status, replies, effects_bytes: 12, ..Answer::default() };
        assert_eq!(described(done), "step #4: done, 12 bytes of effects");
        let newer = Answer { status: 99, ..Answer::default() };
        assert_eq!(described(newer), "step #4: unknown whether it took effect");
    }

    #[test]
    fn damaged_steps_and_answers_are_named() {
        let damaged = Bytes::from_static(b"\x0a\xff");
        assert_eq!([step(&damaged), answer(&damaged)], ["unreadable step", "unreadable answer"]);
    }

    #[test]
    fn an_append_names_the_first_batches_of_its_entries() {
        let described = |count: usize| {
            let kind = Some(Kind::Finished(Finish { is_committed: true }));
            let payload = entry_with_batches(vec![Record { id: Some(ID), kind }; count]);
            let entry = raft::Entry {
                id: Some(raft::LogId { term: 1, index: 9 }),
                checksum: 0,
                body: Some(raft::entry::Body::Payload(payload.into())),
            };
            let append = raft::AppendRequest { entries: vec![entry], ..Default::default() };
            message(&PeerMessage::Append(append))
        };
        assert_eq!(described(1), "append term 0, entry 9, batch 0a3f-7 finished");
        assert!(described(5).ends_with("finished, 2 more batches"), "{}", described(5));
    }
}
