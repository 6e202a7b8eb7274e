//! Admits the requests that other nodes forward.
//!
//! Invariant: nothing that a peer sends reaches the log before it passed the same checks as a client's commands: known
//! command, arity, and slots that this shard owns. A malformed entry would stop every replica.

use std::sync::Arc;

use keyspace::command::Flags;
use keyspace::entry::{EntryWriter, Record};
use keyspace::{DATABASES_MAX, Run};
use proto::forward::ExecuteRequest;

use crate::request::{BeyondMemory, Request, Segment, Ticket, decode_request};
use crate::shard::Shard;
use crate::slots::{SlotGate, SlotState};
use crate::watch::WatchFlag;

impl Shard {
    /// Decodes and checks another node's request. `ticket` is for one that may block, and `watch` is this node's flag
    /// of a watched EXEC. Fails with what is malformed.
    pub fn admit(
        &self,
        message: ExecuteRequest,
        ticket: Option<Arc<Ticket>>,
        watch: Option<Arc<WatchFlag>>,
    ) -> Result<Box<Segment>, &'static str> {
        let use_of_writes = if ticket.is_some() { RecordUse::Block } else { RecordUse::Write };
        let mut segment = decode_request(message, (ticket, watch))?;
        let (request, gate) = (&mut segment.request, self.gate());
        let admission = gate.admission();
        let mut state =
            if request.needs_all_slots { gate.state_of_all(None) } else { SlotState::Served };
        check_records(&request.writes, use_of_writes, gate, &mut state)?;
        check_records(&request.reads, RecordUse::Read, gate, &mut state)?;
        if state == SlotState::Served {
            request.admission = admission;
        }
        Ok(segment)
    }

    /// How much of a request adds data while this shard refuses that. The sender checked only its own shard's memory.
    pub fn beyond_memory(&self, request: &Request) -> BeyondMemory {
        self.shortage().map_or(BeyondMemory::Nothing, |it| BeyondMemory::of(request, it))
    }
}

/// The purpose of records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordUse {
    Write,
    Read,
    /// To run through the log, even if they only read.
    Block,
}

/// Checks records, and lowers `state` to that of their slots.
fn check_records(
    records: &EntryWriter,
    wanted: RecordUse,
    gate: &SlotGate,
    state: &mut SlotState,
) -> Result<(), &'static str> {
    let mut reader = records.reader();
    while let Ok(Some(record)) = reader.next_record() {
        match record {
            Record::Command { db, args } => {
                check_database(db)?;
                check(&args, wanted, gate, state)?;
            }
            Record::Transaction { .. } if wanted == RecordUse::Block => {
                return Err("a blocking request with a transaction");
            }
            Record::Transaction { commands, .. } => {
                for (db, args) in &commands {
                    check_database(*db)?;
                    // A transaction that writes may also read.
                    check(args, wanted, gate, state)
                        .or_else(|_| check(args, RecordUse::Read, gate, state))?;
                }
            }
            Record::Waiter { .. } | Record::Ready { .. } | Record::Effects { .. } => {
                unreachable!("decoding has refused it");
            }
        }
    }
    Ok(())
}

/// Every replica would stop at an entry for a database that it has no room for.
fn check_database(db: u8) -> Result<(), &'static str> {
    if db < DATABASES_MAX { Ok(()) } else { Err("a database that this version does not have") }
}

fn check(
    args: &[&[u8]],
    wanted: RecordUse,
    gate: &SlotGate,
    state: &mut SlotState,
) -> Result<(), &'static str> {
    let command = keyspace::lookup(args).ok_or("unknown command")?;
    let fits = match command.run.attempt() {
        Run::Write(_) => wanted != RecordUse::Read,
        Run::Read(_) => wanted != RecordUse::Write,
        Run::Draft(_) => wanted == RecordUse::Write,
        Run::Container(_) | Run::Block(_) => false,
    };
    if !fits || !command.spec.accepts(args.len()) {
        return Err("a command in a record of the wrong kind");
    }
    match gate.check(command, args, None, state) {
        // Malformed key arguments name no key, and the answer will be an error.
        Err(_) if !command.spec.flags.has(Flags::NAMES_SLOTS) => Ok(()),
        found => found,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slots::Slots;

    fn check_line(line: &str, wanted: RecordUse) -> Result<(), &'static str> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        check(&args, wanted, Slots::standalone().gate(), &mut SlotState::Served)
    }

    #[test]
    fn commands_without_keys_or_with_malformed_keys_are_accepted() {
        for line in ["eval return 0", "fcall f 0", "zunionstore to 0 a"] {
            assert_eq!(check_line(line, RecordUse::Write), Ok(()), "{line}");
        }
        for line in ["zunion 0 a", "sintercard x a", "xread streams a b 0"] {
            assert_eq!(check_line(line, RecordUse::Read), Ok(()), "{line}");
        }
        assert!(
            check_line("ringfort.count x", RecordUse::Read).is_err(),
            "no node encodes slots like this"
        );
    }
}
