//! The scores of matches. Only words and `*` add to them.

use roaring::RoaringBitmap;

use super::closeness::{self, Operand};
use super::{CHECK_STEPS, Evaluation, Found, Matches, listed, steps_among};
use crate::arguments::upper;
use crate::error::{Result, shown};
use crate::index::{Entry, LENGTH_UNITS};
use crate::query::{Node, Query};
use crate::wire::wire_struct;

/// The usual constants of BM25.
const K1: f64 = 1.2;
const B: f64 = 0.75;

/// Redis' scoring functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scorer {
    /// Okapi BM25.
    #[default]
    Bm25Std,
    /// Redis' first BM25, which ignores the length of the record.
    Bm25,
    /// Divided by the count of the record's most frequent word.
    TfIdf,
    /// Divided by the record's length.
    TfIdfDocNorm,
    /// The counts of the words, and of alternatives only the highest.
    DisMax,
    DocScore,
    /// Compares payloads, of which there are none.
    Hamming,
}

impl Scorer {
    pub(crate) fn named(name: &[u8]) -> Result<Scorer> {
        Ok(match &upper(name)[..] {
            "BM25STD" => Scorer::Bm25Std,
            "BM25" => Scorer::Bm25,
            "TFIDF" => Scorer::TfIdf,
            "TFIDF.DOCNORM" => Scorer::TfIdfDocNorm,
            "DISMAX" => Scorer::DisMax,
            "DOCSCORE" => Scorer::DocScore,
            "HAMMING" => Scorer::Hamming,
            _ => return Err(format!("No such scorer {}", shown(name)).into()),
        })
    }

    /// Whether its scores for a query depend on [`Counts`].
    pub(crate) fn needs_counts(self, query: &Query) -> bool {
        let mut has_terms = false;
        query.root.each_term(&mut |_| has_terms = true);
        match self {
            Scorer::Bm25 => true,
            Scorer::Bm25Std | Scorer::TfIdf | Scorer::TfIdfDocNorm => has_terms,
            Scorer::DisMax | Scorer::DocScore | Scorer::Hamming => false,
        }
    }
}

/// What scores need to know of all records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    records: u64,
    /// The sum of their lengths.
    length: u64,
    /// For each term the records that have it.
    terms: Vec<u64>,
}

wire_struct!(Counts { records, length, terms });

impl Counts {
    pub(crate) fn add(&mut self, other: &Counts) {
        self.records = self.records.saturating_add(other.records);
        self.length = self.length.saturating_add(other.length);
        self.terms.resize(self.terms.len().max(other.terms.len()), 0);
        self.terms
            .iter_mut()
            .zip(&other.terms)
            .for_each(|(sum, count)| *sum = sum.saturating_add(*count));
    }
}

/// A scorer with what it has derived from the counts.
pub(crate) struct Scoring {
    scorer: Scorer,
    average_length: f64,
    /// For each term: the rarer, the higher.
    rarities: Vec<f64>,
    /// For the scorers that rank words higher when they are near each other: the operands of the query's root.
    operands: Vec<Operand>,
}

impl Scoring {
    pub(crate) fn new(scorer: Scorer, query: &Query, counts: &Counts) -> Scoring {
        let all = counts.records.max(1) as f64;
        let rarity = |term: usize| {
            // A record may have been written since the words were counted.
            let having = (counts.terms.get(term).copied().unwrap_or(0) as f64).clamp(1.0, all);
            match scorer {
                Scorer::Bm25Std => libm::log(1.0 + (all - having + 0.5) / (having + 0.5)),
                _ => libm::log2(1.0 + all / having).floor(),
            }
        };
        let ranks_nearness = matches!(scorer, Scorer::Bm25 | Scorer::TfIdf | Scorer::TfIdfDocNorm);
        Scoring {
            scorer,
            average_length: (counts.length.max(1) as f64 / LENGTH_UNITS) / all,
            rarities: (0..query.terms.len()).map(rarity).collect(),
            operands: closeness::with_words(if ranks_nearness {
                query.root.children()
            } else {
                &[]
            }),
        }
    }

    /// What a word with this rarity adds, which a record has so many times.
    fn of_word(&self, rarity: f64, frequency: f64, entry: &Entry) -> f64 {
        match self.scorer {
            _ if frequency == 0.0 => 0.0,
            Scorer::Bm25Std => {
                let length = entry.length as f64 / LENGTH_UNITS / self.average_length;
                rarity * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * length))
            }
            // Redis has this constant with single precision.
            Scorer::Bm25 => {
                rarity * frequency
                    / (frequency + f64::from(K1 as f32) * (0.5 + 0.5 * self.average_length))
            }
            Scorer::DisMax => frequency,
            _ => rarity * frequency,
        }
    }
}

/// Whether a node can add to a score.
fn has_words(node: &Node) -> bool {
    matches!(node, Node::Term(_) | Node::Everything) || node.children().iter().any(has_words)
}

