//! The coordinator's share of a request: joins the parts of all shards into the reply.

mod hybrid;
mod info;
mod replies;

use resp::{Protocol, Reply};

pub(crate) use self::replies::page;
use crate::budget::Budget;
use crate::cursors::CursorRequest;
use crate::error::{Error, Result};
use crate::evaluate::Counts;
use crate::part::{Body, Hits, Order, Part, Round};
use crate::pipeline::{Groups, Step, Table};
use crate::request::{Aggregate, Kind, Request, Search};
use crate::value::Row;

/// What follows from the parts of a round.
pub enum Joined {
    /// Ask all shards again.
    Again(Round),
    /// The reply.
    Reply(Reply<'static>),
    /// The reply once its later pages are stored.
    Cursor(Later),
}

/// A result with more rows than its first page.
pub struct Later {
    first: Vec<Row>,
    /// Stores the others.
    pub request: CursorRequest,
}

impl Later {
    /// About the memory of the first page, with its reply.
    pub fn reply_bytes(&self) -> usize {
        self.first.iter().map(Row::bytes).sum::<usize>() * (1 + crate::wire::WEIGHTS_WITH_REPLY)
    }

    /// The reply, for which the request has to have succeeded.
    pub fn reply(&self, protocol: Protocol) -> Reply<'static> {
        page(&self.first, self.request.id, protocol)
    }
}

/// Joins the parts of a round, which cover each slot once, and of which none waits. `may_read` says whether the user
/// may read all keys with a prefix.
pub fn join(
    request: &Request<'_>,
    (round, parts): (&Round, Vec<Part>),
    protocol: Protocol,
    may_read: &dyn Fn(&[u8]) -> bool,
    budget: &Budget,
) -> Result<Joined> {
    let indexes = || parts.iter().filter_map(|part| part.index.as_ref());
    if !indexes().flat_map(|(_, prefixes)| prefixes).all(|prefix| may_read(prefix)) {
        return Err(Error::no_permission());
    }
    let digest = indexes().next().map(|(digest, _)| *digest);
    if indexes().any(|(other, _)| Some(*other) != digest) {
        return Err(Error::Interrupted);
    }
    let bodies: Vec<Body> = parts.into_iter().map(|part| part.body).collect();
    if bodies.iter().any(|body| matches!(body, Body::Counts(_))) {
        let mut all = Counts::default();
        for body in &bodies {
            let Body::Counts(counts) = body else { return Err(Error::Interrupted) };
            all.add(counts);
        }
        return Ok(Joined::Again(Round { counts: digest.zip(Some(all)), ..round.clone() }));
    }
    Ok(Joined::Reply(match &request.kind {
        Kind::Search(search) => replies::search(search, &found(search, bodies)?, protocol),
        Kind::Aggregate(aggregate) => {
            return Ok(paged(aggregate, table(aggregate, bodies, budget)?, protocol));
        }
        Kind::Hybrid(hybrid) => replies::hybrid(&hybrid::fused(hybrid, lists(bodies)?, budget)?),
        Kind::Info => info::index(bodies, protocol)?,
        Kind::List => info::names(&bodies),
        Kind::Config(name) => info::settings(&bodies, name),
    }))
}

/// Puts the shards' lists together. Of the nearest of each shard, the nearest of all stay, in that order.
fn lists<const N: usize>(bodies: Vec<Body>) -> Result<[Hits; N]> {
    let mut all: [Hits; N] = std::array::from_fn(|_| Hits::default());
    for body in bodies {
        let Body::Hits(lists) = body else { return Err(Error::malformed()) };
        for (all, list) in all.iter_mut().zip(lists) {
            (all.total, all.nearest) = (all.total.saturating_add(list.total), list.nearest);
            all.hits.extend(list.hits);
        }
    }
    for list in &mut all {
        if let Some(count) = list.nearest {
            Order::Distance.sort(&mut list.hits);
            list.hits.truncate(count.try_into().unwrap_or(usize::MAX));
            list.total = list.total.min(count);
        }
    }
    Ok(all)
}

fn found(search: &Search<'_>, bodies: Vec<Body>) -> Result<Hits> {
    let [mut found] = lists(bodies)?;
    match (search.sort, found.nearest) {
        (Some((_, is_descending)), _) => Order::Sort(is_descending).sort(&mut found.hits),
        (None, None) => Order::Score.sort(&mut found.hits),
        (None, Some(_)) => {}
    }
    found.hits.truncate(search.end());
    found.hits.drain(..search.offset.min(found.hits.len()));
    Ok(found)
}

/// Runs the steps that the shards have left.
fn table(aggregate: &Aggregate<'_>, bodies: Vec<Body>, budget: &Budget) -> Result<Table> {
    let (_, rest) = aggregate.pipeline.split();
    if let ([Body::Groups(_), ..], [Step::Group(grouping), rest @ ..]) = (&bodies[..], rest) {
        let mut groups = Groups::new(grouping);
        for body in bodies {
            let Body::Groups(more) = body else { return Err(Error::malformed()) };
            more.into_iter().try_for_each(|group| groups.merge(group, budget))?;
        }
        return Table::of(groups.into_rows(budget)?).run(rest, budget);
    }
    let [Hits { total, nearest, mut hits }] = lists(bodies)?;
    if nearest.is_none() {
        Order::Key.sort(&mut hits);
    }
    let table = Table {
        total: total.max(hits.len() as u64),
        rows: hits.into_iter().map(|hit| hit.row).collect(),
    };
    table.run(if nearest.is_some() { &aggregate.pipeline.steps } else { rest }, budget)
}

fn paged(
    aggregate: &Aggregate<'_>,
    Table { mut rows, total }: Table,
    protocol: Protocol,
) -> Joined {
    match aggregate.cursor {
        None => Joined::Reply(replies::rows(&rows, total, protocol)),
        Some((count, _)) if rows.len() as u64 <= count => Joined::Reply(page(&rows, 0, protocol)),
        Some((count, idle_ms)) => {
            let request = CursorRequest::store(rows.split_off(count as usize), count, idle_ms);
            Joined::Cursor(Later { first: rows, request })
        }
    }
}
