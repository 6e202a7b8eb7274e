//! Authorization: whether a connection may run a command.
//!
//! A connection whose user may do everything is not checked again until users change:
//! [`Session::unlimited_since`]. For all others every command is checked here.

use std::sync::LazyLock;

use base::unix_ms;
use keyspace::command::Flags;
use keyspace::{Args, Spec};
use resp::Reply;
use shard::UserName;

use super::log::{Context, Event, Reason};
use super::selector::{AccessRequest, Denied};
use super::{Selector, User};
use crate::commands::{self, REGISTRY, Row};
use crate::node::Node;
use crate::session::Session;
use crate::transaction::{Queued, QueuedRun};

/// Why a request is refused.
pub enum Refusal {
    /// The user has no permission, or has not logged in; the client gets this error.
    Answer(Reply<'static>),
    /// The user was deleted, so the connection is closed.
    Gone,
}

/// What clients may do before they log in if `sentinel-auth-required` is off: ask for a master, and
/// subscribe to the events that clients wait for. Programs' own channels are not among them.
static STRANGER: LazyLock<User> = LazyLock::new(|| {
    const RULES: &str = "+sentinel -sentinel|failover -sentinel|monitor -sentinel|remove -sentinel|reset \
         -sentinel|set +ping +client|id +client|setinfo +client|setname +subscribe +unsubscribe \
         +psubscribe +punsubscribe &+switch-master &+slave &+sentinel &+sdown &-sdown &+odown &-odown \
         &[-+]sdown &[-+]odown &switch-master &+slave-reconf-done &+replica-reconf-done &+reset-master \
         &+elected-leader &+convert-to-slave &+role-change &fix-slave-config &failover-end \
         &failover-end-for-timeout";
    let mut user = User::new(b"", 0, false);
    let rules = RULES.split_ascii_whitespace().map(str::as_bytes);
    rules.for_each(|rule| user.apply(rule, false).expect("these are rules; tested"));
    user
});

const NOAUTH: Reply<'static> = Reply::error("NOAUTH Authentication required.");

/// Checks a request whose command exists.
pub fn admit(node: &Node, session: &mut Session, row: Row, args: Args<'_>) -> Result<(), Refusal> {
    let generation = node.acl.generation();
    if session.users_seen != generation {
        let users = node.acl.users();
        let now = users.get_by_id(&session.user.name, session.user.id).ok_or(Refusal::Gone)?;
        session.user = now.clone();
        session.users_seen = generation;
    }
    let spec = row.spec();
    let is_authenticated = session.authenticated || node.acl.users().default.is_open();
    if !is_authenticated && !spec.flags.has(Flags::NO_AUTH) {
        let may_ask =
            !node.config.settings.sentinel_auth_required() && check(&STRANGER, spec, args).is_ok();
        return if may_ask { Ok(()) } else { Err(Refusal::Answer(NOAUTH)) };
    }
    if session.user.is_unlimited() {
        session.unlimited_since = if is_authenticated { generation } else { 0 };
        return Ok(());
    }
    let context = if session.multi.is_some() { Context::Multi } else { Context::Toplevel };
    let denied = match denial(&session.user, spec, args) {
        Ok(()) => return Ok(()),
        Err(Denial::Option(text)) => return Err(Refusal::Answer(Reply::error(text))),
        Err(Denial::Permission(denied)) => denied,
    };
    let line = commands::client_line(&session.client, name_of(args));
    log_event(node, &session.user.name, denied.into(), context, object(denied, args), line);
    let text = format!("NOPERM {}", explanation(denied, &session.user.name, args));
    Err(Refusal::Answer(Reply::Error(text.into())))
}

/// Why a user may not run a command, in Redis' words.
fn explanation(denied: Denied, username: &[u8], args: Args<'_>) -> String {
    match denied {
        Denied::Command => {
            let (user, command) = (String::from_utf8_lossy(username), name_of(args));
            format!("User {user} has no permissions to run the '{command}' command")
        }
        Denied::Key(_) => "No permissions to access a key".into(),
        Denied::Channel(_) => "No permissions to access a channel".into(),
    }
}

/// Why a user may not run a command.
enum Denial {
    Permission(Denied),
    /// SORT with BY or GET, which may read any key.
    Option(&'static str),
}

fn denial(user: &User, spec: &'static Spec, args: Args<'_>) -> Result<(), Denial> {
    check(user, spec, args).map_err(Denial::Permission)?;
    if spec.flags.has(Flags::PATTERN_KEYS)
        && spec.accepts(args.len())
        && !user.selectors().iter().any(Selector::reads_all_keys)
        && let Some(option) = keyspace::option_with_other_keys(&args[2..])
    {
        return Err(Denial::Option(match option {
            "BY" => "ERR BY option of SORT denied due to insufficient ACL permissions.",
            _ => "ERR GET option of SORT denied due to insufficient ACL permissions.",
        }));
    }
    Ok(())
}

/// Whether a user may run a command. Also for ACL DRYRUN, and for scripts, whose calls may lack
/// arguments.
pub fn check(user: &User, spec: &'static Spec, args: Args<'_>) -> Result<(), Denied> {
    let number = REGISTRY.position(spec).expect("a command that clients can call");
    let checks_keys =
        spec.accepts(args.len()) && !user.selectors().iter().all(Selector::allows_all_keys);
    let keys = if checks_keys { commands::accesses(spec, args) } else { Vec::new() };
    user.check(&AccessRequest { number, spec, args, keys })
}

fn name_of(args: Args<'_>) -> &'static str {
    commands::lookup(args).map_or("", |row| commands::full_name(row.spec()))
}

/// Checks the queued commands again at EXEC: those that are no longer allowed are replaced by an
/// error.
pub fn recheck(node: &Node, session: &mut Session) {
    if session.unlimited_since == node.acl.generation() {
        return;
    }
    let Session { multi: Some(multi), user, client, .. } = session else { return };
    for Queued { run, args, .. } in &mut multi.queued {
        let spec = match run {
            QueuedRun::Data(command) => &command.spec,
            QueuedRun::Server(command) => &command.spec,
            QueuedRun::Denied(_) => continue,
        };
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        if let Err(denied) = check(user, spec, &args) {
            let line = commands::client_line(client, "exec");
            let object = object(denied, &args);
            log_event(node, &user.name, denied.into(), Context::Multi, object, line);
            *run = QueuedRun::Denied(match denied {
                Denied::Command => NO_LONGER_COMMAND,
                Denied::Key(_) => NO_LONGER_KEY,
                Denied::Channel(_) => NO_LONGER_CHANNEL,
            });
        }
    }
}

const NO_LONGER_COMMAND: &str = "NOPERM ACLs rules changed between the moment the transaction was \
     accumulated and the EXEC call. This command is no longer allowed for the following reason: no \
     permission to execute the command or subcommand";
const NO_LONGER_KEY: &str = "NOPERM ACLs rules changed between the moment the transaction was \
     accumulated and the EXEC call. This command is no longer allowed for the following reason: no \
     permission to touch the specified keys";
const NO_LONGER_CHANNEL: &str = "NOPERM ACLs rules changed between the moment the transaction was \
     accumulated and the EXEC call. This command is no longer allowed for the following reason: no \
     permission to access one of the channels used as arguments";

/// Whether the user who runs a script may call this command from it; the error is its reply. The
/// check runs on the shard's leader, which may not be the client's node; `client` is set only if it
/// is.
pub fn admits_script(
    node: &Node,
    user: &UserName,
    client: Option<u64>,
    args: Args<'_>,
    is_trial: bool,
) -> Result<(), String> {
    let users = node.acl.users();
    let Some(row) = commands::lookup(args) else { return Ok(()) };
    let denied = match users.get_by_id(&user.name, user.id) {
        Some(user) if user.is_unlimited() => return Ok(()),
        Some(user) => match denial(user, row.spec(), args) {
            Ok(()) => return Ok(()),
            Err(Denial::Option(text)) => return Err(text.to_owned()),
            Err(Denial::Permission(denied)) => denied,
        },
        None => Denied::Command,
    };
    if !is_trial {
        let client = client.and_then(|id| node.clients.get(id));
        let line = client.map_or(String::new(), |client| commands::client_line(&client, "eval"));
        let object = object(denied, args);
        log_event(node, &user.name, denied.into(), Context::Lua, object, line);
    }
    Err(format!("ERR ACL failure in script: {}", explanation(denied, &user.name, args)))
}

/// Logs a failed login in ACL LOG; `word` is the command as the client wrote it.
pub fn log_failed_auth(node: &Node, session: &Session, username: &[u8], word: &[u8]) {
    let context = if session.multi.is_some() { Context::Multi } else { Context::Toplevel };
    let line = commands::client_line(&session.client, &String::from_utf8_lossy(word));
    log_event(node, username, Reason::Auth, context, word.to_vec(), line);
}

/// The same for a login at the dashboard, which no client of the store made.
pub fn log_failed_dashboard_login(node: &Node, username: &[u8]) {
    let object = b"dashboard".to_vec();
    log_event(node, username, Reason::Auth, Context::Toplevel, object, String::new());
}

fn object(denied: Denied, args: Args<'_>) -> Vec<u8> {
    match denied {
        Denied::Command => name_of(args).into(),
        Denied::Key(index) | Denied::Channel(index) => args[index].to_vec(),
    }
}

fn log_event(
    node: &Node,
    username: &[u8],
    reason: Reason,
    context: Context,
    object: Vec<u8>,
    client: String,
) {
    // Keys can be very long, and the log is for people.
    const OBJECT_BYTES_MAX: usize = 1024;
    let mut object = object;
    object.truncate(OBJECT_BYTES_MAX);
    let username = username[..username.len().min(OBJECT_BYTES_MAX)].to_vec();
    let event = Event { reason, context, object, username, at_ms: unix_ms(), client };
    node.acl.log.lock().add(event, node.config.settings.acllog_len_max());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_may_ask_sentinel_but_see_no_data() {
        let may = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            check(&STRANGER, commands::lookup(&args).unwrap().spec(), &args).is_ok()
        };
        for allowed in [
            "sentinel get-master-addr-by-name m",
            "sentinel get-primary-addr-by-name m",
            "sentinel masters",
            "sentinel primaries",
            "subscribe +switch-master +replica-reconf-done",
            "psubscribe [-+]sdown +slave",
            "ping",
        ] {
            assert!(may(allowed), "{allowed}");
        }
        for refused in [
            "get k",
            "publish +switch-master x",
            "subscribe +switch-master news",
            "psubscribe *",
            "psubscribe [-+]*",
            "sentinel set m quorum 1",
            "client list",
            "cluster nodes",
            "info",
        ] {
            assert!(!may(refused), "{refused}");
        }
    }
}
