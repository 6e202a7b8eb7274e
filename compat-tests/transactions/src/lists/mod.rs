//! Checks transactions that append to lists and read them for strict serializability, by the method of Elle (Kingsbury
//! and Alvaro, 2020).
//!
//! Each element is appended once, so a read names the transactions that came before it, and their order. The longest
//! read of a list gives the order of its appends. From that follows which transaction must precede which, and a serial
//! order exists if these dependencies have no cycle. The time is linear in the size of the history, apart from sorting.
//!
//! A transaction with an unknown outcome has happened if one of its elements was read, at any time after its start.
//! Otherwise it is left out.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use crate::graph::Graph;
use crate::{Element, Outcome, Span};

/// A list's number.
pub(crate) type Key = usize;

#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    pub(crate) span: Span,
    /// Without the reads whose replies are not known.
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// `length` is the list's length after it, if there was a reply.
    Append {
        key: Key,
        element: Element,
        length: Option<usize>,
    },
    Read {
        key: Key,
        elements: Vec<Element>,
    },
}

/// Why one transaction precedes another.
#[derive(Clone, Copy, Debug)]
enum Dependency {
    WriteWrite(Key),
    WriteRead(Key),
    ReadWrite(Key),
    RealTime,
}

/// What the reads show of a list.
#[derive(Default)]
struct List<'a> {
    /// The longest read.
    elements: &'a [Element],
    /// The transaction that appended each of them.
    writers: Vec<usize>,
    /// The transactions that read all of them.
    last_readers: Vec<usize>,
    /// The transactions with appends that no read shows.
    last_writers: Vec<usize>,
}

/// A history, and what is inferred from it. Transactions are named by their index.
struct Analysis<'a> {
    history: &'a [Transaction],
    lists: BTreeMap<Key, List<'a>>,
    /// Where each element that was read is in its list.
    positions: HashMap<Element, usize>,
    has_happened: Vec<bool>,
}

/// Describes the first anomaly, if there is one.
pub(crate) fn check(history: &[Transaction]) -> Result<(), String> {
    let has_happened = history.iter().map(|one| one.span.outcome == Outcome::Done).collect();
    let mut analysis =
        Analysis { history, lists: BTreeMap::new(), positions: HashMap::new(), has_happened };
    analysis.find_orders()?;
    analysis.find_writers()?;
    analysis.happened().try_for_each(|(_, transaction)| analysis.check_steps(transaction))?;
    analysis.find_last_steps()?;
    match analysis.dependencies().cycle() {
        Some(cycle) => Err(analysis.describe(&cycle)),
        None => Ok(()),
    }
}

impl<'a> Analysis<'a> {
    fn happened(&self) -> impl Iterator<Item = (usize, &'a Transaction)> {
        self.history.iter().enumerate().filter(|(index, _)| self.has_happened[*index])
    }

    /// Finds the longest read of each list, of which all others must be prefixes.
    fn find_orders(&mut self) -> Result<(), String> {
        for transaction in self.history {
            for step in &transaction.steps {
                let list = self.lists.entry(step.key()).or_default();
                let Step::Read { key, elements } = step else { continue };
                if elements.iter().zip(list.elements).any(|(one, other)| one != other) {
                    let other = list.elements;
                    return Err(format!(
                        "incompatible orders: list {key} was read as {other:?} and as {elements:?}"
                    ));
                }
                if elements.len() > list.elements.len() {
                    list.elements = elements;
                }
            }
        }
        Ok(())
    }

    /// Finds the transaction that appended each element that was read.
    fn find_writers(&mut self) -> Result<(), String> {
        let mut writers = HashMap::new();
        for (index, transaction) in self.history.iter().enumerate() {
            for step in &transaction.steps {
                if let Step::Append { key, element, .. } = step {
                    writers.insert((*key, *element), index);
                }
            }
        }
        for (key, list) in &mut self.lists {
            for (position, element) in list.elements.iter().enumerate() {
                let Some(&writer) = writers.get(&(*key, *element)) else {
                    return Err(format!("garbage: nobody appended {element} to list {key}"));
                };
                let transaction = &self.history[writer];
                if self.positions.insert(*element, position).is_some() {
                    return Err(format!(
                        "duplicate: list {key} has {element} twice: {transaction}"
                    ));
                }
                if transaction.span.outcome == Outcome::Failed {
                    return Err(format!("aborted read: list {key} has {element}: {transaction}"));
                }
                self.has_happened[writer] = true;
                list.writers.push(writer);
            }
        }
        Ok(())
    }

    /// Checks that each step finds its list as the transaction's previous step left it, and that the replies to
    /// appends are the right lengths.
    fn check_steps(&self, transaction: &Transaction) -> Result<(), String> {
        let mut lengths: BTreeMap<Key, usize> = BTreeMap::new();
        for step in &transaction.steps {
            let left = lengths.get(&step.key()).copied();
            let (before, after) = match step {
                Step::Read { elements, .. } => (elements.len(), elements.len()),
                Step::Append { key, element, length } => {
                    let before = match self.positions.get(element) {
                        Some(position) => *position,
                        // It is somewhere behind all that were read.
                        None => {
                            let told = length.map(|length| length.saturating_sub(1));
                            told.or(left).unwrap_or(0).max(self.lists[key].elements.len())
                        }
                    };
                    (before, length.unwrap_or(before + 1))
                }
            };
            let is_append = matches!(step, Step::Append { .. });
            if left.is_some_and(|left| left != before) || after != before + usize::from(is_append) {
                let (key, elements) = (step.key(), self.lists[&step.key()].elements);
                return Err(format!(
                    "lost or misplaced append: list {key} is {elements:?}, which does not fit {transaction}"
                ));
            }
            lengths.insert(step.key(), after);
        }
        Ok(())
    }

