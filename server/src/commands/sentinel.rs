//! SENTINEL: tells clients that know no cluster which node is their master.
//!
//! The replies have the shape of Redis Sentinel's, with the fields that clients and monitoring
//! read. The masters are those of `crate::sentinel`. Commands that would change them are refused.

use keyspace::command::{Arg, ArgKind, Flags, Group, Keys};
use keyspace::{Args, Spec};
use resp::Reply;
use settings::Mode;

use super::{Scope, ServerCommand, ServerRun, errors};
use crate::sentinel::{Instance, Master, View};

/// The family.
pub(super) const COMMANDS: &[ServerCommand] = &[ServerCommand {
    spec: Spec {
        name: "sentinel",
        since: "2.8.4",
        complexity: "Depends on subcommand.",
        summary: "A container for commands by which clients find a master.",
        arity: -2,
        ..BASE
    },
    run: ServerRun::Container(SUBCOMMANDS),
}];

const SUBCOMMANDS: &[ServerCommand] = &[
    query(
        ckquorum,
        "ckquorum",
        "2.8.4",
        "Returns whether the master can be replaced if it fails.",
        NAME,
    ),
    refused("failover", "2.8.4", 3, "Not supported: use `ringfort admin transfer-leader`.", NAME),
    query(|_, _| Reply::OK, "flushconfig", "2.8.4", "Returns OK: there is nothing to write.", &[]),
    query(address, "get-master-addr-by-name", "2.8.4", "Returns a master's address.", NAME),
    query(
        address,
        "get-primary-addr-by-name",
        "8.0.0",
        "Valkey's name of GET-MASTER-ADDR-BY-NAME.",
        NAME,
    ),
    query(help, "help", "6.2.0", "Lists the subcommands of SENTINEL.", &[]),
    query(is_down, "is-master-down-by-addr", "2.8.4", "Returns whether a node is down.", IS_DOWN),
    query(
        is_down,
        "is-primary-down-by-addr",
        "8.0.0",
        "Valkey's name of IS-MASTER-DOWN-BY-ADDR.",
        IS_DOWN,
    ),
    query(master, "master", "2.8.4", "Describes a master.", NAME),
    query(masters, "masters", "2.8.4", "Describes all masters.", &[]),
    refused("monitor", "2.8.4", 6, FIXED, MONITOR),
    query(myid, "myid", "6.2.0", "Returns this node's name.", &[]),
    query(masters, "primaries", "8.0.0", "Valkey's name of SENTINEL MASTERS.", &[]),
    query(master, "primary", "8.0.0", "Valkey's name of SENTINEL MASTER.", NAME),
    refused("remove", "2.8.4", 3, FIXED, NAME),
    query(replicas, "replicas", "5.0.0", "Describes a master's replicas.", NAME),
    refused("reset", "2.8.4", 3, FIXED, &[Arg::new("pattern", ArgKind::Pattern)]),
    query(sentinels, "sentinels", "2.8.4", "Describes the other nodes as Sentinels.", NAME),
    refused("set", "2.8.4", -5, FIXED, SET),
    query(replicas, "slaves", "2.8.0", "The old name of SENTINEL REPLICAS.", NAME),
];

const BASE: Spec = Spec {
    name: "",
    group: Group::Sentinel,
    since: "",
    complexity: "O(N) where N is the number of nodes",
    summary: "",
    arity: 0,
    keys: Keys::None,
    flags: Flags::LOADING.and(Flags::STALE),
    args: &[],
    ..Spec::BASE
};

const FIXED: &str = "Not supported: the setting `sentinel-master-names` has the masters' names, and the \
     topology their nodes.";

const NAME: &[Arg] = &[Arg::new("master-name", ArgKind::String)];

const IS_DOWN: &[Arg] = &[
    Arg::new("ip", ArgKind::String),
    Arg::new("port", ArgKind::Integer),
    Arg::new("current-epoch", ArgKind::Integer),
    Arg::new("runid", ArgKind::String),
];

