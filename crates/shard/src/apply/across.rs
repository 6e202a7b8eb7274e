//! Applies the records of transactions across shards, which precede an entry's commands.

use bytes::Bytes;
use keyspace::Allowance;
use keyspace::entry::{Record, RecordReader};
use prost::Message;
use proto::transaction::{Effects, Records};
use raft::Unreadable;

use super::applying::Applying;
use crate::interpreter::calls;
use crate::unreadable::of_entry;

impl Applying<'_> {
    /// The locks that end with the entry are held until the participant is told of its end.
    pub(super) fn apply_across(&mut self, encoded: Bytes) -> Result<(), Unreadable> {
        let records =
            Records::decode(encoded).map_err(|bad| format!("records of transactions: {bad}"))?;
        self.machine.keyspace.advance(self.clock.now_ms);
        for record in records.records {
            if let Some(effects) = self.machine.across.apply(record)? {
                self.write_prepared(&effects)?;
            }
        }
        Ok(())
    }

    fn write_prepared(&mut self, effects: &Effects) -> Result<(), Unreadable> {
        let commands = match RecordReader::new(&effects.commands).next_record().map_err(of_entry)? {
            Some(Record::Effects { commands, .. }) => commands,
            Some(_) => return Err("a transaction has other records than effects".into()),
            None => return Ok(()),
        };
        let (calls, keyspace) = (calls(&commands, false)?, &self.machine.keyspace);
        self.commands += calls.len() as u64;
        let allowance = keyspace.replace_allowance(Allowance::UNLIMITED);
        keyspace.fix_write_time(Some(effects.now_ms));
        let ran = self.run(&calls, &mut |_| {});
        debug_assert!(ran, "slots are not frozen while a batch holds locks in them");
        if !ran {
            tracing::error!(
                "the writes of a transaction across shards were lost, since their slots have moved"
            );
        }
        keyspace.fix_write_time(None);
        keyspace.replace_allowance(allowance);
        Ok(())
    }
}
