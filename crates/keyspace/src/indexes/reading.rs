//! A shard's part of a search: on its keys, on some of its slots, or on a draft.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use resp::{Protocol, Reply};
use search::{Budget, Error, Index, Joined, Moment, Part, Request, Round, SlotSet, Source, Wait};

use super::filling::UNCHECKED_BYTES_MAX;
use super::live::{Apart, AtMoment, Built, LiveIndex, Pinned};
use super::records::{Stored, copy_bytes, is_of_type};
use crate::command::Args;
use crate::expired::expired_len;
use crate::keyspace::Keyspace;
use crate::packed::{Packed, Value};
use crate::room::Room;
use crate::script::Catalog;
use crate::slot::slot_of;
use crate::slot_data::is_live;

/// What a step over whole slots counts against the budget of a search on a draft, which cannot wait without holding up
/// the shard's writes.
const STEP_COST: u64 = 30_000_000;

/// What it costs to set a record apart, beside a step for each byte.
const APART_COST: u64 = 1000;

/// A result is held as rows, encoded, and in the chunks of a reply.
const COPIES: usize = 3;

/// The memory of a search on its client's thread.
const INLINE_BYTES_MAX: usize = 4 << 20;

/// The keys in which a draft differs from its base.
pub(crate) struct Overlay<'o> {
    /// The draft's own keys and definitions.
    pub(crate) keyspace: &'o Keyspace,
    pub(crate) db: u8,
    /// The base's database below it, with the keys that the overlay counts for. `None`: it was flushed.
    pub(crate) base: Option<(u8, Vec<&'o [u8]>)>,
}

/// Reads a command, and takes the memory for that from a room.
pub(super) fn parse_within<'a>(
    args: Args<'a>,
    room_bytes: &mut usize,
) -> search::Result<Request<'a>> {
    *room_bytes = room_bytes.checked_sub(Request::weigh(args)).ok_or(Error::TooLarge)?;
    Request::parse(args)
}

/// One search on one shard.
pub(super) struct Reading<'r> {
    pub(super) keyspace: &'r Keyspace,
    pub(super) request: &'r Request<'r>,
    pub(super) round: &'r Round,
    /// `None`: all.
    pub(super) slots: Option<SlotSet>,
    pub(super) now_ms: u64,
    pub(super) room: Room,
    /// Its thread can wait for a step of the index.
    pub(super) may_wait: bool,
}

