//! The later pages of FT.AGGREGATE ... WITHCURSOR.
//!
//! All rows are computed at once, so the pages show one result. One shard's leader keeps them in memory, where a
//! request to any node finds them. They are not replicated: after a failover the cursor is unknown.
//!
//! Invariant: a request that is sent again gets the same page, so none is skipped.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use resp::{Protocol, Reply};

use crate::arguments::{Args, Arguments, is, parsed};
use crate::error::Result;
use crate::join::page;
use crate::value::Row;
use crate::wire::{self, wire_struct};

/// Cursors that have rows left, and the size of all rows.
const CURSORS_MAX: usize = 1024;
const BYTES_MAX: usize = 512 << 20;

/// Such a cursor is not refused for the large ones of others.
const SMALL_BYTES_MAX: usize = 32 << 10;

/// How long the last page is kept for a request that is sent again.
const LAST_PAGE_MS: u64 = 10_000;

/// What a coordinator asks of the shard that keeps the cursors.
#[derive(Debug, Default)]
pub struct CursorRequest {
    /// The cursor. For a new one, the caller sets a random number that is not 0.
    pub id: u64,
    /// A random number that tells this request from the others.
    pub token: u64,
    /// The client's user, who gets only its own cursors. `None`: it may read all keys.
    pub user: Option<Arc<[u8]>>,
    /// The rows of a new cursor, and how long it may be idle.
    new: Option<(Vec<Row>, u64)>,
    /// The rows of a page; 0: as before.
    count: u64,
    deletes: bool,
}

wire_struct!(CursorRequest { id, token, user, new, count, deletes });

/// The answer to a [`CursorRequest`].
#[derive(Clone, Debug, Default)]
struct Page {
    rows: Vec<Row>,
    has_more: bool,
}

wire_struct!(Page { rows, has_more });

impl CursorRequest {
    pub(crate) fn store(rows: Vec<Row>, count: u64, idle_ms: u64) -> CursorRequest {
        CursorRequest { new: Some((rows, idle_ms)), count, ..CursorRequest::default() }
    }

    /// Reads FT.CURSOR READ or DEL. The caller has checked the arity.
    pub fn parse(args: Args<'_>) -> Result<CursorRequest> {
        let (id, mut rest) = (parsed(args[3]).ok_or("Bad cursor ID")?, Arguments(&args[4..]));
        let count = if rest.takes("COUNT") { rest.number("COUNT")? } else { 0 };
        Ok(CursorRequest { id, count, deletes: is(args[1], "DEL"), ..CursorRequest::default() })
    }

    /// The size of the rows of a new cursor.
    pub fn rows_bytes(&self) -> usize {
        self.new.iter().flat_map(|(rows, _)| rows).map(Row::bytes).sum()
    }

    /// Frees the rows of a new cursor, which the encoded request has.
    pub fn drop_rows(&mut self) {
        self.new = None;
    }

    /// Its form between nodes.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// The memory of an encoded request once it is decoded.
    pub fn decoded_bytes(encoded: &[u8]) -> usize {
        encoded.len() + wire::weight::<CursorRequest>(encoded)
    }

    /// The memory that [`CursorRequest::reply`] takes beside the copies of the answer's bytes.
    pub fn overhead_bytes(answer: &[u8]) -> usize {
        wire::weight::<Page>(answer) * wire::WEIGHTS_WITH_REPLY
    }

    /// The client's reply, from the answer of [`Cursors::run`].
    pub fn reply(&self, answer: &[u8], protocol: Protocol) -> Result<Reply<'static>> {
        let Page { rows, has_more } = wire::decode(answer)?;
        Ok(if self.deletes {
            Reply::OK
        } else {
            page(&rows, if has_more { self.id } else { 0 }, protocol)
        })
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct Cursors {
    all: BTreeMap<u64, Cursor>,
}

struct Cursor {
    user: Option<Arc<[u8]>>,
    rows: VecDeque<Row>,
    /// The size of those, and of the last page.
    bytes: usize,
    count: u64,
    idle_ms: u64,
    used_ms: u64,
    /// The token of the last request, and its page.
    last: (u64, Page),
}

impl Cursors {
    /// Answers an encoded [`CursorRequest`]. Several cursors have at most `bytes_max` together.
    pub fn run(&mut self, request: &[u8], now_ms: u64, bytes_max: usize) -> Result<Vec<u8>> {
        let CursorRequest { id, token, user, new, count, deletes } = wire::decode(request)?;
        self.expire(now_ms);
        // A request may be sent again.
        if let Some((rows, idle_ms)) = new.filter(|_| !self.all.contains_key(&id)) {
            let bytes = rows.iter().map(Row::bytes).sum();
            self.make_room(bytes, bytes_max)?;
            let last = (token, Page::default());
            self.all.insert(
                id,
                Cursor {
                    user: user.clone(),
                    rows: rows.into(),
                    bytes,
                    count,
                    idle_ms,
                    used_ms: now_ms,
                    last,
                },
            );
        }
        let found = self
            .all
            .get_mut(&id)
            .filter(|cursor| user.is_none() || user == cursor.user)
            .filter(|cursor| cursor.last.0 == token || !cursor.rows.is_empty());
        let cursor =
            found.ok_or(if deletes { "Cursor does not exist" } else { "Cursor not found" })?;
        if cursor.last.0 != token {
            cursor.bytes -= cursor.last.1.rows.iter().map(Row::bytes).sum::<usize>();
            if deletes {
                (cursor.rows, cursor.bytes) = Default::default();
            }
            cursor.count = if count > 0 { count } else { cursor.count };
            let rows =
                cursor.rows.drain(..cursor.count.min(cursor.rows.len() as u64) as usize).collect();
            cursor.last = (token, Page { rows, has_more: !cursor.rows.is_empty() });
            cursor.used_ms = now_ms;
        }
        Ok(wire::encode(&cursor.last.1))
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Forgets the cursors that were idle for too long.
    pub fn expire(&mut self, now_ms: u64) {
        let idle_ms =
            |cursor: &Cursor| if cursor.rows.is_empty() { LAST_PAGE_MS } else { cursor.idle_ms };
        self.all.retain(|_, cursor| now_ms.abs_diff(cursor.used_ms) <= idle_ms(cursor));
    }

    fn make_room(&mut self, bytes: usize, bytes_max: usize) -> Result<()> {
        let is_full = |all: &BTreeMap<u64, Cursor>| {
            let sum = bytes + all.values().map(|cursor| cursor.bytes).sum::<usize>();
            let is_small = bytes <= SMALL_BYTES_MAX;
            all.len() >= CURSORS_MAX
                || sum > BYTES_MAX
                || (sum > bytes_max && !all.is_empty() && !is_small)
        };
        if is_full(&self.all) {
            self.all.retain(|_, cursor| !cursor.rows.is_empty());
        }
        match is_full(&self.all) {
            true => Err("Too many cursors allocated: read some to their end, or end them with FT.CURSOR DEL".into()),
            false => Ok(()),
        }
    }
}
