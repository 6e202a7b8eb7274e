//! A shard's part of a search: on its keys, on some of its slots, or on a draft.

use std::sync::Arc;

use resp::{Protocol, Reply};
use search::{
    Budget, Definition, Error, Index, Joined, Part, Request, Round, SlotSet, Source, Wait,
};

use super::live::{Apart, AtMoment, LiveIndex};
use super::records::{Stored, is_of_type};
use crate::command::Args;
use crate::keyspace::Keyspace;
use crate::long_work::LongWork;
use crate::packed::{Packed, Value};
use crate::slot::slot_of;
use crate::slot_data::is_live;

/// What a step over whole slots counts against the budget of a search on a draft, which cannot wait without holding up
/// the shard's writes.
const STEP_COST: u64 = 30_000_000;

/// What it costs to set a record apart, beside a step for each byte.
const APART_COST: u64 = 1000;

/// The keys in which a draft differs from its base.
pub(crate) struct Overlay<'o> {
    /// The draft's own keys and definitions.
    pub(crate) keyspace: &'o Keyspace,
    pub(crate) db: u8,
    /// The base's database below it, with the keys that the overlay counts for. `None`: it was flushed.
    pub(crate) base: Option<(u8, Vec<&'o [u8]>)>,
}

/// One search on one shard.
pub(super) struct Reading<'r> {
    pub(super) keyspace: &'r Keyspace,
    pub(super) request: &'r Request<'r>,
    pub(super) round: &'r Round,
    /// `None`: all.
    pub(super) slots: Option<SlotSet>,
    pub(super) now_ms: u64,
    /// It runs on a thread for which others wait, and fails rather than take long.
    pub(super) is_quick: bool,
}

impl Reading<'_> {
    pub(super) fn part(&self, db: u8, may_read: &dyn Fn(&[u8]) -> bool) -> search::Result<Part> {
        let (keyspace, version) = (self.keyspace, self.keyspace.map_version());
        let catalog = keyspace.catalog();
        let Some(name) = self.request.index() else {
            return Ok(self.request.part_of_definitions(db, catalog.definitions()));
        };
        self.request.authorize(db, catalog.definitions(), may_read)?;
        let (name, definition) =
            catalog.definitions().find(db, name).ok_or_else(|| self.request.no_such_index())?;
        let live =
            keyspace.indexes.find(definition, keyspace.stored_at(db)).ok_or(Error::Interrupted)?;
        // Read first: the index then shows at least the entry that had this time.
        let log_ms = keyspace.last_now_ms();
        let built = live.current(keyspace, self.is_quick).ok_or(Error::TooLong)?;
        let now_ms = if self.round.is_settled { log_ms } else { self.now_ms.max(log_ms) };
        if live.is_retired() || keyspace.map_version() != version {
            return Err(Error::Interrupted);
        } else if !built.is_whole() && !self.request.accepts_unfinished() {
            return Ok(Part::wait(Wait::Building(built.progress)));
        } else if expires_between(&built.index, log_ms, now_ms) {
            return Ok(Part::wait(Wait::Unsettled));
        }
        let budget = if self.is_quick { Budget::quick() } else { Budget::full() };
        let (store, mut apart) = (AtMoment { keyspace, live: &live }, Apart::default());
        let mut view = search::View::new(&built.index, &store);
        self.slots.iter().for_each(|slots| view.keep_slots(slots));
        set_expired_apart((&built.index, &store), now_ms, (&mut view, &mut apart), &budget)?;
        apart
            .0
            .retain(|key, _| self.slots.as_ref().is_none_or(|slots| slots.contains(slot_of(key))));
        let source = Source {
            definitions: catalog.definitions(),
            name,
            views: &[],
            unscanned_slots: built.unscanned_slots(),
        };
        answer(self, source, (definition, view, &apart), &budget)
    }
}

/// Whether a record, or a field of one, has expired by `now_ms` but not by `log_ms`.
fn expires_between(index: &Index, log_ms: u64, now_ms: u64) -> bool {
    index.expiring(now_ms.saturating_sub(1)).next_back().is_some_and(|(at_ms, _)| at_ms >= log_ms)
}

