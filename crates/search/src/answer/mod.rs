//! One shard's part of a request: its first results with their fields, its rows or groups, or the counts of its words.
//!
//! `matched` runs a query on all views, `ranking` finds the first results, `load` reads their fields, and `highlight`
//! marks their words.

mod highlight;
mod load;
mod matched;
mod ranking;

use self::load::Columns;
use self::matched::{Matched, Need, Ranked};
use crate::budget::Budget;
use crate::definitions::Definitions;
use crate::error::{INDEX_TOO_LARGE, Result};
use crate::evaluate::{Counts, Evaluation, Scoring, View};
use crate::index::Statistics;
use crate::part::{Body, Hit, Hits, Order, Part, Round};
use crate::pipeline::{self, Grouping, Groups, Step};
use crate::query::{Query, vector_query};
use crate::request::{Aggregate, Hybrid, Kind, Options, Request, Search};
use crate::schema::{Definition, FieldKind};
use crate::top::Top;
use crate::value::Row;
use crate::vector::Metric;

/// What a shard has of one index.
pub struct Source<'s> {
    /// For the settings of FT.CONFIG.
    pub definitions: &'s Definitions,
    /// The index's own name.
    pub name: &'s [u8],
    /// Together they have each record once. There is at least one.
    pub views: &'s [View<'s>],
    /// The slots whose keys they do not have yet.
    pub unscanned_slots: u64,
}

/// A shard's part of a request that names an index.
pub fn answer(
    request: &Request<'_>,
    round: &Round,
    source: &Source<'_>,
    budget: &Budget,
) -> Result<Part> {
    let definition = &*source.views[0].index.definition;
    if source.views[0].index.is_too_large && !request.accepts_unfinished() {
        return Err(INDEX_TOO_LARGE.into());
    }
    let dialect = request.options.dialect.or(Some(source.definitions.dialect()));
    let options = &Options { dialect, ..request.options.clone() };
    budget.limit(options.timeout_ms.unwrap_or(source.definitions.timeout_ms));
    let shard = Shard { definition, views: source.views, options, round, budget };
    let body = match &request.kind {
        Kind::Search(search) => shard.search(search)?,
        Kind::Aggregate(aggregate) => shard.aggregate(aggregate)?,
        Kind::Hybrid(hybrid) => shard.hybrid(hybrid)?,
        Kind::Info | Kind::List | Kind::Config(_) => {
            let (documents, unscanned_slots) =
                (source.views.iter().map(View::len).sum(), source.unscanned_slots);
            let statistics =
                Statistics { documents, unscanned_slots, ..source.views[0].index.statistics() };
            return Ok(describe(source.name, definition, statistics));
        }
    };
    Ok(Part::of_index(definition, body))
}

/// A shard's part of FT.INFO, for the index with this own name.
pub fn describe(name: &[u8], definition: &Definition, statistics: Statistics) -> Part {
    Part::of_index(definition, Body::Info((name.into(), definition.arguments.clone()), statistics))
}

#[derive(Clone, Copy)]
struct Shard<'s> {
    definition: &'s Definition,
    views: &'s [View<'s>],
    options: &'s Options<'s>,
    round: &'s Round,
    budget: &'s Budget,
}

