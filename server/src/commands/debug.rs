//! DEBUG: helpers for tests of servers and clients, if `enable-debug-command` allows them.
//!
//! Leaves out everything that changes data without the log, or ends the process. FREEZE-AT only suspends it.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::Flags;
use keyspace::slot::SLOTS;
use keyspace::{Args, Call, Spec};
use proto::forward::ConfigureRequest;
use resp::Reply;
use routing::{configure_others, multi_shard};
use settings::DebugAccess;

use super::server::BASE;
use super::{Scope, ServerCommand, ServerRun, errors};

/// The row.
pub(super) const DEBUG: ServerCommand = ServerCommand {
    spec: Spec {
        name: "debug",
        since: "1.0.0",
        complexity: "Depends on subcommand.",
        summary: "Commands for tests, if enable-debug-command allows them.",
        arity: -2,
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE),
        ..BASE
    },
    run: ServerRun::Deferred(debug_everywhere, Some(debug)),
};

const NOT_ALLOWED: Reply<'static> = Reply::error(
    "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you \
     can run it from a local connection, otherwise you need to set this option in the \
     configuration file, and then restart the server.",
);

const HELP: &[&str] = &[
    "DIGEST",
    "    Return a digest of all keys and values of this node.",
    "ERROR <text>",
    "    Reply with this error.",
    "FREEZE-AT <run|release|prepare|commit|finish|forget>",
    "    Stop the process until SIGCONT, if this leader takes that step of a transaction across",
    "    shards within a second.",
    "LOG <text>",
    "    Write a line into the log.",
    "OBJECT <key>",
    "    Return how a key's value is stored.",
    "PROTOCOL <type>",
    "    Reply with a value of a type: string, integer, double, bignum, null, array, set, map,",
    "    verbatim, true, false.",
    "SET-ACTIVE-EXPIRE <0|1>",
    "    Choose whether expired keys are deleted in the background.",
    "SLEEP <seconds>",
    "    Block the thread that serves this client.",
];

/// DEBUG outside MULTI. The leader deletes expired keys, so a single Redis sends SET-ACTIVE-EXPIRE to all nodes. A node
/// that forwards asks the key's shard for OBJECT.
fn debug_everywhere(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let router = scope.node.router.clone();
    if let [_, name, key] = args
        && name.eq_ignore_ascii_case(b"object")
        && router.mode().forwards()
        && is_allowed(scope)
    {
        let (db, key) = (scope.session.db, key.to_vec());
        return async move {
            let mut answers = [const { Reply::Null }; 3];
            for (answer, args) in answers.iter_mut().zip(questions(&key)) {
                *answer = multi_shard::read_key(&router, db, &args).await;
            }
            description(answers)
        }
        .boxed();
    }
    let reply = debug(scope, args);
    let active_expire = args.get(2).map(|on| *on == b"1");
    let is_passed_on = reply == Reply::OK && args[1].eq_ignore_ascii_case(b"set-active-expire");
    async move {
        let request = ConfigureRequest { settings: Vec::new(), active_expire };
        if is_passed_on && let Err(error) = configure_others(&router, request).await {
            return error;
        }
        reply
    }
    .boxed()
}

fn is_allowed(scope: &Scope<'_>) -> bool {
    match scope.node.config.settings.debug_access() {
        DebugAccess::Yes => true,
        DebugAccess::Local => scope.session.client.addr.ip().is_loopback(),
        DebugAccess::No => false,
    }
}

fn debug(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    if !is_allowed(scope) {
        return NOT_ALLOWED;
    }
    let text = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    match (args[1].to_ascii_lowercase().as_slice(), &args[2..]) {
        (b"digest", []) => digest(scope),
        (b"error", [error]) => Reply::Error(text(error).into()),
        #[cfg(unix)]
        (b"freeze-at", [step]) => {
            let Some(kind) = shard::StepKind::named(&step.to_ascii_lowercase()) else {
                return errors::wrong_form("DEBUG", args);
            };
            scope.node.shard.set_trap(kind, freeze);
            Reply::OK
        }
        (b"help", []) => errors::help("DEBUG", HELP),
        (b"log", [line]) => {
            tracing::warn!("DEBUG LOG: {}", text(line));
            Reply::OK
        }
        (b"object", [key]) => object(scope, key),
        (b"protocol", [kind]) => value(&kind.to_ascii_lowercase()),
        (b"set-active-expire", [on @ (b"0" | b"1")]) => {
            scope.node.shard.set_active_expiry(*on == b"1");
            Reply::OK
        }
        (b"sleep", [seconds]) => {
            let seconds = text(seconds).parse().unwrap_or(0.0);
            // An invalid number means zero, as in Redis.
            std::thread::sleep(Duration::try_from_secs_f64(seconds).unwrap_or_default());
            Reply::OK
        }
        _ => errors::wrong_form("DEBUG", args),
    }
}