/// Hides the records that have expired, and sets those apart of which only some fields have.
fn set_expired_apart(
    (index, store): (&Index, &AtMoment<'_>),
    now_ms: u64,
    (view, apart): (&mut search::View<'_>, &mut Apart),
    budget: &Budget,
) -> search::Result<()> {
    for (_, key) in index.expiring(now_ms.saturating_sub(1)) {
        budget.spend(APART_COST)?;
        view.hide(key);
        set_apart(store.packed(key)?, now_ms, apart);
    }
    Ok(())
}

fn set_apart(packed: Packed, now_ms: u64, apart: &mut Apart) {
    let has_no_fields = matches!(packed.value(), Value::Hash(hash) if hash.len(now_ms) == 0);
    if is_live(&packed, now_ms) && !has_no_fields {
        apart.0.insert(packed.key().into(), Stored { packed, now_ms });
    }
}

/// Answers from a view, and from a small index of the records that are set apart.
fn answer(
    reading: &Reading<'_>,
    source: Source<'_>,
    (definition, view, apart): (&Arc<Definition>, search::View<'_>, &Apart),
    budget: &Budget,
) -> search::Result<Part> {
    let mut small = (!apart.0.is_empty()).then(|| Index::new(definition.clone()));
    for (key, record) in &apart.0 {
        budget.spend(APART_COST + 10 * record.packed.heap_bytes() as u64)?;
        small.iter_mut().for_each(|small| small.put(key, slot_of(key), Some(record)));
    }
    let views: Vec<_> = [view]
        .into_iter()
        .chain(small.iter().map(|small| search::View::new(small, apart)))
        .collect();
    search::answer(reading.request, reading.round, &Source { views: &views, ..source }, budget)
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
        let (round, request) = (Round::decode(args[1])?, Request::parse(&args[2..])?);
        let reading = Reading {
            keyspace: base,
            request: &request,
            round: &round,
            slots: None,
            now_ms,
            is_quick: false,
        };
        draft_part(&reading, overlay, &mut is_unsettled)
    };
    let part = base.long_work.run(LongWork::Read, usize::MAX, run);
    (part.map_or_else(Reply::from, |part| Reply::Bulk(part.encode().into())), is_unsettled)
}

fn draft_part(
    reading: &Reading<'_>,
    overlay: &Overlay<'_>,
    is_unsettled: &mut bool,
) -> search::Result<Part> {
    let (&Reading { keyspace, request, now_ms, .. }, catalog) =
        (reading, overlay.keyspace.catalog());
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
    let live =
        stored.and_then(|stored| keyspace.indexes.find(definition, stored)).unwrap_or_else(own);
    let budget = Budget::full();
    let built = loop {
        match live
            .current(keyspace, false)
            .filter(|built| built.is_whole() || request.accepts_unfinished())
        {
            Some(built) => break built,
            None => budget.spend(STEP_COST).map_err(|_| Error::Interrupted)?,
        }
    };
    *is_unsettled = expires_between(&built.index, keyspace.last_now_ms(), now_ms);
    let (store, mut apart) = (AtMoment { keyspace, live: &live }, Apart::default());
    let mut view = search::View::new(&built.index, &store);
    set_expired_apart((&built.index, &store), now_ms, (&mut view, &mut apart), &budget)?;
    for key in overlay.base.iter().flat_map(|(_, keys)| keys) {
        view.hide(key);
        apart.0.remove(*key);
    }
    overlay.keyspace.each_stored(overlay.db, &mut |packed| {
        if definition.covers(packed.key()) && is_of_type(packed, definition) {
            set_apart(packed.clone(), now_ms, &mut apart);
        }
    });
    let source = Source {
        definitions: catalog.definitions(),
        name,
        views: &[],
        unscanned_slots: built.unscanned_slots(),
    };
    answer(reading, source, (definition, view, &apart), &budget)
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
        let reading =
            Reading { keyspace: self, request, round, slots: None, now_ms, is_quick: true };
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
