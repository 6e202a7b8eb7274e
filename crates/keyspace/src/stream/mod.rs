//! Commands on streams: logs that are appended to, and consumer groups that share the reading.
//!
//! [`id`] has the ids of entries; [`node`] stores adjacent entries, [`log`] all of them; [`group`]
//! has a consumer group, its consumers and the entries that they have not acknowledged yet, and
//! [`claim_order`] which of these readers claim first; [`idempotency`] knows what producers have
//! added; [`cost`] and [`read_group_cost`] say what reading is charged; [`repeat`] is for PSYNC.
//!
//! A clone shares nodes, groups, consumers and producers, and the maps that hold them. The copy of
//! one may have another capacity, so its bytes are taken before it is unshared and after the change.
//!
//! Leaves out: blocking. XREAD and XREADGROUP only attempt to read; the server retries.

mod ack;
mod add;
mod claim;
mod claim_order;
mod codec;
mod cost;
mod delete;
mod group;
mod groups;
mod id;
mod id_list;
mod idempotency;
mod info;
mod log;
mod nack;
mod node;
mod parts;
mod range;
mod read;
mod read_group;
mod read_group_cost;
mod references;
mod repeat;
mod reply_size;
#[cfg(test)]
mod tests;
mod trim;

use std::borrow::Cow;

use resp::Reply;

pub(crate) use self::group::{Delivery, Group, Groups, Progress, Times};
pub(crate) use self::id::Id;
pub(crate) use self::idempotency::{Idempotency, Message};
pub(crate) use self::log::{Counters, Log};
pub(crate) use self::read_group::is_group_read_id;
use crate::command::{Args, Command};
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::pages::Shared;
use crate::quote::quoted;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter};

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    add::XADD,
    range::XLEN,
    range::XRANGE,
    range::XREVRANGE,
    delete::XDEL,
    delete::XDELEX,
    trim::XTRIM,
    read::XREAD,
    read_group::XREADGROUP,
    groups::XGROUP,
    ack::XACK,
    delete::XACKDEL,
    nack::XNACK,
    ack::XPENDING,
    claim::XCLAIM,
    claim::XAUTOCLAIM,
    info::XINFO,
    add::XSETID,
    add::XCFGSET,
];

/// Entries, and the groups that read them. An empty stream is not deleted, since its last id still
/// matters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub(crate) log: Log,
    pub(crate) groups: Groups,
    /// What producers have added; `None` before XADD ... IDMP or XCFGSET.
    pub(crate) idempotency: Option<Box<Idempotency>>,
    pub(crate) unreported: Unreported,
}

/// What the last XADD, XTRIM or XREADGROUP did that neither its reply nor the stream shows, for [`repeat`].
/// It is not stored, so nothing else may depend on it.
#[derive(Clone, Debug, Default)]
pub(crate) enum Unreported {
    #[default]
    Nothing,
    /// XADD knew the message, and added nothing.
    Duplicate,
    /// A trim deleted these entries behind one that it had to keep.
    Deleted(Shared<[Id]>),
    /// These deleted entries are no longer pending.
    Acknowledged(Shared<[Id]>),
    /// More ids than [`UNREPORTED_IDS_MAX`].
    TooMany,
}

/// As many as an approximate trim deletes by default. They take 160 KB until the next such command.
const UNREPORTED_IDS_MAX: usize = 10_000;

impl Unreported {
    fn of(kind: fn(Shared<[Id]>) -> Unreported, ids: Vec<Id>) -> Unreported {
        match ids.len() {
            0 => Unreported::Nothing,
            1..=UNREPORTED_IDS_MAX => kind(ids.into()),
            _ => Unreported::TooMany,
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Unreported::Deleted(ids) | Unreported::Acknowledged(ids) => size_of_val(&**ids),
            _ => 0,
        }
    }
}

/// What a pending entry or a consumer counts for in [`Stream::weight`], beside a name.
const RECORD_BYTES: usize = 64;

impl Stream {
    /// An estimate of its memory, which is the same on every replica.
    pub(crate) fn weight(&self) -> usize {
        let mut bytes = 0;
        for (_, node) in self.log.nodes() {
            bytes += node.listpack().as_bytes().len();
        }
        for (name, group) in self.groups.iter() {
            bytes += name.len() + RECORD_BYTES * group.len();
            bytes += group.consumers().map(|it| RECORD_BYTES + it.name().len()).sum::<usize>();
        }
        bytes
    }

    /// Whether it has state that Redis 8.2 and older versions of Ringfort do not know.
    pub(crate) fn is_extended(&self) -> bool {
        let mut groups = self.groups.iter();
        self.idempotency.is_some() || groups.any(|(_, group)| group.released().next().is_some())
    }

    /// Changes a group. `edit` can also read the entries.
    fn edit_group<R>(
        &mut self,
        name: &[u8],
        edit: impl FnOnce(&mut Group, &Log) -> R,
    ) -> Option<R> {
        let log = &self.log;
        self.groups.edit(name, |group| edit(group, log))
    }
}

/// The error of XPENDING, XCLAIM and XAUTOCLAIM if the key or the group does not exist.
fn no_key_or_group(key: &[u8], group: &[u8]) -> Reply<'static> {
    let (key, group) = (quoted(key), quoted(group));
    Reply::Error(Cow::Owned(format!("NOGROUP No such key '{key}' or consumer group '{group}'")))
}

/// The error of XGROUP and XINFO if the key exists, but not the group.
fn no_group(key: &[u8], group: &[u8]) -> Reply<'static> {
    let (key, group) = (quoted(key), quoted(group));
    let text = format!("NOGROUP No such consumer group '{group}' for key name '{key}'");
    Reply::Error(Cow::Owned(text))
}

/// The error of a subcommand with wrong arguments.
fn bad_subcommand(args: Args<'_>) -> Reply<'static> {
    let command = quoted(args[0]).to_uppercase();
    let subcommand = quoted(args[1]);
    Reply::Error(Cow::Owned(format!(
        "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. \
         Try {command} HELP."
    )))
}

impl Data for Stream {
    const KIND: Kind = Kind::Stream;

    type Ref<'v> = &'v Stream;

    fn of(value: Value<'_>) -> Option<&Stream> {
        match value {
            Value::Object(Object::Stream(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut Stream> {
        match object {
            Object::Stream(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::Stream(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "stream"
    }

    fn heap_bytes(&self) -> usize {
        let idempotency = self.idempotency.as_ref().map_or(0, |known| known.heap_bytes());
        size_of::<Stream>()
            + self.log.heap_bytes()
            + self.groups.heap_bytes()
            + idempotency
            + self.unreported.heap_bytes()
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        codec::encode(self, out);
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Stream, Fault> {
        codec::decode(reader)
    }
}
