//! The stream of commands for a Redis or Valkey that follows a shard by PSYNC.
//!
//! Such a follower has to get the exact data. So what depends on time or chance is replaced by its
//! effect: an absolute expiry, the members that SPOP removed, the id that XADD chose. [`Repeat`] says
//! how each command is repeated, and `values` sends whole values where nothing else is right.
//!
//! A follower never deletes expired keys itself, and its writes see them. So before a command that
//! finds an expired key or field, that is deleted there. `recording` follows a write command by command.
//!
//! Leaves out: who follows, and what the stream's offsets are.

mod recording;
mod repeat;
#[cfg(test)]
mod tests;
mod values;

use bytes::BytesMut;
use resp::{Reply, encode_request};

use self::recording::Recording;
pub(crate) use self::repeat::{
    Commands, command, pop, pop_many, remove, remove_popped, set_expiry, text, transfer,
};
pub use self::repeat::{Executed, Repeat};
pub use self::values::Needs;
use crate::keyspace::{Call, Clock, Keyspace, Observer};

/// A part of the stream.
#[derive(Default)]
pub struct CommandStream {
    /// Commands in RESP.
    pub bytes: BytesMut,
    /// What a follower has to know for them.
    pub needs: Needs,
    /// Whether a write could not be expressed, so that followers need all data again.
    pub is_broken: bool,
    /// Whether no follower is connected. A large value is not written for one that may come back: it breaks the stream.
    pub is_unattended: bool,
    /// What none of the connected followers knows. A large value that needs it breaks the stream, too.
    pub unknown: Needs,
    /// The database in which a follower is.
    db: Option<u8>,
}

impl CommandStream {
    /// The next command names its database.
    pub fn forget_database(&mut self) {
        self.db = None;
    }

    fn put(&mut self, db: u8, commands: &[Vec<Vec<u8>>]) {
        if commands.is_empty() {
            return;
        }
        if self.db != Some(db) {
            self.db = Some(db);
            encode_request(&[&b"SELECT"[..], db.to_string().as_bytes()], &mut self.bytes);
        }
        commands.iter().for_each(|args| encode_request(args, &mut self.bytes));
    }
}

impl Keyspace {
    /// [`Keyspace::write`] that also appends to `stream` what repeats the write elsewhere.
    pub fn write_streamed(
        &self,
        calls: &[Call<'_>],
        clock: Clock,
        observer: &mut dyn Observer,
        reply: &mut dyn FnMut(Reply<'_>),
        stream: &mut CommandStream,
    ) {
        if stream.is_broken {
            return self.write(calls, clock, observer, reply);
        }
        let mut recording = Recording::new(stream, calls);
        self.write_in_steps(calls, clock, observer, |txn| {
            for call in calls {
                let before = recording.before(txn, call);
                // `None`: nothing is to be repeated.
                let (mut kept, changes) = (None, txn.changes());
                let mut keep = |answer: Reply<'_>| {
                    kept = match (&answer, call.command.spec.repeat) {
                        (Reply::Error(_), _) => None,
                        (_, Repeat::By(_)) => Some(answer.clone().into_owned()),
                        _ => Some(Reply::Null),
                    };
                    reply(answer);
                };
                self.run_call(txn, call, calls.len() > 1, &mut keep, &mut |_, _| {});
                match (before, kept) {
                    (Some(before), Some(answer)) => recording.after(txn, call, before, &answer),
                    // JSON commands keep what they changed before a match that failed.
                    (Some(before), None) if txn.changes() > changes => {
                        recording.after_failure(txn, before)
                    }
                    _ => {}
                }
            }
            recording.put_deferred(txn);
        });
        recording.finish();
    }
}
