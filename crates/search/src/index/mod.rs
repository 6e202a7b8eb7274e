//! One replica's index of one definition.
//!
//! Each record has a small number, which is used again after its removal. Each field has a column that leads from
//! values to sets of numbers, and each record has `cells` that lead back: to remove it, to score it, and to check the
//! order of its words.
//!
//! Leaves out: the records' texts. What a reply shows or sorts by is read from the [`Store`](crate::Store).

mod cells;
mod column;
mod dictionary;
mod growth;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use roaring::RoaringBitmap;

pub(crate) use self::cells::{Cells, GAP, numbers, points, sortable};
pub(crate) use self::column::Column;
pub(crate) use self::dictionary::Dictionary;
pub(crate) use self::growth::Growth;
use crate::document::Document;
use crate::error::INDEX_TOO_LARGE;
use crate::record::Record;
use crate::schema::Definition;
use crate::slots::SlotSet;
use crate::vector::{GraphChange, Vectors};
use crate::wire::{self, Bytes, wire_struct};

/// What a record takes beside its key and its cells: its [`Entry`], two allocations, and its place in the table.
const ENTRY_BYTES: usize = size_of::<Entry>() + 32;

/// The key of the last failure is shown up to this length. It outlasts its record, and is not counted.
const SHOWN_KEY_BYTES_MAX: usize = 4 << 10;

/// Lengths count in these parts of a word, so that their sum is exact whatever the order of the writes.
pub(crate) const LENGTH_UNITS: f64 = 1000.0;

/// See the module's documentation.
pub struct Index {
    pub(crate) definition: Arc<Definition>,
    entries: Vec<Entry>,
    unused: Vec<u32>,
    by_key: HashTable<u32>,
    hasher: RandomState,
    /// The records that queries find. The other entries have failed, or may pass the filter once a field has expired.
    pub(crate) live: RoaringBitmap,
    failed: RoaringBitmap,
    /// The text and the key of the last failure.
    last_failure: Option<(Bytes, Bytes)>,
    pub(crate) columns: Vec<Column>,
    expiries: BTreeSet<(u64, u32)>,
    /// At least the slots of all entries.
    slots: SlotSet,
    /// The sum of the entries' lengths.
    pub(crate) length: u128,
    entry_bytes: usize,
    /// The length of what all prefixes begin with.
    shared_key_bytes: usize,
    /// It did not fit into the memory, or stands in for one that did not. It fails every search.
    pub(crate) is_too_large: bool,
}

/// What an index knows of one record.
#[derive(Default)]
pub(crate) struct Entry {
    /// `None`: the entry is unused.
    key: Option<Box<[u8]>>,
    /// Eight bytes of the key after what all keys of the index begin with. They sort like the key.
    pub(crate) key_start: u64,
    pub(crate) cells: Cells,
    pub(crate) score: f64,
    /// Its words, each with its field's weight, in [`LENGTH_UNITS`].
    pub(crate) length: u64,
    /// The weighted count of its most frequent word.
    pub(crate) frequency_max: f32,
    slot: u16,
    expires_ms: u64,
}

impl Entry {
    pub(crate) fn key(&self) -> &[u8] {
        self.key.as_deref().unwrap_or_default()
    }
}

/// The size of an index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Statistics {
    /// The records that queries find.
    pub documents: u64,
    /// The records that are left out because of a value of the wrong type.
    pub failures: u64,
    /// Different words.
    pub words: u64,
    /// Its memory.
    pub bytes: u64,
    /// The part of that which vectors take.
    pub vector_bytes: u64,
    /// Vectors that are not in their graph yet, so that queries compare them one by one.
    pub unlinked_vectors: u64,
    /// The slots whose keys it does not have yet, which the caller knows.
    pub unscanned_slots: u64,
    pub(crate) last_failure: Option<(Bytes, Bytes)>,
}

wire_struct!(Statistics {
    documents,
    failures,
    words,
    bytes,
    vector_bytes,
    unlinked_vectors,
    unscanned_slots,
    last_failure
});

