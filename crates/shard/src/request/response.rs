//! How a request ended, and its replies.

use bytes::BytesMut;
use memory::Held;
use metrics::command_log::Logged;
use metrics::report::Report;
use resp::{Protocol, Reply, ReplyDecoder, Value};

use super::{MESSAGE_BYTES_MAX, Replies, clear_buffer};

/// The result of a [`Request`](super::Request). Only `outcome` says what happened: nothing looks into the replies
/// for that.
#[derive(Default)]
pub struct Response {
    /// How it ended.
    pub outcome: Outcome,
    /// The encoded replies, in the order of the commands.
    pub out: Replies,
    /// With [`Outcome::Partial`] and [`Outcome::TooLong`]: the room that the next record needs; 0: that is not the
    /// reason.
    pub wanted_bytes: usize,
    /// The memory of a long read, until its replies are with their sender.
    pub held: Option<Held>,
    /// If the last transaction ran, where each of its replies ends in `out`.
    pub(crate) transaction: Option<Vec<u32>>,
    /// The index of the entry that carried the writes.
    pub index: u64,
    /// Which data the reads saw.
    pub seen: Seen,
    /// Slow commands and large replies, for the node that knows their client.
    pub logged: Vec<Logged>,
    /// For a forwarded request: the statistics that the client's node keeps instead of the leader.
    pub report: Option<Box<Report>>,
}

/// How a request ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// It is in flight.
    #[default]
    Pending,
    /// Everything is answered in `out`.
    Done,
    /// Certainly not executed: the node that received it does not lead.
    NotLeader,
    /// Certainly not executed: the shard that received it does not own all of its slots, or is
    /// about to give some away.
    Moved,
    /// The writes may or may not have been executed.
    Unknown(UnknownCause),
    /// Certainly not executed: no leader took it in time, or its client has left.
    Unavailable,
    /// Certainly not executed: it is an EXEC whose watch has to be renewed first.
    WatchOutdated,
    /// Certainly not executed: a transaction across shards has locked one of its keys.
    Locked,
    /// Certainly not executed: it reaches data of another shard, so it needs a transaction across shards.
    SpansShards,
    /// Certainly not executed: it is a pipeline that has to be sent in pieces of so many records.
    TooLong(u32),
    /// So many records are answered in `out`. The others are certainly not executed, for lack of room.
    Partial(u32),
    /// Certainly not executed: a replica has too little memory for it at the moment.
    NoMemory,
}

impl Outcome {
    /// Whether the request may have changed data, so that it must never be sent again.
    pub fn may_have_run(self) -> bool {
        matches!(self, Outcome::Done | Outcome::Unknown(_))
    }
}

/// Why it is unknown whether writes were executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCause {
    /// Leadership was lost while they were on their way into the log.
    Leadership,
    /// They are in the leader's log, but no quorum of the replicas answers the leader.
    Quorum,
    /// They were sent to the leader, which does not answer.
    Leader,
}

impl UnknownCause {
    /// The reply to the client.
    pub fn reply(self) -> Reply<'static> {
        Reply::error(self.text())
    }

    /// The text of that error.
    pub fn text(self) -> &'static str {
        match self {
            UnknownCause::Leadership => {
                "UNKNOWN leadership was lost before a quorum acknowledged the command: it may or may \
                 not be executed"
            }
            UnknownCause::Quorum => {
                "UNKNOWN no quorum of the shard's replicas answers its leader: the command may or may \
                 not be executed"
            }
            UnknownCause::Leader => {
                "UNKNOWN the shard's leader does not answer: the command may or may not be executed"
            }
        }
    }
}

/// Which data a request's reads saw, for client-side caching. Later variants are less certain to be current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Seen {
    /// This replica's data.
    #[default]
    Here,
    /// Another replica's of the same shard, which had applied all entries up to this index.
    Through(std::cmp::Reverse<u64>),
    /// Another shard's.
    Elsewhere,
}

impl Response {
    /// A response with these replies.
    pub fn done(out: impl Into<Replies>) -> Response {
        Response { outcome: Outcome::Done, out: out.into(), ..Response::default() }
    }

