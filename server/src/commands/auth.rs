//! AUTH and HELLO: authentication and the choice of the protocol.
//!
//! Passwords appear in no reply and no log. The users are in `crate::acl`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keyspace::{Args, Keyspace};
use resp::{Protocol, Reply};
use shard::DEFAULT_USER;

use super::client::valid_name;
use super::{Scope, errors, module};
use crate::acl::{User, Users};
use crate::authorize;
use crate::session::Session;

const WRONG_PASSWORD: Reply<'static> =
    Reply::error("WRONGPASS invalid username-password pair or user is disabled.");

const NOTHING_CONFIGURED: Reply<'static> = Reply::error(
    "ERR AUTH <password> called without any password configured for the default user. \
     Are you sure your configuration is correct?",
);

const HELLO_WITHOUT_AUTH: Reply<'static> = Reply::error(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
     <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP \
     protocol version at the same time",
);

/// AUTH [username] password
pub(super) fn auth(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let users = scope.node.acl.users();
    let (name, password) = match credentials(&users, args) {
        Ok(given) => given,
        Err(error) => return error,
    };
    match check_password(&users, name, password) {
        Ok(user) => {
            scope.session.log_in(user);
            Reply::OK
        }
        // A client that was authenticated stays so, as in Redis.
        Err(error) => {
            authorize::log_failed_auth(scope.node, scope.session, name, args[0]);
            error
        }
    }
}

fn credentials<'a>(users: &Users, args: Args<'a>) -> Result<(&'a [u8], &'a [u8]), Reply<'static>> {
    match args {
        [_, _] if users.default.any_password => Err(NOTHING_CONFIGURED),
        [_, password] => Ok((DEFAULT_USER, password)),
        [_, user, password] => Ok((user, password)),
        _ => Err(errors::SYNTAX),
    }
}

/// Checks a name and password, and returns the user.
fn check_password(
    users: &Users,
    name: &[u8],
    password: &[u8],
) -> Result<Arc<User>, Reply<'static>> {
    let user = users.get(name).filter(|user| user.accepts_password(password));
    user.cloned().ok_or(WRONG_PASSWORD)
}

/// HELLO [protover [AUTH username password] [SETNAME clientname]]
pub(super) fn hello(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let mut refused = None;
    let users = scope.node.acl.users();
    let is_open = users.default.is_open() || !scope.node.config.settings.sentinel_auth_required();
    if let Err(error) = apply_hello(scope.session, &users, is_open, args, &mut refused) {
        if let Some(name) = refused {
            authorize::log_failed_auth(scope.node, scope.session, name, args[0]);
        }
        return error;
    }
    let mode = if scope.node.config.settings.cluster_enabled() { "cluster" } else { "standalone" };
    let role = if super::replication::is_master(scope.node) { "master" } else { "replica" };
    let zone = scope.node.config.settings.availability_zone().borrow().clone();
    hello_reply(scope.session, scope.node.shard.keyspace(), [mode, role], &zone)
}

/// Applies HELLO: either all its changes, or none if anything is wrong. `refused` is set to the
/// name of a user whose password was wrong. If `is_open`, clients need not log in.
fn apply_hello<'a>(
    session: &mut Session,
    users: &Users,
    is_open: bool,
    args: Args<'a>,
    refused: &mut Option<&'a [u8]>,
) -> Result<(), Reply<'static>> {
    let mut credentials = None;
    let mut name = None;
    let mut protocol = None;
    if let Some(version) = args.get(1) {
        protocol = Some(match errors::strict_integer(version) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Err(Reply::error("NOPROTO unsupported protocol version")),
            None => {
                return Err(Reply::error("ERR Protocol version is not an integer or out of range"));
            }
        });
    }
    let mut rest = args.get(2..).unwrap_or_default();
    while let [option, values @ ..] = rest {
        if option.eq_ignore_ascii_case(b"AUTH") && values.len() >= 2 {
            // Of several, only the last counts.
            credentials = Some((values[0], values[1]));
            rest = &values[2..];
        } else if option.eq_ignore_ascii_case(b"SETNAME") && !values.is_empty() {
            name = Some(valid_name(values[0])?);
            rest = &values[1..];
        } else {
            let option = errors::word(option);
            let text = format!("ERR Syntax error in HELLO option '{option}'");
            return Err(Reply::Error(text.into()));
        }
    }
    match credentials {
        Some((name, password)) => {
            let user = check_password(users, name, password);
            session.log_in(user.inspect_err(|_| *refused = Some(name))?);
        }
        None if session.authenticated || is_open => {}
        None => return Err(HELLO_WITHOUT_AUTH),
    }
    if let Some(name) = name {
        session.client.set_name(name);
    }
    if let Some(protocol) = protocol {
        session.set_protocol(protocol);
    }
    Ok(())
}

/// HELLO's reply.
fn hello_reply(
    session: &Session,
    keyspace: &Keyspace,
    [mode, role]: [&str; 2],
    zone: &str,
) -> Reply<'static> {
    let id = i64::try_from(session.client.id).expect("counted from 1");
    let mut pairs = vec![
        ("server", text("redis")),
        ("version", text(keyspace.redis_version())),
        ("proto", Reply::Integer(session.client.resp.load(Ordering::Relaxed).into())),
        ("id", Reply::Integer(id)),
        ("mode", text(mode)),
        ("role", text(role)),
        ("modules", module::described(keyspace.redis_modules())),
    ];
    if !zone.is_empty() {
        // As Valkey does. Redis has no zones.
        pairs.push(("availability_zone", text(zone)));
    }
    Reply::Map(pairs.into_iter().map(|(key, value)| (text(key), value)).collect())
}