impl Statistics {
    /// Whether the index did not fit into the memory.
    pub fn is_too_large(&self) -> bool {
        self.last_failure.as_ref().is_some_and(|(text, _)| **text == *INDEX_TOO_LARGE.as_bytes())
    }
}

impl Index {
    /// An index without records.
    pub fn new(definition: Arc<Definition>) -> Index {
        let columns =
            definition.fields.iter().map(|it| Column::new(it, definition.language)).collect();
        let shared = |prefix: &Bytes| {
            prefix.iter().zip(&definition.prefixes[0][..]).take_while(|(a, b)| a == b).count()
        };
        Index {
            shared_key_bytes: definition.prefixes.iter().map(shared).min().unwrap_or(0),
            definition,
            entries: Vec::new(),
            unused: Vec::new(),
            by_key: HashTable::new(),
            hasher: RandomState::new(),
            live: RoaringBitmap::new(),
            failed: RoaringBitmap::new(),
            last_failure: None,
            columns,
            expiries: BTreeSet::new(),
            slots: SlotSet::default(),
            length: 0,
            entry_bytes: 0,
            is_too_large: false,
        }
    }

    /// An empty index in place of one that did not fit into the memory. It says so at every search.
    pub fn too_large(definition: Arc<Definition>) -> Index {
        Index { is_too_large: true, ..Index::new(definition) }
    }

    /// Whether it did not fit into the memory.
    pub fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// The memory that it keeps.
    pub fn bytes(&self) -> usize {
        self.entry_bytes + self.columns.iter().map(Column::bytes).sum::<usize>()
    }

    /// The same with the removed vectors, which only later steps of their graphs free.
    pub fn held_bytes(&self) -> usize {
        self.bytes() + self.all_vectors().map(|(_, it)| it.removed_bytes()).sum::<usize>()
    }

    /// Indexes a key's record in place of its earlier one; `None`: it has none. Unchanged fields cost little.
    ///
    /// `may_take` is asked, again and again during a large record, whether that may take so many bytes. If it refuses,
    /// the index is [too large](Index::is_too_large) from then on, and only good for being dropped.
    pub fn put(
        &mut self,
        (key, slot): (&[u8], u16),
        record: Option<&dyn Record>,
        may_take: &mut dyn FnMut(usize) -> bool,
    ) {
        if self.is_too_large {
            return;
        }
        let growth = &mut Growth::new(may_take);
        self.put_counted((key, slot), record, growth);
        self.is_too_large = growth.is_refused();
    }

    fn put_counted(
        &mut self,
        (key, slot): (&[u8], u16),
        record: Option<&dyn Record>,
        growth: &mut Growth<'_>,
    ) {
        let definition = self.definition.clone();
        let document =
            record.map_or(Ok(None), |record| Document::of(&definition, key, record, growth));
        let expires_ms = record.and_then(Record::expires_ms);
        let is_kept = !matches!(document, Ok(None)) || expires_ms.is_some();
        let known = self.id(key);
        let is_new = known.is_none() && is_kept && growth.take(key.len()).is_some();
        let Some(id) = known.or_else(|| is_new.then(|| self.add_entry(key, slot))) else {
            return;
        };
        set_member(&mut self.live, id, matches!(document, Ok(Some(_))));
        set_member(&mut self.failed, id, document.is_err());
        if let Err(failure) = &document {
            self.last_failure =
                Some((failure.as_bytes().into(), key[..key.len().min(SHOWN_KEY_BYTES_MAX)].into()));
        }
        self.set_document(id, document.ok().flatten(), growth);
        let before =
            std::mem::replace(&mut self.entries[id as usize].expires_ms, expires_ms.unwrap_or(0));
        if before != expires_ms.unwrap_or(0) {
            self.expiries.remove(&(before, id));
            self.expiries.extend(expires_ms.map(|expires_ms| (expires_ms, id)));
        }
        match is_kept {
            true => self.slots.insert(slot),
            false => self.remove_entry(id),
        }
    }

