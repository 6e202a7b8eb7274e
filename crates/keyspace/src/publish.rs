//! The messages of scripts and transactions. They are commands of their entry, so that they have the order of its
//! writes, and every replica knows them. Only from feature level 4 on.

use resp::Reply;

use crate::command::{Arg, ArgKind, Command, Flags, Group, Keys, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;

/// A message of PUBLISH or SPUBLISH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// The channel.
    pub channel: Vec<u8>,
    /// The message.
    pub message: Vec<u8>,
    /// Whether it was sent by SPUBLISH.
    pub to_shard: bool,
}

impl Published {
    /// The command that publishes it when its entry is applied, and replies with `receivers`.
    pub fn into_command(self, receivers: u64) -> (&'static Command, Vec<Vec<u8>>) {
        let kind = if self.to_shard { TO_SHARD } else { TO_ALL };
        let receivers = receivers.to_string().into_bytes();
        let name = PUBLISH.spec.name.into();
        let args = vec![name, kind.to_vec(), self.channel, self.message, receivers];
        (crate::lookup(&[&args[0]]).expect("internal commands are in the table"), args)
    }
}

const TO_ALL: &[u8] = b"c";
const TO_SHARD: &[u8] = b"s";

pub(crate) const PUBLISH: Command = Command {
    spec: Spec {
        name: "ringfort.publish",
        group: Group::Generic,
        since: "8.2.0",
        complexity: "O(1)",
        summary: "Publishes a message, and replies with the given number of receivers.",
        arity: 5,
        keys: Keys::None,
        flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::CHANGES_NO_DATA),
        args: &[
            Arg::new("kind", ArgKind::String),
            Arg::new("channel", ArgKind::String),
            Arg::new("message", ArgKind::String),
            Arg::new("receivers", ArgKind::Integer),
        ],
        repeat: Repeat::NOTHING,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        txn.publish(args[1] == TO_SHARD, args[2], args[3]);
        Reply::Integer(parse_i64(args[4]).unwrap_or(0))
    }),
};
