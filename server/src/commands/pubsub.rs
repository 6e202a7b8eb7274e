//! The commands of Pub/Sub: SUBSCRIBE, PUBLISH, PUBSUB and related ones. The subscriptions are in
//! `crate::pubsub`.

use std::sync::Arc;

use keyspace::command::{AccessRule, Arg, ArgKind, ChannelArgs, Flags, Group, KeyAccess, Keys};
use keyspace::{Args, Spec};
use resp::Reply;
use shard::copying;

use super::{Scope, ServerCommand, ServerRun, errors, registry};
use crate::clients::name_bytes;
use crate::node::Node;
use crate::pubsub::{Kind, Need, Publication, Subscriptions};
use crate::session::Session;

const ANYTIME: Flags = Flags::PUBSUB.and(Flags::LOADING).and(Flags::STALE);

/// Flags of the commands that change subscriptions.
const SUBSCRIBING: Flags = ANYTIME.and(Flags::NOSCRIPT).and(Flags::ALLOWED_TO_SUBSCRIBERS);

const BASE: Spec = Spec {
    name: "",
    group: Group::PubSub,
    since: "2.0.0",
    complexity: "O(N) for N names",
    summary: "",
    arity: -2,
    keys: Keys::None,
    flags: SUBSCRIBING.and(Flags::KEEPS_NAMES),
    args: &[],
    ..Spec::BASE
};

const CHANNELS: &[Arg] = &[Arg::new("channel", ArgKind::String).multiple()];
const SHARD_CHANNELS: &[Arg] = &[Arg::new("shardchannel", ArgKind::String).multiple()];

/// Shard channels have slots, like keys.
const IN_SLOTS: Keys = Keys::Range { first: 1, last: -1, step: 1 };

