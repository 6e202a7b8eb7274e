//! CONFIG: reads and changes settings.
//!
//! Leaves out which settings exist and which values they take (`settings`).

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::limits::{LIMITS, Limit, Limits};
use keyspace::{Args, Spec};
use proto::forward::ConfigureRequest;
use resp::Reply;
use settings::{CheckedValues, Id, SetError, Settings, limits as names};
use shard::{Seen, Segment, TaskReplySink};
use tokio::sync::oneshot;

use super::patterns::matching;
use super::server::BASE;
use super::{EVERY_NODE, Everywhere, Scope, ServerCommand, ServerRun, errors, everywhere};
use crate::config::NO_CERTIFICATES;
use crate::node::Node;
use crate::protection::{self, PROTECTED_MODE};
use crate::shared_config::{self, UpdateError, settings as shared_settings};

/// A setting's name or value. Reading one can take many times its length.
const ARGUMENT_BYTES_MAX: usize = 64 << 10;

/// The container.
pub(super) const CONFIG: ServerCommand = ServerCommand {
    spec: Spec {
        name: "config",
        since: "2.0.0",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about settings.",
        arity: -2,
        flags: Flags::NONE,
        ..BASE
    },
    run: ServerRun::Container(SUBCOMMANDS),
};

const SUBCOMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "get",
            since: "2.0.0",
            complexity: "O(N) where N is the number of patterns",
            summary: "Returns the settings that match a pattern.",
            arity: -3,
            flags: ADMIN,
            args: &[Arg::new("parameter", ArgKind::String).multiple()],
            ..BASE
        },
        run: ServerRun::Deferred(get, None),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "5.0.0",
            summary: "Lists the subcommands of CONFIG.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Session(help),
    },
    ServerCommand {
        spec: Spec {
            name: "resetstat",
            since: "2.0.0",
            summary: "Sets INFO's statistics to zero.",
            arity: 2,
            flags: ADMIN,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Everywhere(Everywhere { here: resetstat, join: everywhere::ok }),
    },
    ServerCommand {
        spec: Spec {
            name: "rewrite",
            since: "2.8.0",
            summary: "Writes the current settings to the configuration file.",
            arity: 2,
            flags: ADMIN,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Deferred(rewrite, None),
    },
    ServerCommand {
        spec: Spec {
            name: "set",
            since: "2.0.0",
            complexity: "O(N) where N is the number of settings given",
            summary: "Changes settings, all or none.",
            arity: -4,
            flags: ADMIN,
            args: &[Arg::new(
                "parameter_value",
                ArgKind::Block(&[
                    Arg::new("parameter", ArgKind::String),
                    Arg::new("value", ArgKind::String),
                ]),
            )
            .multiple()],
            tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
            ..BASE
        },
        run: ServerRun::Deferred(set, None),
    },
];

const ADMIN: Flags = Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE);

/// The location of Redis' files. A client that can change these can write files anywhere, so
/// changes are refused.
const PROTECTED: [&str; 2] = ["dir", "dbfilename"];

fn get(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    /// Without a leader, the replica's own values are shown after that.
    const CATCH_UP_MAX: Duration = Duration::from_millis(300);
    let node = scope.node.clone();
    let names_limit = |pattern: &&[u8]| {
        let lower = pattern.to_ascii_lowercase();
        LIMITS
            .iter()
            .flat_map(names::names)
            .any(|it| keyspace::glob::matches(&lower, it.as_bytes()))
    };
    let wants_limit = match matching(&args[2..], || args[2..].iter().any(names_limit)) {
        Ok(wants_limit) => wants_limit,
        Err(refusal) => return std::future::ready(refusal).boxed(),
    };
    let patterns: Vec<Vec<u8>> = args[2..].iter().map(|it| it.to_vec()).collect();
    async move {
        let follows = !node.router.is_gateway() && !node.shard.group().leads();
        if follows && node.pubsub.is_shared() && wants_limit {
            let _ = tokio::time::timeout(CATCH_UP_MAX, catch_up_with_leader(&node)).await;
        }
        let patterns: Vec<&[u8]> = patterns.iter().map(Vec::as_slice).collect();
        matching(&patterns, || current_settings(&node, &patterns)).unwrap_or_else(|it| it)
    }
    .boxed()
}

/// The limits are in the log, which a follower applies a moment after CONFIG SET was answered.
async fn catch_up_with_leader(node: &Node) {
    let mut question = Box::<Segment>::default();
    question.request.read(0, &[b"dbsize"], false);
    let answer = node.router.execute(&TaskReplySink, node.shard.id(), question).await;
    if let Seen::Through(Reverse(index)) = answer.response.seen {
        // It fails only if the replica has stopped.
        let _ = node.shard.group().wait_applied(index).await;
    }
}

