//! The matches of a query in all views of a shard, and the first of them in an order.

use super::load::{Columns, Getter, Loader};
use super::ranking;
use crate::budget::Budget;
use crate::error::Result;
use crate::evaluate::{Evaluation, Found, Scoring, listed};
use crate::index::Entry;
use crate::part::{Hit, Hits, Order, Rank};
use crate::top::Top;
use crate::value::Row;
use crate::vector::Reach;

/// The steps to compare a match with the last one that is kept.
const RANK_STEPS: u64 = 12;

/// See the module's documentation.
pub(super) struct Matched<'m> {
    pub(super) views: Vec<InView<'m>>,
    pub(super) budget: &'m Budget,
}

/// The matches in one view.
pub(super) struct InView<'m> {
    pub(super) evaluation: &'m Evaluation<'m>,
    pub(super) found: Found<'m>,
    /// Empty if only their count is needed.
    pub(super) ids: Vec<u32>,
    /// Empty if they are not needed.
    scores: Vec<f64>,
}

impl<'m> InView<'m> {
    #[inline]
    pub(super) fn entry(&self, position: usize) -> &'m Entry {
        self.evaluation.view.index.entry(self.ids[position])
    }

    #[inline]
    pub(super) fn score(&self, position: usize) -> f64 {
        self.scores.get(position).copied().unwrap_or(0.0)
    }

    /// From the vector of KNN.
    pub(super) fn distance(&self, position: usize) -> f64 {
        let nearest = self.evaluation.query.nearest.as_ref();
        nearest
            .and_then(|(_, number)| self.found.distance(*number, self.ids[position]))
            .unwrap_or(0.0)
    }
}

/// What a request needs of its matches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Count,
    Records,
    Scores,
}

/// One match.
pub(super) struct Ranked<'m> {
    pub(super) key: &'m [u8],
    pub(super) rank: Rank,
    /// Its view, and its number there.
    pub(super) view: usize,
    pub(super) id: u32,
}

impl<'m> Matched<'m> {
    pub(super) fn new(
        evaluations: &'m [Evaluation<'m>],
        (need, scoring): (Need, Scoring),
        budget: &'m Budget,
    ) -> Result<Matched<'m>> {
        let in_view = |evaluation: &'m Evaluation<'m>| {
            let (found, mut ids, mut scores) = (evaluation.run()?, Vec::new(), Vec::new());
            if need != Need::Count {
                budget.keep(found.ids.len() as usize * (size_of::<u32>() + size_of::<f64>()))?;
                ids = listed(&found.ids);
            }
            if need == Need::Scores {
                scores = evaluation.scores(&scoring, &found, &ids)?;
            }
            Ok(InView { evaluation, found, ids, scores })
        };
        Ok(Matched { views: evaluations.iter().map(in_view).collect::<Result<_>>()?, budget })
    }

    pub(super) fn total(&self) -> u64 {
        self.views.iter().map(|matches| matches.found.ids.len()).sum()
    }

    fn ranked(&self, (view, position): (usize, usize)) -> Ranked<'m> {
        let matches = &self.views[view];
        let rank = Rank {
            score: matches.score(position),
            distance: matches.distance(position),
            ..Rank::default()
        };
        Ranked { key: matches.entry(position).key(), rank, view, id: matches.ids[position] }
    }

    /// All matches, in no order.
    pub(super) fn all(&self) -> impl Iterator<Item = Ranked<'m>> {
        let of_view =
            |view: usize| (0..self.views[view].ids.len()).map(move |position| (view, position));
        (0..self.views.len()).flat_map(of_view).map(|place| self.ranked(place))
    }

    /// The first `count` matches.
    pub(super) fn first(
        &self,
        order: Order,
        count: usize,
        sort: Option<&Getter>,
    ) -> Result<Vec<Ranked<'m>>> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let kept = self.total().min(count as u64);
        self.budget.spend(
            self.total() * RANK_STEPS + kept * RANK_STEPS * u64::from(kept.max(1).ilog2()),
        )?;
        let with_sort_value = |mut ranked: Ranked<'m>| {
            if let Some(getter) = sort {
                let value = Loader::new(self, &ranked).get(getter)?;
                ranked.rank.sort = value.unwrap_or_default();
            }
            Ok(ranked)
        };
        if let Some(first) = ranking::first(self, (order, sort), count) {
            return first.map(|place| with_sort_value(self.ranked(place))).collect();
        }
        let mut first = Top::new(count, |one: &Ranked<'_>, other: &Ranked<'_>| {
            order.compare((&one.rank, one.key), (&other.rank, other.key))
        });
        for ranked in self.all() {
            let ranked = with_sort_value(ranked)?;
            let bytes = |ranked: &Ranked<'_>| ranked.rank.sort.bytes();
            self.budget.keep(bytes(&ranked))?;
            first.push(ranked, |dropped| self.budget.release(bytes(&dropped)));
        }
        Ok(first.finish())
    }

    /// Some matches with their fields.
    pub(super) fn hits(&self, first: Vec<Ranked<'m>>, columns: &Columns) -> Result<Hits> {
        let hit = |ranked: Ranked<'_>| {
            let mut row = Row::default();
            columns.fill(&mut row, self, &ranked)?;
            self.budget.keep(ranked.key.len() + row.bytes() + size_of::<Hit>())?;
            Ok(Hit { key: ranked.key.into(), rank: ranked.rank, row })
        };
        let nearest =
            self.views[0].evaluation.query.nearest.as_ref().map(|(query, _)| match query.reach {
                Reach::Nearest(count) => count as u64,
                Reach::Within(_) => u64::MAX,
            });
        Ok(Hits {
            total: self.total(),
            nearest,
            hits: first.into_iter().map(hit).collect::<Result<_>>()?,
        })
    }
}
