//! Leads from the values of one field to the records that have them.

use std::collections::{BTreeSet, btree_set};

use roaring::RoaringBitmap;

use super::cells::{self, GAP};
use super::dictionary::Dictionary;
use super::{Growth, set_member};
use crate::document::{Content, tags};
use crate::schema::{Definition, Field, FieldKind};
use crate::text::{self, Language};
use crate::vector::Vectors;

/// A number in a B-tree whose nodes are two thirds full.
const NUMBER_BYTES: usize = 20;

/// A word of a cell while its record is indexed: in the growing cell, in a sorted copy, and among all cells.
const CELL_WORD_BYTES: usize = 5 * size_of::<u32>();

/// A whole text may be one word, which is copied without its escapes, in lower case, and into the dictionary.
const WORD_COPIES: usize = 4;

/// See the module's documentation.
pub(crate) struct Column {
    values: Values,
    /// The records that have the field, if it has INDEXMISSING.
    pub(crate) present: RoaringBitmap,
}

enum Values {
    Words(Dictionary),
    Tags(Dictionary),
    /// The numbers, or the latitudes of the places, in a form that sorts like them, each with its record.
    Ordered(BTreeSet<([u32; 2], u32)>),
    Vectors(Box<Vectors>),
}

impl Column {
    pub(super) fn new(field: &Field, language: Language) -> Column {
        let values = match &field.kind {
            FieldKind::Text { is_stemmed, .. } => {
                Values::Words(Dictionary::new(is_stemmed.then_some(language)))
            }
            FieldKind::Tag { .. } => Values::Tags(Dictionary::new(None)),
            FieldKind::Numeric | FieldKind::Geo => Values::Ordered(BTreeSet::new()),
            FieldKind::Vector(field) => Values::Vectors(Box::new(Vectors::new(*field))),
        };
        Column { values, present: RoaringBitmap::new() }
    }

    /// Replaces what a record has in this field. Returns its new cell. It stops halfway if `growth` refuses.
    pub(super) fn replace(
        &mut self,
        id: u32,
        (definition, field): (&Definition, &Field),
        (old, content): (Option<&[u32]>, Option<Content<'_>>),
        growth: &mut Growth<'_>,
    ) -> Option<Vec<u32>> {
        if (old.is_none() && content.is_none()) || !field.is_indexed {
            return None;
        } else if field.indexes_missing {
            set_member(&mut self.present, id, content.is_some());
        }
        let (old, is_present, mut cell) = (old.unwrap_or_default(), content.is_some(), Vec::new());
        if let Some(Content::Texts(texts) | Content::Tags(texts)) = &content {
            growth.borrow(WORD_COPIES * texts.iter().map(|text| text.len()).max().unwrap_or(0))?;
        }
        let mut intern = |dictionary: &mut Dictionary, word: &[u8]| {
            let (number, bytes) = dictionary.intern(word);
            growth.take(bytes + CELL_WORD_BYTES).map(|()| number)
        };
        match (&mut self.values, content) {
            (Values::Words(words), Some(Content::Texts(texts))) => {
                for text in texts {
                    cell.extend((!cell.is_empty()).then_some(GAP));
                    for word in text::words(&text).filter(|word| !definition.is_stop_word(word)) {
                        cell.push(intern(words, &word)?);
                    }
                    if text.is_empty() && field.indexes_empty {
                        cell.push(intern(words, b"")?);
                    }
                }
            }
            (Values::Tags(known), Some(Content::Tags(values))) => {
                for tag in values.iter().flat_map(|value| tags(field, value)) {
                    cell.push(intern(known, &tag)?);
                }
            }
            (_, Some(Content::Numbers(numbers))) => {
                growth.take(numbers.len() * (NUMBER_BYTES + 2 * CELL_WORD_BYTES))?;
                cell = cells::of_numbers(numbers.into_iter());
            }
            (_, Some(Content::Points(points))) => {
                growth.take(points.len() * (NUMBER_BYTES + 4 * CELL_WORD_BYTES))?;
                cell = cells::of_numbers(points.iter().flat_map(|it| [it.longitude, it.latitude]));
            }
            (Values::Vectors(vectors), Some(Content::Vectors(blobs))) => {
                cell = vectors.replace((id, old), &blobs, growth)?;
            }
            (Values::Vectors(vectors), _) => drop(vectors.replace((id, old), &[], growth)?),
            _ => {}
        }
        match &mut self.values {
            _ if cell == old => {}
            Values::Words(dictionary) | Values::Tags(dictionary) => {
                dictionary.replace(id, (old, &cell), growth)?;
            }
            Values::Ordered(ordered) => {
                // A place is a longitude and a latitude.
                let step = if matches!(field.kind, FieldKind::Geo) { 2 } else { 1 };
                let keys = |cell| cells::numbers(cell).skip(step - 1).step_by(step).map(sortable);
                keys(old).for_each(|key| _ = ordered.remove(&(key, id)));
                ordered.extend(keys(&cell).map(|key| (key, id)));
            }
            Values::Vectors(_) => {}
        }
        is_present.then_some(cell)
    }

    /// How many words a text's cell has, and how often its most frequent one.
    pub(super) fn count_words(&self, cell: &[u32]) -> (u64, usize) {
        let mut words: Vec<u32> = cell.iter().copied().filter(|word| *word != GAP).collect();
        words.sort_unstable();
        (words.len() as u64, words.chunk_by(u32::eq).map(<[u32]>::len).max().unwrap_or(0))
    }

    pub(crate) fn dictionary(&self) -> Option<&Dictionary> {
        match &self.values {
            Values::Words(dictionary) | Values::Tags(dictionary) => Some(dictionary),
            _ => None,
        }
    }

    /// The records with a number, or a latitude, from `min` to `max`. One may come several times.
    pub(crate) fn between(&self, min: f64, max: f64) -> impl Iterator<Item = u32> {
        let found = match &self.values {
            Values::Ordered(ordered) if min <= max => {
                ordered.range((sortable(min), 0)..=(sortable(max), u32::MAX))
            }
            _ => btree_set::Range::default(),
        };
        found.map(|(_, id)| *id)
    }

    pub(crate) fn vectors(&self) -> Option<&Vectors> {
        if let Values::Vectors(vectors) = &self.values { Some(vectors) } else { None }
    }

    pub(super) fn vectors_mut(&mut self) -> Option<&mut Vectors> {
        if let Values::Vectors(vectors) = &mut self.values { Some(vectors) } else { None }
    }

    pub(super) fn words(&self) -> usize {
        if let Values::Words(words) = &self.values { words.len() } else { 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        match &self.values {
            Values::Words(dictionary) | Values::Tags(dictionary) => dictionary.bytes(),
            Values::Ordered(ordered) => ordered.len() * NUMBER_BYTES,
            Values::Vectors(vectors) => vectors.bytes(),
        }
    }
}

/// In two words, so that it takes twelve bytes with its record.
fn sortable(number: f64) -> [u32; 2] {
    let bits = cells::sortable(number);
    [(bits >> 32) as u32, bits as u32]
}