    fn add_entry(&mut self, key: &[u8], slot: u16) -> u32 {
        let id = self.unused.pop().unwrap_or_else(|| {
            self.entries.push(Entry::default());
            self.entries.len() as u32 - 1
        });
        let (rest, mut start) = (key.iter().skip(self.shared_key_bytes), [0; 8]);
        start.iter_mut().zip(rest).for_each(|(to, byte)| *to = *byte);
        let (Index { entries, hasher, by_key, .. }, key_start) =
            (&mut *self, u64::from_be_bytes(start));
        entries[id as usize] = Entry { key: Some(key.into()), key_start, slot, ..Entry::default() };
        let hash = |id: &u32| hasher.hash_one(entries[*id as usize].key());
        by_key.insert_unique(hash(&id), id, hash);
        self.entry_bytes += ENTRY_BYTES + key.len();
        id
    }

    fn remove_entry(&mut self, id: u32) {
        let entry = std::mem::take(&mut self.entries[id as usize]);
        let found = self.by_key.find_entry(self.hasher.hash_one(entry.key()), |known| *known == id);
        found.expect("every entry is in the table").remove();
        self.entry_bytes -= ENTRY_BYTES + entry.key().len();
        self.unused.push(id);
        if self.by_key.is_empty() {
            (self.entries, self.unused, self.by_key) = Default::default();
        }
    }

    fn set_document(&mut self, id: u32, document: Option<Document<'_>>, growth: &mut Growth<'_>) {
        let entry = &mut self.entries[id as usize];
        let before = std::mem::take(&mut entry.cells);
        self.length -= u128::from(entry.length);
        (entry.length, entry.frequency_max) = (0, 0.0);
        entry.score = document.as_ref().map_or(0.0, |document| document.score);
        let mut contents = document.into_iter().flat_map(|document| document.fields).peekable();
        let (mut old, mut cells) = (before.iter().peekable(), Vec::new());
        for (position, column) in self.columns.iter_mut().enumerate() {
            if growth.is_refused() {
                break;
            }
            let content = contents.next_if(|(of, _)| *of == position).map(|(_, content)| content);
            let old = old.next_if(|(of, _)| *of == position).map(|(_, cell)| cell);
            let field = &self.definition.fields[position];
            let Some(cell) = column.replace(id, (&self.definition, field), (old, content), growth)
            else {
                continue;
            };
            if field.weight() > 0.0 {
                let (words, most) = column.count_words(&cell);
                entry.length += (field.weight() * LENGTH_UNITS).round() as u64 * words;
                entry.frequency_max =
                    entry.frequency_max.max((field.weight() * most as f64) as f32);
            }
            Cells::append(&mut cells, position, &cell);
        }
        entry.cells = cells.into();
        self.length += u128::from(entry.length);
        self.entry_bytes = self.entry_bytes + entry.cells.bytes() - before.bytes();
    }

    /// The keys of these slots. The caller has to put each of them again before the next query.
    pub fn take_slots(&mut self, slots: &SlotSet) -> Vec<Box<[u8]>> {
        let within = self.entries.iter().filter(|entry| slots.contains(entry.slot));
        let keys = within.filter_map(|entry| entry.key.clone()).collect();
        self.slots.subtract(slots);
        keys
    }

    /// The entries outside of these slots.
    pub(crate) fn outside(&self, slots: &SlotSet) -> RoaringBitmap {
        if self.slots.is_subset(slots) {
            return RoaringBitmap::new();
        }
        let is_outside = |entry: &Entry| entry.key.is_some() && !slots.contains(entry.slot);
        (0..).zip(&self.entries).filter(|(_, entry)| is_outside(entry)).map(|(id, _)| id).collect()
    }

