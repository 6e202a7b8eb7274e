//! Counts the names that a connection keeps between its commands: channels, patterns, watched keys, prefixes and its
//! own, and the keys on which it blocks (decision 0051). They last as long as their client wants, so a command that
//! adds too many is refused at once.

use std::sync::Arc;

use memory::{Account, Held, Memory, NoRoom};

use super::Session;
use crate::clients::{Buffer, name_bytes};

/// A client may always keep this much, so that ordinary ones are not refused for what another one keeps.
const FREE_BYTES: usize = 8 << 10;

/// What only a session counts of its names.
#[derive(Default)]
pub struct KeptNames {
    /// The memory of its watched keys, while it has any.
    pub watched_bytes: usize,
    /// The same of its prefixes, while it tracks.
    pub prefix_bytes: usize,
    /// They have changed, or may change with this turn's commands.
    may_change: bool,
    held: Option<Held>,
}

impl Session {
    /// Called before a command that may keep these arguments. Fails if the process has no memory for them.
    pub fn admit_names(&mut self, args: &[&[u8]], memory: &Arc<Memory>) -> Result<(), NoRoom> {
        self.admit_name_bytes(args.iter().map(|name| name_bytes(name)).sum(), memory)
    }

    /// The same for names that take so much memory. Unless the session keeps them, it is released after the turn.
    pub fn admit_name_bytes(&mut self, more: usize, memory: &Arc<Memory>) -> Result<(), NoRoom> {
        let queued = self.multi.as_ref().map_or(0, |multi| multi.name_bytes);
        let bytes = self.kept_bytes() + queued + more;
        self.names.may_change = true;
        if bytes > FREE_BYTES {
            self.names.held.get_or_insert_with(|| memory.charge(Account::Names, 0)).keep(bytes)?;
        }
        if let Some(multi) = &mut self.multi {
            multi.name_bytes += more;
        }
        Ok(())
    }

    /// Called after a turn: releases the memory of names that are gone, or were never kept.
    #[inline]
    pub fn count_names(&mut self) {
        if self.names.may_change {
            let bytes = self.kept_bytes() + self.multi.as_ref().map_or(0, |multi| multi.name_bytes);
            self.client.buffers.set(Buffer::Names, bytes);
            self.names.held.take_if(|_| bytes <= FREE_BYTES);
            self.names.held.iter_mut().for_each(|held| held.resize(bytes));
            // Any command may end a watch, a subscription or a transaction.
            self.names.may_change = bytes > self.client.names_len();
        }
    }

    fn kept_bytes(&self) -> usize {
        let subscribed = self.subscriptions.as_ref().map_or(0, |it| it.bytes());
        let watched = if self.watches.is_empty() { 0 } else { self.names.watched_bytes };
        let prefixes = if self.tracks.is_some() { self.names.prefix_bytes } else { 0 };
        subscribed + watched + prefixes + self.client.names_len()
    }
}