impl Reading<'_> {
    pub(super) fn part(&self, db: u8, may_read: &dyn Fn(&[u8]) -> bool) -> search::Result<Part> {
        let (keyspace, version) = (self.keyspace, self.keyspace.map_version());
        if let Moment::Kept(number) = self.round.moment {
            return keyspace.indexes.moments.with(number, |seen| self.answer(seen));
        } else if let Moment::Release(number) = self.round.moment {
            keyspace.indexes.moments.release(number);
            return Ok(Part::wait(Wait::Unsettled));
        }
        let catalog = keyspace.catalog();
        let Some(name) = self.request.index() else {
            return Ok(self.request.part_of_definitions(db, catalog.definitions()));
        };
        self.request.authorize(db, catalog.definitions(), may_read)?;
        let (name, definition) =
            catalog.definitions().find(db, name).ok_or_else(|| self.request.no_such_index())?;
        let live =
            keyspace.indexes.find(definition, keyspace.stored_at(db)).ok_or(Error::Interrupted)?;
        if let Some(statistics) =
            self.request.accepts_unfinished().then(|| live.progress()).flatten()
        {
            return Ok(search::describe(name, definition, statistics));
        }
        if self.may_wait && live.awaits_queries() {
            // Its coordinator asks again, so that no thread is kept from those queries. The time shows it progress.
            return Ok(Part::wait(Wait::Building(self.now_ms)));
        }
        // Read first: the index then shows at least the entry that had this time.
        let log_ms = keyspace.last_now_ms();
        let pinned = live.current(keyspace, self.may_wait).ok_or(Error::TooLong)?;
        let now_ms = if self.round.is_settled { log_ms } else { self.now_ms.max(log_ms) };
        // A step leaves out the keys of slots that are replaced meanwhile.
        if live.is_retired() || keyspace.map_version() != version || live.has_replaced_slots() {
            return Err(Error::Interrupted);
        } else if !pinned.built.is_whole() && !self.request.accepts_unfinished() {
            return Ok(Part::wait(Wait::Building(pinned.built.progress)));
        } else if expires_between(&pinned, log_ms, now_ms) {
            return Ok(Part::wait(Wait::Unsettled));
        }
        self.answer(&Seen::of(live, pinned, (catalog.clone(), name), now_ms))
    }

    fn budget(&self, live: &Arc<LiveIndex>) -> Budget {
        let budget = match self.round.moment {
            _ if self.room.is_quick => Budget::quick(),
            Moment::Briefly if live.was_brief_search_slow() => Budget::very_brief(),
            Moment::Briefly => Budget::brief(),
            _ => Budget::full(),
        };
        let (live, is_abandoned) = (live.clone(), self.room.is_abandoned.clone());
        let before = live.interruptions.load(Ordering::Relaxed);
        let copy_bytes = self.room.bytes / COPIES;
        budget.within(copy_bytes).beside(self.room.bytes - copy_bytes).until(move || {
            live.interruptions.load(Ordering::Relaxed) != before
                || is_abandoned.as_ref().is_some_and(|it| it.load(Ordering::Relaxed))
        })
    }

    fn answer(&self, seen: &Seen) -> search::Result<Part> {
        let part = self.answer_from_both(seen);
        if self.round.moment == Moment::Briefly && matches!(part, Err(Error::TooLong)) {
            seen.live.note_slow_brief_search();
        }
        part
    }

    /// Answers from the index, and from a small one of the records that are set apart.
    fn answer_from_both(&self, seen: &Seen) -> search::Result<Part> {
        let Seen { live, built, catalog, name, hidden, now_ms, .. } = seen;
        let (budget, store) = (self.budget(live), AtMoment { keyspace: self.keyspace, live });
        let (mut view, mut apart) = (search::View::new(&built.index, &store), seen.apart.clone());
        self.slots.iter().for_each(|slots| view.keep_slots(slots));
        hidden.iter().for_each(|key| view.hide(key));
        // Of some only fields have expired.
        for (_, key) in
            built.index.expiring(now_ms.saturating_sub(1)).filter(|(_, key)| !hidden.contains(*key))
        {
            budget.spend(APART_COST)?;
            view.hide(key);
            set_apart(store.packed(key)?, *now_ms, &mut apart);
        }
        apart.0.retain(|key, _| self.slots.as_ref().is_none_or(|it| it.contains(slot_of(key))));
        let began = Instant::now();
        let small = (!apart.0.is_empty()).then(|| self.small_index(seen, &apart, &budget));
        if !seen.later.is_empty() {
            live.notes.lock().count_bypass(began.elapsed());
        }
        let small = small.transpose()?;
        let small = small.iter().map(|small| search::View::new(small, &apart));
        let views: Vec<_> = [view].into_iter().chain(small).collect();
        let (definitions, unscanned_slots) = (catalog.definitions(), built.unscanned_slots());
        let source = Source { definitions, name, views: &views, unscanned_slots };
        search::answer(self.request, self.round, &source, &budget)
    }

    fn small_index(&self, seen: &Seen, apart: &Apart, budget: &Budget) -> search::Result<Index> {
        // Otherwise every query would take long while one does. Their number has a limit.
        let is_patient = self.may_wait && self.round.moment != Moment::Briefly;
        for (_, record) in
            apart.0.iter().filter(|(key, _)| !(is_patient && seen.later.contains(*key)))
        {
            budget.spend(APART_COST + 10 * record.packed.heap_bytes() as u64)?;
        }
        let mut small = Index::new(seen.live.definition().clone());
        let bytes_max = (self.room.bytes / COPIES).saturating_add(UNCHECKED_BYTES_MAX);
        for (key, record) in &apart.0 {
            budget.look()?;
            let left = bytes_max.checked_sub(small.bytes()).ok_or(Error::TooLarge)?;
            small.put((key, slot_of(key)), Some(record), &mut |bytes| bytes <= left);
            if small.is_too_large() {
                return Err(Error::TooLarge);
            }
        }
        Ok(small)
    }
}

