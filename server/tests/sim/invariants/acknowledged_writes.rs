//! No acknowledged write is lost, and none is applied twice.
//!
//! Linearizability implies this, but a violation here names the single element that is wrong.

use std::collections::BTreeMap;

use crate::history::{Command, History, Operation, Outcome};

/// Checks the lists and sets to which each element is added once, and from which none is removed.
pub(super) fn check(history: &History) -> Result<(), String> {
    for (key, operations) in history.keys() {
        if !operations.iter().any(|operation| operation.command == Command::Pop) {
            check_key(key, &operations)?;
        }
    }
    Ok(())
}

fn check_key(key: &str, operations: &[&Operation]) -> Result<(), String> {
    let last = operations.iter().rev().find_map(|operation| {
        match (&operation.command, &operation.outcome) {
            (Command::List | Command::Members, Some(Outcome::Done(elements))) => {
                Some((operation.started, elements))
            }
            _ => None,
        }
    });
    let Some((started, elements)) = last else { return Ok(()) };
    let mut times: BTreeMap<i64, u64> = BTreeMap::new();
    elements.iter().for_each(|element| *times.entry(*element).or_default() += 1);
    for operation in operations {
        let (Command::Push(element) | Command::Add(element)) = operation.command else { continue };
        let times = times.remove(&element).unwrap_or_default();
        let is_done =
            matches!(operation.outcome, Some(Outcome::Done(_))) && operation.ended < started;
        match operation.outcome {
            _ if times > 1 => return Err(format!("{key}: {element} was added {times} times")),
            Some(Outcome::NotExecuted) if times > 0 => {
                return Err(format!("{key}: {element} was reported as refused, but exists"));
            }
            _ if is_done && times == 0 => {
                return Err(format!("acknowledged writes: {key} has lost {element}"));
            }
            _ => {}
        }
    }
    match times.first_key_value() {
        Some((element, _)) => Err(format!("{key}: nobody added {element}")),
        None => Ok(()),
    }
}
