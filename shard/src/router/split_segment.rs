//! Splits a segment whose slots may belong to several shards.
//!
//! This is rare: it happens only to segments that were in flight while slots moved. So the pieces
//! are sent one after the other, which keeps the replies in order.

use std::sync::Arc;

use bytes::BytesMut;
use keyspace::entry::{EntryWriter, Record, RecordReader};
use keyspace::{Args, inner_command};

use crate::across;
use crate::any_slots::SLOTS_SPREAD;
use crate::local_clients::RequestGrouping;
use crate::local_shard::LocalShard;
use crate::migration::Admission;
use crate::segment::{OpKind, Segment, each_command, each_command_of};

/// A part of a segment.
pub(super) enum Piece {
    /// It is answered already, with these replies.
    Answered(BytesMut),
    /// This shard has to execute it.
    Execute(u32, Box<Segment>),
}

/// Whether `shard` owns all of the segment's slots, as far as this node knows.
pub(super) fn belongs_to(local: &LocalShard, shard: u32, segment: &Segment) -> bool {
    let mut belongs = !segment.needs_all_slots || local.any_slots.shard() == Some(shard);
    let mut check = |args: Args<'_>| {
        each_slot(args, &mut |slot| belongs &= local.owner(slot) == shard);
    };
    each_command(&segment.writes, &mut check);
    each_command(&segment.reads, &mut check);
    belongs
}

/// The segment's pieces, in order. A segment with a single command stays whole.
pub(super) fn pieces(local: &Arc<LocalShard>, segment: Box<Segment>) -> Vec<Piece> {
    if let Some(slot) = single_command_slot(&segment).filter(|_| !segment.needs_all_slots) {
        let owner = local.owner(slot);
        let grouping = if segment.blocking.is_some() {
            RequestGrouping::Alone
        } else {
            RequestGrouping::Pipeline
        };
        let Some(moved) = local.redirection(segment.client, slot, owner, grouping) else {
            return vec![Piece::Execute(owner, for_retry(segment))];
        };
        let mut reply = BytesMut::new();
        if !segment.is_silent() {
            moved.encode(segment.protocol, &mut reply);
        }
        return vec![Piece::Answered(reply)];
    }
    let mut splitter = Splitter { pieces: Vec::new(), original: &segment };
    let (mut writes, mut reads) = (segment.writes.reader(), segment.reads.reader());
    let mut literals = &segment.literals[..];
    // A piece could neither block nor keep a watch.
    let is_alone = segment.writes.records() + segment.reads.records() == 1;
    for op in &segment.ops {
        if op.kind == OpKind::Literal {
            let (reply, rest) = literals.split_at(op.count as usize);
            splitter.add_replies(reply);
            literals = rest;
            continue;
        }
        let records = if op.kind == OpKind::Write { &mut writes } else { &mut reads };
        for _ in 0..op.count {
            let record = next(records);
            let slot = slot_of_record(&record);
            let owner = slot.map_or(local.id, |slot| local.owner(slot));
            let grouping = RequestGrouping::Pipeline;
            let moved = match segment.needs_all_slots && (is_alone || needs_all_slots(&record)) {
                true => Some(SLOTS_SPREAD),
                false => {
                    slot.and_then(|slot| local.redirection(segment.client, slot, owner, grouping))
                }
            };
            match moved {
                Some(moved) => {
                    let mut reply = BytesMut::new();
                    if !op.silent {
                        moved.encode(segment.protocol, &mut reply);
                    }
                    splitter.add_replies(&reply);
                }
                None => splitter.add(owner, op.kind, op.silent, &record),
            }
        }
    }
    splitter.pieces
}

/// The slot of a segment with a single command, which may block or be watched.
fn single_command_slot(segment: &Segment) -> Option<u16> {
    let (writes, reads) = (&segment.writes, &segment.reads);
    if writes.records() + reads.records() != 1 || !segment.literals.is_empty() {
        return None;
    }
    let mut records = if writes.records() == 1 { writes.reader() } else { reads.reader() };
    slot_of_record(&next(&mut records))
}