/// All that a search sees: an index that stays as it is, and the keys that differ from it.
pub(super) struct Seen {
    pub(super) live: Arc<LiveIndex>,
    built: Arc<Built>,
    catalog: Arc<Catalog>,
    /// The index's own name.
    name: Box<[u8]>,
    now_ms: u64,
    /// The keys whose records in the index do not count, and those that do instead.
    hidden: BTreeSet<Box<[u8]>>,
    apart: Apart,
    /// Those of them that the index lacks only because other queries have pinned it.
    later: BTreeSet<Box<[u8]>>,
}

impl Seen {
    fn of(
        live: Arc<LiveIndex>,
        Pinned { built, later }: Pinned,
        (catalog, name): (Arc<Catalog>, &[u8]),
        now_ms: u64,
    ) -> Seen {
        let (mut hidden, mut apart) = (BTreeSet::new(), Apart::default());
        for (key, packed) in later {
            packed.into_iter().for_each(|packed| set_apart(packed, now_ms, &mut apart));
            hidden.insert(key);
        }
        Seen {
            live,
            built,
            catalog,
            name: name.into(),
            now_ms,
            later: hidden.clone(),
            hidden,
            apart,
        }
    }

    /// The memory that it does not share with the index.
    pub(super) fn bytes(&self) -> usize {
        let keys = self.hidden.iter().chain(&self.later).map(|key| copy_bytes(key, None));
        keys.chain(self.apart.0.iter().map(|(key, it)| copy_bytes(key, Some(&it.packed)))).sum()
    }
}

/// Whether a record, or a field of one, has expired by `now_ms` but not by `log_ms`.
fn expires_between(Pinned { built, later }: &Pinned, log_ms: u64, now_ms: u64) -> bool {
    let last = built.index.expiring(now_ms.saturating_sub(1)).next_back();
    let state = |packed: &Packed, ms| (is_live(packed, ms), expired_len(packed, ms));
    last.is_some_and(|(at_ms, _)| at_ms >= log_ms)
        || later
            .iter()
            .flat_map(|(_, packed)| packed)
            .any(|it| state(it, log_ms) != state(it, now_ms))
}

fn set_apart(packed: Packed, now_ms: u64, apart: &mut Apart) {
    let has_no_fields = matches!(packed.value(), Value::Hash(hash) if hash.len(now_ms) == 0);
    if is_live(&packed, now_ms) && !has_no_fields {
        apart.0.insert(packed.key().into(), Stored { packed, now_ms });
    }
}

/// A draft's part; nothing writes to its base meanwhile. Also returns whether it has hidden a key that has not expired
/// by the log's time.
pub(crate) fn part_of_draft(
    base: &Keyspace,
    overlay: &Overlay<'_>,
    args: Args<'_>,
    now_ms: u64,
) -> (Reply<'static>, bool) {
    let mut is_unsettled = false;
    let run = || {
        let mut room = Room::of(base.draft_bytes_max());
        let (round, request) =
            (Round::decode(args[1])?, parse_within(&args[2..], &mut room.bytes)?);
        let reading = Reading {
            keyspace: base,
            request: &request,
            round: &round,
            slots: None,
            now_ms,
            room,
            may_wait: true,
        };
        draft_part(&reading, overlay, &mut is_unsettled)
    };
    let part = base.long_work.run(usize::MAX, run);
    (part.map_or_else(Reply::from, |part| Reply::Bulk(part.encode().into())), is_unsettled)
}