    /// Finds the reads and appends behind which no element was read. Such an append must not have ended before such a
    /// read began.
    fn find_last_steps(&mut self) -> Result<(), String> {
        for (index, transaction) in self.happened().collect::<Vec<_>>() {
            for step in &transaction.steps {
                let list = self.lists.get_mut(&step.key()).expect("every list has an order");
                match step {
                    Step::Read { elements, .. } if elements.len() == list.elements.len() => {
                        list.last_readers.push(index);
                    }
                    Step::Append { element, .. } if !self.positions.contains_key(element) => {
                        list.last_writers.push(index);
                    }
                    _ => {}
                }
            }
        }
        for (key, list) in &self.lists {
            let transaction = |index: &usize| &self.history[*index];
            let reader = list.last_readers.iter().map(transaction).max_by_key(|t| t.span.started);
            let writer = list.last_writers.iter().map(transaction).min_by_key(|t| t.span.latest());
            if let Some((reader, writer)) = reader.zip(writer)
                && writer.span.latest() < reader.span.started
            {
                return Err(format!(
                    "lost append: list {key}\n  {writer}\n  is not seen by {reader}"
                ));
            }
        }
        Ok(())
    }

    /// The first nodes are the transactions. The others stand for many edges each, which keeps the graph linear.
    fn dependencies(&self) -> Graph<Dependency> {
        let mut graph = Graph::new(self.history.len());
        for (&key, list) in &self.lists {
            for pair in list.writers.windows(2) {
                graph.add_edge(pair[0], pair[1], Dependency::WriteWrite(key));
            }
            // The appends that no read shows follow all other steps, in any order. If one of their transactions has
            // such a step itself, it is the first of them.
            let has_earlier_step = |index: &&usize| {
                list.writers.last() == Some(index) || list.last_readers.binary_search(index).is_ok()
            };
            let first = list.last_writers.iter().find(has_earlier_step).copied();
            let end = first.unwrap_or_else(|| graph.add_node());
            if let Some(&writer) = list.writers.last() {
                graph.add_edge(writer, end, Dependency::WriteWrite(key));
            }
            for &reader in &list.last_readers {
                graph.add_edge(reader, end, Dependency::ReadWrite(key));
            }
            for &writer in &list.last_writers {
                graph.add_edge(end, writer, Dependency::WriteWrite(key));
            }
        }
        for (index, transaction) in self.happened() {
            for step in &transaction.steps {
                let Step::Read { key, elements } = step else { continue };
                let (seen, unseen) = self.lists[key].writers.split_at(elements.len());
                if let Some(&writer) = seen.last() {
                    graph.add_edge(writer, index, Dependency::WriteRead(*key));
                }
                if let Some(&writer) = unseen.first() {
                    graph.add_edge(index, writer, Dependency::ReadWrite(*key));
                }
            }
        }
        self.add_real_time(&mut graph);
        graph
    }

    /// Adds a chain of the transactions' ends. Each transaction follows the last end before its start.
    fn add_real_time(&self, graph: &mut Graph<Dependency>) {
        let mut ends = Vec::new();
        for (index, transaction) in self.happened() {
            let end = graph.add_node();
            graph.add_edge(index, end, Dependency::RealTime);
            ends.push((transaction.span.latest(), end));
        }
        ends.sort_unstable();
        for pair in ends.windows(2) {
            graph.add_edge(pair[0].1, pair[1].1, Dependency::RealTime);
        }
        for (index, transaction) in self.happened() {
            let count = ends.partition_point(|(ended, _)| *ended < transaction.span.started);
            if let Some((_, end)) = ends[..count].last() {
                graph.add_edge(*end, index, Dependency::RealTime);
            }
        }
    }

    fn describe(&self, cycle: &[(usize, Dependency)]) -> String {
        let mut text =
            String::from("cycle: each of these precedes the next, and the last the first");
        for (node, dependency) in cycle {
            let Some(transaction) = self.history.get(*node) else { continue };
            let reason = match dependency {
                Dependency::WriteWrite(key) => format!("ww: the next appends to list {key} later"),
                Dependency::WriteRead(key) => {
                    format!("wr: the next reads its append to list {key}")
                }
                Dependency::ReadWrite(key) => {
                    format!("rw: it misses the next's append to list {key}")
                }
                Dependency::RealTime => "real time: it ends before the next starts".into(),
            };
            text += &format!("\n  {transaction}\n    {reason}");
        }
        text
    }
}

impl Step {
    fn key(&self) -> Key {
        match self {
            Step::Append { key, .. } | Step::Read { key, .. } => *key,
        }
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Span { started, ended, outcome } = self.span;
        write!(f, "{started} to {ended}, {outcome:?}:")?;
        self.steps.iter().try_for_each(|step| match step {
            Step::Append { key, element, length: None } => write!(f, " append {element} to {key};"),
            Step::Append { key, element, length: Some(length) } => {
                write!(f, " append {element} to {key}, length {length};")
            }
            Step::Read { key, elements } => {
                write!(f, " read {key}, length {}, last {:?};", elements.len(), elements.last())
            }
        })
    }
}
