//! Runs a request's commands in order and encodes their replies, whatever they run on: the keyspace while an entry is
//! applied, a draft of it for scripts, or the keyspace after a read barrier.
//!
//! Leaves out: blocking commands, and the records that only a leader creates (`apply`).

mod output;
mod planned;

use std::sync::Arc;

use keyspace::entry::{Record, RecordReader};
use keyspace::{Call, Command, Keyspace, Run};
use memory::Memory;
use metrics::{Meter, Timed, report};
use raft::Unreadable;
use resp::{ArgVec, Reply};
use smallvec::SmallVec;

use self::output::Output;
pub use self::planned::Planned;
use crate::request::{OpKind, Request, Response};
use crate::unreadable::of_entry;
use crate::watch::holds_in_entry;

/// Takes the reply of each call.
pub(crate) type OnReply<'f> = &'f mut dyn FnMut(Reply<'_>);

/// Data that can be read.
pub(crate) trait ReadStore {
    /// Why the request cannot go on.
    type Error: From<Unreadable>;

    /// Runs calls that only read, all at the same moment.
    fn read(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Self::Error>;
}

/// Data that can be changed, by records that live for `'a`.
pub(crate) trait Store<'a>: ReadStore {
    /// Whether scripts can run on it.
    const IS_DRAFT: bool;

    /// The records that write. Called once before each is read.
    fn writes(&mut self) -> &mut RecordReader<'a>;

    /// Runs calls atomically.
    fn write(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Self::Error>;

    /// The term of the entry.
    fn term(&self) -> u64;

    /// Whether one of these keys has expired, or was changed by an earlier record.
    fn has_changed(&self, keys: &[(u8, &[u8])]) -> bool;

    /// Runs a record that only a leader creates.
    fn run_leaders_record(&mut self, record: Record<'a>) -> Result<(), Self::Error>;

    /// Called after each record that writes, with the meter of its client.
    fn after_write(&mut self, meter: Option<&mut Meter>) -> Result<(), Self::Error>;
}

/// The client of a record, if it waits at this node.
pub(crate) struct Client<'c> {
    output: Output<'c>,
    meter: &'c mut Meter,
}

/// Runs a request. `data` is the keyspace that the store changes, unless it is a draft.
pub(crate) fn run<'a, S: Store<'a>>(
    store: &mut S,
    data: Option<&Keyspace>,
    (request, response): (&Request, &mut Response),
    (meter, memory): (&mut Meter, &Arc<Memory>),
) -> Result<(), S::Error> {
    let mut args = ArgVec::new();
    measured(response, meter, |response, meter| {
        let client =
            Client { output: Output::new(request.protocol, response, (data, memory)), meter };
        run_operations(store, request, client, |store, client| {
            match run_write(store, &mut args, Some(client))? {
                true => Ok(()),
                false => Err(too_few().into()),
            }
        })
    })
}

/// Runs a request without writes.
pub(crate) fn run_reads<S: ReadStore>(
    store: &mut S,
    (request, response): (&Request, &mut Response),
    (meter, memory): (&mut Meter, &Arc<Memory>),
) -> Result<(), S::Error> {
    measured(response, meter, |response, meter| {
        let output = Output::new(request.protocol, response, (None, memory));
        let client = Client {
            output: if request.room > 0 { output.without_limit() } else { output },
            meter,
        };
        let refuse = || Unreadable::from("a request with writes needs the log");
        run_operations(store, request, client, |_, _| Err(refuse().into()))
    })
}

/// Runs `work`, and moves what was measured meanwhile into the response as far as it belongs there.
#[inline]
pub(crate) fn measured<R>(
    response: &mut Response,
    meter: &mut Meter,
    work: impl FnOnce(&mut Response, &mut Meter) -> R,
) -> R {
    let result = match response.report.take() {
        None => work(response, meter),
        mut collected => {
            meter.pause();
            let result = report::collect(&mut collected, || {
                let result = work(response, meter);
                meter.pause();
                result
            });
            response.report = collected;
            result
        }
    };
    response.logged = meter.take_logged();
    result
}

#[inline]
fn run_operations<S: ReadStore>(
    store: &mut S,
    request: &Request,
    mut client: Client<'_>,
    mut write: impl FnMut(&mut S, &mut Client<'_>) -> Result<(), S::Error>,
) -> Result<(), S::Error> {
    let (mut reads, mut literals) = (request.reads.reader(), &request.literals[..]);
    for op in &request.ops {
        let before = client.output.response.out.len();
        let ran = match op.kind {
            OpKind::Write => (0..op.count).try_for_each(|_| write(store, &mut client)),
            OpKind::Read => {
                (0..op.count).try_for_each(|_| run_read(store, &mut reads, &mut client))
            }
            OpKind::Literal => {
                client.output.response.out.extend_from_slice(op.take_literal(&mut literals));
                Ok(())
            }
        };
        if op.silent {
            client.output.response.out.truncate(before);
        }
        ran?;
    }
    Ok(())
}

/// Runs the store's next record; returns whether there was one. `args` is a buffer for commands, which nearly all
/// records are: returning a [`Record`] takes longer than decoding it.
#[inline]
pub(crate) fn run_write<'a, S: Store<'a>>(
    store: &mut S,
    args: &mut ArgVec<'a>,
    mut client: Option<&mut Client<'_>>,
) -> Result<bool, S::Error> {
    let records = store.writes();
    if let Some(db) = records.next_command(args) {
        write_command(store, db, args, client.as_deref_mut())?;
    } else if let Some(record) = records.next_record().map_err(of_entry)? {
        write_record(store, record, client.as_deref_mut())?;
    } else {
        return Ok(false);
    }
    store.after_write(client.map(|client| &mut *client.meter)).map(|()| true)
}

#[inline]
fn write_command<'a, S: Store<'a>>(
    store: &mut S,
    db: u8,
    args: &ArgVec<'_>,
    client: Option<&mut Client<'_>>,
) -> Result<(), S::Error> {
    let calls = [Call { command: known_command(args, S::IS_DRAFT)?, args, db }];
    let Some(Client { output, meter }) = client else { return store.write(&calls, &mut |_| {}) };
    let mut timed = Timed::begin(meter, &calls);
    store.write(&calls, &mut |reply| {
        let bytes = output.put_write(&reply);
        timed.answered(&reply, bytes);
    })
}

/// Runs a record that was taken from the store's.
pub(crate) fn write_record<'a, S: Store<'a>>(
    store: &mut S,
    record: Record<'a>,
    client: Option<&mut Client<'_>>,
) -> Result<(), S::Error> {
    let (watch, commands) = match &record {
        Record::Command { db, args } => return write_command(store, *db, args, client),
        Record::Transaction { term, watched, commands } => ((*term, &watched[..]), commands),
        _ => return store.run_leaders_record(record),
    };
    if !holds_in_entry(watch, store.term(), |keys| store.has_changed(keys)) {
        if let Some(client) = client {
            client.output.abort_transaction();
        }
        return Ok(());
    }
    let calls = calls(commands, S::IS_DRAFT)?;
    let Some(Client { output, meter }) = client else { return store.write(&calls, &mut |_| {}) };
    output.begin_transaction(calls.len());
    let (mut timed, mut answered) = (Timed::begin(meter, &calls), calls.iter());
    store.write(&calls, &mut |reply| {
        let bytes = match answered.next().map(|call| call.command.run) {
            Some(Run::Read(_)) => output.put_read(&reply),
            _ => output.put_write(&reply),
        };
        timed.answered(&reply, bytes);
        output.end_reply();
    })
}

fn run_read<S: ReadStore>(
    store: &mut S,
    reads: &mut RecordReader<'_>,
    Client { output, meter }: &mut Client<'_>,
) -> Result<(), S::Error> {
    let record = reads.next_record().map_err(of_entry)?.ok_or_else(too_few)?;
    let before = output.response.out.len();
    let (one, several);
    let (calls, is_transaction): (&[Call<'_>], _) = match &record {
        Record::Command { db, args } => {
            one = [Call { command: known_command(args, false)?, args, db: *db }];
            (&one, false)
        }
        Record::Transaction { commands, .. } => {
            several = calls(commands, false)?;
            output.begin_transaction(several.len());
            (&several, true)
        }
        _ => return Err(Unreadable::from("a read holds waiters or the effects of scripts").into()),
    };
    if let Some(call) =
        calls.iter().find(|call| !matches!(call.command.run.attempt(), Run::Read(_)))
    {
        return Err(Unreadable::from(format!("'{}' is not a read", call.command.spec.name)).into());
    }
    let mut timed = Timed::begin(meter, calls);
    let read = store.read(calls, &mut |reply| {
        let bytes = output.put_read(&reply);
        timed.answered(&reply, bytes);
        if is_transaction {
            output.end_reply();
        }
    });
    if read.is_err() {
        timed.take_back();
        output.response.out.truncate(before);
    }
    read
}

/// The calls of a record's commands.
pub(crate) fn calls<'a>(
    commands: &'a [(u8, ArgVec<'_>)],
    on_draft: bool,
) -> Result<SmallVec<[Call<'a>; 4]>, Unreadable> {
    let call = |(db, args): &'a (u8, ArgVec<'_>)| {
        Ok(Call { command: known_command(args, on_draft)?, args, db: *db })
    };
    commands.iter().map(call).collect()
}

/// The row of a record's command.
#[inline]
pub(crate) fn known_command(
    args: &ArgVec<'_>,
    on_draft: bool,
) -> Result<&'static Command, Unreadable> {
    // The node that proposed the entry knew the command, so it is a newer version.
    let command = keyspace::lookup(args).ok_or(Unreadable::Newer)?;
    let can_run = match command.run.attempt() {
        Run::Read(_) | Run::Write(_) => true,
        Run::Draft(_) => on_draft,
        Run::Container(_) | Run::Block(_) => false,
    };
    match can_run && command.spec.accepts(args.len()) {
        true => Ok(command),
        false => Err(format!("the log holds a malformed '{}'", command.spec.name).into()),
    }
}

pub(crate) fn too_few() -> Unreadable {
    "the batch has fewer records than its requests".into()
}
