//! The room for a request's replies, and the pieces of a pipeline whose replies exceed it (decision 0051).
//!
//! A sender says how much it has reserved. Reads are answered as far as that goes. A request with writes cannot stop
//! in the middle, so what it returns of the data is measured before it goes into the log. A long read of
//! a pipeline is sent apart from its writes, since other clients' writes would wait for it there.

use keyspace::command::Flags;
use keyspace::{Call, Keyspace, Run};
use memory::{FREE_ROOM_BYTES, Lane};

use super::{OpKind, Outcome, Part, Request, Response};

/// A pipeline with writes is divided only if its replies exceed this too, since each piece waits for a commit.
const UNDIVIDED_BYTES_MAX: usize = 2 << 20;

/// A later read may return a value of this size that the request itself has written.
const WRITTEN_BYTES_MIN: usize = 8 << 10;

/// What is known of a request's replies before its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measured {
    /// They have about so many bytes, for which there is room.
    Fits(usize),
    /// There is no room for them, or the client has left. The response has its outcome.
    Exceeds,
    /// The request has to run for that (`rehearsal`).
    Unknown,
}

impl Request {
    /// How long its replies may be.
    #[inline]
    pub(crate) fn room_bytes(&self) -> usize {
        if self.room == 0 { usize::MAX } else { self.room }
    }

    /// Whether it has replies that are measured. Those of scripts exist before their entry.
    #[inline]
    pub(crate) fn is_measured(&self) -> bool {
        (self.reads.records() > 0 || self.copies_data) && self.scripts().is_none()
    }

    /// Before its entry: finds out in a moment how long the replies would be now.
    #[inline]
    pub(crate) fn measure(&self, keyspace: &Keyspace, response: &mut Response) -> Measured {
        match self.is_measured() {
            true => self.measure_at_a_glance(keyspace, None, response),
            false => Measured::Fits(0),
        }
    }

    /// Estimates the replies without running the request. One that has no estimate counts as `unknown_bytes`, if given.
    pub(crate) fn measure_at_a_glance(
        &self,
        keyspace: &Keyspace,
        unknown_bytes: Option<usize>,
        response: &mut Response,
    ) -> Measured {
        let (mut written, mut is_exposed) = (0, false);
        self.measure_by(response, &|| false, &mut |call| {
            let (spec, is_read) =
                (&call.command.spec, matches!(call.command.run.attempt(), Run::Read(_)));
            let bytes = match is_read || spec.copies_data(call.args) {
                _ if std::mem::take(&mut is_exposed) => unknown_bytes?,
                true => keyspace.reply_bytes(call).or(unknown_bytes)?.max(written),
                false => 0,
            };
            if !is_read {
                let lengths = call.args.iter().map(|arg| arg.len());
                written = lengths.filter(|len| *len >= WRITTEN_BYTES_MIN).fold(written, usize::max);
                is_exposed = spec.flags.has(Flags::EXPOSES) && keyspace.reply_bytes(call).is_none();
            }
            Some(bytes)
        })
    }

