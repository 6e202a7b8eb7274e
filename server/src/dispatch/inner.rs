//! The gates of a command that another one runs (ONCE).

use keyspace::Args;

use super::{Action, Dispatch};
use crate::{acl, commands};

impl Dispatch {
    /// The gates of a command in another one's arguments: that it exists, and its user's permissions. The other gates
    /// concern both together.
    pub(super) fn admit_inner(&mut self, args: Args<'_>) -> Result<(), Action> {
        let is_hidden = |args: &Args<'_>| self.node.config.startup.renamed.hides(args[0]);
        let Some(row) = Some(args).filter(|args| !is_hidden(args)).and_then(commands::lookup)
        else {
            return Err(self.refuse(commands::unknown_inner_command(args)));
        };
        if !row.spec().accepts(args.len()) {
            return Err(self.refuse_row(row, commands::wrong_arity(row)));
        }
        if let Err(refusal) = acl::admit(&self.node, &mut self.session, row, args) {
            return Err(self.refuse_access(row, refusal));
        }
        Ok(())
    }
}
