//! Search over hashes and JSON documents, with the commands of Redis' query engine. No I/O, no Raft.
//!
//! # The parts
//!
//! A [`Definition`] says which keys an index covers and which fields it has. It is replicated state ([`Definitions`]).
//! An [`Index`] is derived from the keys: each replica builds its own, and none is ever copied or compared. The caller
//! owns the keys, and shows them as [`Record`]s.
//!
//! ```text
//!  coordinator                   each shard
//!  -----------                   ----------
//!  Request, Round  ---------->   query -> evaluate -> answer      on its indexes and records
//!  join  <--------------------   Part: counts of words, hits, rows or groups
//!    |
//!    v
//!  the reply, or another Round with the counts of all shards
//! ```
//!
//! Invariants:
//! - A reply depends only on the records, and not on their shards or on the order of their writes. Scores use the
//!   counts of all shards, and the key's name breaks ties. The one exception is a walk over a graph of vectors.
//! - A reply is whole, or an error. What exceeds a limit is refused and never cut short.
//!
//! | topic | where |
//! |---|---|
//! | FT.CREATE and the other changes of definitions | `schema`, `definitions`, `change` |
//! | from a record to words, tags, numbers, places and vectors | `document`, `text`, `geo` |
//! | what an index stores | `index`; `vector` has distances and the graph |
//! | the query language; matching and scoring | `query`; `evaluate` |
//! | the arguments of FT.SEARCH, FT.AGGREGATE and FT.HYBRID | `request` |
//! | APPLY, FILTER, GROUPBY, SORTBY | `pipeline`, `expression`, `value` |
//! | a shard's part, its form between nodes, and the reply | `answer`, `part`, `join`; `cursors` keeps later pages |
//!
//! Decision 0049 has the reasons.

mod answer;
mod arguments;
mod budget;
mod change;
mod cursors;
mod definitions;
mod document;
mod error;
mod evaluate;
mod expression;
mod geo;
mod ids;
mod index;
mod join;
mod part;
mod pipeline;
mod query;
mod record;
mod request;
mod schema;
mod slots;
mod text;
mod top;
mod value;
mod vector;
mod wire;

pub use self::answer::{Source, answer, describe};
pub use self::arguments::Args;
pub use self::budget::Budget;
pub use self::change::{Change, Plan};
pub use self::cursors::{CursorRequest, Cursors};
pub use self::definitions::Definitions;
pub use self::error::{Error, Result};
pub use self::evaluate::View;
pub use self::index::{Index, Statistics};
pub use self::join::{Joined, Later, join};
pub use self::part::{Moment, Part, Round, Wait};
pub use self::record::{Datum, Record, Store};
pub use self::request::Request;
pub use self::schema::{Definition, KeyType};
pub use self::slots::SlotSet;
pub use self::vector::GraphChange;
