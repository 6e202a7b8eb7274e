//! Clients see each key as if a single server that never fails carried out their operations one after the
//! other, each between its start and its end.

use todc_utils::{History as Checked, WGLChecker};

use crate::history::{History, KeyModel, actions};

/// Searches for such an order of each key's operations.
pub(super) fn check(history: &History) -> Result<(), String> {
    for (key, operations) in history.keys() {
        let actions = actions(&operations);
        if !actions.is_empty()
            && !WGLChecker::<KeyModel>::is_linearizable(Checked::from_actions(actions))
        {
            let mut text =
                format!("linearizability: there is no order for the operations on {key}");
            for operation in operations {
                let (started, ended) = (operation.started, operation.ended);
                let (command, outcome) = (&operation.command, &operation.outcome);
                text += &format!("\n  {started:>6} to {ended:>6}  {command:?}: {outcome:?}");
            }
            return Err(text);
        }
    }
    Ok(())
}