fn current_settings(node: &Node, patterns: Args<'_>) -> Reply<'static> {
    let mut reply =
        matching_settings(&node.config.settings, node.shard.keyspace().limits(), patterns);
    if let Reply::Map(pairs) = &mut reply {
        for (name, value) in pairs {
            let Reply::Bulk(name) = name else { continue };
            if let Some(actual) = actual_value(node, &name.to_ascii_lowercase()) {
                *value = Reply::Bulk(actual.into_bytes().into());
            }
        }
    }
    reply
}

/// The value of a setting that the node may have chosen itself, or that its flags or a TOML file give by other names.
fn actual_value(node: &Node, name: &[u8]) -> Option<String> {
    let given = |name| node.config.settings.given(name).is_some();
    match name {
        b"bind" if !given("bind") => Some(node.bound.client.ip().to_string()),
        b"dir" if !given("dir") => Some(node.config.data_dir.display().to_string()),
        b"port" if !given("port") => Some(node.bound.client.port().to_string()),
        _ => None,
    }
}

/// The settings that match any of the patterns, each once. A name without wildcards is returned in
/// the client's spelling, because the client will look for that.
fn matching_settings(settings: &Settings, limits: Limits, patterns: Args<'_>) -> Reply<'static> {
    let mut found: Vec<(&'static str, Reply<'static>, String)> = Vec::new();
    for pattern in patterns {
        let wild = pattern.iter().any(|byte| b"[*?".contains(byte));
        let lower = pattern.to_ascii_lowercase();
        let sizes = LIMITS.iter().flat_map(|row| {
            let value = limits.get(row.limit).to_string();
            names::names(row).map(move |name| (name, value.clone()))
        });
        let sizes = sizes.filter(|(name, _)| keyspace::glob::matches(&lower, name.as_bytes()));
        for (name, value) in settings.get(pattern).into_iter().chain(sizes) {
            if !found.iter().any(|(known, _, _)| *known == name) {
                let shown = if wild { name.as_bytes() } else { pattern };
                found.push((name, Reply::Bulk(shown.to_vec().into()), value));
            }
        }
    }
    let pair = |(_, name, value): (_, _, String)| (name, Reply::Bulk(value.into_bytes().into()));
    Reply::Map(found.into_iter().map(pair).collect())
}

fn set(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    if args.iter().any(|arg| arg.len() > ARGUMENT_BYTES_MAX) {
        let error = "ERR CONFIG SET failed - a name or value is longer than 64 KB: shorten it";
        return std::future::ready(Reply::error(error)).boxed();
    }
    let node = scope.node.clone();
    let client = scope.session.client.id;
    // Only the names are logged: a value may be a secret.
    let shown = names_in(&args[2..]);
    let change = change_at(&node, &args[2..]);
    let shared = for_other_nodes(&args[2..]);
    async move {
        let Change { own, sizes } = match change {
            Ok(change) => change,
            Err(error) => return error,
        };
        if !sizes.is_empty() {
            let reply = routing::set_limits(&node.router, &sizes).await;
            if reply != Reply::OK {
                return reply;
            }
        }
        if let Some(password) = own.password() {
            let changed = shared_config::change_users(&node, move |draft| {
                draft.set_password(&password);
                Ok(())
            });
            if let Err(error) = changed.await {
                return error.into();
            }
        }
        shared_settings::apply_here(&node, own);
        tracing::info!(client, settings = %shown.join(" "), "CONFIG SET");
        if let Some(sharing) = share(&node, &shown)
            && let Ok(Err(error)) = sharing.await
        {
            return error.into();
        }
        if shared.settings.is_empty() {
            return Reply::OK;
        }
        spread(&node, shared, shown).await.err().unwrap_or(Reply::OK)
    }
    .boxed()
}

/// Sets at all nodes of a single Redis what this one has set, also at those that are down or yet to come.
async fn spread(
    node: &Arc<Node>,
    request: ConfigureRequest,
    names: Vec<String>,
) -> Result<(), Reply<'static>> {
    shared_config::configure_all(node, request).await?;
    if node.pubsub.is_shared() {
        let kept = node.tasks.spawn_with_result(shared_settings::keep(node.clone(), names)).await;
        kept.map_err(|_| Reply::error("ERR the server is stopping"))??;
    }
    Ok(())
}

/// Starts to replicate this node's values of the named settings, if any of them belongs to the cluster.
fn share(node: &Arc<Node>, names: &[String]) -> Option<oneshot::Receiver<Result<(), UpdateError>>> {
    let values = shared_settings::current_values(&node.config.settings, names);
    let is_needed = !values.is_empty() && node.mode().is_clustered();
    is_needed.then(|| node.tasks.spawn_with_result(shared_settings::set(node.clone(), values)))
}

fn names_in(args: Args<'_>) -> Vec<String> {
    args.iter().step_by(2).map(|name| errors::word(name).into_owned()).collect()
}

/// The settings that the other nodes of a single Redis get: not those that are replicated anyway, and not those that
/// describe this node.
fn for_other_nodes(args: Args<'_>) -> ConfigureRequest {
    let is_shared = |pair: &&[&[u8]]| shared_config::is_common(&String::from_utf8_lossy(pair[0]));
    let words = args.chunks_exact(2).filter(is_shared).flatten();
    ConfigureRequest {
        settings: words.map(|word| word.to_vec().into()).collect(),
        active_expire: None,
    }
}

/// Changes settings that a client has changed at another node. Fails with the error for that client.
pub fn set_for_peer(node: &Node, settings: Args<'_>) -> Result<(), Reply<'static>> {
    shared_settings::apply_here(node, change_at(node, settings)?.own);
    Ok(())
}

/// Checks the names and values of a CONFIG SET for this node.
fn change_at(node: &Node, args: Args<'_>) -> Result<Change, Reply<'static>> {
    let change = change(&node.config.settings, args)?;
    if change.own.turns_on(Id::TlsRequired) && node.config.tls.is_none() {
        let refusal = SetError::Invalid(Id::TlsRequired.row().name.into(), NO_CERTIFICATES.into());
        return Err(Reply::Error(refusal.to_string().into()));
    }
    let protects = |[name, value]: &[&[u8]; 2]| {
        name.eq_ignore_ascii_case(PROTECTED_MODE.as_bytes())
            && settings::parse_bool(&String::from_utf8_lossy(value)) == Some(true)
    };
    if args.as_chunks().0.iter().any(protects) && protection::stays_open_if_protected(node) {
        let why = "it has no effect on a node that is configured without it: set requirepass";
        let refusal = SetError::Invalid(PROTECTED_MODE.into(), why.into());
        return Err(Reply::Error(refusal.to_string().into()));
    }
    Ok(change)
}

/// The checked changes of a CONFIG SET.
struct Change {
    /// The node's own settings.
    own: CheckedValues,
    /// The keyspace's limits, which are replicated through the log.
    sizes: Vec<(Limit, i64)>,
}

fn change(settings: &Settings, args: Args<'_>) -> Result<Change, Reply<'static>> {
    if !args.len().is_multiple_of(2) {
        return Err(errors::wrong_arguments("config|set"));
    }
    let mut own = Vec::with_capacity(args.len() / 2);
    let mut sizes: Vec<(Limit, i64)> = Vec::new();
    for pair in args.chunks_exact(2) {
        let name = String::from_utf8_lossy(pair[0]);
        let fail = |reason: &str| {
            let name = errors::word(pair[0]);
            let text =
                format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}");
            Reply::Error(text.into())
        };
        if PROTECTED.iter().any(|protected| name.eq_ignore_ascii_case(protected)) {
            return Err(fail("can't set protected config"));
        }
        let Ok(value) = std::str::from_utf8(pair[1]) else {
            return Err(fail("argument must be UTF-8 text"));
        };
        let Some(row) = names::find(&name) else {
            own.push((name, value));
            continue;
        };
        if sizes.iter().any(|(limit, _)| *limit == row.limit) {
            return Err(fail("duplicate parameter"));
        }
        sizes.push((
            row.limit,
            names::parse(row, value).map_err(|reason| fail(&reason.to_string()))?,
        ));
    }
    let own: Vec<(&str, &str)> = own.iter().map(|(name, value)| (&**name, *value)).collect();
    match settings.check(&own) {
        // Different Raft groups replicate them, so one change could fail after the other has been
        // made.
        Ok(own) if own.password().is_some() && !sizes.is_empty() => Err(Reply::error(
            "ERR CONFIG SET failed (possibly related to argument 'requirepass') - must be set in a \
             separate command from the sizes of encodings, which are replicated separately",
        )),
        Ok(own) => Ok(Change { own, sizes }),
        Err(error) => Err(Reply::Error(error.to_string().into())),
    }
}

fn resetstat(node: &Node, _: u64, _: Args<'_>) -> Reply<'static> {
    node.host.figures.lock().clear();
    let stats = &node.metrics.stats;
    let counters = [
        &stats.connections,
        &stats.connections_refused,
        &stats.closed_at_input_limit,
        &stats.closed_at_output_limit,
        &stats.evicted_clients,
        &stats.commands,
        &stats.input_bytes,
        &stats.output_bytes,
        &stats.forwarded,
        &stats.entries,
        &stats.writes,
        &stats.expired,
        &stats.expired_fields,
        &stats.evicted,
        &stats.freed,
        &stats.reads,
        &stats.replies,
    ];
    for counter in counters {
        counter.store(0, Ordering::Relaxed);
    }
    node.metrics.reset();
    Reply::OK
}

const STOPPING: Reply<'static> = Reply::error("ERR Rewriting config file: the server is stopping");

fn rewrite(scope: &mut Scope<'_>, _: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let node = scope.node.clone();
    async move {
        if node.router.topology().fleet().is_some() {
            let saved = node.tasks.spawn_with_result(shared_settings::save(node.clone())).await;
            return saved.map_or(STOPPING, |saved| saved.map_or_else(Reply::from, |()| Reply::OK));
        }
        let Some(path) = node.config.file.clone() else {
            return Reply::error("ERR The server is running without a config file");
        };
        let limits = node.shard.keyspace().limits();
        let settings = node.config.settings.clone();
        let is_redis = node.config.startup.is_redis;
        let written = tokio::task::spawn_blocking(move || {
            crate::config::rewrite(super::catalog(), &path, &settings, limits, is_redis)
        });
        match written.await {
            Ok(Ok(())) => {
                shared_settings::file_was_rewritten(&node).await;
                Reply::OK
            }
            Ok(Err(why)) => Reply::Error(format!("ERR Rewriting config file: {why}").into()),
            Err(_) => STOPPING,
        }
    }
    .boxed()
}

fn help(_: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    errors::help("CONFIG", HELP)
}

const HELP: &[&str] = &[
    "GET <pattern> [<pattern> ...]",
    "    Return the settings that match a pattern.",
    "RESETSTAT",
    "    Set INFO's statistics to zero.",
    "REWRITE",
    "    Write the current settings to the configuration file.",
    "SET <setting> <value> [<setting> <value> ...]",
    "    Change settings, all or none.",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn error(settings: &Settings, args: &[&str]) -> String {
        let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
        match change(settings, &args) {
            Err(Reply::Error(text)) => text.into_owned(),
            _ => panic!("no error"),
        }
    }

    #[test]
    fn get_shows_each_setting_once() {
        let settings = Settings::default();
        let Reply::Map(pairs) = matching_settings(
            &settings,
            Limits::default(),
            &[b"maxmemory", b"maxmemory-p*", b"nosuch"],
        ) else {
            panic!("a map");
        };
        let names: Vec<_> = pairs.into_iter().map(|(name, _)| name).collect();
        assert_eq!(
            names,
            [Reply::Bulk(b"maxmemory".into()), Reply::Bulk(b"maxmemory-policy".into())]
        );
        let Reply::Map(pairs) = matching_settings(&settings, Limits::default(), &[b"TimeOut"])
        else {
            panic!("a map")
        };
        assert_eq!(pairs[0].0, Reply::Bulk(b"TimeOut".into()));
    }

    #[test]
    fn set_changes_all_or_nothing_with_redis_errors() {
        let settings = Settings::default();
        let change = change(&settings, &[b"maxmemory", b"100mb", b"timeout", b"5"]).ok().unwrap();
        settings.apply(change.own);
        assert_eq!(settings.maxmemory_bytes(), 100 << 20);
        assert_eq!(
            error(&settings, &["maxmemory", "1", "foo", "1"]),
            "ERR Unknown option or number of arguments for CONFIG SET - 'foo'"
        );
        assert_eq!(
            error(&settings, &["timeout", "7", "maxclients", "many"]),
            "ERR CONFIG SET failed (possibly related to argument 'maxclients') - argument couldn't \
             be parsed into an integer"
        );
        assert_eq!(
            error(&settings, &["timeout", "7", "dir", "/"]),
            "ERR CONFIG SET failed (possibly related to argument 'dir') - can't set protected \
             config"
        );
        assert_eq!(
            error(&settings, &["maxmemory", "1", "maxmemory", "2"]),
            "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - duplicate parameter"
        );
        assert_eq!(
            error(&settings, &["timeout", "7", "maxmemory"]),
            "ERR wrong number of arguments for 'config|set' command"
        );
        // One of the two changes could fail after the other was made.
        let two_logs = ["hash-max-listpack-entries", "1", "timeout", "7", "requirepass", "secret"];
        assert!(
            error(&settings, &two_logs)
                .contains("'requirepass') - must be set in a separate command")
        );
        assert_eq!((settings.timeout_seconds(), settings.maxmemory_bytes()), (5, 100 << 20));
    }
}
