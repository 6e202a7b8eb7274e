//! Splits a request into pieces, which `pieces` executes.

use bytes::BytesMut;
use keyspace::entry::Record;
use keyspace::{Args, inner_command};
use resp::Reply;
use shard::{Part, Request, Segment, each_command_of};

use crate::any_slots::{SLOTS_SPREAD, covers_all_shards};
use crate::local_clients::RequestGrouping;
use crate::router::Router;

/// A part of a request.
pub(super) enum Piece {
    /// It is answered already, with these replies.
    Answered(BytesMut),
    /// This shard has to execute it.
    Execute(u32, Box<Segment>),
    /// It is one command, with keys of any shards.
    Spread(Box<Segment>),
}

/// Whether `shard` owns all of the request's slots, as far as this node knows.
pub(super) fn belongs_to(router: &Router, shard: u32, request: &Request) -> bool {
    let mut belongs = !request.needs_all_slots || router.any_slots.shard() == Some(shard);
    request.each_command(&mut |args| {
        each_slot(args, &mut |slot| belongs &= router.owner(slot) == shard)
    });
    belongs
}

/// A piece for each of the request's commands.
pub(super) fn by_command(request: &Request) -> Vec<Piece> {
    let piece = |part| match part {
        Part::Reply(reply) => Piece::Answered(reply.into()),
        Part::Record { record, is_write, silent } => {
            let mut piece = Segment::of(request.empty_piece());
            piece.request.add_record(&record, is_write, silent);
            piece.request.needs_all_slots = true;
            Piece::Spread(piece)
        }
    };
    request.parts().map(piece).collect()
}

/// A piece for each run of commands for one shard. A request with a single command stays whole, since it may block
/// or be watched.
pub(super) fn by_owner(router: &Router, mut segment: Box<Segment>) -> Vec<Piece> {
    let request = &segment.request;
    let mut splitter = Splitter { pieces: Vec::new(), original: request };
    if let Some(slot) = single_command_slot(request).filter(|_| !request.needs_all_slots) {
        let owner = router.owner(slot);
        let is_alone = request.blocking().is_some();
        let grouping = if is_alone { RequestGrouping::Alone } else { RequestGrouping::Pipeline };
        if let Some(moved) = router.redirection(request.client, slot, owner, grouping) {
            splitter.answer(&moved, request.is_silent());
            return splitter.pieces;
        }
        segment.request.readdress();
        segment.response.clear_replies();
        return vec![Piece::Execute(owner, segment)];
    }
    // A piece could neither block nor keep a watch.
    let is_alone = request.parts().filter(|part| matches!(part, Part::Record { .. })).count() == 1;
    for part in request.parts() {
        let (record, is_write, silent) = match part {
            Part::Record { record, is_write, silent } => (record, is_write, silent),
            Part::Reply(reply) => {
                splitter.replies().extend_from_slice(reply);
                continue;
            }
        };
        let slot = slot_of_record(&record);
        let owner = slot.map_or(router.shard.id(), |slot| router.owner(slot));
        let grouping = RequestGrouping::Pipeline;
        let moved = match request.needs_all_slots && (is_alone || needs_all_slots(&record)) {
            true => Some(SLOTS_SPREAD),
            false => {
                slot.and_then(|slot| router.redirection(request.client, slot, owner, grouping))
            }
        };
        match moved {
            Some(moved) => splitter.answer(&moved, silent),
            None => splitter.request_for(owner).add_record(&record, is_write, silent),
        }
    }
    splitter.pieces
}

/// The slot of a request with a single command or transaction.
fn single_command_slot(request: &Request) -> Option<u16> {
    let mut parts = request.parts();
    match (parts.next(), parts.next()) {
        (Some(Part::Record { record, .. }), None) => slot_of_record(&record),
        _ => None,
    }
}

struct Splitter<'a> {
    pieces: Vec<Piece>,
    original: &'a Request,
}

impl Splitter<'_> {
    fn answer(&mut self, reply: &Reply<'_>, silent: bool) {
        if !silent {
            reply.encode(self.original.protocol, self.replies());
        }
    }

    /// The last piece if it has replies, or else a new one.
    fn replies(&mut self) -> &mut BytesMut {
        if !matches!(self.pieces.last(), Some(Piece::Answered(_))) {
            self.pieces.push(Piece::Answered(BytesMut::new()));
        }
        let Some(Piece::Answered(replies)) = self.pieces.last_mut() else {
            unreachable!("such a piece was pushed above")
        };
        replies
    }

    /// The last piece if it is for this shard, or else a new one.
    fn request_for(&mut self, owner: u32) -> &mut Request {
        if !matches!(self.pieces.last(), Some(Piece::Execute(shard, _)) if *shard == owner) {
            self.pieces.push(Piece::Execute(owner, Segment::of(self.original.empty_piece())));
        }
        let Some(Piece::Execute(_, piece)) = self.pieces.last_mut() else {
            unreachable!("such a piece was pushed above")
        };
        &mut piece.request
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
            needs_all |= covers_all_shards(command)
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
