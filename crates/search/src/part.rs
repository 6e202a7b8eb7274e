//! What a coordinator and its shards send to each other, beside the client's command. Both are formats.

use std::cmp::Ordering;

use crate::definitions::Definitions;
use crate::error::Result;
use crate::evaluate::Counts;
use crate::index::Statistics;
use crate::pipeline::Group;
use crate::schema::Definition;
use crate::value::{Row, Value};
use crate::wire::{self, Bytes, Wire, wire_struct};

/// What a shard needs to know of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// Other shards have records too, so that scores need their counts.
    pub is_shared: bool,
    /// The log's time has passed that of the request, so it alone decides which keys have expired.
    pub is_settled: bool,
    /// The counts of all shards, and the digest of the definition that they had.
    pub(crate) counts: Option<(u64, Counts)>,
    /// Which data it searches.
    pub moment: Moment,
}

/// A transaction keeps writes waiting. So a search in it that takes long only keeps its moment, and runs afterwards.
/// All but the first need feature level 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Moment {
    /// The present data.
    #[default]
    Now,
    /// The same, but it fails with [`Error::TooLong`](crate::Error::TooLong) after some milliseconds.
    Briefly,
    /// Nothing is searched: the present data are kept under this number.
    Keep(u64),
    /// The data that were kept.
    Kept(u64),
    /// Nothing is searched: those data are no longer needed.
    Release(u64),
}

impl Wire for Round {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_shared.put(out);
        self.is_settled.put(out);
        self.counts.put(out);
        let later: (u64, u64) = match self.moment {
            Moment::Now => return,
            Moment::Briefly => (1, 0),
            Moment::Keep(number) => (2, number),
            Moment::Kept(number) => (3, number),
            Moment::Release(number) => (4, number),
        };
        later.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Round> {
        let (is_shared, is_settled) = (Wire::take(bytes)?, Wire::take(bytes)?);
        let counts = Wire::take(bytes)?;
        let moment = match if bytes.is_empty() { (0_u64, 0) } else { Wire::take(bytes)? } {
            (0, _) => Moment::Now,
            (1, _) => Moment::Briefly,
            (2, number) => Moment::Keep(number),
            (3, number) => Moment::Kept(number),
            (4, number) => Moment::Release(number),
            _ => return None,
        };
        Some(Round { is_shared, is_settled, counts, moment })
    }
}

impl Round {
    /// The first round.
    pub fn new(is_shared: bool) -> Round {
        Round { is_shared, ..Round::default() }
    }

    /// Its form between nodes.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Reads that.
    pub fn decode(bytes: &[u8]) -> Result<Round> {
        wire::decode(bytes)
    }
}

/// One shard's answer.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// The digest of the index's definition, and its prefixes, for which the user needs permissions.
    pub(crate) index: Option<(u64, Vec<Bytes>)>,
    pub(crate) body: Body,
}

wire_struct!(Part { index, body });

/// Why a shard has to be asked again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Its index does not have all keys yet. The number changes while that work advances.
    Building(u64),
    /// A key has expired since its last entry. The next leader might show it again, so the log needs a later time.
    Unsettled,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Body {
    Wait(Wait),
    /// The query needs the counts of all shards.
    Counts(Counts),
    /// One list, or two for FT.HYBRID.
    Hits(Vec<Hits>),
    Groups(Vec<Group>),
    /// The index's own name, the arguments of its definition, and its size.
    Info((Bytes, Vec<Bytes>), Statistics),
    /// The database, and the definitions of all.
    Definitions(u32, Definitions),
}

/// The first results of a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Hits {
    /// How many there are in all.
    pub(crate) total: u64,
    /// Of the results of all shards only so many count, the nearest ones.
    pub(crate) nearest: Option<u64>,
    pub(crate) hits: Vec<Hit>,
}

wire_struct!(Hits { total, nearest, hits });

/// One result.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Hit {
    pub(crate) key: Bytes,
    pub(crate) rank: Rank,
    pub(crate) row: Row,
}

wire_struct!(Hit { key, rank, row });

