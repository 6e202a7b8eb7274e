//! The rows of MULTI, EXEC, DISCARD, WATCH and UNWATCH. Most of the implementation is in `dispatch`
//! and `transaction`, because these commands change how the commands around them run.

use keyspace::command::{AccessRule, Arg, Flags, Group, KeyAccess, Keys};
use keyspace::{Args, Spec};
use resp::Reply;

use super::{Scope, ServerCommand, ServerRun, Transaction};

/// The family.
pub const COMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "multi",
            group: Group::Transactions,
            since: "1.2.0",
            complexity: "O(1)",
            summary: "Starts a transaction.",
            arity: 1,
            keys: Keys::None,
            flags: FLAGS.and(Flags::ALLOW_BUSY),
            args: &[],
            ..Spec::BASE
        },
        run: ServerRun::Transaction(Transaction::Multi),
    },
    ServerCommand {
        spec: Spec {
            name: "exec",
            group: Group::Transactions,
            since: "1.2.0",
            complexity: "Depends on commands in the transaction",
            summary: "Executes all commands in a transaction.",
            arity: 1,
            keys: Keys::None,
            flags: ANYTIME.and(Flags::SKIP_SLOWLOG),
            args: &[],
            ..Spec::BASE
        },
        run: ServerRun::Transaction(Transaction::Exec),
    },
    ServerCommand {
        spec: Spec {
            name: "discard",
            group: Group::Transactions,
            since: "2.0.0",
            complexity: "O(N), when N is the number of queued commands",
            summary: "Discards a transaction.",
            arity: 1,
            keys: Keys::None,
            flags: FLAGS.and(Flags::ALLOW_BUSY),
            args: &[],
            ..Spec::BASE
        },
        run: ServerRun::Transaction(Transaction::Discard),
    },
    ServerCommand {
        spec: Spec {
            name: "watch",
            group: Group::Transactions,
            since: "2.2.0",
            complexity: "O(1) for every key.",
            summary: "Monitors changes to keys to determine the execution of a transaction.",
            arity: -2,
            keys: Keys::Range { first: 1, last: -1, step: 1 },
            flags: FLAGS.and(Flags::ALLOW_BUSY).and(Flags::KEEPS_NAMES),
            args: &[Arg::key("key").multiple()],
            access: AccessRule::All(KeyAccess::ReadsMetadata),
            ..Spec::BASE
        },
        run: ServerRun::Transaction(Transaction::Watch),
    },
    ServerCommand {
        spec: Spec {
            name: "unwatch",
            group: Group::Transactions,
            since: "2.2.0",
            complexity: "O(1)",
            summary: "Forgets about watched keys of a transaction.",
            arity: 1,
            keys: Keys::None,
            flags: FLAGS.and(Flags::ALLOW_BUSY),
            args: &[],
            ..Spec::BASE
        },
        run: ServerRun::Session(unwatch),
    },
];

/// Flags of the whole family.
const ANYTIME: Flags = Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE);

/// Flags of all but EXEC, which takes as long as the commands that it executes.
const FLAGS: Flags = ANYTIME.and(Flags::FAST);

/// May be queued by MULTI. Then EXEC has removed the watch before this runs.
fn unwatch(scope: &mut Scope<'_>, _args: Args<'_>) -> Reply<'static> {
    for watch in std::mem::take(&mut scope.session.watches) {
        scope.node.router.forget_watch(&watch);
        scope.session.client.note_watched(0);
    }
    Reply::OK
}