    /// Drops the replies, before the request runs again.
    pub fn clear_replies(&mut self) {
        self.out.clear();
        (self.transaction, self.held) = (None, None);
    }

    /// Resets everything, for another request.
    pub(super) fn clear(&mut self) {
        self.clear_replies();
        clear_buffer(self.out.buffer());
        self.wanted_bytes = 0;
        (self.outcome, self.transaction, self.index) = (Outcome::Pending, None, 0);
        (self.seen, self.report) = (Seen::Here, None);
        self.logged.clear();
    }

    /// Appends the reply of an EXEC whose watch is broken.
    pub(crate) fn abort_transaction(&mut self, protocol: Protocol) {
        Reply::NullArray.encode(protocol, self.out.buffer());
        self.transaction = None;
    }

    /// For a request with one transaction and nothing else: the reply of each of its commands. `None`: it was aborted
    /// or refused, and `out` has one reply for all of it.
    pub fn take_transaction_replies(&mut self) -> Option<Vec<Replies>> {
        let ends = self.transaction.take()?;
        let mut header = BytesMut::new();
        resp::encode_array_header(ends.len(), Protocol::default(), &mut header);
        let mut start = self.out.split_to(header.len()).len();
        let reply = |end: u32| {
            // The positions may come from another node.
            let reply = self.out.split_to((end as usize).saturating_sub(start));
            start += reply.len();
            reply
        };
        Some(ends.into_iter().map(reply).collect())
    }

    /// Decodes the first reply; `None`: there is none, or another node sent a malformed one.
    pub fn first_reply(&self) -> Option<Value> {
        Response::done(self.out.clone()).into_replies().next()
    }

    /// Decodes the replies, up to a malformed one.
    pub fn into_replies(self) -> impl Iterator<Item = Value> {
        let (mut out, mut decoder) = (self.out.into_joined(), ReplyDecoder::new(MESSAGE_BYTES_MAX));
        std::iter::from_fn(move || decoder.decode(&mut out).ok().flatten())
    }

    /// Appends the response to the next piece of a request that was split.
    pub fn append(&mut self, mut piece: Response) {
        self.out.append(&mut piece.out);
        self.index = self.index.max(piece.index);
        self.seen = self.seen.max(piece.seen);
        self.transaction = piece.transaction;
        if piece.outcome != Outcome::Done {
            self.outcome = piece.outcome;
        }
    }

    /// Where the replies of a transaction end, as messages and entries have it.
    pub(crate) fn ends(&self) -> Vec<u32> {
        self.transaction.clone().unwrap_or_default()
    }

    /// Sets replies from a message or an entry. There, a transaction without commands differs from one that did not
    /// run only by its reply.
    pub(crate) fn set_encoded(&mut self, replies: &[u8], ends: Vec<u32>) {
        self.out.extend_from_slice(replies);
        self.set_ends(ends);
    }

    /// The same when it has the replies.
    pub(crate) fn set_ends(&mut self, ends: Vec<u32>) {
        self.transaction = (!ends.is_empty() || self.out.start() == b"*0\r\n").then_some(ends);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies(encoded: &str, ends: &[u32]) -> Option<Vec<Vec<u8>>> {
        let mut response = Response::default();
        response.set_encoded(encoded.as_bytes(), ends.to_vec());
        Some(response.take_transaction_replies()?.iter().map(|it| it.joined().to_vec()).collect())
    }

    #[test]
    fn only_a_transaction_that_ran_has_replies_of_its_commands() {
        let both = vec![b"+OK\r\n".to_vec(), b"-ERR x\r\n".to_vec()];
        assert_eq!(replies("*2\r\n+OK\r\n-ERR x\r\n", &[9, 17]), Some(both));
        assert_eq!(replies("*0\r\n", &[]), Some(Vec::new()));
        for other in ["*-1\r\n", "_\r\n", "-CLUSTERDOWN no\r\n"] {
            assert_eq!(replies(other, &[]), None);
        }
    }
}
