//! XADD; XSETID, which sets the last id, after which XADD continues; and XCFGSET, the settings of XADD ... IDMP.

use std::borrow::Cow;

use resp::Reply;

use super::id::{self, Id, NewId};
use super::idempotency::{DURATION_SECONDS_MAX, Message, PRODUCER_MESSAGES_MAX};
use super::node::{Field, NodeLimits};
use super::references::{REFERENCES, References};
use super::trim::{LIMIT, OPERATOR, Options, STRATEGY, Trim, spend_on_trim};
use super::{Stream, Unreported, repeat};
use crate::access::Txn;
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Level, Run, Spec, level,
};
use crate::events::{Events, Notifier};
use crate::limits::{Limit, Limits};
use crate::psync::{self, Executed, Repeat};
use crate::txn::Edit;

pub(super) const XADD: Command = Command {
    spec: Spec {
        name: "xadd",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(log(N)), and O(M) for M entries trimmed",
        summary: "Adds an entry at the end of a stream.",
        arity: -5,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST).and(Flags::BULK),
        args: &[
            Arg::key("key"),
            Arg::keyword("nomkstream", "NOMKSTREAM").optional(),
            REFERENCES,
            IDEMPOTENCY,
            Arg::new(
                "trim",
                ArgKind::Block(&[
                    STRATEGY,
                    OPERATOR,
                    Arg::new("threshold", ArgKind::String),
                    LIMIT,
                ]),
            )
            .optional(),
            Arg::new(
                "id_or_auto",
                ArgKind::OneOf(&[Arg::keyword("auto_id", "*"), Arg::new("id", ArgKind::String)]),
            ),
            Arg::new(
                "field_value",
                ArgKind::Block(&[
                    Arg::new("field", ArgKind::String),
                    Arg::new("value", ArgKind::String),
                ]),
            )
            .multiple(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::always(notify_add),
        needs_level: Some(|args| level::redis_8_if(has_new_option(args))),
        tips: &["nondeterministic_output"],
        repeat: Repeat::By(repeat_xadd),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xadd(txn, args))),
};

const IDEMPOTENCY: Arg = Arg::new(
    "idmp",
    ArgKind::OneOf(&[
        Arg::new("pid", ArgKind::String).after("IDMPAUTO"),
        Arg::new(
            "idmp",
            ArgKind::Block(&[Arg::new("pid", ArgKind::String), Arg::new("iid", ArgKind::String)]),
        )
        .after("IDMP"),
    ]),
)
.optional();

const TOO_LARGE: Reply<'static> = Reply::error("ERR Elements are too large to be stored");

/// The options before the id.
#[derive(Default)]
struct AddOptions<'a> {
    trim: Options,
    must_exist: bool,
    references: Option<References>,
    /// The producer, and the name of the message unless its content identifies it.
    message: Option<(&'a [u8], Option<&'a [u8]>)>,
}

impl<'a> AddOptions<'a> {
    /// Reads an option from the front of `rest`. Returns whether there was one; otherwise the id is next, also if an
    /// option is repeated.
    fn read(&mut self, rest: &mut Args<'a>) -> Result<bool, Reply<'static>> {
        if self.trim.read(rest)? {
            return Ok(true);
        }
        let [option, tail @ ..] = *rest else { return Ok(false) };
        let is_first = self.message.is_none();
        *rest = match tail {
            _ if is(option, "NOMKSTREAM") => {
                self.must_exist = true;
                tail
            }
            [producer, tail @ ..] if is_first && is(option, "IDMPAUTO") => {
                self.message = Some((*producer, None));
                tail
            }
            [producer, name, tail @ ..] if is_first && is(option, "IDMP") => {
                self.message = Some((*producer, Some(*name)));
                tail
            }
            _ => match References::parse(option) {
                Some(references) if self.references.is_none() => {
                    self.references = Some(references);
                    tail
                }
                _ => return Ok(false),
            },
        };
        Ok(true)
    }

    /// The message that the entry is, for a producer that may send it again.
    fn message(
        &self,
        id: NewId,
        fields: &[Field<'_>],
        level: Level,
    ) -> Result<Option<Message>, Reply<'static>> {
        let Some((producer, name)) = self.message else { return Ok(None) };
        if id != NewId::Now {
            return Err(Reply::error("ERR IDMP and IDMPAUTO need an automatic ID: *"));
        }
        if producer.is_empty() || name.is_some_and(<[u8]>::is_empty) {
            return Err(Reply::error(
                "ERR the IDs of a producer and of its message must not be empty",
            ));
        }
        Ok(Some(match name {
            Some(name) => Message::named(producer, name),
            None if level < level::TRANSACTIONS => {
                Message::with_content(producer, fields.as_flattened())
            }
            None => {
                // A producer that keeps the fields in a hash map may send them again in another order.
                let mut sorted = fields.to_vec();
                sorted.sort_unstable();
                Message::with_content(producer, sorted.as_flattened())
            }
        }))
    }

    fn unsorted_message(&self, fields: &[Field<'_>]) -> Option<Message> {
        let Some((producer, None)) = self.message else { return None };
        (!fields.is_sorted()).then(|| Message::with_content(producer, fields.as_flattened()))
    }
}

/// Whether there is an option before the id that Redis 7 did not have.
fn has_new_option(args: Args<'_>) -> bool {
    let (mut options, mut rest) = (AddOptions::default(), args.get(2..).unwrap_or_default());
    while let Ok(true) = options.read(&mut rest) {}
    options.references.is_some() || options.message.is_some()
}

/// An entry to add.
struct Addition<'a> {
    id: NewId,
    fields: &'a [Field<'a>],
    message: Option<Message>,
    /// The message as it was remembered if it was first sent before the feature level rose.
    unsorted_message: Option<Message>,
    trim: Option<Trim>,
    references: References,
    now_ms: u64,
    limits: NodeLimits,
}

