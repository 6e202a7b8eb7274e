//! The steps of FT.AGGREGATE, which FT.HYBRID has too.
//!
//! Each shard runs the steps that look at one row at a time, and its share of the first one that looks at all: it keeps
//! only the rows that a sort can keep, or reduces its rows to partial groups. The coordinator runs the rest.

mod group;
mod parse;

use std::cmp::Ordering;
use std::collections::BTreeSet;

pub(crate) use self::group::{Group, Grouping, Groups};
use crate::budget::Budget;
use crate::error::{Result, shown};
use crate::expression::Expression;
use crate::value::{Row, Value};
use crate::wire::Bytes;

/// The rows that SORTBY keeps without MAX and LIMIT, as in Redis.
const SORTED_ROWS: usize = 10;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// The fields or paths of LOAD, each with its name in the row.
    pub(crate) loads: Vec<(Bytes, Bytes)>,
    pub(crate) loads_all: bool,
    pub(crate) steps: Vec<Step>,
    /// The values of the parameters that its expressions use.
    parameters: Vec<Option<Value>>,
}

#[derive(Debug)]
pub(crate) enum Step {
    Apply(Expression, Bytes),
    Filter(Expression),
    Group(Grouping),
    Arrange(Arrangement),
}

/// SORTBY and LIMIT. Those between two groupings are one step, wherever the second stands.
#[derive(Debug, Default)]
pub(crate) struct Arrangement {
    /// Properties, and whether each is descending.
    pub(crate) keys: Vec<(Bytes, bool)>,
    pub(crate) offset: usize,
    pub(crate) count: Option<usize>,
}

impl Arrangement {
    /// How many of the first rows it needs.
    pub(crate) fn end(&self) -> usize {
        self.offset.saturating_add(self.count.unwrap_or(SORTED_ROWS))
    }

    pub(crate) fn compare(&self, one: &Row, other: &Row) -> Ordering {
        let mut orders = self
            .keys
            .iter()
            .map(|(name, is_descending)| one.value(name).sorts(other.value(name), *is_descending));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl Step {
    fn properties(&self) -> Vec<&Bytes> {
        match self {
            Step::Apply(expression, _) | Step::Filter(expression) => expression.properties(),
            Step::Group(grouping) => grouping.properties().collect(),
            Step::Arrange(arrangement) => arrangement.keys.iter().map(|(name, _)| name).collect(),
        }
    }
}

impl Pipeline {
    /// The properties that its steps read from the records, in the order of their first use. Fails if a step after a
    /// grouping reads one that the groups do not have.
    pub(crate) fn inputs(&self) -> Result<Vec<&Bytes>> {
        let (mut inputs, mut known, mut is_grouped) = (Vec::new(), BTreeSet::new(), false);
        for step in &self.steps {
            for name in step.properties().into_iter().filter(|name| known.insert(*name)) {
                if is_grouped {
                    return Err(
                        format!("Property `{}` not loaded nor in pipeline", shown(name)).into()
                    );
                }
                inputs.push(name);
            }
            match step {
                Step::Apply(_, name) => drop(known.insert(name)),
                Step::Group(grouping) => (known, is_grouped) = (grouping.outputs().collect(), true),
                Step::Filter(_) | Step::Arrange(_) => {}
            }
        }
        Ok(inputs)
    }

    /// The first steps, which look at one row at a time, and the others.
    pub(crate) fn split(&self) -> (&[Step], &[Step]) {
        let is_for_one = |step: &&Step| matches!(step, Step::Apply(..) | Step::Filter(_));
        self.steps.split_at(self.steps.iter().take_while(is_for_one).count())
    }
}

/// Runs steps that look at one row. Returns whether the row stays.
pub(crate) fn run_on_row(steps: &[Step], row: &mut Row, budget: &Budget) -> Result<bool> {
    let (mut added_bytes, mut stays) = (0, true);
    for step in steps {
        match step {
            Step::Apply(expression, name) => {
                let value = expression.evaluate(row, budget)?;
                budget.keep(value.bytes())?;
                added_bytes += value.bytes();
                row.set(name, value);
            }
            Step::Filter(expression) if !expression.evaluate(row, budget)?.is_true() => {
                stays = false;
                break;
            }
            _ => {}
        }
    }
    // Whoever keeps the row charges it again.
    budget.release(added_bytes);
    Ok(stays)
}

/// Rows on their way through the steps.
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    /// How many there would be without the last SORTBY and LIMIT.
    pub(crate) total: u64,
}

impl Table {
    pub(crate) fn of(rows: Vec<Row>) -> Table {
        Table { total: rows.len() as u64, rows }
    }

    pub(crate) fn run(mut self, steps: &[Step], budget: &Budget) -> Result<Table> {
        for step in steps {
            match step {
                Step::Group(grouping) => {
                    let mut groups = Groups::new(grouping);
                    for (position, row) in (0u64..).zip(&self.rows) {
                        groups.add(row, &position.to_be_bytes(), budget)?;
                    }
                    self = Table::of(groups.into_rows(budget)?);
                }
                Step::Arrange(arrangement) => {
                    budget.spend(self.rows.len() as u64 * 300 * arrangement.keys.len() as u64)?;
                    self.rows.sort_by(|one, other| arrangement.compare(one, other));
                    self.rows.truncate(arrangement.end());
                    self.rows.drain(..arrangement.offset.min(self.rows.len()));
                }
                Step::Apply(..) | Step::Filter(_) => {
                    for mut row in std::mem::take(&mut self.rows) {
                        let before = row.bytes();
                        if run_on_row(std::slice::from_ref(step), &mut row, budget)? {
                            let added = row.bytes().saturating_sub(before);
                            budget.keep(added)?;
                            // The reply and its encoding have the text too, and larger elements.
                            budget.take_room(3 * added)?;
                            self.rows.push(row);
                        } else {
                            self.total -= 1;
                        }
                    }
                }
            }
        }
        Ok(self)
    }
}
