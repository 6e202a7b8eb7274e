//! The proposer's side of transactions across shards: their records in an entry, and writes that must not meet their
//! locks.

use keyspace::BEHIND_MS_MAX;
use prost::Message;
use proto::transaction::Records;
use proto::transaction::record::Kind;
use raft::PAYLOAD_BYTES_MAX;
use transaction::{BatchId, Mode};

use super::Parts;
use crate::across::{Queued, each_key};
use crate::long_commands::copying;
use crate::request::{Outcome, Request};

/// How far another shard's time may take an entry ahead of this leader's clock. The next entries must not set it back.
const AHEAD_MS_MAX: u64 = BEHIND_MS_MAX / 2;

/// Room in an entry for its evictions, waiters and receipts.
const PREAMBLE_BYTES_MAX: usize = 64 << 20;

/// The records of an entry.
#[derive(Default)]
pub(super) struct TakenRecords {
    pub(super) queued: Vec<Queued>,
    pub(super) encoded: Vec<u8>,
    /// The batches whose effects it applies or drops. Their locks do not hold for what follows in the entry.
    pub(super) ending: Vec<BatchId>,
    /// The size of the effects that it applies.
    pub(super) effects_bytes: usize,
}

/// Takes the records for an entry of `term` that has `other_bytes` of commands. Blocked clients get their turn
/// directly after the effects, or the next batch would lock their keys again.
pub(super) fn take_records(parts: &Parts, term: u64, other_bytes: usize) -> TakenRecords {
    let room = PAYLOAD_BYTES_MAX.saturating_sub(other_bytes + PREAMBLE_BYTES_MAX);
    let mut taken = TakenRecords::default();
    for queued in parts.across.records.take(room) {
        if queued.term != term {
            parts.across.drop_record(queued);
            continue;
        }
        let effects = match &queued.record {
            Kind::Committed(committed) => committed.effects.clone(),
            Kind::Finished(_) => parts.across.effects(queued.batch),
            _ => None,
        };
        if let Some(effects) = effects {
            taken.ending.push(queued.batch);
            taken.effects_bytes += effects.commands.len();
            if parts.blocked.any() {
                each_key(&effects.commands, &mut |db, key| parts.blocked.make_ready(db, key));
            }
        }
        taken.queued.push(queued);
    }
    if !taken.queued.is_empty() {
        let records = taken.queued.iter().map(Queued::for_entry).collect();
        let records = Records { records };
        taken.encoded = copying(records.encoded_len(), || records.encode_to_vec());
    }
    taken
}

/// The time of an entry with these records, by this leader's clock.
pub(super) fn entry_time(parts: &Parts, now_ms: u64, records: &TakenRecords) -> u64 {
    if parts.across.glance().any() && parts.keyspace.is_ahead_of(now_ms) {
        // Setting the time back would change locked keys. No new locks are granted until it is done.
        return parts.keyspace.last_now_ms();
    }
    let wanted = records.queued.iter().map(|queued| queued.not_before_ms).max();
    wanted.unwrap_or(0).clamp(now_ms, now_ms.saturating_add(AHEAD_MS_MAX))
}

/// Why a request cannot be in a batch now, though its slots are served.
#[inline]
pub(super) fn obstacle(parts: &Parts, request: &Request) -> Option<Outcome> {
    let must_queue = request.blocking().is_some_and(|blocking| blocking.writes())
        && parts.across.passed_over.has_any(|| request.reach().keys);
    if must_queue || (parts.slots.is_moving() && parts.slots.is_spanned_by(request)) {
        return Some(Outcome::SpansShards);
    }
    parts.across.blocks(Mode::Write, || request.reach().into()).then_some(Outcome::Locked)
}
