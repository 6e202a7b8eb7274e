//! Authorization: whether a connection may run a command.
//!
//! A connection whose user may do everything is not checked again until users change:
//! [`Session::unlimited_since`]. For all others every command is checked here.

use base::unix_ms;
use keyspace::command::Flags;
use keyspace::{Args, Spec};
use resp::Reply;
use shard::UserName;

use crate::acl::{Context, Denied, Event, Reason, Selector, User};
use crate::clients::Client;
use crate::node::Node;
use crate::session::{Queued, QueuedRun, Session};

/// Why a request is refused.
pub enum Refusal {
    /// The user has no permission, or has not logged in; the client gets this error.
    Answer(Reply<'static>),
    /// The user was deleted, so the connection is closed.
    Gone,
}

const NOAUTH: Reply<'static> = Reply::error("NOAUTH Authentication required.");

/// Checks a request whose command exists.
pub fn admit(
    node: &Node,
    session: &mut Session,
    spec: &'static Spec,
    args: Args<'_>,
) -> Result<(), Refusal> {
    let generation = node.acl.generation();
    if session.users_seen != generation {
        let users = node.acl.users();
        let now = users.get_by_id(&session.user.name, session.user.id).ok_or(Refusal::Gone)?;
        session.user = now.clone();
        session.users_seen = generation;
    }
    let is_authenticated = session.authenticated || node.acl.users().default.is_open();
    if !is_authenticated && !spec.flags.has(Flags::NO_AUTH) {
        let may_ask = !node.config.settings.sentinel_auth_required()
            && node.acl.sentinel_guest.check(spec, args).is_ok();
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
    let name = node.acl.catalog.full_name(spec);
    let line = client_line(&session.client, name);
    log_event(node, &session.user.name, denied.into(), context, object(denied, name, args), line);
    let text = format!("NOPERM {}", explanation(denied, &session.user.name, name));
    Err(Refusal::Answer(Reply::Error(text.into())))
}

/// Why a user may not run a command, in Redis' words.
fn explanation(denied: Denied, username: &[u8], command: &str) -> String {
    match denied {
        Denied::Command => {
            let user = String::from_utf8_lossy(username);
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
    user.check(spec, args).map_err(Denial::Permission)?;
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
            QueuedRun::Server(spec) => *spec,
            QueuedRun::Denied(_) => continue,
        };
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        if let Err(denied) = user.check(spec, &args) {
            let line = client_line(client, "exec");
            let object = object(denied, node.acl.catalog.full_name(spec), &args);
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

/// The error that a script gets if its user may not call this command. The
/// check runs on the shard's leader, which may not be the client's node; `client` is set only if it
/// is.
pub fn script_denial(
    node: &Node,
    user: &UserName,
    client: Option<u64>,
    spec: &'static Spec,
    args: Args<'_>,
    is_trial: bool,
) -> Option<String> {
    let users = node.acl.users();
    let name = node.acl.catalog.full_name(spec);
    let denied = match users.get_by_id(&user.name, user.id) {
        Some(user) if user.is_unlimited() => return None,
        Some(user) => match denial(user, spec, args) {
            Ok(()) => return None,
            Err(Denial::Option(text)) => return Some(text.to_owned()),
            Err(Denial::Permission(denied)) => denied,
        },
        None => Denied::Command,
    };
    if !is_trial {
        let client = client.and_then(|id| node.clients.get(id));
        let line = client.map_or(String::new(), |client| client_line(&client, "eval"));
        let object = object(denied, name, args);
        log_event(node, &user.name, denied.into(), Context::Lua, object, line);
    }
    Some(format!("ERR ACL failure in script: {}", explanation(denied, &user.name, name)))
}

/// Logs a failed login in ACL LOG; `word` is the command as the client wrote it.
pub fn log_failed_auth(node: &Node, session: &Session, username: &[u8], word: &[u8]) {
    let context = if session.multi.is_some() { Context::Multi } else { Context::Toplevel };
    let line = client_line(&session.client, &String::from_utf8_lossy(word));
    log_event(node, username, Reason::Auth, context, word.to_vec(), line);
}

/// The same for a login at the dashboard, which no client of the store made.
pub fn log_failed_dashboard_login(node: &Node, username: &[u8]) {
    let object = b"dashboard".to_vec();
    log_event(node, username, Reason::Auth, Context::Toplevel, object, String::new());
}

/// The description of a client for ACL LOG.
fn client_line(client: &Client, command: &str) -> String {
    client.describe(command, unix_ms()).trim_end().to_owned()
}

fn object(denied: Denied, command: &str, args: Args<'_>) -> Vec<u8> {
    match denied {
        Denied::Command => command.into(),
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