impl Evaluation<'_> {
    /// The counts of this view.
    pub(crate) fn counts(&self) -> Counts {
        let (index, hidden) = (self.view.index, &self.view.hidden);
        let hidden_length: u128 = hidden.iter().map(|id| u128::from(index.entry(id).length)).sum();
        Counts {
            records: self.view.len(),
            length: (index.length - hidden_length).try_into().unwrap_or(u64::MAX),
            terms: self.terms.iter().map(|words| words.records.difference_len(hidden)).collect(),
        }
    }

    /// The scores of the records that were found, which are `ids`.
    pub(crate) fn scores(
        &self,
        scoring: &Scoring,
        found: &Found<'_>,
        ids: &[u32],
    ) -> Result<Vec<f64>> {
        let mut sums = match scoring.scorer {
            Scorer::Hamming => return Ok(vec![0.0; ids.len()]),
            Scorer::DocScore => vec![1.0; ids.len()],
            _ => {
                if !self.terms.is_empty() {
                    self.view.index.fetch_cells(ids.iter().copied());
                }
                self.sums(scoring, (&self.query.root, &found.tree), (&found.ids, ids))?
            }
        };
        for (sum, id) in sums.iter_mut().zip(ids).filter(|(sum, _)| **sum != 0.0) {
            let entry = self.view.index.entry(*id);
            let weighted = *sum * entry.score;
            let divided = |by: f64| {
                self.spread(scoring, *id).map(|it| weighted / if by > 0.0 { by } else { 1.0 } / it)
            };
            *sum = match scoring.scorer {
                Scorer::Hamming | Scorer::DisMax => *sum,
                Scorer::DocScore | Scorer::Bm25Std => weighted,
                Scorer::Bm25 => divided(1.0)?,
                Scorer::TfIdf => divided(entry.frequency_max.into())?,
                Scorer::TfIdfDocNorm => divided(entry.length as f64 / LENGTH_UNITS)?,
            };
        }
        Ok(sums)
    }

    /// What a node adds for each of some records that it matches, which come as a set and as a list.
    fn sums(
        &self,
        scoring: &Scoring,
        (node, matches): (&Node, &Matches<'_>),
        (set, ids): (&RoaringBitmap, &[u32]),
    ) -> Result<Vec<f64>> {
        const BYTES: usize = size_of::<f64>() + size_of::<u32>();
        self.budget.keep(ids.len() * BYTES)?;
        let mut sums = vec![0.0; ids.len()];
        let entries = ids.iter().map(|id| self.view.index.entry(*id));
        match node {
            Node::Everything if scoring.scorer == Scorer::Bm25Std => sums.fill(1.0),
            Node::Everything => {
                sums.iter_mut()
                    .zip(entries)
                    .for_each(|(sum, entry)| *sum = scoring.of_word(1.0, 1.0, entry));
            }
            Node::Term(term) => {
                for (sum, entry) in sums.iter_mut().zip(entries) {
                    *sum = scoring.of_word(
                        scoring.rarities[*term],
                        self.frequency(*term, entry)?,
                        entry,
                    );
                }
            }
            _ => {}
        }
        let takes_highest = scoring.scorer == Scorer::DisMax && matches!(node, Node::Or(_));
        let adds = |(child, _): &(&Node, _)| !matches!(node, Node::Not(_)) && has_words(child);
        for child in node.children().iter().zip(&matches.children).filter(adds) {
            self.budget.spend(ids.len() as u64)?;
            let its_set = set & &*child.1.ids;
            let (its_ids, mut at) = (listed(&its_set), 0);
            for (id, added) in
                its_ids.iter().zip(self.sums(scoring, child, (&its_set, &its_ids))?)
            {
                at += ids[at..].iter().take_while(|earlier| *earlier != id).count();
                sums[at] = if takes_highest { added.max(sums[at]) } else { sums[at] + added };
            }
        }
        if let Node::Weighted(_, weight) = node {
            sums.iter_mut().for_each(|sum| *sum *= weight);
        }
        self.budget.release(ids.len() * BYTES);
        Ok(sums)
    }

    /// How often a record has the words of a term, each with the weight of its field.
    fn frequency(&self, term: usize, entry: &Entry) -> Result<f64> {
        let mut frequency = 0.0;
        for (field, numbers) in &self.terms[term].by_field {
            let cell = entry.cells.get(*field);
            let (count, steps) = match numbers[..] {
                [only] => (cell.iter().filter(|word| **word == only).count(), cell.len() / 4),
                _ => (
                    cell.iter().filter(|word| numbers.binary_search(word).is_ok()).count(),
                    cell.len() * steps_among(numbers) as usize,
                ),
            };
            self.budget.spend(CHECK_STEPS + steps as u64)?;
            frequency += count as f64 * self.view.index.definition.fields[*field].weight();
        }
        Ok(frequency)
    }

    /// The root of the squared distances between consecutive operands; at least 1.
    fn spread(&self, scoring: &Scoring, id: u32) -> Result<f64> {
        let has_words =
            |operand: &&Operand| operand.iter().any(|term| self.terms[*term].records.contains(id));
        let present: Vec<&Operand> = scoring.operands.iter().filter(has_words).collect();
        let (mut squares, mut places) = (0.0, [Vec::new(), Vec::new()]);
        for pair in present.windows(2) {
            let mut least = None;
            for field in self.view.index.entry(id).cells.iter() {
                if self.find_places(pair, field, &mut places)? {
                    let distance = closeness::distance(&places[0], &places[1]);
                    least = Some(least.map_or(distance, |least: u64| least.min(distance)));
                }
            }
            squares += (least.unwrap_or(1) as f64).powi(2);
        }
        self.release_places(&places);
        Ok(f64::sqrt(squares).floor().max(1.0))
    }
}