fn xadd(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (mut options, mut rest) = (AddOptions::default(), &args[2..]);
    let id = loop {
        let [option, tail @ ..] = rest else { break None };
        if option == b"*" {
            rest = tail;
            break Some(NewId::Now);
        }
        if !options.read(&mut rest)? {
            rest = tail;
            break Some(NewId::parse(option)?);
        }
    };
    let trim = options.trim.trim(txn.limits(), false)?;
    let (Some(id), (fields @ [_, ..], [])) = (id, rest.as_chunks()) else {
        return Err(Reply::error("ERR wrong number of arguments for 'xadd' command"));
    };
    if id == NewId::Is(Id::MIN) {
        return Err(Reply::error("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let addition = Addition {
        id,
        fields,
        message: options.message(id, fields, txn.keyspace.level())?,
        unsorted_message: options.unsorted_message(fields),
        trim,
        references: options.references.unwrap_or_default(),
        now_ms: txn.now_ms(),
        limits: node_limits(txn.limits()),
    };
    spend_on_trim(txn, args[1], trim, addition.references)?;
    let add = |stream: &mut Edit<'_, Stream>| {
        if let Some(known) = addition.find(stream) {
            stream.unchanged();
            stream.unreported = Unreported::Duplicate;
            return Ok(known);
        }
        let added = addition.apply(stream);
        if added.is_err() {
            stream.unchanged();
        }
        added
    };
    // In a new stream, adding an entry can fail only because of its size. So check that before
    // creating the key.
    let id = if options.must_exist || !NodeLimits::can_store(fields) {
        match txn.edit(args[1], add)? {
            Some(added) => added?,
            None if options.must_exist => return Ok(Reply::Null),
            None => return Err(TOO_LARGE),
        }
    } else {
        txn.edit_or_create(args[1], add)??
    };
    Ok(id.reply())
}

fn repeat_xadd(executed: &Executed<'_>) -> Option<psync::Commands> {
    if executed.reply.is_null() {
        return Some(Vec::new());
    }
    let (mut options, mut rest) = (AddOptions::default(), &executed.args[2..]);
    while options.read(&mut rest).ok()? {}
    repeat::add(executed, rest.get(1..)?, options.trim.is_given())
}

fn node_limits(limits: Limits) -> NodeLimits {
    NodeLimits {
        bytes: limits.size(Limit::StreamBytes),
        entries: limits.size(Limit::StreamEntries),
    }
}

impl Addition<'_> {
    /// The entry that the same message has already. Also forgets old messages.
    fn find(&self, stream: &mut Stream) -> Option<Id> {
        let known = stream.idempotency.as_mut()?;
        known.expire(self.message.as_ref(), self.now_ms);
        known.find(self.message.as_ref()?).or_else(|| known.find(self.unsorted_message.as_ref()?))
    }

    /// Adds the entry and returns its id.
    fn apply(&self, stream: &mut Stream) -> Result<Id, Reply<'static>> {
        let log = &mut stream.log;
        if log.last_id() == Id::MAX {
            return Err(Reply::error(
                "ERR The stream has exhausted the last possible ID, unable to add more items",
            ));
        }
        let id = self.id.next_after(log.last_id(), self.now_ms).ok_or(Reply::error(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ))?;
        if !NodeLimits::can_store(self.fields) {
            return Err(TOO_LARGE);
        }
        log.append(id, self.fields, self.limits);
        stream.unreported = Unreported::Nothing;
        if let Some(message) = &self.message {
            stream.idempotency.get_or_insert_default().add(message, id, self.now_ms);
        }
        if let Some(trim) = self.trim {
            stream.trim(trim, self.references);
        }
        Ok(id)
    }
}

/// Notifies of an entry, and of trimming if the stream has not grown.
fn notify_add(notifier: &mut Notifier<'_, '_, '_>, reply: &Reply<'_>) {
    if notifier.changes == 0 {
        return;
    }
    notifier.notify_streams(reply, |_, _| Some("xadd"));
    notifier
        .notify_streams(reply, |key, now| (now.entries <= key.before.entries).then_some("xtrim"));
}

