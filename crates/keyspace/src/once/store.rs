//! Where the replies are: strings with an expiry, in a database of their own, in the slot of the command's key. So they
//! stand in checkpoints, move with their slot and expire by the log's time, as keys do.

use std::sync::LazyLock;

use resp::Reply;

use super::reply_codec;
use crate::hashing::hash;
use crate::keyspace::UnitId;
use crate::locks::Unit;
use crate::slot::{SLOTS, slot_of};
use crate::unit::DIGEST_SEED;
use crate::wire::{Fault, WireReader, put_string};

/// The number of that database, and its index in storage. Clients cannot select it, and it is neither flushed nor
/// swapped; evictions and copies in Redis' format leave it out. There are at most 255 others.
pub(crate) const KEPT_REPLIES: u8 = 255;

/// For each slot two bytes that belong to it.
static SLOT_TAGS: LazyLock<Box<[[u8; 2]]>> = LazyLock::new(|| {
    let mut tags = vec![[0; 2]; SLOTS.into()];
    let is_brace = |byte: u8| matches!(byte, b'{' | b'}');
    for tag in
        (0..=u16::MAX).map(u16::to_be_bytes).filter(|tag| !tag.iter().any(|byte| is_brace(*byte)))
    {
        tags[usize::from(slot_of(&tag))] = tag;
    }
    tags.into()
});

/// A reply, with the digest of the request that it answers.
#[derive(Debug, PartialEq)]
pub(super) struct KeptReply {
    pub(super) request: u64,
    pub(super) reply: Reply<'static>,
}

impl KeptReply {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.request.to_le_bytes().to_vec();
        reply_codec::put(&self.reply, &mut out);
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<KeptReply, Fault> {
        let mut reader = WireReader::new(bytes);
        Ok(KeptReply { request: reader.u64()?, reply: reply_codec::read(&mut reader)? })
    }
}

/// The digest of a request, by which a token's second use for another command is noticed.
pub(super) fn digest(args: &[&[u8]]) -> u64 {
    let mut request = Vec::new();
    args.iter().for_each(|arg| put_string(&mut request, arg));
    hash(DIGEST_SEED, &request)
}

/// The name under which a token's reply is stored, in the slot of `key`.
pub(crate) fn kept_reply_name(key: &[u8], token: &[u8]) -> Vec<u8> {
    record_name(slot_of(key), token)
}

/// A short key that belongs to a slot.
pub(crate) fn slot_tag(slot: u16) -> [u8; 2] {
    SLOT_TAGS[usize::from(slot)]
}

/// The name under which something is stored in a slot, beside the kept replies. Tokens do not begin with a zero byte.
pub(crate) fn record_name(slot: u16, name: &[u8]) -> Vec<u8> {
    [b"{", &slot_tag(slot)[..], b"}", name].concat()
}

/// The checkpoint unit of the replies that are kept in a slot.
pub fn kept_replies_unit(slot: u16) -> UnitId {
    Unit::new(KEPT_REPLIES, slot).0 + 1
}

/// The slot of a unit of kept replies; `None`: it is another unit.
pub fn kept_replies_slot(unit: UnitId) -> Option<u16> {
    let unit = Unit(unit.checked_sub(1)?);
    unit.is_of_kept_replies().then(|| unit.slot())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_stored_in_the_slot_of_its_key() {
        for slot in 0..SLOTS {
            let tag = SLOT_TAGS[usize::from(slot)];
            assert_eq!(slot_of(&tag), slot);
        }
        for key in [&b"k"[..], b"{a}b", b"a}b", b"{", b"{}x"] {
            assert_eq!(slot_of(&kept_reply_name(key, b"1-}{x")), slot_of(key));
        }
    }

    #[test]
    fn units_of_kept_replies_are_told_from_others() {
        assert_eq!(kept_replies_slot(kept_replies_unit(7)), Some(7));
        assert_eq!(kept_replies_slot(kept_replies_unit(SLOTS - 1)), Some(SLOTS - 1));
        for other in
            [0, 1, u32::from(SLOTS), kept_replies_unit(0) - 1, kept_replies_unit(SLOTS - 1) + 1]
        {
            assert_eq!(kept_replies_slot(other), None);
        }
    }
}