    /// Adds up what `reply_bytes` says of each command, in their order, and compares the sum with the room.
    /// `has_read_long` tells whether the reads so far take too much time for an entry.
    pub(crate) fn measure_by(
        &self,
        response: &mut Response,
        has_read_long: &dyn Fn() -> bool,
        reply_bytes: &mut dyn FnMut(&Call<'_>) -> Option<usize>,
    ) -> Measured {
        let (mut bytes, mut fitting, mut after_last_write) = (0_usize, 0, None);
        let may_divide = self.may_divide && self.records() > 1;
        let bytes_max = self.room_bytes().max(UNDIVIDED_BYTES_MAX);
        for part in self.parts() {
            let Part::Record { record, is_write, .. } = part else { continue };
            let mut own = Some(0_usize);
            record.each_command(&mut |db, args| {
                if let (Some(sum), Some(command)) = (own, keyspace::lookup(args)) {
                    own = reply_bytes(&Call { command, args, db }).map(|it| it.saturating_add(sum));
                }
            });
            let Some(own) = own else { return Measured::Unknown };
            if is_write {
                after_last_write = Some(fitting + 1);
            } else if may_divide && (own > Lane::BRIEF_BYTES_MAX || has_read_long()) {
                let records = after_last_write.unwrap_or(fitting + 1);
                // With any wanted bytes, the pieces after it may grow again. The read will ask for its room.
                (response.outcome, response.wanted_bytes) = (Outcome::TooLong(records), 1);
                return Measured::Exceeds;
            }
            // The first long reply stays with the commands before it, which may have stored what it takes out.
            let follows_long = bytes > FREE_ROOM_BYTES;
            bytes = bytes.saturating_add(own);
            if follows_long && bytes > bytes_max && may_divide {
                (response.outcome, response.wanted_bytes) = (Outcome::TooLong(fitting), own);
                return Measured::Exceeds;
            }
            fitting += 1;
        }
        if bytes > self.room_bytes() {
            (response.outcome, response.wanted_bytes) = (Outcome::Partial(0), bytes);
            return Measured::Exceeds;
        }
        Measured::Fits(bytes)
    }

    /// A pipeline with at most `count` of this one's records, from the one with the index `first` on. It has the known
    /// replies that follow them.
    pub fn piece(&self, first: usize, count: usize) -> Request {
        let (mut piece, mut records) = (Request { may_divide: true, ..self.empty_piece() }, 0);
        for part in self.parts() {
            match part {
                Part::Reply(reply) if first == 0 || records > first => {
                    piece.literals.extend_from_slice(reply);
                    piece.push(OpKind::Literal, reply.len() as u32, false);
                }
                Part::Reply(_) => {}
                Part::Record { .. } if piece.records() >= count => break,
                Part::Record { record, is_write, silent } => {
                    if records >= first {
                        piece.add_record(&record, is_write, silent);
                    }
                    records += 1;
                }
            }
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use keyspace::{Clock, NoObserver};
    use resp::{Protocol, Reply};

    use super::*;

    #[test]
    fn each_known_reply_is_in_one_piece() {
        let mut request = Request::default();
        for number in 0..3 {
            request.literal(&Reply::Integer(number), Protocol::Resp2);
            request.read(0, &[b"get", b"k"], false);
        }
        request.literal(&Reply::Integer(3), Protocol::Resp2);
        let known = |first, count| request.piece(first, count).literals.escape_ascii().to_string();
        assert_eq!(
            [known(0, 1), known(1, 1), known(2, 5)],
            [r":0\r\n:1\r\n", r":2\r\n", r":3\r\n"]
        );
    }

    #[test]
    fn a_read_that_multiplies_a_small_key_is_not_measured_by_that() {
        let keyspace = Keyspace::new(1);
        let args: &[&[u8]] = &[b"sadd", b"set", b"member"];
        let calls = [Call { command: keyspace::lookup(args).unwrap(), args, db: 0 }];
        keyspace.write(&calls, Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        let measured = |count: &[u8]| {
            let mut request = Request { room: FREE_ROOM_BYTES, ..Request::default() };
            request.write(0, &[b"incr", b"n"], false);
            request.read(0, &[b"srandmember", b"set", count], false);
            request.measure(&keyspace, &mut Response::default())
        };
        assert!(matches!(measured(b"-1000"), Measured::Fits(6000..)));
        assert_eq!(measured(b"-900000"), Measured::Unknown);
    }

    #[test]
    fn a_long_read_is_in_a_piece_without_writes() {
        let first_piece = |kinds: &str, long: usize| {
            let mut request = Request { may_divide: true, ..Request::default() };
            kinds.chars().for_each(|kind| match kind {
                'w' => request.write(0, &[b"incr", b"n"], false),
                _ => request.read(0, &[b"get", b"n"], false),
            });
            let (mut response, measured) = (Response::default(), std::cell::Cell::new(0));
            let mut count = |_: &Call<'_>| Some(measured.replace(measured.get() + 1));
            request.measure_by(&mut response, &|| measured.get() > long, &mut count);
            response.outcome
        };
        assert_eq!(first_piece("rwwrrw", 4), Outcome::TooLong(3));
        assert_eq!(first_piece("rrw", 1), Outcome::TooLong(2));
        assert_eq!(first_piece("rrw", 2), Outcome::Pending);
    }

    #[test]
    fn long_replies_among_writes_are_found_before_the_log() {
        let (keyspace, value) = (Keyspace::new(1), vec![b'x'; 900_000]);
        let args: &[&[u8]] = &[b"set", b"long", &value];
        let calls = [Call { command: keyspace::lookup(args).unwrap(), args, db: 0 }];
        keyspace.write(&calls, Clock { now_ms: 1, seed: 1 }, &mut NoObserver, &mut |_| {});
        let outcome = |write: &[&[u8]], key: &[u8], reads| {
            let mut request =
                Request { room: FREE_ROOM_BYTES, may_divide: true, ..Request::default() };
            request.write(0, write, false);
            (0..reads).for_each(|_| request.read(0, &[b"get", key], false));
            let mut response = Response::default();
            (request.measure(&keyspace, &mut response) == Measured::Exceeds)
                .then_some(response.outcome)
        };
        assert_eq!(outcome(&[b"incr", b"n"], b"n", 100), None);
        assert_eq!(outcome(&[b"incr", b"n"], b"long", 1), Some(Outcome::Partial(0)));
        assert_eq!(outcome(&[b"incr", b"n"], b"long", 100), Some(Outcome::TooLong(3)));
        assert_eq!(outcome(&[b"set", b"new", &value], b"new", 100), Some(Outcome::TooLong(3)));
        let longer = value.repeat(3);
        assert_eq!(outcome(&[b"set", b"new", &longer], b"new", 1), Some(Outcome::Partial(0)));
        assert_eq!(outcome(&[b"set", b"new", &longer], b"new", 2), Some(Outcome::TooLong(2)));
        let longest = value.repeat(5);
        assert_eq!(outcome(&[b"set", b"new", &longest], b"new", 1), Some(Outcome::TooLong(1)));
        assert_eq!(outcome(&[b"getex", b"long"], b"n", 0), Some(Outcome::Partial(0)));
        assert_eq!(outcome(&[b"set", b"long", b"x"], b"n", 0), None);
    }
}