/// The family.
pub(super) const COMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "subscribe",
            summary: "Subscribes to channels.",
            args: CHANNELS,
            channels: ChannelArgs::All,
            ..BASE
        },
        run: ServerRun::Several(|scope, args| subscribe(scope, Kind::Channel, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "unsubscribe",
            summary: "Unsubscribes from channels, or from all of them.",
            arity: -1,
            args: &[Arg::new("channel", ArgKind::String).multiple().optional()],
            flags: SUBSCRIBING.and(Flags::UNSUBSCRIBES),
            ..BASE
        },
        run: ServerRun::Several(|scope, args| unsubscribe(scope, Kind::Channel, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "psubscribe",
            summary: "Subscribes to all channels whose names match patterns.",
            args: &[Arg::new("pattern", ArgKind::Pattern).multiple()],
            channels: ChannelArgs::Patterns,
            ..BASE
        },
        run: ServerRun::Several(|scope, args| subscribe(scope, Kind::Pattern, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "punsubscribe",
            summary: "Unsubscribes from patterns, or from all of them.",
            arity: -1,
            args: &[Arg::new("pattern", ArgKind::Pattern).multiple().optional()],
            flags: SUBSCRIBING.and(Flags::UNSUBSCRIBES),
            ..BASE
        },
        run: ServerRun::Several(|scope, args| unsubscribe(scope, Kind::Pattern, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "ssubscribe",
            since: "7.0.0",
            summary: "Subscribes to shard channels.",
            keys: IN_SLOTS,
            args: SHARD_CHANNELS,
            flags: SUBSCRIBING.and(Flags::NEVER_FORWARDED).and(Flags::KEEPS_NAMES),
            access: AccessRule::All(KeyAccess::Channel),
            channels: ChannelArgs::All,
            ..BASE
        },
        run: ServerRun::Several(|scope, args| subscribe(scope, Kind::Shard, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "sunsubscribe",
            since: "7.0.0",
            summary: "Unsubscribes from shard channels, or from all of them.",
            arity: -1,
            keys: IN_SLOTS,
            args: &[Arg::new("shardchannel", ArgKind::String).multiple().optional()],
            flags: SUBSCRIBING.and(Flags::UNSUBSCRIBES),
            access: AccessRule::All(KeyAccess::Channel),
            ..BASE
        },
        run: ServerRun::Several(|scope, args| unsubscribe(scope, Kind::Shard, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "publish",
            complexity: "O(N+M) for N subscribers of the channel and M subscribed patterns",
            summary: "Sends a message to the subscribers of a channel, on all nodes.",
            arity: 3,
            flags: ANYTIME.and(Flags::FAST).and(Flags::MAY_REPLICATE),
            args: &[Arg::new("channel", ArgKind::String), Arg::new("message", ArgKind::String)],
            channels: ChannelArgs::First,
            ..BASE
        },
        run: ServerRun::Ordered(|scope, args| publish(scope, Kind::Channel, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "spublish",
            since: "7.0.0",
            complexity: "O(N) for N subscribers of the channel",
            summary: "Sends a message to the subscribers of a shard channel.",
            arity: 3,
            keys: Keys::Range { first: 1, last: 1, step: 1 },
            flags: ANYTIME.and(Flags::FAST).and(Flags::MAY_REPLICATE),
            args: &[
                Arg::new("shardchannel", ArgKind::String),
                Arg::new("message", ArgKind::String),
            ],
            access: AccessRule::All(KeyAccess::Channel),
            channels: ChannelArgs::First,
            ..BASE
        },
        run: ServerRun::Ordered(|scope, args| publish(scope, Kind::Shard, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "pubsub",
            since: "2.8.0",
            complexity: "Depends on the subcommand.",
            summary: "A container for commands about subscriptions.",
            flags: Flags::NONE,
            ..BASE
        },
        run: ServerRun::Container(QUERIES),
    },
];

const QUERY: Spec = Spec { since: "2.8.0", flags: ANYTIME, ..BASE };

const QUERIES: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "channels",
            summary: "Lists the channels with subscribers.",
            args: &[Arg::new("pattern", ArgKind::Pattern).optional()],
            flags: ANYTIME.and(Flags::REPORTS),
            ..QUERY
        },
        run: ServerRun::Node(|node, args| channels(node, Kind::Channel, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "6.2.0",
            complexity: "O(1)",
            summary: "Lists the subcommands of PUBSUB.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..QUERY
        },
        run: ServerRun::Node(help),
    },
    ServerCommand {
        spec: Spec {
            name: "numpat",
            complexity: "O(1)",
            summary: "Counts the patterns with subscribers.",
            arity: 2,
            ..QUERY
        },
        run: ServerRun::Node(|node, _| integer(node.pubsub.names(Kind::Pattern).len())),
    },
    ServerCommand {
        spec: Spec {
            name: "numsub",
            summary: "Counts the subscribers of channels.",
            args: &[Arg::new("channel", ArgKind::String).multiple().optional()],
            ..QUERY
        },
        run: ServerRun::Node(|node, args| subscriber_counts(node, Kind::Channel, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "shardchannels",
            since: "7.0.0",
            summary: "Lists the shard channels with subscribers.",
            args: &[Arg::new("pattern", ArgKind::Pattern).optional()],
            flags: ANYTIME.and(Flags::REPORTS),
            ..QUERY
        },
        run: ServerRun::Node(|node, args| channels(node, Kind::Shard, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "shardnumsub",
            since: "7.0.0",
            summary: "Counts the subscribers of shard channels.",
            args: &[Arg::new("shardchannel", ArgKind::String).multiple().optional()],
            ..QUERY
        },
        run: ServerRun::Node(|node, args| subscriber_counts(node, Kind::Shard, args)),
    },
];

fn integer(count: impl TryInto<i64>) -> Reply<'static> {
    Reply::Integer(count.try_into().unwrap_or(i64::MAX))
}

fn bulk(bytes: &[u8]) -> Reply<'static> {
    Reply::Bulk(bytes.to_vec().into())
}

/// The confirmation for one name: the command, the name, and the client's number of subscriptions
/// of that kind.
fn confirmation(word: &'static str, name: Reply<'static>, count: usize) -> Reply<'static> {
    Reply::Push(vec![Reply::Bulk(word.as_bytes().into()), name, integer(count)])
}

fn subscribe(scope: &mut Scope<'_>, kind: Kind, args: Args<'_>) -> Vec<Reply<'static>> {
    let word = match kind {
        Kind::Pattern => "psubscribe",
        Kind::Shard => "ssubscribe",
        _ => "subscribe",
    };
    let node = scope.node;
    let Session { client, subscriptions, unconfirmed, .. } = &mut *scope.session;
    let new = || Box::new(Subscriptions::new(node.pubsub.clone(), client.clone()));
    let subscriptions = subscriptions.get_or_insert_with(new);
    let add = |name: &&[u8]| {
        subscriptions.add(kind, name, unconfirmed);
        confirmation(word, bulk(name), subscriptions.count(kind))
    };
    let bytes = args[1..].iter().map(|name| name_bytes(name)).sum();
    let confirmations = copying(bytes, || args[1..].iter().map(add).collect());
    node.acl.recheck_listener(scope.session.users_seen, &node.clients, &node.pubsub);
    confirmations
}

fn unsubscribe(scope: &mut Scope<'_>, kind: Kind, args: Args<'_>) -> Vec<Reply<'static>> {
    let word = match kind {
        Kind::Pattern => "punsubscribe",
        Kind::Shard => "sunsubscribe",
        _ => "unsubscribe",
    };
    let mut subscriptions = scope.session.subscriptions.as_mut();
    let names: Vec<Vec<u8>> = match &subscriptions {
        _ if args.len() > 1 => args[1..].iter().map(|name| name.to_vec()).collect(),
        Some(subscriptions) => subscriptions.names(kind),
        None => Vec::new(),
    };
    let count = |subscriptions: &Option<&mut Box<Subscriptions>>| {
        subscriptions.as_ref().map_or(0, |subscriptions| subscriptions.count(kind))
    };
    let mut replies = Vec::with_capacity(names.len().max(1));
    if names.is_empty() {
        replies.push(confirmation(word, Reply::Null, count(&subscriptions)));
    }
    copying(names.iter().map(|name| name_bytes(name)).sum(), || {
        for name in names {
            if let Some(subscriptions) = &mut subscriptions {
                subscriptions.remove(kind, &name, Some(&mut scope.session.unconfirmed));
            }
            replies.push(confirmation(word, Reply::Bulk(name.into()), count(&subscriptions)));
        }
    });
    replies
}

/// Whether the client is a RESP2 subscriber. Such a client may send few commands, since it could
/// not distinguish messages from replies.
pub fn in_subscribe_mode(session: &Session) -> bool {
    session.protocol == resp::Protocol::Resp2
        && session.subscriptions.as_ref().is_some_and(|subscriptions| !subscriptions.is_empty())
}

/// The error for a command that subscribers in RESP2 may not send ([`in_subscribe_mode`]); `None`: it is
/// allowed.
pub fn subscribe_mode_error(spec: &Spec) -> Option<Reply<'static>> {
    let refused = !spec.flags.has(Flags::ALLOWED_TO_SUBSCRIBERS);
    let name = registry::full_name(spec);
    refused.then(|| {
        let text = format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
             RESET are allowed in this context"
        );
        Reply::Error(text.into())
    })
}

