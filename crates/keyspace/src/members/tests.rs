//! `Members` against a vector in the same order, and the costs of large ones.

use std::cell::Cell;
use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::Index as AnyIndex;

use super::index::{Index, hash};
use super::*;

type Model = Vec<(Vec<u8>, Vec<u8>)>;

fn of(element: &Pair) -> (Vec<u8>, Vec<u8>) {
    (element.field().to_vec(), element.value().to_vec())
}

/// Its heap bytes, recomputed.
fn counted_bytes<T: Named>(members: &Members<T>) -> usize {
    members.elements.heap_bytes()
        + Index::heap_bytes(members.len())
        + members.iter().map(T::heap_bytes).sum::<usize>()
}

fn assert_same(members: &Members<Pair>, model: &Model) {
    assert_eq!((members.len(), members.is_empty()), (model.len(), model.is_empty()));
    assert!(members.iter().map(of).eq(model.iter().cloned()));
    assert!(members.iter().rev().map(of).eq(model.iter().rev().cloned()));
    for (position, (field, _)) in model.iter().enumerate() {
        assert_eq!(members.find(field), Some(position));
    }
    assert_eq!(members.heap_bytes(), counted_bytes(members));
}

fn scan_step(cursor: u64, count: usize) -> ScanStep {
    ScanStep { cursor, count, now_ms: 1 }
}

#[derive(Clone, Debug)]
enum Step {
    /// Adds an element or changes its value, in place or by replacing the element.
    Set(Vec<u8>, Vec<u8>, bool),
    Remove(AnyIndex),
    /// Adds this many numbered elements.
    Fill(usize),
    /// Removes this many from a position on.
    Drain(AnyIndex, usize),
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = |len| prop::collection::vec(any::<u8>(), 0..len);
    let index = any::<AnyIndex>;
    prop_oneof![
        8 => (bytes(3), bytes(4), any::<bool>())
            .prop_map(|(field, value, in_place)| Step::Set(field, value, in_place)),
        4 => index().prop_map(Step::Remove),
        1 => (0_usize..700).prop_map(Step::Fill),
        1 => (index(), 0_usize..900).prop_map(|(index, count)| Step::Drain(index, count)),
    ]
}

fn set(members: &mut Members<Pair>, model: &mut Model, field: &[u8], value: &[u8], edit: bool) {
    match model.iter().position(|(name, _)| name == field) {
        Some(position) => {
            assert_eq!(members.find(field), Some(position));
            if edit {
                members.edit(position, |pair| pair.set_value(value));
            } else {
                members.edit(position, |pair| *pair = Pair::new(field, value));
            }
            model[position].1 = value.to_vec();
        }
        None => {
            assert_eq!(members.find(field), None);
            assert_eq!(members.insert(Pair::new(field, value)), model.len());
            model.push((field.to_vec(), value.to_vec()));
        }
    }
}