    /// The records that expire by this time, or have a field that does: when, and their keys.
    pub fn expiring(&self, by_ms: u64) -> impl DoubleEndedIterator<Item = (u64, &[u8])> {
        self.expiries.range(..=(by_ms, u32::MAX)).map(|(at_ms, id)| (*at_ms, self.entry(*id).key()))
    }

    pub(crate) fn id(&self, key: &[u8]) -> Option<u32> {
        self.by_key.find(self.hasher.hash_one(key), |id| self.entry(*id).key() == key).copied()
    }

    pub(crate) fn entry(&self, id: u32) -> &Entry {
        &self.entries[id as usize]
    }

    /// Reads the start of many records' cells at once, so that their cache misses overlap.
    pub(crate) fn fetch_cells(&self, ids: impl Iterator<Item = u32>) {
        std::hint::black_box(ids.filter_map(|id| self.entry(id).cells.iter().next()).count());
    }

    /// A bound for the numbers of its entries.
    pub(crate) fn capacity(&self) -> usize {
        self.entries.len()
    }

    /// Its size.
    pub fn statistics(&self) -> Statistics {
        let sum = |of: fn(&Column) -> usize| self.columns.iter().map(of).sum::<usize>() as u64;
        Statistics {
            documents: self.live.len(),
            failures: self.failed.len(),
            words: sum(Column::words),
            bytes: self.bytes() as u64,
            vector_bytes: sum(|column| column.vectors().map_or(0, Vectors::bytes)),
            unlinked_vectors: sum(|column| column.vectors().map_or(0, Vectors::unlinked)),
            unscanned_slots: 0,
            last_failure: match self.is_too_large {
                true => Some((INDEX_TOO_LARGE.as_bytes().into(), b"N/A"[..].into())),
                false => self.last_failure.clone().filter(|_| !self.failed.is_empty()),
            },
        }
    }
}

/// The graphs. One caller at a time plans a change and makes it. Records may be put in between.
impl Index {
    /// The next step towards graphs with exactly the index's vectors; `None`: they have them.
    pub fn plan_graph(&self) -> Option<(usize, GraphChange)> {
        self.all_vectors().find_map(|(position, vectors)| Some((position, vectors.plan()?)))
    }

    /// Makes that step.
    pub fn change_graph(&mut self, (position, change): (usize, GraphChange)) {
        self.columns[position].vectors_mut().expect("it was planned there").change(change);
    }

    /// The vectors in its graphs, and how many were linked or removed since the index was made.
    pub fn graph_progress(&self) -> (u64, u64) {
        let each = self.all_vectors().map(|(_, vectors)| vectors.progress());
        each.fold((0, 0), |sum, (linked, changes)| (sum.0 + linked, sum.1 + changes))
    }

    /// Its graphs, for [`Index::adopt_graphs`].
    pub fn save_graphs(&self) -> Vec<u8> {
        let name = |position: usize| self.definition.fields[position].name.clone();
        let saved =
            |(position, vectors): (usize, &Vectors)| Some((name(position), vectors.save()?));
        wire::encode(&self.all_vectors().filter_map(saved).collect::<Vec<_>>())
    }

    /// Takes the links between those of its vectors that saved graphs have, whichever index saved them and when. Call
    /// it before any step is planned. Returns how many vectors it has linked.
    pub fn adopt_graphs(&mut self, bytes: &[u8]) -> u64 {
        let graphs: Vec<(Bytes, _)> = wire::decode(bytes).unwrap_or_default();
        let adopt = |(name, saved): (Bytes, _)| {
            let (position, _) = self.definition.field(&name)?;
            Some(self.columns[position].vectors_mut()?.adopt(saved))
        };
        graphs.into_iter().filter_map(adopt).sum()
    }

    fn all_vectors(&self) -> impl Iterator<Item = (usize, &Vectors)> {
        self.columns.iter().enumerate().filter_map(|(position, it)| Some((position, it.vectors()?)))
    }
}

fn set_member(set: &mut RoaringBitmap, id: u32, is_member: bool) {
    match is_member {
        true => set.insert(id),
        false => set.remove(id),
    };
}
