//! The kept replies as a unit of checkpoints and snapshots, from feature level 5 on: `KeptReplies` messages, each with
//! its length before it. An entry with those of a shard that is removed has them after [`INHERITANCE_BYTE`].
//!
//! Only replies are saved. Nothing is said of requests that have not run, so that cannot be passed on wrongly.

use bytes::Bytes;
use keyspace::entry::RequestId;
use prost::Message;
use proto::forward::KeptReplies;
use raft::{UnitId, Unreadable};

use super::{Executed, LANES_MAX, Subject, Witness};

/// After the unit of the ledger.
pub(crate) const WITNESS_UNIT: UnitId = (1 << 24) + 2;

/// The first byte of that entry, where those with commands have their version. Its highest bit makes the log sync it.
pub(crate) const INHERITANCE_BYTE: u8 = 0xc0;

/// A day, in periods. The lanes of senders that have stopped would otherwise stay in checkpoints for ever.
const SAVED_AGE_MAX: u16 = 24 * 60;

/// The replies at one moment. They share their bytes with the witness.
pub(crate) struct PinnedReplies(pub(crate) Vec<KeptReplies>);

impl PinnedReplies {
    /// See [`raft::Pinned::write_unit`].
    pub(crate) fn write_unit(self, write: &mut dyn FnMut(UnitId, &[u8])) -> UnitId {
        for kept in self.0 {
            write(WITNESS_UNIT, &kept.encode_length_delimited_to_vec());
        }
        WITNESS_UNIT
    }
}

/// The payload of that entry.
pub(crate) fn inheritance(all: &[KeptReplies]) -> Bytes {
    let mut payload = vec![INHERITANCE_BYTE];
    all.iter().for_each(|kept| kept.encode_length_delimited(&mut payload).expect("a vector grows"));
    payload.into()
}

impl Witness {
    /// Called between two entries.
    pub(crate) fn pin(&self) -> PinnedReplies {
        let memory = self.0.lock();
        let recent = memory.last.iter().filter(|(_, last)| last.age <= SAVED_AGE_MAX);
        let kept = recent.filter_map(|(&(boot, lane), last)| {
            let (replies, ends) = last.replies.clone()?;
            let (number, age_minutes) = (last.number, last.age.into());
            Some(KeptReplies { boot, lane, number, replies, ends, age_minutes })
        });
        PinnedReplies(kept.collect())
    }

    /// Adds the saved replies to those that this replica has, which their author may have lacked.
    pub(crate) fn restore_unit(&self, mut bytes: &[u8]) -> Result<(), Unreadable> {
        while !bytes.is_empty() {
            let kept = KeptReplies::decode_length_delimited(&mut bytes);
            self.adopt(&kept.map_err(|bad| format!("the kept replies: {bad}"))?);
        }
        Ok(())
    }

    /// Keeps what another replica has kept, unless its lane has been used since.
    fn adopt(&self, kept: &KeptReplies) {
        let &KeptReplies { boot, lane, number, age_minutes, .. } = kept;
        let subject = Subject { id: RequestId { boot, number }, lane };
        // A part of a message would keep all of that in memory.
        let replies = Some((Bytes::copy_from_slice(&kept.replies), kept.ends.clone()));
        let mut memory = self.0.lock();
        let last = memory.number_in_lane(subject);
        if last.map_or(memory.last.len() < LANES_MAX, |last| last < number) {
            let age = u16::try_from(age_minutes).unwrap_or(u16::MAX);
            memory.keep(subject, Executed { number, replies, age });
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::forward::testimony::Finding;

    use super::super::tests::{findings, inquiry, replies, subject};
    use super::*;
    use crate::request::Receipt;

    fn saved(witness: &Witness) -> Vec<u8> {
        let mut bytes = Vec::new();
        witness.pin().write_unit(&mut |_, piece| bytes.extend_from_slice(piece));
        bytes
    }

    fn restore(witness: &Witness, bytes: &[u8]) {
        witness.missed_through(20);
        witness.restore_unit(bytes).expect("it is whole");
    }

    #[test]
    fn a_snapshot_adds_its_replies_and_says_of_no_request_that_it_has_not_run() {
        let [author, reader] = [(); 2].map(|()| Witness::default());
        author.note(subject(0, 1), Some(&replies(3)), 11);
        reader.note(subject(1, 1), Some(&replies(4)), 12);
        restore(&reader, &saved(&author));
        assert_eq!(findings(&reader), [Finding::Executed, Finding::Executed, Finding::Lost]);
        assert_eq!(reader.bytes(), 7);
        let bytes = saved(&author);
        assert!(Witness::default().restore_unit(&bytes[..bytes.len() - 1]).is_err());
    }

    #[test]
    fn a_snapshot_brings_back_neither_released_replies_nor_those_of_earlier_requests() {
        let [author, reader] = [(); 2].map(|()| Witness::default());
        (0..2).for_each(|lane| author.note(subject(lane, 1), Some(&replies(3)), 11));
        reader.release(inquiry(0, 1).receipt.map(Receipt::from));
        reader.release(inquiry(1, 2).receipt.map(Receipt::from));
        restore(&reader, &saved(&author));
        assert_eq!(reader.bytes(), 0);
    }

    #[test]
    fn replies_are_saved_for_a_day_however_often_their_replica_restarts() {
        let mut witness = Witness::default();
        witness.note(subject(0, 1), Some(&replies(3)), 11);
        for _ in 0..=SAVED_AGE_MAX {
            let bytes = saved(&std::mem::take(&mut witness));
            restore(&witness, &bytes);
            assert_eq!(witness.bytes(), 3);
            witness.0.lock().end_period();
        }
        assert!(saved(&witness).is_empty());
    }
}