/// The same segment, to be sent again.
fn for_retry(mut segment: Box<Segment>) -> Box<Segment> {
    segment.out.clear();
    segment.ends.clear();
    segment.admission = Admission::NONE;
    // Its keys may be in another shard now, where a watch cannot be renewed.
    segment.watch_epoch = None;
    segment
}

struct Splitter<'a> {
    pieces: Vec<Piece>,
    original: &'a Segment,
}

impl Splitter<'_> {
    fn add_replies(&mut self, reply: &[u8]) {
        match self.pieces.last_mut() {
            Some(Piece::Answered(replies)) => replies.extend_from_slice(reply),
            _ => self.pieces.push(Piece::Answered(BytesMut::from(reply))),
        }
    }

    /// Adds a record to the last piece if that is for the same shard, or else to a new one.
    fn add(&mut self, owner: u32, kind: OpKind, silent: bool, record: &Record<'_>) {
        let same = matches!(self.pieces.last(), Some(Piece::Execute(shard, _)) if *shard == owner);
        if !same {
            let piece = Segment {
                protocol: self.original.protocol,
                client: self.original.client,
                // Pieces without scripts get this flag too. It only makes them slower.
                has_scripts: self.original.has_scripts,
                script_user: self.original.script_user.clone(),
                ..Segment::default()
            };
            self.pieces.push(Piece::Execute(owner, Box::new(piece)));
        }
        let Some(Piece::Execute(_, piece)) = self.pieces.last_mut() else {
            unreachable!("such a piece was pushed above")
        };
        let records = if kind == OpKind::Write { &mut piece.writes } else { &mut piece.reads };
        copy(record, records);
        piece.push(kind, 1, silent);
    }
}

fn next<'a>(records: &mut RecordReader<'a>) -> Record<'a> {
    let record = records.next_record();
    record.ok().flatten().expect("operations and records were added together, or checked")
}

fn copy(record: &Record<'_>, to: &mut EntryWriter) {
    match record {
        Record::Command { db, args } => to.command(*db, args),
        Record::Transaction { term, watched, commands } => to.transaction(
            *term,
            watched.iter().copied(),
            commands.iter().map(|(db, args)| (*db, &args[..])),
        ),
        Record::Waiter { .. } | Record::Ready { .. } | Record::Effects { .. } => {
            unreachable!("only a leader's own entry holds such a record")
        }
    }
}

/// Whether a record has keys of several slots, or reaches keys that it does not name.
fn needs_all_slots(record: &Record<'_>) -> bool {
    let (mut first, mut needs_all) = (None, false);
    each_command_of(record, &mut |outer| {
        let inner = keyspace::lookup(outer).and_then(|command| inner_command(&command.spec, outer));
        for args in [Some(outer), inner].into_iter().flatten() {
            let Some(command) = keyspace::lookup(args) else { continue };
            each_slot(args, &mut |slot| needs_all |= *first.get_or_insert(slot) != slot);
            needs_all |= across::covers_all_shards(command)
                || command.spec.reaches_any_slot.is_some_and(|reaches| reaches(args).is_some());
        }
    });
    needs_all
}

/// The slot of a record's keys, which are all in one slot; `None`: it names no key.
fn slot_of_record(record: &Record<'_>) -> Option<u16> {
    let mut slot = None;
    each_command_of(record, &mut |args| each_slot(args, &mut |found| slot = Some(found)));
    slot
}

/// Calls `found` with every slot that a command names.
fn each_slot(args: Args<'_>, found: &mut dyn FnMut(u16)) {
    if let Some(command) = keyspace::lookup(args) {
        // Malformed key arguments name no key, and the answer will be an error.
        let _ = command.spec.slots(args, found);
    }
}
