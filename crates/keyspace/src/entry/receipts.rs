//! An entry's table of receipts: the forwarded requests that it executes. The node that forwarded one finds its
//! outcome there if the leader fails before it answers.
//!
//! Layout of a receipt: the request's id (two numbers), a kind, and what [`Execution`] has for that kind. A
//! [`Witnessed`] may precede the kind, as a kind of its own.

use super::{BadEntry, RecordReader, put_bytes, put_number};
use crate::wire::NEWER;

const KIND_RECORDS: u8 = 1;
const KIND_WAITER: u8 = 2;
const KIND_SCRIPTS: u8 = 3;
const KIND_SCRIPTS_WITH_REPLIES: u8 = 4;
const KIND_WITNESSED: u8 = 5;

/// Identifies a forwarded request in the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// A random number from the start of the process that forwarded it.
    pub boot: u64,
    /// Its number within that process.
    pub number: u64,
}

/// The part of a receipt for a sender without this log: the followers keep the replies for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Witnessed<'a> {
    /// The sender has at most one request in each lane.
    pub lane: u32,
    /// The request without its writes, encoded.
    pub outline: &'a [u8],
}

/// A receipt as it is read.
pub type ReadReceipt<'a> = (RequestId, Option<Witnessed<'a>>, Execution<'a>);

/// How an entry executes a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Execution<'a> {
    /// Its writes are the entry's records from this index on.
    Records(usize),
    /// It is blocked, as the waiter with this number. The entry may serve it.
    Waiter(u64),
    /// It ran on a draft, whose effects the entry has.
    Scripts {
        /// No other request ran on that draft.
        is_alone: bool,
        /// `None`: they are too long for the log.
        replies: Option<ScriptReplies<'a>>,
    },
}

/// The replies of a request that ran on a draft. Replicas cannot compute them, since they do not run scripts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptReplies<'a> {
    /// The encoded replies.
    pub encoded: &'a [u8],
    /// Where each reply of its last transaction ends.
    pub ends: Vec<u32>,
}

/// Builds a table of receipts.
#[derive(Debug, Default)]
pub struct ReceiptWriter(Vec<u8>);

impl ReceiptWriter {
    /// Appends a receipt. Those of [`Execution::Records`] have to be in the order of their records.
    pub fn push(
        &mut self,
        id: RequestId,
        witnessed: Option<Witnessed<'_>>,
        execution: &Execution<'_>,
    ) {
        let table = &mut self.0;
        put_number(table, id.boot);
        put_number(table, id.number);
        if let Some(Witnessed { lane, outline }) = witnessed {
            table.push(KIND_WITNESSED);
            put_number(table, lane.into());
            put_bytes(table, outline);
        }
        match execution {
            Execution::Records(first) => {
                table.push(KIND_RECORDS);
                put_number(table, *first as u64);
            }
            Execution::Waiter(waiter) => {
                table.push(KIND_WAITER);
                put_number(table, *waiter);
            }
            Execution::Scripts { is_alone, replies: None } => {
                table.extend([KIND_SCRIPTS, u8::from(*is_alone)]);
            }
            Execution::Scripts { is_alone, replies: Some(ScriptReplies { encoded, ends }) } => {
                table.extend([KIND_SCRIPTS_WITH_REPLIES, u8::from(*is_alone)]);
                put_bytes(table, encoded);
                put_number(table, ends.len() as u64);
                ends.iter().for_each(|end| put_number(table, u64::from(*end)));
            }
        }
    }

    /// The encoded table.
    pub fn raw(&self) -> &[u8] {
        &self.0
    }
}

/// Reads receipts one by one.
#[derive(Debug)]
pub struct ReceiptReader<'a>(RecordReader<'a>);

impl<'a> ReceiptReader<'a> {
    pub(super) fn new(table: &'a [u8]) -> ReceiptReader<'a> {
        ReceiptReader(RecordReader { rest: table })
    }

    /// Whether no receipt is left.
    pub fn is_empty(&self) -> bool {
        self.0.rest.is_empty()
    }

    /// The next receipt; `None` at the end.
    pub fn next_receipt(&mut self) -> Result<Option<ReadReceipt<'a>>, BadEntry> {
        let table = &mut self.0;
        if table.rest.is_empty() {
            return Ok(None);
        }
        let id = RequestId { boot: table.number()?, number: table.number()? };
        let (mut kind, mut witnessed) = (table.byte()?, None);
        if kind == KIND_WITNESSED {
            witnessed = Some(Witnessed { lane: narrow(table.number()?)?, outline: table.bytes()? });
            kind = table.byte()?;
        }
        let execution = match kind {
            KIND_RECORDS => Execution::Records(narrow(table.number()?)?),
            KIND_WAITER => Execution::Waiter(table.number()?),
            KIND_SCRIPTS => Execution::Scripts { is_alone: table.byte()? == 1, replies: None },
            KIND_SCRIPTS_WITH_REPLIES => {
                let (is_alone, encoded) = (table.byte()? == 1, table.bytes()?);
                let ends = (0..table.count()?).map(|_| narrow(table.number()?));
                let ends = ends.collect::<Result<_, _>>()?;
                Execution::Scripts { is_alone, replies: Some(ScriptReplies { encoded, ends }) }
            }
            _ => return Err(BadEntry(NEWER)),
        };
        Ok(Some((id, witnessed, execution)))
    }
}

fn narrow<T: TryFrom<u64>>(number: u64) -> Result<T, BadEntry> {
    T::try_from(number).map_err(|_| BadEntry("a position out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Clock;
    use crate::entry::{EntryReader, EntryWriter, Origin, Record};

    #[test]
    fn a_fence_and_its_receipts_read_back_before_the_records() {
        let replies = ScriptReplies { encoded: b"*1\r\n:7\r\n", ends: vec![8] };
        let executions = [
            Execution::Waiter(300),
            Execution::Scripts { is_alone: false, replies: None },
            Execution::Scripts { is_alone: true, replies: Some(replies) },
            Execution::Records(0),
        ];
        let id = |number| RequestId { boot: u64::MAX, number };
        let witnessed =
            |number| (number % 2 == 0).then_some(Witnessed { lane: 300, outline: b"ops" });
        let (mut receipts, mut writer) = (ReceiptWriter::default(), EntryWriter::default());
        (0..).zip(&executions).for_each(|(number, execution)| {
            receipts.push(id(number), witnessed(number), execution)
        });
        writer.fence(9, &receipts);
        writer.command(0, &[b"incr", b"n"]);
        let payload = writer.finish(Origin { boot: 1, batch: 2 }, Clock { now_ms: 3, seed: 4 });

        let entry = EntryReader::new(&payload).unwrap();
        assert_eq!(entry.fence(), Some(9));
        let mut read = entry.receipts();
        for (number, execution) in (0..).zip(executions) {
            assert_eq!(read.next_receipt(), Ok(Some((id(number), witnessed(number), execution))));
        }
        assert_eq!(read.next_receipt(), Ok(None));
        assert!(matches!(entry.records().next_record(), Ok(Some(Record::Command { db: 0, .. }))));
    }

    #[test]
    fn a_table_that_is_cut_short_or_newer_is_refused() {
        assert!(
            ReceiptReader::new(&[1, 2, KIND_SCRIPTS_WITH_REPLIES, 0, 9]).next_receipt().is_err()
        );
        assert!(ReceiptReader::new(&[1, 2, 99]).next_receipt().unwrap_err().is_newer());
    }
}
