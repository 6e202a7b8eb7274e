//! What of a request a shard refuses while it lacks memory or disk.

use keyspace::Shortage;

use super::{Part, Request};

/// Which of a request's commands and transactions a [`Shortage`] refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeyondMemory {
    /// None of them.
    Nothing,
    /// Others read or free memory, and must run.
    Some,
    /// Every one.
    All(Shortage),
}

impl BeyondMemory {
    pub(crate) fn of(request: &Request, shortage: Shortage) -> BeyondMemory {
        let (mut allocating, mut others) = (0, 0);
        for part in request.parts() {
            let Part::Record { record, .. } = part else { continue };
            let mut allocates = false;
            record.each_command(&mut |_, args| {
                allocates |= keyspace::lookup(args)
                    .is_some_and(|command| shortage.refuses(command.spec.flags));
            });
            *(if allocates { &mut allocating } else { &mut others }) += 1;
        }
        match (allocating, others) {
            (0, _) => BeyondMemory::Nothing,
            (_, 0) => BeyondMemory::All(shortage),
            _ => BeyondMemory::Some,
        }
    }
}