fn run(step: Step, members: &mut Members<Pair>, model: &mut Model) {
    match step {
        Step::Set(field, value, edit) => set(members, model, &field, &value, edit),
        Step::Remove(_) if model.is_empty() => {}
        Step::Remove(index) => {
            let position = index.index(model.len());
            assert_eq!(of(&members.remove(position)), model.swap_remove(position));
        }
        Step::Fill(count) => {
            for n in 0..count {
                set(members, model, format!("number {n}").as_bytes(), b"", true);
            }
        }
        Step::Drain(index, count) => {
            let position = index.index(model.len() + 1);
            for _ in 0..count.min(model.len() - position) {
                assert_eq!(of(&members.remove(position)), model.swap_remove(position));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn members_behave_like_a_vector_without_duplicates(
        steps in prop::collection::vec(step(), 0..60),
    ) {
        let (mut members, mut model) = (Members::new(), Model::new());
        for step in steps {
            run(step, &mut members, &mut model);
        }
        assert_same(&members, &model);
        assert_same(&members.clone(), &model);
        while !model.is_empty() {
            assert_eq!(of(&members.remove(0)), model.swap_remove(0));
        }
        assert_same(&members, &model);
    }

    #[test]
    fn a_scan_visits_every_element_that_is_never_removed_and_none_twice(
        before in prop::collection::vec(any::<u16>(), 0..300),
        steps in prop::collection::vec((1_usize..40, prop::collection::vec(any::<(bool, u16)>(), 0..30)), 1..40),
    ) {
        let mut members = Members::new();
        let add = |members: &mut Members<Name>, number: u16| {
            if members.find(&number.to_le_bytes()).is_none() {
                members.insert(Name::new(&number.to_le_bytes()));
            }
        };
        before.into_iter().for_each(|number| add(&mut members, number));
        let mut stayed: BTreeSet<Vec<u8>> = members.iter().map(|e| e.name().to_vec()).collect();
        // The second scan takes larger steps; the third is in step with the first.
        let mut scans = [(0, 0, 1), (0, 0, 3), (0, 0, 1)];
        let mut seen = [const { BTreeSet::new() }; 3];
        for (count, changes) in steps.into_iter().cycle() {
            for ((cursor, rounds, factor), seen) in scans.iter_mut().zip(&mut seen) {
                if *rounds > 0 && *cursor == 0 {
                    continue;
                }
                *rounds += 1;
                let mut visited = 0;
                // Scans that are not in step are answered at different times.
                let now_ms = *rounds * 10 + *factor as u64;
                let step = ScanStep { cursor: *cursor, count: count * *factor, now_ms };
                *cursor = members.scan(step, |element| {
                    visited += 1;
                    let is_new = seen.insert(element.name().to_vec());
                    assert!(is_new || !stayed.contains(element.name()), "visited twice");
                });
                prop_assert!(visited <= count * *factor);
            }
            if scans.iter().all(|(cursor, ..)| *cursor == 0) {
                break;
            }
            for (insert, number) in changes {
                if insert {
                    add(&mut members, number);
                } else if !members.is_empty() {
                    let removed = members.remove(usize::from(number) % members.len());
                    stayed.remove(removed.name());
                }
            }
        }
        for seen in &seen {
            prop_assert!(stayed.is_subset(seen));
        }
    }

    #[test]
    fn a_pair_returns_its_field_and_value(
        field in prop::collection::vec(any::<u8>(), 0..300),
        values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..5), 1..5),
    ) {
        let mut pair = Pair::new(&field, &values[0]);
        for value in &values {
            pair.set_value(value);
            prop_assert_eq!(of(&pair), (field.clone(), value.clone()));
            prop_assert_eq!(&pair, &Pair::new(&field, value));
        }
    }
}

#[test]
fn a_pair_accepts_fields_of_any_length() {
    for len in [0, 1, 127, 128, 16_383, 16_384, 2_097_152] {
        let pair = Pair::new(&vec![b'f'; len], b"value");
        assert_eq!((pair.field().len(), pair.value()), (len, b"value".as_slice()));
    }
}

#[test]
fn a_scan_accepts_any_cursor() {
    let mut members = Members::new();
    for cursor in [0, 1, u64::MAX] {
        assert_eq!(members.scan(scan_step(cursor, 10), |_: &Name| panic!("it is empty")), 0);
    }
    members.insert(Name::new(b"a"));
    members.insert(Name::new(b"b"));
    for cursor in [0, 2, 3, 1 << 32, u64::MAX] {
        let mut seen = Vec::new();
        let next = members.scan(scan_step(cursor, 0), |name| seen.extend_from_slice(name.name()));
        assert_eq!((next as u32, seen.as_slice()), (1, b"b".as_slice()));
    }
    let mut seen = 0;
    assert_eq!(members.scan(scan_step(0, usize::MAX), |_| seen += 1), 0);
    assert_eq!(seen, 2);
}

/// An element that counts the calls of `name`.
#[derive(Clone)]
struct Counted([u8; 4]);

thread_local! {
    static NAMES_ASKED: Cell<usize> = const { Cell::new(0) };
}

impl Named for Counted {
    fn name(&self) -> &[u8] {
        NAMES_ASKED.set(NAMES_ASKED.get() + 1);
        &self.0
    }

    fn heap_bytes(&self) -> usize {
        0
    }
}

/// The calls of `name` while each element from `range` is found, or found and removed.
fn names_asked(members: &mut Members<Counted>, range: std::ops::Range<u32>, remove: bool) -> usize {
    NAMES_ASKED.set(0);
    for number in range {
        let position = members.find(&number.to_le_bytes()).expect("it was inserted");
        if remove {
            members.remove(position);
        }
    }
    NAMES_ASKED.get()
}

#[test]
fn lookups_and_removals_among_a_million_compare_few_names() {
    const LEN: u32 = 1_000_000;
    let mut members = Members::new();
    for number in 0..LEN {
        members.insert(Counted(number.to_le_bytes()));
    }
    // Each lookup compares one name, and another one if 32 bits collide: about once in 4,000
    // lookups. A removal also hashes two names.
    let asked = names_asked(&mut members, 0..LEN, false);
    assert!((1_000_000..1_001_000).contains(&asked), "{asked}");
    let asked = names_asked(&mut members, 0..1000, true);
    assert!((3_000..3_020).contains(&asked), "{asked}");

    assert!(members.index.page_bytes().all(|bytes| bytes <= 6 << 10));
    let (told, real) =
        (Index::heap_bytes(members.len()), members.index.page_bytes().sum::<usize>());
    assert!(told.abs_diff(real) < real / 2, "{told} for {real}");

    let asked = names_asked(&mut members, 1000..LEN - 100, true);
    assert!(asked < 3 * LEN as usize + 1_000, "{asked}");
    assert_eq!(members.len(), 100);
    let asked = names_asked(&mut members, LEN - 100..LEN, false);
    assert!(asked <= 102, "{asked}");
    let bytes =
        members.heap_bytes() - Index::heap_bytes(100) + members.index.page_bytes().sum::<usize>();
    assert!(bytes < 16 * 1024, "{bytes} bytes for a hundred elements");
}

#[test]
fn the_index_keeps_all_entries_while_it_grows_and_shrinks() {
    let mut index = Index::default();
    let hash = |position: usize| hash(&position.to_le_bytes());
    for position in 0..60_000 {
        index.insert(hash(position), position);
    }
    for position in 0..60_000 {
        assert_eq!(index.find(hash(position), |found| found == position), Some(position));
    }
    for position in 0..60_000 {
        index.remove(hash(position), position);
        if position % 1000 == 0 {
            for left in (position + 1..60_000).step_by(997) {
                assert_eq!(index.find(hash(left), |found| found == left), Some(left));
            }
        }
    }
    assert!(index.page_bytes().sum::<usize>() < 2048);
}