impl Shard<'_> {
    fn parse(&self, text: &[u8]) -> Result<Query> {
        Query::parse(text, self.definition, self.options, self.budget)
    }

    /// Runs a query, and passes its matches to `then`. If scores need the counts of other shards first, the result is
    /// this shard's counts.
    fn with_matches(
        &self,
        query: &Query,
        need: Need,
        then: impl FnOnce(&Matched<'_>) -> Result<Body>,
    ) -> Result<Body> {
        let evaluations = self.views.iter().map(|view| Evaluation::new(view, query, self.budget));
        let evaluations: Vec<Evaluation<'_>> = evaluations.collect::<Result<_>>()?;
        let (scorer, mut counts) = (self.options.scorer, Counts::default());
        if need == Need::Scores && scorer.needs_counts(query) {
            match self.round.counts.as_ref().filter(|(digest, _)| *digest == self.definition.digest)
            {
                Some((_, all)) => counts.add(all),
                None => {
                    evaluations.iter().for_each(|evaluation| counts.add(&evaluation.counts()));
                    if self.round.is_shared {
                        return Ok(Body::Counts(counts));
                    }
                }
            }
        }
        then(&Matched::new(
            &evaluations,
            (need, Scoring::new(scorer, query, &counts)),
            self.budget,
        )?)
    }

    fn search(&self, search: &Search<'_>) -> Result<Body> {
        let query = self.parse(search.query)?;
        let columns = Columns::of_search(*self, &query, search)?;
        let order = match (search.sort, &query.nearest) {
            (Some((name, false)), Some((_, distance)))
                if query.distance(name) == Some(*distance) =>
            {
                Order::Distance
            }
            (Some((_, is_descending)), _) => Order::Sort(is_descending),
            (None, Some(_)) => Order::Distance,
            (None, None) => Order::Score,
        };
        // The nearest of this shard need not be among those of all, so any of them may be sorted first.
        let count = if query.nearest.is_some() && order != Order::Distance {
            usize::MAX
        } else {
            search.end()
        };
        let need = match count {
            0 => Need::Count,
            _ if search.has_scores || order == Order::Score => Need::Scores,
            _ => Need::Records,
        };
        self.with_matches(&query, need, |matched| {
            let mut hits =
                matched.hits(matched.first(order, count, columns.sort.as_ref())?, &columns)?;
            if let Some(highlight) = &search.highlight {
                hits.hits
                    .iter_mut()
                    .try_for_each(|hit| highlight.mark(*self, &query, &mut hit.row))?;
            }
            Ok(Body::Hits(vec![hits]))
        })
    }

    fn aggregate(&self, aggregate: &Aggregate<'_>) -> Result<Body> {
        let query = self.parse(aggregate.query)?;
        let columns =
            Columns::of_pipeline(*self, &query, &aggregate.pipeline, aggregate.adds_scores)?;
        let (steps, rest) = aggregate.pipeline.split();
        let is_ranked = matches!(rest.first(), Some(Step::Group(it)) if it.needs_order());
        let need = if aggregate.adds_scores || is_ranked { Need::Scores } else { Need::Records };
        self.with_matches(&query, need, |matched| {
            let has_filter = steps.iter().any(|step| matches!(step, Step::Filter(_)));
            let (count, arrangement) = match rest.first() {
                // Only the coordinator knows which are the nearest, and runs all steps.
                _ if query.nearest.is_some() => {
                    return Ok(Body::Hits(vec![
                        matched
                            .hits(matched.first(Order::Distance, usize::MAX, None)?, &columns)?,
                    ]));
                }
                Some(Step::Group(grouping)) => {
                    return self.groups(matched, (&columns, steps), grouping);
                }
                Some(Step::Arrange(arrangement)) => (arrangement.end(), Some(arrangement)),
                _ => (usize::MAX, None),
            };
            let by_rows =
                |one: &Hit, other: &Hit| arrangement.map(|it| it.compare(&one.row, &other.row));
            let mut first = Top::new(count, |one: &Hit, other: &Hit| {
                by_rows(one, other)
                    .unwrap_or(std::cmp::Ordering::Equal)
                    .then_with(|| one.key.cmp(&other.key))
            });
            let mut total = 0;
            let keep = |ranked: &Ranked<'_>, row: &mut Row| {
                let row = std::mem::take(row);
                total += 1;
                self.budget.keep(row.bytes())?;
                first.push(Hit { key: ranked.key.into(), row, ..Hit::default() }, |hit| {
                    self.budget.release(hit.row.bytes())
                });
                Ok(())
            };
            // A plain LIMIT need not read the records that it leaves out.
            if !has_filter && arrangement.is_some_and(|it| it.keys.is_empty()) {
                self.each_row(
                    matched,
                    matched.first(Order::Key, count, None)?.into_iter(),
                    (&columns, steps),
                    keep,
                )?;
                total = matched.total();
            } else {
                self.each_row(matched, matched.all(), (&columns, steps), keep)?;
            }
            Ok(Body::Hits(vec![Hits { total, nearest: None, hits: first.finish() }]))
        })
    }

    /// For FIRST_VALUE, rows are in the order of FT.SEARCH: the best score first, and then by their keys.
    fn groups(
        &self,
        matched: &Matched<'_>,
        loading: (&Columns, &[Step]),
        grouping: &Grouping,
    ) -> Result<Body> {
        let (mut groups, mut place) = (Groups::new(grouping), Vec::new());
        self.each_row(matched, matched.all(), loading, |ranked, row| {
            place.clear();
            place.extend((!ranked.rank.score.max(0.0).to_bits()).to_be_bytes());
            place.extend(ranked.key);
            groups.add(row, &place, self.budget)
        })?;
        Ok(Body::Groups(groups.into_groups()))
    }

    /// Visits those matches that pass the steps, with their rows.
    fn each_row<'m>(
        &self,
        matched: &Matched<'m>,
        matches: impl Iterator<Item = Ranked<'m>>,
        (columns, steps): (&Columns, &[Step]),
        mut visit: impl FnMut(&Ranked<'m>, &mut Row) -> Result<()>,
    ) -> Result<()> {
        let mut row = Row::default();
        for ranked in matches {
            columns.fill(&mut row, matched, &ranked)?;
            if pipeline::run_on_row(steps, &mut row, self.budget)? {
                visit(&ranked, &mut row)?;
            }
        }
        Ok(())
    }

    /// The first results of the text query, and those of the vector query with their similarity as the score.
    fn hybrid(&self, hybrid: &Hybrid<'_>) -> Result<Body> {
        let (text, mut filter) = (self.parse(hybrid.query)?, self.parse(hybrid.filter)?);
        if text.nearest.is_some() || filter.nearest.is_some() {
            return Err("Vector expressions are not allowed in FT.HYBRID SEARCH or FILTER".into());
        }
        let blob =
            hybrid.blob.strip_prefix(b"$").and_then(|name| self.options.parameter(name).ok());
        let mut vector =
            vector_query(self.definition, hybrid.field, blob.unwrap_or(hybrid.blob), hybrid.reach)?;
        hybrid
            .vector_options
            .iter()
            .try_for_each(|(name, value)| vector.set(self.definition, name, value))?;
        let FieldKind::Vector(field) = self.definition.fields[vector.field].kind else {
            unreachable!("it was checked")
        };
        filter.nearest = Some((vector, filter.distances.len()));
        filter.distances.push(None);
        let columns = Columns::of_hybrid(*self, hybrid)?;
        self.with_matches(&text, Need::Scores, |matched| {
            let by_text =
                matched.hits(matched.first(Order::Score, hybrid.window, None)?, &columns)?;
            self.with_matches(&filter, Need::Records, |matched| {
                let mut by_vector =
                    matched.hits(matched.first(Order::Distance, hybrid.window, None)?, &columns)?;
                for rank in by_vector.hits.iter_mut().map(|hit| &mut hit.rank) {
                    rank.score = match field.metric {
                        Metric::L2 => 1.0 / (1.0 + rank.distance),
                        Metric::Cosine | Metric::Ip => 1.0 - rank.distance / 2.0,
                    };
                }
                Ok(Body::Hits(vec![by_text, by_vector]))
            })
        })
    }
}
