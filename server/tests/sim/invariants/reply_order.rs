//! Reply *i* of a connection answers its command *i*.

use crate::history::{History, Outcome};

/// Checks pipelines of INCR: each reply is higher than the one before.
pub(super) fn check(history: &History) -> Result<(), String> {
    for operation in &history.operations {
        let before =
            operation.previous.and_then(|before| history.operations[before].outcome.as_ref());
        if let (Some(Outcome::Done(before)), Some(Outcome::Done(after))) =
            (before, &operation.outcome)
            && before >= after
        {
            let key = &operation.key;
            return Err(format!("reply order: {key} was counted to {before:?}, then to {after:?}"));
        }
    }
    Ok(())
}