const MONITOR: &[Arg] = &[
    Arg::new("name", ArgKind::String),
    Arg::new("ip", ArgKind::String),
    Arg::new("port", ArgKind::Integer),
    Arg::new("quorum", ArgKind::Integer),
];

const SET: &[Arg] = &[
    Arg::new("master-name", ArgKind::String),
    Arg::new(
        "data",
        ArgKind::Block(&[Arg::new("option", ArgKind::String), Arg::new("value", ArgKind::String)]),
    )
    .multiple(),
];

/// The row of a query. All its arguments are required.
const fn query(
    run: fn(&mut Scope<'_>, Args<'_>) -> Reply<'static>,
    name: &'static str,
    since: &'static str,
    summary: &'static str,
    args: &'static [Arg],
) -> ServerCommand {
    let arity = 2 + args.len() as i32;
    let spec = Spec { name, since, summary, arity, args, ..BASE };
    ServerCommand { spec, run: ServerRun::Ordered(run) }
}

/// The row of a command that would change a master.
const fn refused(
    name: &'static str,
    since: &'static str,
    arity: i32,
    summary: &'static str,
    args: &'static [Arg],
) -> ServerCommand {
    let flags = BASE.flags.and(Flags::ADMIN);
    let spec = Spec { name, since, summary, arity, flags, args, ..BASE };
    ServerCommand { spec, run: ServerRun::Session(refuse) }
}

/// The reply if the node would redirect clients, which those that ask Sentinels cannot follow.
const REDIRECTS: Reply<'static> = Reply::error(
    "ERR SENTINEL needs the setting `redirect` to be `forward` on every node: its clients do not \
     follow MOVED",
);

const NO_MASTER: Reply<'static> = Reply::error("ERR No such master with that name");

fn view(scope: &Scope<'_>) -> Result<View, Reply<'static>> {
    let node = scope.node;
    match node.mode() == Mode::Redirecting {
        true => Err(REDIRECTS),
        false => Ok(View::of_client(node, &scope.session.client)),
    }
}

/// Answers a query about the master that it names.
fn about_master(
    scope: &Scope<'_>,
    args: Args<'_>,
    answer: impl FnOnce(&View, &Master) -> Reply<'static>,
) -> Reply<'static> {
    let answered = view(scope).map(|view| view.master(args[2]).map(|master| answer(&view, master)));
    answered.map_or_else(|error| error, |answer| answer.unwrap_or(NO_MASTER))
}

fn address(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let view = match view(scope) {
        Ok(view) => view,
        Err(error) => return error,
    };
    view.master(args[2]).map_or(Reply::NullArray, |Master { instance, .. }| {
        Reply::Array(vec![text(&instance.address.host), text(instance.address.port)])
    })
}

fn master(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    about_master(scope, args, described_master)
}

fn masters(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let described = |view: View| {
        Reply::Array(view.masters.iter().map(|master| described_master(&view, master)).collect())
    };
    view(scope).map_or_else(|error| error, described)
}

fn replicas(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    about_master(scope, args, |view, Master { instance: master, replicas, .. }| {
        let link = if master.is_down { "err" } else { "ok" };
        let described = |replica: &Instance| {
            let mut fields = described(view, replica, &replica.address.to_string(), "slave");
            fields.extend([
                (text("role-reported"), text("slave")),
                (text("master-link-status"), text(link)),
                (text("master-host"), text(&master.address.host)),
                (text("master-port"), text(master.address.port)),
                (text("slave-priority"), text(100)),
                (text("replica-announced"), text(1)),
            ]);
            Reply::Map(fields)
        };
        Reply::Array(replicas.iter().map(described).collect())
    })
}

fn sentinels(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    about_master(scope, args, |view, _| {
        let described = |sentinel: &Instance| {
            let name = view.topology.node_name(sentinel.node_id);
            Reply::Map(described(view, sentinel, &name, "sentinel"))
        };
        Reply::Array(view.sentinels.iter().map(described).collect())
    })
}