pub(super) const XSETID: Command = Command {
    spec: Spec {
        name: "xsetid",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1)",
        summary: "Sets the last id and the counters of a stream; for tools that copy streams.",
        arity: -3,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::FAST),
        args: &[
            Arg::key("key"),
            Arg::new("last-id", ArgKind::String),
            Arg::new("entries_added", ArgKind::Integer).after("ENTRIESADDED").optional(),
            Arg::new("max_deleted_entry_id", ArgKind::String).after("MAXDELETEDID").optional(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::always(|notifier, reply| {
            notifier.notify_streams(reply, |_, _| Some("xsetid"))
        }),
        repeat: Repeat::By(repeat::set_id),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xsetid(txn, args))),
};

fn xsetid(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let last_id = id::parse(args[2])?;
    let (mut entries_added, mut max_deleted_id) = (None, Id::MIN);
    let mut rest = &args[3..];
    while let [option, tail @ ..] = rest {
        let [value, tail @ ..] = tail else { return Err(SYNTAX) };
        rest = tail;
        if is(option, "ENTRIESADDED") {
            let added = u64::try_from(integer(value)?);
            entries_added = Some(added.map_err(|_| text("entries_added must be positive"))?);
        } else if is(option, "MAXDELETEDID") {
            max_deleted_id = id::parse(value)?;
            if last_id < max_deleted_id {
                return Err(smaller("provided max_deleted_entry_id"));
            }
        } else {
            return Err(SYNTAX);
        }
    }
    let is_redis_8 = level::answers_as_redis_8(txn.keyspace.level());
    let set = |stream: &mut Edit<'_, Stream>| {
        // As in Redis, this notifies neither WATCH nor blocked clients.
        stream.unchanged();
        let log = &mut stream.log;
        if is_redis_8 && last_id < log.counters().max_deleted_id {
            return Err(text(
                "The ID specified in XSETID is smaller than current max_deleted_entry_id",
            ));
        }
        if log.last_live_id().is_some_and(|live| last_id < live) {
            return Err(smaller("target stream top item"));
        }
        if log.len() > 0 && entries_added.is_some_and(|added| added < log.len()) {
            return Err(text(
                "The entries_added specified in XSETID is smaller than the target stream length",
            ));
        }
        let counters = log.counters_mut();
        counters.last_id = last_id;
        counters.entries_added = entries_added.unwrap_or(counters.entries_added);
        if max_deleted_id != Id::MIN {
            counters.max_deleted_id = max_deleted_id;
        }
        Ok(Reply::OK)
    };
    txn.edit(args[1], set)?.ok_or(Reply::error("ERR no such key"))?
}

fn text(text: &'static str) -> Reply<'static> {
    Reply::Error(Cow::Owned(format!("ERR {text}")))
}

fn smaller(than: &str) -> Reply<'static> {
    let text = format!("ERR The ID specified in XSETID is smaller than the {than}");
    Reply::Error(Cow::Owned(text))
}

pub(super) const XCFGSET: Command = Command {
    spec: Spec {
        name: "xcfgset",
        group: Group::Stream,
        since: "8.6.0",
        complexity: "O(N) for N messages that are forgotten",
        summary: "Sets for how long, and how many, messages of producers a stream remembers.",
        arity: -2,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::FAST),
        args: &[
            Arg::key("key"),
            Arg::new("idmp-duration", ArgKind::Integer).after("IDMP-DURATION").optional(),
            Arg::new("idmp-maxsize", ArgKind::Integer).after("IDMP-MAXSIZE").optional(),
        ],
        access: AccessRule::All(KeyAccess::Updates),
        needs_level: level::NEEDS_REDIS_8,
        repeat: Repeat::NOTHING,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(xcfgset(txn, args))),
};

fn xcfgset(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (mut duration_seconds, mut producer_messages_max) = (None, None);
    let mut rest = &args[2..];
    while let [option, value, tail @ ..] = rest {
        rest = tail;
        let within = |max: u32, error: &'static str| {
            let number = u32::try_from(integer(value)?).ok().filter(|n| (1..=max).contains(n));
            number.map(Some).ok_or(Reply::error(error))
        };
        if is(option, "IDMP-DURATION") {
            duration_seconds = within(DURATION_SECONDS_MAX, "ERR invalid duration")?;
        } else if is(option, "IDMP-MAXSIZE") {
            producer_messages_max = within(PRODUCER_MESSAGES_MAX, "ERR invalid maxsize")?;
        } else {
            return Err(SYNTAX);
        }
    }
    if !rest.is_empty() {
        return Err(SYNTAX);
    }
    if duration_seconds.is_none() && producer_messages_max.is_none() {
        return Err(Reply::error("ERR syntax error, IDMP-DURATION or IDMP-MAXSIZE is needed"));
    }
    let set = |stream: &mut Edit<'_, Stream>| {
        // Like XSETID, this notifies neither WATCH nor blocked clients.
        stream.unchanged();
        let idempotency = stream.idempotency.get_or_insert_default();
        let mut settings = idempotency.settings();
        settings.duration_seconds = duration_seconds.unwrap_or(settings.duration_seconds);
        settings.producer_messages_max =
            producer_messages_max.unwrap_or(settings.producer_messages_max);
        idempotency.configure(settings);
        Reply::OK
    };
    txn.edit(args[1], set)?.ok_or(Reply::error("ERR no such key"))
}
