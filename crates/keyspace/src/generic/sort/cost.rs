//! What the patterns of SORT spend from its budget. They multiply elements by patterns, and many elements may lead to
//! the same long value.

use std::collections::{BTreeSet, HashSet};

use super::{Options, Pattern, PatternValue, Source};
use crate::access::{Found, View};
use crate::budget::{BYTES_MAX, Budget, BudgetExceeded};
use crate::value::StringValue;

/// What an element of the result takes, whatever its value is.
const RESULT_ELEMENT_BYTES: usize = 32;

/// Steps to find a key.
const LOOKUP_STEPS: usize = 32;

/// The longest name or weight that is ordinary work for an element. Chosen by eye.
const ORDINARY_BYTES_MAX: usize = 128;

/// Bytes of a name that are copied and hashed, or of a weight that are parsed or compared, in the time of a step.
const BYTES_PER_STEP: usize = 2;

/// What a draft takes for the name of a key, besides its bytes.
const NAME_BYTES: usize = 64;

/// Tells values apart: it is equal exactly if the key and the field are. The address of the bytes alone would not do,
/// since a copy of a key shares them on some replicas and not on others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Place {
    key: *const u8,
    bytes: *const u8,
}

impl Place {
    /// The place of a key's string.
    pub(super) fn of_key(found: Found<'_>) -> Place {
        Place { key: std::ptr::from_ref(found.access()).cast(), bytes: std::ptr::null() }
    }

    /// The place of a field's value in this key, or without a key that of an element that is sorted.
    pub(super) fn of_part(key: Option<Found<'_>>, value: StringValue<'_>) -> Place {
        let bytes = match value {
            StringValue::Int(_) => std::ptr::null(),
            StringValue::Bytes(bytes) => bytes.as_ptr(),
        };
        Place { key: key.map_or(std::ptr::null(), |found| Place::of_key(found).key), bytes }
    }
}

/// Spends the elements of the result that the GET options after the first add.
pub(super) fn spend_results(
    budget: &Budget,
    elements: usize,
    patterns: usize,
) -> Result<(), BudgetExceeded> {
    let added = elements.saturating_mul(patterns.saturating_sub(1));
    budget.spend_bytes(added.saturating_mul(RESULT_ELEMENT_BYTES))?;
    budget.spend_work(added.saturating_mul(LOOKUP_STEPS) as u64)
}

/// Spends the values that are in the result more than once.
pub(super) fn spend_repeated_values(
    budget: &Budget,
    values: &[Option<PatternValue<'_>>],
) -> Result<(), BudgetExceeded> {
    let texts = values.iter().flatten().filter(|value| value.is_text());
    budget.spend_repeats(texts.map(|value| (value.place, value.string.len())))
}

/// Spends the lookup of a key and a field whose names have this many bytes together, if they are long.
pub(super) fn spend_name(budget: &Budget, bytes: usize) -> Result<(), BudgetExceeded> {
    budget.spend_work((bytes.saturating_sub(ORDINARY_BYTES_MAX) / BYTES_PER_STEP) as u64)
}

/// Spends the search for a field, unless it is no more work than the lookup of the key.
pub(super) fn spend_field(budget: &Budget, steps: u64) -> Result<(), BudgetExceeded> {
    budget.spend_work(steps.saturating_sub(2 * LOOKUP_STEPS as u64))
}

/// The long values that BY has found.
#[derive(Default)]
pub(super) struct LongWeights(HashSet<Place>);

impl LongWeights {
    /// Spends the work on a long weight that another element has, too.
    pub(super) fn spend(
        &mut self,
        budget: &Budget,
        weight: Option<PatternValue<'_>>,
    ) -> Result<(), BudgetExceeded> {
        match weight {
            Some(PatternValue { string, place })
                if string.len() > ORDINARY_BYTES_MAX && !self.0.insert(place) =>
            {
                budget.spend_work((string.len() / BYTES_PER_STEP) as u64)
            }
            _ => Ok(()),
        }
    }
}

/// The keys that a call's patterns name: for each pattern, what comes before and after the element.
pub(super) struct KeyPatterns<'a>(pub(super) BTreeSet<(&'a [u8], &'a [u8])>);

impl<'a> KeyPatterns<'a> {
    pub(super) fn of(options: &Options<'a>) -> KeyPatterns<'a> {
        let parts = |pattern: &Pattern<'a>| match pattern {
            Pattern::Key { before, after, .. } => Some((*before, *after)),
            Pattern::Element | Pattern::Constant => None,
        };
        KeyPatterns(options.by.iter().chain(&options.get).filter_map(parts).collect())
    }

    /// Fails if a draft cannot list these keys for all elements. It does so before the command runs, which must then
    /// fail as well: the keys are missing from the draft.
    pub(super) fn check_listing(
        &self,
        view: &View<'_>,
        source: &Source<'_>,
    ) -> Result<(), BudgetExceeded> {
        let Some(others) = self.0.len().checked_sub(1) else { return Ok(()) };
        let own: usize = self.0.iter().map(|(before, after)| before.len() + after.len()).sum();
        // One short name for each element is linear.
        let own = own.saturating_sub(ORDINARY_BYTES_MAX);
        let bytes = source.all().fold(0_usize, |sum, element| {
            sum.saturating_add(others.saturating_mul(NAME_BYTES + element.len()))
                .saturating_add(own)
        });
        if bytes > BYTES_MAX { view.budget().spend_bytes(bytes) } else { Ok(()) }
    }
}