fn publish(scope: &mut Scope<'_>, kind: Kind, args: Args<'_>) -> Reply<'static> {
    let publication = Publication::new(kind, args[1], args[2]);
    integer(scope.node.pubsub.publish(&publication, Some(&mut scope.session.unconfirmed)))
}

/// What a command needs of the exchange with other processes.
pub fn need_of_post(node: &Node, spec: &Spec) -> Option<Need> {
    match spec.channels {
        ChannelArgs::First => Some(Need::Publishing),
        ChannelArgs::All | ChannelArgs::Patterns => Some(Need::Subscribing),
        ChannelArgs::None if !node.pubsub.is_shared() => None,
        ChannelArgs::None if spec.flags.has(Flags::MONITORS) => Some(Need::Subscribing),
        ChannelArgs::None => {
            let counts = spec.flags.has(Flags::PUBSUB) && !spec.flags.has(Flags::UNSUBSCRIBES);
            counts.then_some(Need::Counts)
        }
    }
}

fn channels(node: &Node, kind: Kind, args: Args<'_>) -> Reply<'static> {
    let names = match args[2..] {
        [] => Some(node.pubsub.names(kind)),
        [pattern] => node.pubsub.matching_names(kind, pattern),
        _ => return errors::wrong_form("PUBSUB", args),
    };
    match names {
        Some(names) => {
            Reply::Array(names.iter().map(|it| Reply::Bulk(it.to_vec().into())).collect())
        }
        None => Reply::error("ERR the pattern takes too long to match: use a simpler one"),
    }
}

fn subscriber_counts(node: &Node, kind: Kind, args: Args<'_>) -> Reply<'static> {
    let one = |name: &&[u8]| [bulk(name), integer(node.pubsub.listeners(kind, name))];
    Reply::Array(args[2..].iter().flat_map(one).collect())
}

fn help(_: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    errors::help(
        "PUBSUB",
        &[
            "CHANNELS [<pattern>]",
            "    List the channels with subscribers, or those that match.",
            "NUMPAT",
            "    Count the patterns with subscribers.",
            "NUMSUB [<channel> ...]",
            "    Count the subscribers of these channels, not including patterns.",
            "SHARDCHANNELS [<pattern>]",
            "    List the shard channels with subscribers, or those that match.",
            "SHARDNUMSUB [<shardchannel> ...]",
            "    Count the subscribers of these shard channels.",
        ],
    )
}
