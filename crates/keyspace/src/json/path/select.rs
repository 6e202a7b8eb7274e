//! Finds the values that a path selects, in the order of the document. A value can be found more than once.
//!
//! Recurses once for each part of the path and for each level of the document, both of which are limited.

use super::{Location, Selector, Step};
use crate::json::document_budget::{DocumentBudget, FOUND_MAX, LimitExceeded};
use crate::json::node::Node;

/// What is charged for a value or a location in a list of them, and for a step of a location besides its name.
const FOUND_BYTES: usize = 8;
const STEP_BYTES: usize = 24;

/// The locations of values.
#[derive(Default)]
pub(in crate::json) struct Locations {
    /// Those of all locations.
    steps: Vec<Step<Box<[u8]>>>,
    /// Where in `steps` each location ends.
    ends: Vec<usize>,
}

impl Locations {
    /// How many there are.
    pub(in crate::json) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there is none.
    pub(in crate::json) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Whether the only one is that of the root.
    pub(in crate::json) fn are_root(&self) -> bool {
        self.ends == [0]
    }

    /// How many of them equal an earlier one.
    pub(in crate::json) fn repeats(&self) -> usize {
        let mut distinct: Vec<Location<'_>> = self.iter().collect();
        distinct.sort_unstable();
        distinct.dedup();
        self.len() - distinct.len()
    }

    /// All, in the order in which they were found.
    pub(in crate::json) fn iter(&self) -> impl Iterator<Item = Location<'_>> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.steps[start..*end])
    }
}

/// The selected values.
pub(super) fn values<'d>(
    root: &'d Node,
    selectors: &[Selector],
    effort: &DocumentBudget<'_>,
) -> Result<Vec<&'d Node>, LimitExceeded> {
    let mut found = Vec::new();
    Search { root, effort, steps: Vec::new() }.walk(root, selectors, &mut |node, _| {
        effort.spend_bytes(FOUND_BYTES)?;
        // Most commands reply to each.
        effort.spend_elements(1)?;
        found.push(node);
        if found.len() > FOUND_MAX { Err(LimitExceeded::Values) } else { Ok(()) }
    })?;
    Ok(found)
}

/// The locations of those selected values that are wanted.
pub(super) fn locations(
    root: &Node,
    selectors: &[Selector],
    effort: &DocumentBudget<'_>,
    is_wanted: fn(&Node) -> bool,
) -> Result<Locations, LimitExceeded> {
    let mut found = Locations::default();
    Search { root, effort, steps: Vec::new() }.walk(root, selectors, &mut |node, steps| {
        if !is_wanted(node) {
            return Ok(());
        }
        let bytes = steps.iter().map(|step| match step {
            Step::Name(name) => STEP_BYTES + name.len(),
            Step::Index(_) => STEP_BYTES,
        });
        effort.spend_bytes(FOUND_BYTES + bytes.sum::<usize>())?;
        effort.spend_elements(steps.len())?;
        found.steps.extend(steps.iter().map(|step| match *step {
            Step::Name(name) => Step::Name(name.into()),
            Step::Index(index) => Step::Index(index),
        }));
        found.ends.push(found.steps.len());
        let is_too_much = found.steps.len() > FOUND_MAX || found.ends.len() > FOUND_MAX;
        if is_too_much { Err(LimitExceeded::Values) } else { Ok(()) }
    })?;
    Ok(found)
}

/// Gets each found value and its location.
type Found<'f, 'd> = &'f mut dyn FnMut(&'d Node, &[Step<&'d [u8]>]) -> Result<(), LimitExceeded>;

/// A search in one document.
pub(super) struct Search<'d, 'e> {
    pub(super) root: &'d Node,
    pub(super) effort: &'e DocumentBudget<'e>,
    /// The location of the value that is being visited.
    steps: Vec<Step<&'d [u8]>>,
}

impl<'d> Search<'d, '_> {
    /// Calls `found` for everything that `selectors` select in a value.
    pub(super) fn walk(
        &mut self,
        node: &'d Node,
        selectors: &[Selector],
        found: Found<'_, 'd>,
    ) -> Result<(), LimitExceeded> {
        self.effort.visit(1)?;
        let Some((selector, rest)) = selectors.split_first() else {
            return found(node, &self.steps);
        };
        match (selector, node) {
            (Selector::Names(names), Node::Object(fields)) => {
                for name in names {
                    self.effort.look_up(name.as_bytes())?;
                    if let Some(field) = fields.get(name.as_bytes()) {
                        self.enter(Step::Name(&field.name), &field.value, rest, found)?;
                    }
                }
                Ok(())
            }
            (Selector::Indexes(indexes), Node::Array(items)) => {
                self.effort.spend_work(indexes.len())?;
                for index in indexes {
                    let index = from_end(*index, items.len());
                    if let Some(item) = items.get(index) {
                        self.enter(Step::Index(index), item, rest, found)?;
                    }
                }
                Ok(())
            }
            (Selector::Slice { start, end, step }, Node::Array(items)) => {
                let start = from_end(*start, items.len());
                let end = end.map_or(items.len(), |end| from_end(end, items.len()));
                for index in (start..end.min(items.len())).step_by(*step) {
                    let item = items.get(index).expect("it is below the length");
                    self.enter(Step::Index(index), item, rest, found)?;
                }
                Ok(())
            }
            (Selector::Every, _) => {
                self.each_child(node, &mut |search, child| search.walk(child, rest, found))
            }
            (Selector::Descendants, _) => {
                self.walk(node, rest, found)?;
                self.each_child(node, &mut |search, child| search.walk(child, selectors, found))
            }
            (Selector::Filter(condition), Node::Array(_) | Node::Object(_)) => {
                self.each_child(node, &mut |search, child| match search.holds(condition, child)? {
                    true => search.walk(child, rest, found),
                    false => Ok(()),
                })
            }
            (Selector::Filter(condition), _) if self.holds(condition, node)? => {
                self.walk(node, rest, found)
            }
            _ => Ok(()),
        }
    }

    /// Continues in a value inside of the current one.
    fn enter(
        &mut self,
        step: Step<&'d [u8]>,
        node: &'d Node,
        selectors: &[Selector],
        found: Found<'_, 'd>,
    ) -> Result<(), LimitExceeded> {
        self.steps.push(step);
        self.walk(node, selectors, found)?;
        self.steps.pop();
        Ok(())
    }

    /// Visits everything directly inside of a value.
    fn each_child(
        &mut self,
        node: &'d Node,
        visit: &mut dyn FnMut(&mut Self, &'d Node) -> Result<(), LimitExceeded>,
    ) -> Result<(), LimitExceeded> {
        let mut visit_at = |step, child| {
            self.steps.push(step);
            visit(self, child)?;
            self.steps.pop();
            Ok(())
        };
        match node {
            Node::Array(items) => items
                .iter()
                .enumerate()
                .try_for_each(|(index, item)| visit_at(Step::Index(index), item)),
            Node::Object(fields) => {
                fields.iter().try_for_each(|field| visit_at(Step::Name(&field.name), &field.value))
            }
            _ => Ok(()),
        }
    }
}

/// An index that counts from the end if it is negative. One before the start is the start.
fn from_end(index: i64, length: usize) -> usize {
    match usize::try_from(index) {
        Ok(index) => index,
        Err(_) => {
            let back = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
            length.saturating_sub(back)
        }
    }
}