fn described_master(view: &View, Master { name, instance, replicas }: &Master) -> Reply<'static> {
    let mut fields = described(view, instance, name, "master");
    fields.extend([
        (text("role-reported"), text("master")),
        (text("config-epoch"), text(view.topology.epoch())),
        (text("num-slaves"), text(replicas.len())),
        (text("num-other-sentinels"), text(view.sentinels.len())),
        (text("quorum"), text(majority(replicas))),
    ]);
    Reply::Map(fields)
}

/// The fields of every instance. Some clients find them by their position.
fn described(
    view: &View,
    instance: &Instance,
    name: &str,
    role: &str,
) -> Vec<(Reply<'static>, Reply<'static>)> {
    let flags = match (instance.is_down, role) {
        (false, _) => role.to_owned(),
        (true, "master") => "s_down,o_down,master,disconnected".to_owned(),
        (true, _) => format!("s_down,{role},disconnected"),
    };
    vec![
        (text("name"), text(name)),
        (text("ip"), text(&instance.address.host)),
        (text("port"), text(instance.address.port)),
        (text("runid"), text(view.topology.node_name(instance.node_id))),
        (text("flags"), text(flags)),
    ]
}

/// How many of a master's shard have to agree on a new leader.
fn majority(replicas: &[Instance]) -> usize {
    let members = replicas.len() + 1;
    members / 2 + 1
}

/// SENTINEL CKQUORUM: whether the replicas could elect another leader without the present one.
fn ckquorum(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    about_master(scope, args, |_, Master { replicas, .. }| {
        let usable = replicas.iter().filter(|replica| !replica.is_down).count();
        match usable >= majority(replicas) {
            true => Reply::Status(
                format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached")
                    .into(),
            ),
            false => Reply::Error(
                format!(
                    "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the \
                     majority and authorize a failover"
                )
                .into(),
            ),
        }
    })
}

/// SENTINEL IS-MASTER-DOWN-BY-ADDR. The last two items would be a vote, which only Sentinels need.
fn is_down(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let (port, epoch) = (errors::integer(args[3]), errors::integer(args[4]));
    let port = match port.and_then(|port| epoch.map(|_| port)) {
        Ok(port) => port,
        Err(error) => return error,
    };
    let view = View::of_client(scope.node, &scope.session.client);
    let is_meant = |one: &&Instance| {
        one.address.host.as_bytes() == args[2] && i64::from(one.address.port) == port
    };
    let is_down = view.sentinels.iter().find(is_meant).is_some_and(|one| one.is_down);
    Reply::Array(vec![Reply::Integer(is_down.into()), text("*"), Reply::Integer(0)])
}

fn myid(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    text(scope.node.router.topology().node_name(scope.node.router.node_id()))
}

fn refuse(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let name = errors::word(args[1]).to_ascii_uppercase();
    let instead = match name.as_str() {
        "FAILOVER" => "use `ringfort admin transfer-leader`",
        _ => "the setting `sentinel-master-names` has the names, and the topology the nodes",
    };
    Reply::Error(format!("ERR SENTINEL {name} is not available: {instead}").into())
}

fn text(text: impl ToString) -> Reply<'static> {
    Reply::Bulk(text.to_string().into_bytes().into())
}

fn help(_: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    errors::help(
        "SENTINEL",
        &[
            "CKQUORUM <master-name>",
            "    Check that the other nodes of the master's shard can replace it if it fails.",
            "GET-MASTER-ADDR-BY-NAME <master-name>",
            "    Return the address of the master.",
            "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
            "    Return whether the node at this address does not answer this one.",
            "MASTER <master-name>",
            "    Describe the master.",
            "MASTERS",
            "    Describe the masters of all names.",
            "MYID",
            "    Return the name of this node.",
            "PRIMARY, PRIMARIES, GET-PRIMARY-ADDR-BY-NAME, IS-PRIMARY-DOWN-BY-ADDR",
            "    Valkey's names of the subcommands with MASTER.",
            "REPLICAS <master-name>",
            "    Describe the other nodes of the master's shard.",
            "SENTINELS <master-name>",
            "    Describe the other nodes of the cluster: all of them answer SENTINEL.",
        ],
    )
}