#[cfg(unix)]
fn freeze() {
    use rustix::process::{Signal, getpid, kill_process};
    kill_process(getpid(), Signal::STOP).expect("a process may signal itself");
    // Another thread may get the signal, and this one would send its answer meanwhile.
    std::thread::sleep(std::time::Duration::from_millis(200));
}

fn digest(scope: &Scope<'_>) -> Reply<'static> {
    let keyspace = scope.node.shard.keyspace();
    let digests = (0..keyspace.databases())
        .flat_map(|db| (0..SLOTS).map(move |slot| (db, slot)))
        .filter(|(db, _)| !keyspace.is_empty(*db))
        .map(|(db, slot)| keyspace.digest(db, slot).rotate_left(u32::from(db)));
    // 40 digits, like Redis' SHA-1.
    Reply::Status(format!("{:040x}", digests.fold(0_u64, |all, one| all ^ one)).into())
}

/// DUMP adds a type before the value, and a version and a checksum after it.
const DUMP_OVERHEAD_BYTES: usize = 11;

/// OBJECT, from this node's replica.
fn object(scope: &Scope<'_>, key: &[u8]) -> Reply<'static> {
    let shard = &scope.node.shard;
    description(questions(key).map(|args| {
        let command = keyspace::lookup(&args).expect("commands of the keyspace");
        let mut answer = Reply::Null;
        let call = Call { command, args: &args, db: scope.session.db };
        shard.keyspace().read(&[call], shard.now_ms(), &mut |reply| answer = reply.into_owned());
        answer
    }))
}

/// The reads behind OBJECT. The idle time comes first, before another read can reset it.
fn questions(key: &[u8]) -> [Vec<&[u8]>; 3] {
    [vec![b"object", b"idletime", key], vec![b"object", b"encoding", key], vec![b"dump", key]]
}

/// The reply of OBJECT, from the answers to its [`questions`].
fn description([idle, encoding, dump]: [Reply<'static>; 3]) -> Reply<'static> {
    let (encoding, dump) = match (encoding, dump) {
        (Reply::Bulk(encoding), Reply::Bulk(dump)) => (encoding, dump),
        (error @ Reply::Error(_), _) | (_, error @ Reply::Error(_)) => return error,
        _ => return Reply::error("ERR no such key"),
    };
    // With an LFU policy there is no idle time.
    let idle = if let Reply::Integer(idle) = idle { idle } else { 0 };
    let (encoding, length) =
        (String::from_utf8_lossy(&encoding), dump.len().saturating_sub(DUMP_OVERHEAD_BYTES));
    Reply::Status(
        format!(
            "Value at:0x0 refcount:1 encoding:{encoding} serializedlength:{length} lru:0 \
             lru_seconds_idle:{idle}"
        )
        .into(),
    )
}

/// An example value of each of the protocol's types, the same as Redis returns.
fn value(kind: &[u8]) -> Reply<'static> {
    let three = || (0..3).map(Reply::Integer).collect();
    match kind {
        b"string" => Reply::Bulk(b"Hello World".into()),
        b"integer" => Reply::Integer(12345),
        #[allow(clippy::approx_constant, reason = "Redis answers this number")]
        b"double" => Reply::Double(3.141),
        b"null" => Reply::Null,
        b"array" => Reply::Array(three()),
        b"set" => Reply::Set(three()),
        b"map" => Reply::Map((0..3).map(|n| (Reply::Integer(n), Reply::Boolean(n == 1))).collect()),
        b"true" => Reply::Boolean(true),
        b"false" => Reply::Boolean(false),
        b"verbatim" => Reply::Verbatim("txt", "This is a verbatim\nstring".into()),
        b"bignum" => Reply::BigNumber("1234567999999999999999999999999999999".into()),
        _ => Reply::error(
            "ERR Wrong protocol type name. Please use one of the following: \
             string|integer|double|bignum|null|array|set|map|verbatim|true|false",
        ),
    }
}
