//! The batcher's side of transactions across shards: their records in an entry, and writes that must not meet their
//! locks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use keyspace::BEHIND_MS_MAX;
use keyspace::across::KeyId;
use prost::Message;
use proto::transaction::Records;
use proto::transaction::record::Kind;
use raft::{Group, PAYLOAD_BYTES_MAX};
use tokio::time::timeout;

use super::Batcher;
use crate::across::{BatchId, Mode, Queued, Scope, each_key};
use crate::request::{Outcome, Request};

/// How far another shard's time may take an entry ahead of this leader's clock. The next entries must not set it back.
const AHEAD_MS_MAX: u64 = BEHIND_MS_MAX / 2;

/// Room in an entry for its evictions, waiters and receipts.
const PREAMBLE_BYTES_MAX: usize = 64 << 20;

/// Interval of the check whether the entries in flight can still come back.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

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

impl Batcher {
    /// Takes the records for an entry of `term` that has `other_bytes` of commands. Blocked clients get their turn
    /// directly after the effects, or the next batch would lock their keys again.
    pub(super) fn take_records(&self, term: u64, other_bytes: usize) -> TakenRecords {
        let room = PAYLOAD_BYTES_MAX.saturating_sub(other_bytes + PREAMBLE_BYTES_MAX);
        let mut taken = TakenRecords::default();
        for queued in self.across.records.take(room) {
            if queued.term != term {
                self.across.drop_record(queued);
                continue;
            }
            let effects = match &queued.record.kind {
                Some(Kind::Committed(committed)) => committed.effects.clone(),
                Some(Kind::Finished(_)) => self.across.ledger.lock().effects(queued.id()).cloned(),
                _ => None,
            };
            if let Some(effects) = effects {
                taken.ending.push(queued.id());
                taken.effects_bytes += effects.commands.len();
                if self.blocked.any() {
                    each_key(&effects.commands, &mut |db, key| self.blocked.make_ready(db, key));
                }
            }
            taken.queued.push(queued);
        }
        if !taken.queued.is_empty() {
            let records = taken.queued.iter().map(|queued| queued.record.clone()).collect();
            taken.encoded = Records { records }.encode_to_vec();
        }
        taken
    }

    /// The time of an entry with these records, by this leader's clock.
    pub(super) fn entry_time(&self, now_ms: u64, records: &TakenRecords) -> u64 {
        if self.across.locks.glance().any() && self.keyspace.is_ahead_of(now_ms) {
            // Setting the time back would change locked keys. No new locks are granted until it is done.
            return self.keyspace.last_now_ms();
        }
        let wanted = records.queued.iter().map(|queued| queued.not_before_ms).max();
        wanted.unwrap_or(0).clamp(now_ms, now_ms.saturating_add(AHEAD_MS_MAX))
    }

    /// Why a request cannot be in a batch now, though its slots are served.
    #[inline]
    pub(super) fn obstacle(&self, request: &Request) -> Option<Outcome> {
        if self.slots.is_moving() && self.slots.is_spanned_by(request) {
            return Some(Outcome::SpansShards);
        }
        self.across.locks.blocks(Mode::Write, || request.reach().into()).then_some(Outcome::Locked)
    }

    /// Waits until no entry in flight changes what was just locked. `None`: that cannot be known now.
    /// Returns the latest time of the entries that stay in flight, whose reads may yet find those keys expired.
    pub(crate) async fn wait_for_writes_to(&self, scope: &Scope, group: &Group) -> Option<u64> {
        let next_batch = self.queue.lock().next_batch();
        let mut earlier = std::pin::pin!(self.wait_for_batches_before(next_batch));
        let in_flight_ms = self.time_in_flight(scope);
        if in_flight_ms.is_none() {
            while timeout(CHECK_INTERVAL, &mut earlier).await.is_err() {
                if !group.leads() || self.quorum.is_silent() {
                    return None;
                }
            }
        }
        (!self.has_abandoned()).then_some(in_flight_ms.unwrap_or(0))
    }

    /// The latest time of the entries in flight, or 0. `None`: one of them may change these keys.
    fn time_in_flight(&self, scope: &Scope) -> Option<u64> {
        let in_flight = self.queue.lock().batches_in_flight();
        if in_flight == 0 {
            return Some(0);
        }
        let is_opening = self.opening.load(Ordering::Relaxed) > 0;
        let entries = self.pipeline.lock().entries(in_flight).filter(|_| !is_opening);
        let is_unchanged = self.queue.lock().batches_in_flight() == in_flight;
        let entries = entries.filter(|_| is_unchanged)?;
        (!entries.may_change(&|_, key| scope.contains(KeyId::of(key)))).then(|| entries.now_ms())
    }
}
