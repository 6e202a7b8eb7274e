//! Commands on streams: logs that are appended to, and consumer groups that share the reading.
//!
//! [`id`] has the ids of entries; [`node`] stores adjacent entries, [`log`] all of them; [`group`]
//! has a consumer group and its consumers, [`pending`] the entries that they have not acknowledged
//! yet, and [`claim_order`] which of these readers claim first; [`idempotency`] knows what producers
//! have added; [`cost`] and [`read_group_cost`] say what reading is charged.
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
mod pending;
mod range;
mod read;
mod read_group;
mod read_group_cost;
mod references;
#[cfg(test)]
mod tests;
mod trim;

use std::borrow::Cow;

use resp::Reply;

pub(crate) use self::group::{Delivery, Group, Groups, Progress, Times};
pub(crate) use self::id::Id;
pub(crate) use self::idempotency::{Idempotency, Message};
pub(crate) use self::log::{Counters, Log};
use crate::command::{Args, Command};
use crate::object::{Data, Object};
use crate::packed::Value;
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
}

impl Stream {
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
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    Reply::Error(Cow::Owned(format!("NOGROUP No such key '{key}' or consumer group '{group}'")))
}

/// The error of XGROUP and XINFO if the key exists, but not the group.
fn no_group(key: &[u8], group: &[u8]) -> Reply<'static> {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    let text = format!("NOGROUP No such consumer group '{group}' for key name '{key}'");
    Reply::Error(Cow::Owned(text))
}

/// The error of a subcommand with wrong arguments.
fn bad_subcommand(args: Args<'_>) -> Reply<'static> {
    let command = String::from_utf8_lossy(args[0]).to_uppercase();
    let subcommand = String::from_utf8_lossy(args[1]);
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
        size_of::<Stream>() + self.log.heap_bytes() + self.groups.heap_bytes() + idempotency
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

/// The capacity of a node in the standard library's B-trees, and the number of entries that
/// ascending insertion leaves in a node.
const TREE_NODE_ROOM: usize = 11;
const TREE_NODE_USED: usize = 7;

/// The estimated heap bytes of a B-tree's nodes.
fn tree_bytes<K, V>(len: usize) -> usize {
    let leaf_bytes = TREE_NODE_ROOM * (size_of::<K>() + size_of::<V>()) + 2 * size_of::<usize>();
    let inner_bytes = leaf_bytes + (TREE_NODE_ROOM + 1) * size_of::<usize>();
    let leaves = len.div_ceil(TREE_NODE_USED);
    leaves * leaf_bytes + leaves.saturating_sub(1).div_ceil(TREE_NODE_USED) * inner_bytes
}
