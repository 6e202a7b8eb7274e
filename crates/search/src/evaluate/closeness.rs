//! Where in a text the words of a query stand: for phrases, SLOP and INORDER.

use roaring::RoaringBitmap;

use super::{CHECK_STEPS, Evaluation, ascending, steps_among};
use crate::error::Result;
use crate::index::GAP;
use crate::query::{Closeness, Node};

/// The distance between two texts of one field, as in Redis.
const GAP_WORDS: u64 = 100;

/// A list of places begins with room for so many.
const PLACES_MIN: usize = 4;

/// An operand as its terms. It stands wherever one of them does.
pub(super) type Operand = Vec<usize>;

/// The operands that have words.
pub(super) fn with_words(operands: &[Node]) -> Vec<Operand> {
    let terms = |operand: &Node| {
        let mut terms = Vec::new();
        operand.each_term(&mut |term| terms.push(term));
        terms
    };
    operands.iter().map(terms).filter(|terms| !terms.is_empty()).collect()
}

impl Evaluation<'_> {
    /// Those of some records that have the operands close enough to each other. A phrase has to be in one field.
    pub(super) fn close(
        &self,
        operands: &[Node],
        closeness: Closeness,
        ids: &RoaringBitmap,
    ) -> Result<RoaringBitmap> {
        let (operands, mut passed) = (with_words(operands), Vec::new());
        let mut places = vec![Vec::new(); operands.len()];
        // An optional operand, or an alternative, may have no word in a record.
        let lacking = |operand: &Operand| {
            operand.iter().fold(ids.clone(), |rest, term| rest - &self.terms[*term].records)
        };
        self.budget.keep(ids.serialized_size() * operands.len())?;
        let (lacking, mut present): (Vec<_>, Vec<&Operand>) =
            (operands.iter().map(lacking).collect(), Vec::new());
        self.view.index.fetch_cells(ids.iter());
        for id in ids {
            self.budget.spend(CHECK_STEPS + 10 * operands.len() as u64)?;
            present.clear();
            present.extend(
                operands
                    .iter()
                    .zip(&lacking)
                    .filter(|(_, ids)| !ids.contains(id))
                    .map(|(it, _)| it),
            );
            let mut is_close = present.len() < 2;
            let places = &mut places[..present.len()];
            if closeness.slop == Some(0) {
                for field in self.view.index.entry(id).cells.iter() {
                    is_close = is_close
                        || self.find_places(&present, field, places)?
                            && self.check(places, closeness)?;
                }
            } else if !is_close {
                self.find_places_in_all(&present, id, places)?;
                is_close = self.check(places, closeness)?;
            }
            passed.extend(is_close.then_some(id));
        }
        self.release_places(&places);
        Ok(ascending(passed))
    }

    /// Makes room for more places. Each operand of a query may stand at every word of a text.
    fn reserve_places(&self, places: &mut Vec<u64>, more: usize) -> Result<()> {
        let (needed, before) = (places.len() + more, places.capacity());
        if needed > before {
            let capacity = needed.max(2 * before).max(PLACES_MIN);
            self.budget.keep((capacity - before) * size_of::<u64>())?;
            places.reserve_exact(capacity - places.len());
        }
        Ok(())
    }

    /// Call it before the lists that [`Evaluation::find_places`] has filled are dropped.
    pub(super) fn release_places(&self, lists: &[Vec<u64>]) {
        self.budget.release(lists.iter().map(Vec::capacity).sum::<usize>() * size_of::<u64>());
    }

    fn check(&self, places: &[Vec<u64>], closeness: Closeness) -> Result<bool> {
        self.budget
            .spend((places.iter().map(Vec::len).sum::<usize>() * places.len()) as u64 * 8)?;
        Ok(are_close(places, closeness))
    }

    /// Finds the places of each operand in all texts of a record, which follow each other in the schema's order.
    fn find_places_in_all(
        &self,
        operands: &[&Operand],
        id: u32,
        places: &mut [Vec<u64>],
    ) -> Result<()> {
        let (index, mut start, mut found) = (self.view.index, 0, [Vec::new()]);
        places.iter_mut().for_each(Vec::clear);
        for field in index.definition.text_fields() {
            let cell = index.entry(id).cells.get(field);
            self.budget.spend(CHECK_STEPS * operands.len() as u64)?;
            for (operand, places) in operands.iter().zip(&mut *places) {
                self.find_places(&[operand], (field, cell), &mut found)?;
                self.reserve_places(places, found[0].len())?;
                places.extend(found[0].iter().map(|place| start + place));
            }
            start += cell.iter().map(width).sum::<u64>();
        }
        self.release_places(&found);
        Ok(())
    }

    /// Finds the places of each operand in one field. Returns whether all have some.
    pub(super) fn find_places(
        &self,
        operands: &[&Operand],
        (field, cell): (usize, &[u32]),
        places: &mut [Vec<u64>],
    ) -> Result<bool> {
        for (operand, places) in operands.iter().zip(places) {
            places.clear();
            let by_field = operand.iter().flat_map(|term| &self.terms[*term].by_field);
            for (_, numbers) in by_field.filter(|(of, _)| *of == field) {
                self.budget.spend(CHECK_STEPS + steps_among(numbers) * cell.len() as u64)?;
                let is_wanted = |word: &u32| match &numbers[..] {
                    [only] => word == only,
                    _ => numbers.binary_search(word).is_ok(),
                };
                let mut place = 0;
                for word in cell {
                    place += width(word);
                    if is_wanted(word) {
                        self.reserve_places(places, 1)?;
                        places.push(place);
                    }
                }
            }
            if places.is_empty() {
                return Ok(false);
            }
            places.sort_unstable();
            self.budget.spend(places.len() as u64 * 10)?;
        }
        Ok(true)
    }
}

fn width(word: &u32) -> u64 {
    if *word == GAP { GAP_WORDS } else { 1 }
}

/// Whether each operand has a place so that at most `slop` other words are between the first and the last.
fn are_close(places: &[Vec<u64>], Closeness { slop, is_in_order }: Closeness) -> bool {
    let span_max = slop.map_or(u64::MAX, |slop| u64::from(slop) + places.len() as u64 - 1);
    let from = |places: &Vec<u64>, first: u64| {
        places.get(places.partition_point(|place| *place < first)).copied()
    };
    let last_after = |first: u64| match is_in_order {
        true => places[1..].iter().try_fold(first, |before, places| from(places, before + 1)),
        false => places.iter().try_fold(first, |last, places| Some(last.max(from(places, first)?))),
    };
    let firsts = if is_in_order { &places[..1] } else { places };
    firsts
        .iter()
        .flatten()
        .any(|first| last_after(*first).is_some_and(|last| last - first <= span_max))
}

/// The least distance between a place of one operand and a place of another.
pub(super) fn distance(one: &[u64], other: &[u64]) -> u64 {
    let nearest = |place: &u64| {
        let after = other.partition_point(|it| it < place);
        other[after.saturating_sub(1)..].iter().take(2).map(|it| it.abs_diff(*place)).min()
    };
    one.iter().filter_map(nearest).min().unwrap_or(0)
}
