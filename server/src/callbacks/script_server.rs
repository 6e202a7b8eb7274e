//! What scripts use of the server: its own commands, users and their permissions, MONITOR, and PUBLISH.

use std::sync::{Arc, Weak};

use keyspace::Published;
use keyspace::command::Flags;
use keyspace::script::WRONG_COUNT;
use keyspace::{Args, Spec};
use resp::Reply;
use shard::ScriptServer;
use shard::ScriptUser;

use crate::authorize;
use crate::commands::{self, Row, ServerCommand, ServerRun};
use crate::node::Node;
use crate::pubsub::{Kind, Monitors, Publication};

/// See the module's documentation.
pub struct NodeScriptServer {
    node: Weak<Node>,
    monitors: Arc<Monitors>,
}

impl NodeScriptServer {
    /// For the scripts of this node. Does not keep the node alive.
    pub fn new(node: &Arc<Node>) -> NodeScriptServer {
        NodeScriptServer { node: Arc::downgrade(node), monitors: node.monitors.clone() }
    }
}

impl ScriptServer for NodeScriptServer {
    fn is_monitored(&self) -> bool {
        self.monitors.is_on()
    }

    fn monitor(&self, db: u8, args: Args<'_>) {
        if self.monitors.is_on() {
            self.monitors.send(db, &"lua", args, None);
        }
    }

    fn denies(&self, user: Option<&ScriptUser>, args: Args<'_>, is_trial: bool) -> Option<String> {
        let node = self.node.upgrade()?;
        if node.config.startup.renamed.hides(args[0]) {
            return Some("ERR Unknown Redis command called from script".into());
        }
        let (user, spec) = (user?, commands::lookup(args)?.spec());
        authorize::script_denial(&node, &user.user, user.client, spec, args, is_trial)
    }

    fn may_access(
        &self,
        user: &ScriptUser,
        spec: &'static Spec,
        prefix: &[u8],
        writes: bool,
    ) -> bool {
        let Some(users) = self.node.upgrade().map(|node| node.acl.users()) else { return false };
        users
            .get_by_id(&user.user.name, user.user.id)
            .is_some_and(|user| user.covers(spec, prefix, writes))
    }

    fn answer(&self, args: Args<'_>) -> Option<Reply<'static>> {
        let name = args[0].to_ascii_lowercase();
        let bulk = |bytes: &[u8]| Reply::Bulk(bytes.to_vec().into());
        Some(match (&name[..], args) {
            (b"ping", [_]) => Reply::Status("PONG".into()),
            (b"ping" | b"echo", [_, text]) => bulk(text),
            (b"wait", [_, _, _]) | (b"waitaof", [_, _, _, _]) => {
                commands::wait_in_script(&*self.node.upgrade()?, args)
            }
            (b"publish" | b"spublish", [_, channel, _]) => {
                // The message is published when the script's writes are applied.
                let kind = if name[0] == b's' { Kind::Shard } else { Kind::Channel };
                let node = self.node.upgrade()?;
                Reply::Integer(node.pubsub.receivers(kind, channel) as i64)
            }
            _ => match commands::lookup(args)? {
                Row::Server(command) if !command.spec.accepts(args.len()) => {
                    Reply::error(WRONG_COUNT)
                }
                Row::Server(ServerCommand {
                    run: ServerRun::Node(run) | ServerRun::Counting(run),
                    ..
                }) => run(&self.node.upgrade()?, args),
                Row::Server(ServerCommand { spec, run: ServerRun::Everywhere(it) })
                    if !spec.flags.has(Flags::NOSCRIPT) =>
                {
                    it.at_one(&*self.node.upgrade()?, 0, args)
                }
                _ => return None,
            },
        })
    }

    fn knows(&self, args: Args<'_>) -> bool {
        // For an unknown subcommand, `lookup` returns its container.
        let is_one = |row: &Row| args.len() == 1 || !row.is_container();
        matches!(commands::lookup(args).filter(is_one), Some(Row::Server(_)))
    }

    fn publish(&self, published: &Published) {
        if let Some(node) = self.node.upgrade() {
            let Published { channel, message, to_shard } = published;
            let kind = if *to_shard { Kind::Shard } else { Kind::Channel };
            node.pubsub.publish(&Publication::new(kind, channel, message), None);
        }
    }
}