/// What results are ordered by, before their keys. What a query does not have is equal for all.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rank {
    pub(crate) sort: Value,
    pub(crate) distance: f64,
    pub(crate) score: f64,
}

wire_struct!(Rank { sort, distance, score });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Key,
    Score,
    Distance,
    /// Whether it is descending.
    Sort(bool),
}

impl Order {
    #[inline]
    pub(crate) fn compare(
        self,
        (one, one_key): (&Rank, &[u8]),
        (other, other_key): (&Rank, &[u8]),
    ) -> Ordering {
        let by_rank = match self {
            Order::Key => Ordering::Equal,
            Order::Score => Value::Number(other.score).cmp(&Value::Number(one.score)),
            Order::Distance => one.distance.total_cmp(&other.distance),
            Order::Sort(is_descending) => one.sort.sorts(&other.sort, is_descending),
        };
        by_rank.then_with(|| one_key.cmp(other_key))
    }

    pub(crate) fn sort(self, hits: &mut [Hit]) {
        hits.sort_by(|one, other| self.compare((&one.rank, &one.key), (&other.rank, &other.key)));
    }
}

impl Part {
    /// The answer of a shard that has to be asked again.
    pub fn wait(wait: Wait) -> Part {
        Part { index: None, body: Body::Wait(wait) }
    }

    /// The answer to a request without an index.
    pub fn of_definitions(db: u8, definitions: Definitions) -> Part {
        Part { index: None, body: Body::Definitions(db.into(), definitions) }
    }

    pub(crate) fn of_index(definition: &Definition, body: Body) -> Part {
        Part { index: Some((definition.digest, definition.prefixes.clone())), body }
    }

    /// Why the shard has to be asked again, if it has.
    pub fn waits(&self) -> Option<Wait> {
        if let Body::Wait(wait) = self.body { Some(wait) } else { None }
    }

    /// The definitions, if it is the answer to a request without an index.
    pub fn into_definitions(self) -> Option<Definitions> {
        if let Body::Definitions(_, definitions) = self.body { Some(definitions) } else { None }
    }

    /// Its form between nodes.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Reads that.
    pub fn decode(bytes: &[u8]) -> Result<Part> {
        wire::decode(bytes)
    }

    /// The memory that joining an encoded part takes beside the copies of its bytes.
    pub fn overhead_bytes(bytes: &[u8]) -> usize {
        wire::weight::<Part>(bytes) * wire::WEIGHTS_WITH_REPLY
    }
}

impl Wire for Body {
    fn put(&self, out: &mut Vec<u8>) {
        fn tagged(tag: u8, value: &impl Wire, out: &mut Vec<u8>) {
            out.push(tag);
            value.put(out);
        }
        match self {
            Body::Wait(Wait::Unsettled) => out.push(0),
            Body::Wait(Wait::Building(progress)) => tagged(1, progress, out),
            Body::Counts(counts) => tagged(2, counts, out),
            Body::Hits(lists) => tagged(3, lists, out),
            Body::Groups(groups) => tagged(4, groups, out),
            Body::Info(definition, statistics) => {
                tagged(5, definition, out);
                statistics.put(out);
            }
            Body::Definitions(db, definitions) => {
                tagged(6, db, out);
                definitions.put(out);
            }
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Body> {
        Some(match bytes.split_off_first()? {
            0 => Body::Wait(Wait::Unsettled),
            1 => Body::Wait(Wait::Building(Wire::take(bytes)?)),
            2 => Body::Counts(Wire::take(bytes)?),
            3 => Body::Hits(Wire::take(bytes)?),
            4 => Body::Groups(Wire::take(bytes)?),
            5 => Body::Info(Wire::take(bytes)?, Wire::take(bytes)?),
            6 => Body::Definitions(Wire::take(bytes)?, Wire::take(bytes)?),
            _ => return None,
        })
    }

    fn weigh(bytes: &mut &[u8]) -> Option<usize> {
        let weigh = match bytes.first()? {
            3 => Vec::<Hits>::weigh,
            4 => Vec::<Group>::weigh,
            _ => return Body::take(bytes).map(|_| 0),
        };
        bytes.split_off_first().and_then(|_| weigh(bytes))
    }
}