fn draft_part(
    reading: &Reading<'_>,
    overlay: &Overlay<'_>,
    is_unsettled: &mut bool,
) -> search::Result<Part> {
    let (&Reading { keyspace, request, now_ms, .. }, catalog) =
        (reading, overlay.keyspace.catalog());
    if let Moment::Release(_) = reading.round.moment {
        return reading.part(overlay.db, &|_| true);
    }
    let Some(name) = request.index() else {
        return Ok(request.part_of_definitions(overlay.db, catalog.definitions()));
    };
    let (name, definition) =
        catalog.definitions().find(overlay.db, name).ok_or_else(|| request.no_such_index())?;
    let stored = overlay.base.as_ref().map(|(db, _)| keyspace.stored_at(*db));
    // The draft itself may have made the definition.
    let own = || {
        Arc::new(LiveIndex::new(name, definition.clone(), stored.unwrap_or(0), stored.is_some()))
    };
    let kept = stored.and_then(|stored| keyspace.indexes.find(definition, stored));
    let (is_kept, live, budget) =
        (kept.is_some(), kept.unwrap_or_else(own), Budget::holding_writes());
    if is_kept && matches!(reading.round.moment, Moment::Keep(_)) {
        // Before the draft's keys are copied, for which writes wait.
        keyspace.indexes.moments.admit(keyspace.indexes.limit().copies_bytes)?;
    }
    let pinned = loop {
        let pinned = live.current(keyspace, true);
        match pinned.filter(|it| it.built.is_whole() || request.accepts_unfinished()) {
            Some(pinned) => break pinned,
            None => budget.spend(STEP_COST).map_err(|_| Error::Interrupted)?,
        }
    };
    *is_unsettled = expires_between(&pinned, keyspace.last_now_ms(), now_ms);
    let mut seen = Seen::of(live, pinned, (catalog.clone(), name), now_ms);
    for key in overlay.base.iter().flat_map(|(_, keys)| keys) {
        seen.hidden.insert((*key).into());
        seen.apart.0.remove(*key);
    }
    overlay.keyspace.each_stored(overlay.db, &mut |packed| {
        if definition.covers(packed.key()) && is_of_type(packed, definition) {
            set_apart(packed.clone(), now_ms, &mut seen.apart);
        }
    });
    match reading.round.moment {
        // No write notes its keys for such an index, so its moment cannot be kept.
        Moment::Briefly if !is_kept => {
            let mut round = reading.round.clone();
            round.moment = Moment::Now;
            Reading { round: &round, slots: None, room: reading.room.clone(), ..*reading }
                .answer(&seen)
        }
        Moment::Keep(_) if !is_kept => Ok(Part::wait(Wait::Building(0))),
        Moment::Keep(number) => {
            keyspace.indexes.moments.keep(number, seen);
            Ok(Part::wait(Wait::Unsettled))
        }
        _ => reading.answer(&seen),
    }
}

/// A search of a client on a keyspace that has all slots.
pub struct QuickSearch<'q> {
    /// The client's database.
    pub db: u8,
    /// The command.
    pub request: &'q Request<'q>,
    /// The time by which keys expire.
    pub now_ms: u64,
    /// The shape of the reply.
    pub protocol: Protocol,
    /// Whether the user may read all keys with a prefix.
    pub may_read: &'q dyn Fn(&[u8]) -> bool,
}

impl Keyspace {
    /// Answers a search within a few milliseconds. `None`: it has to take the way of one across shards.
    pub fn search_quickly(&self, search: &QuickSearch<'_>) -> Option<Reply<'static>> {
        let (&QuickSearch { db, request, now_ms, protocol, may_read }, round) =
            (search, &Round::default());
        if self.is_writing_for_long() {
            return None;
        }
        let room = Room { bytes: INLINE_BYTES_MAX, ..Room::QUICK };
        let reading =
            Reading { keyspace: self, request, round, slots: None, now_ms, room, may_wait: false };
        let join = |part: Part| match part.waits() {
            Some(_) => Err(Error::Interrupted),
            None => {
                search::join(request, (round, vec![part]), protocol, may_read, &Budget::quick())
            }
        };
        match reading.part(db, may_read).and_then(join) {
            Ok(Joined::Reply(reply)) => Some(reply),
            Err(error @ Error::Refused(_)) => Some(error.into()),
            _ => None,
        }
    }

    /// Visits the keys of a database, expired or not.
    pub(super) fn each_stored(&self, db: u8, visit: &mut dyn FnMut(&Packed)) {
        for slot in self.database(db).occupied_slots() {
            self.lock_slot(db, slot)
                .iter()
                .flat_map(|data| data.table().iter())
                .for_each(&mut *visit);
        }
    }
}