fn text(text: &str) -> Reply<'static> {
    Reply::Bulk(text.as_bytes().to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{encoded, error_text, session};
    use super::*;
    use crate::clients::Clients;

    fn authenticate(users: &Users, line: &str) -> Result<(), Reply<'static>> {
        let args = split(line);
        let (name, password) = credentials(users, &args)?;
        check_password(users, name, password).map(|_| ())
    }

    fn split(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn auth_accepts_only_the_exact_password() {
        let users = Users::with_password(crate::commands::catalog(), "secret");
        let refused = |line: &str| error_text(authenticate(&users, line));
        for wrong in ["auth wrong", "auth secre", "auth secrets", "auth default x", "auth a secret"]
        {
            let text = "WRONGPASS invalid username-password pair or user is disabled.";
            assert_eq!(refused(wrong), text, "{wrong}");
        }
        assert_eq!(refused("auth a b c"), "ERR syntax error");
        for right in ["auth secret", "auth default secret"] {
            assert_eq!(authenticate(&users, right), Ok(()), "{right}");
        }
    }

    #[test]
    fn auth_without_a_password_set_is_as_in_redis() {
        let users = Users::with_password(crate::commands::catalog(), "");
        assert_eq!(
            error_text(authenticate(&users, "auth x")),
            "ERR AUTH <password> called without any password configured for the default user. Are \
             you sure your configuration is correct?"
        );
        assert_eq!(authenticate(&users, "auth default x"), Ok(()));
        assert_eq!(authenticate(&users, "auth other x"), Err(WRONG_PASSWORD));
    }

    #[tokio::test]
    async fn hello_changes_all_or_nothing() {
        let users = Users::with_password(crate::commands::catalog(), "secret");
        let clients = Clients::default();
        let mut session = session(&clients, false).await;
        let mut refused = |line: &str| {
            error_text(apply_hello(&mut session, &users, false, &split(line), &mut None))
        };
        assert_eq!(refused("hello 4"), "NOPROTO unsupported protocol version");
        assert_eq!(refused("hello x"), "ERR Protocol version is not an integer or out of range");
        assert_eq!(refused("hello 2 AUTH default"), "ERR Syntax error in HELLO option 'AUTH'");
        assert_eq!(refused("hello 3 auth default no"), WRONG_PASSWORD_TEXT);
        assert_eq!(
            refused("hello 3 auth default secret setname \u{1}"),
            "ERR Client names cannot contain spaces, newlines or special characters."
        );
        assert!(refused("hello 3 setname foo").starts_with("NOAUTH HELLO must be called with"));
        assert!(refused("hello").starts_with("NOAUTH HELLO must be called with"));
        assert_eq!((session.authenticated, session.protocol), (false, Protocol::Resp2));
        assert_eq!(session.client.name(), b"");

        let line = split("hello 3 auth default no auth default secret setname foo");
        assert_eq!(apply_hello(&mut session, &users, false, &line, &mut None), Ok(()));
        assert_eq!((session.authenticated, session.protocol), (true, Protocol::Resp3));
        assert_eq!(session.client.name(), b"foo");
    }

    const WRONG_PASSWORD_TEXT: &str =
        "WRONGPASS invalid username-password pair or user is disabled.";

    #[tokio::test]
    async fn hello_returns_the_same_map_as_redis() {
        let clients = Clients::default();
        let mut session = session(&clients, true).await;
        let keyspace = Keyspace::new(1);
        keyspace.set_level(0);
        let reply = hello_reply(&session, &keyspace, ["standalone", "master"], "");
        let flat = encoded(&reply, Protocol::Resp2);
        assert_eq!(
            flat,
            "*14\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n$5\r\n7.2.4\r\n$5\r\nproto\r\n:2\r\n\
             $2\r\nid\r\n:1\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n$4\r\nrole\r\n$6\r\nmaster\r\n\
             $7\r\nmodules\r\n*0\r\n"
        );
        keyspace.set_level(2);
        let users = Users::with_password(crate::commands::catalog(), "");
        apply_hello(&mut session, &users, true, &split("hello 3"), &mut None).unwrap();
        let reply = hello_reply(&session, &keyspace, ["cluster", "replica"], "eu-1a");
        let map = encoded(&reply, Protocol::Resp3);
        assert!(map.starts_with("%8\r\n$6\r\nserver\r\n$5\r\nredis\r\n"), "{map}");
        assert!(map.ends_with("$17\r\navailability_zone\r\n$5\r\neu-1a\r\n"), "{map}");
        assert!(map.contains("$5\r\nproto\r\n:3\r\n"), "{map}");
        assert!(map.contains("$6\r\nReJSON\r\n$3\r\nver\r\n:20803\r\n"), "{map}");
        assert!(map.contains("$4\r\nmode\r\n$7\r\ncluster\r\n$4\r\nrole\r\n$7\r\nreplica\r\n"));
    }
}
