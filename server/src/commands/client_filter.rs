//! The filters of CLIENT LIST and CLIENT KILL. Both commands take all of them, as in Valkey 9; Redis 8.2 has a few.
//!
//! Every client is of type normal or pubsub: masters and replicas do not use RESP here.

use std::mem::discriminant;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use keyspace::Args;
use keyspace::command::{Arg, ArgKind};
use resp::Reply;

use super::errors;
use crate::clients::Client;

/// The filters, for the rows of both commands.
pub(super) const FILTERS: &[Arg] = &[
    Arg::new("client-id", ArgKind::Integer).after("ID").optional().multiple(),
    Arg::new("client-type", ArgKind::OneOf(TYPES)).after("TYPE").optional(),
    text("username", "USER"),
    text("ip:port", "ADDR"),
    text("ip:port", "LADDR"),
    Arg::new("skipme", ArgKind::OneOf(&[Arg::keyword("yes", "YES"), Arg::keyword("no", "NO")]))
        .after("SKIPME")
        .optional(),
    Arg::new("maxage", ArgKind::Integer).after("MAXAGE").optional(),
    Arg::new("idle", ArgKind::Integer).after("IDLE").optional(),
    text("name", "NAME"),
    text("flags", "FLAGS"),
    text("lib-name", "LIB-NAME"),
    text("lib-ver", "LIB-VER"),
    Arg::new("db", ArgKind::Integer).after("DB").optional(),
    text("ip", "IP"),
    Arg::new("not-client-id", ArgKind::Integer).after("NOT-ID").optional().multiple(),
    Arg::new("not-client-type", ArgKind::OneOf(TYPES)).after("NOT-TYPE").optional(),
    text("not-username", "NOT-USER"),
    text("not-ip:port", "NOT-ADDR"),
    text("not-ip:port", "NOT-LADDR"),
    text("not-name", "NOT-NAME"),
    text("not-flags", "NOT-FLAGS"),
    text("not-lib-name", "NOT-LIB-NAME"),
    text("not-lib-ver", "NOT-LIB-VER"),
    Arg::new("not-db", ArgKind::Integer).after("NOT-DB").optional(),
    text("not-ip", "NOT-IP"),
];

const fn text(name: &'static str, token: &'static str) -> Arg {
    Arg::new(name, ArgKind::String).after(token).optional()
}

const TYPES: &[Arg] = &[
    Arg::keyword("normal", "NORMAL"),
    Arg::keyword("master", "MASTER"),
    Arg::keyword("slave", "SLAVE"),
    Arg::keyword("replica", "REPLICA"),
    Arg::keyword("pubsub", "PUBSUB"),
];

/// The letters that FLAGS accepts: those of Valkey, some of which no client has here.
const FLAGS: &[u8] = b"ABEIMNOPRSTUbcdeirtux";

/// Which command the filters belong to. Redis' errors about invalid ids differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientCommand {
    List,
    Kill,
}

/// What the values of filters are checked against.
pub(super) struct Known<'a> {
    pub(super) is_user: &'a dyn Fn(&[u8]) -> bool,
    pub(super) databases: u8,
}

/// Selects the clients that pass every filter.
#[derive(Default)]
pub(super) struct ClientFilter {
    filters: Vec<Filter>,
    /// SKIPME
    pub(super) skip_me: Option<bool>,
}

struct Filter {
    wanted: Wanted,
    /// NOT-: only clients for which it does not hold.
    is_negated: bool,
}

/// What a filter asks for.
enum Wanted {
    Ids(Vec<i64>),
    Type(ClientType),
    User(Vec<u8>),
    Addr(Vec<u8>),
    LocalAddr(Vec<u8>),
    Ip(Vec<u8>),
    Name(Vec<u8>),
    LibName(Vec<u8>),
    LibVer(Vec<u8>),
    /// All of these letters.
    Flags(Vec<u8>),
    Db(u8),
    /// Connected for at least so long.
    AgeSeconds(u64),
    /// Idle for at least so long.
    IdleSeconds(u64),
}

/// Redis' client types.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientType {
    Normal,
    Pubsub,
    /// A type that no client here has.
    Other,
}

impl ClientFilter {
    /// The filter of CLIENT KILL's old form, which has only an address.
    pub(super) fn of_addr(addr: &[u8]) -> ClientFilter {
        let filter = Filter { wanted: Wanted::Addr(addr.to_vec()), is_negated: false };
        ClientFilter { filters: vec![filter], skip_me: Some(false) }
    }

    /// Parses options with their values. Of equal options the last one counts, as in Redis.
    pub(super) fn parse(
        command: ClientCommand,
        mut args: Args<'_>,
        known: &Known<'_>,
    ) -> Result<ClientFilter, Reply<'static>> {
        let mut filter = ClientFilter::default();
        while let [option, rest @ ..] = args {
            let [value, after @ ..] = rest else { return Err(errors::SYNTAX) };
            args = after;
            let positive = option.get(4..).filter(|_| option[..4].eq_ignore_ascii_case(b"NOT-"));
            let (name, is_negated) = (positive.unwrap_or(option), positive.is_some());
            if option.eq_ignore_ascii_case(b"SKIPME") {
                filter.skip_me = Some(yes_or_no(value)?);
                continue;
            }
            let wanted = if name.eq_ignore_ascii_case(b"ID") {
                let ids;
                (ids, args) = split_ids(command, rest);
                Wanted::Ids(ids.iter().map(|id| client_id(command, id)).collect::<Result<_, _>>()?)
            } else {
                Wanted::parse(name, is_negated, value, known)?
            };
            filter.filters.retain(|earlier| {
                let is_same = discriminant(&earlier.wanted) == discriminant(&wanted);
                !is_same || earlier.is_negated != is_negated
            });
            filter.filters.push(Filter { wanted, is_negated });
        }
        Ok(filter)
    }

    /// Whether a client passes all filters. Leaves out SKIPME.
    pub(super) fn matches(&self, client: &Client, now_ms: u64) -> bool {
        self.filters.iter().all(|filter| filter.wanted.holds(client, now_ms) != filter.is_negated)
    }
}

fn yes_or_no(word: &[u8]) -> Result<bool, Reply<'static>> {
    match word {
        _ if word.eq_ignore_ascii_case(b"yes") => Ok(true),
        _ if word.eq_ignore_ascii_case(b"no") => Ok(false),
        _ => Err(errors::SYNTAX),
    }
}

/// Divides the arguments after ID into ids, of which there is at least one, and further options. What Redis reads as
/// an invalid id of CLIENT LIST, it reads as an option of CLIENT KILL.
fn split_ids<'a>(command: ClientCommand, args: Args<'a>) -> (Args<'a>, Args<'a>) {
    let is_option = |word: &[u8]| {
        let mut tokens = FILTERS.iter().filter_map(|filter| filter.token);
        tokens.any(|token| word.eq_ignore_ascii_case(token.as_bytes()))
    };
    let is_id = |word: &&&[u8]| match command {
        ClientCommand::List => !is_option(word),
        ClientCommand::Kill => errors::strict_integer(word).is_some(),
    };
    args.split_at(1 + args[1..].iter().take_while(is_id).count())
}

fn client_id(command: ClientCommand, word: &[u8]) -> Result<i64, Reply<'static>> {
    let id = errors::strict_integer(word);
    match command {
        ClientCommand::List => id.ok_or(Reply::error("ERR Invalid client ID")),
        ClientCommand::Kill => {
            let id = id.filter(|id| *id > 0);
            id.ok_or(Reply::error("ERR client-id should be greater than 0"))
        }
    }
}

impl Wanted {
    /// Parses any filter but ID, which has several values.
    fn parse(
        name: &[u8],
        is_negated: bool,
        value: &[u8],
        known: &Known<'_>,
    ) -> Result<Wanted, Reply<'static>> {
        let text = || value.to_vec();
        Ok(match &name.to_ascii_lowercase()[..] {
            b"type" => Wanted::Type(ClientType::parse(value)?),
            b"user" if (known.is_user)(value) => Wanted::User(text()),
            b"user" => return refuse(format!("No such user '{}'", errors::word(value))),
            b"addr" => Wanted::Addr(text()),
            b"laddr" => Wanted::LocalAddr(text()),
            b"ip" => Wanted::Ip(text()),
            b"name" => Wanted::Name(text()),
            b"lib-name" => Wanted::LibName(text()),
            b"lib-ver" => Wanted::LibVer(text()),
            b"flags" if value.iter().all(|flag| FLAGS.contains(flag)) => Wanted::Flags(text()),
            b"flags" => {
                let filter = if is_negated { "NOT-FLAGS" } else { "provided" };
                let flags = errors::word(value);
                return refuse(format!("Unknown flags found in the {filter} filter: {flags}"));
            }
            b"db" => Wanted::Db(database(if is_negated { "NOT-DB" } else { "DB" }, value, known)?),
            b"maxage" if !is_negated => Wanted::AgeSeconds(seconds("maxage", value)?),
            b"idle" if !is_negated => Wanted::IdleSeconds(seconds("idle", value)?),
            _ => return Err(errors::SYNTAX),
        })
    }

    fn holds(&self, client: &Client, now_ms: u64) -> bool {
        let is = |addr: SocketAddr, wanted: &[u8]| addr.to_string().as_bytes() == wanted;
        let seconds_since = |ms: u64| now_ms.saturating_sub(ms) / 1000;
        match self {
            Wanted::Ids(ids) => i64::try_from(client.id).is_ok_and(|id| ids.contains(&id)),
            Wanted::Type(wanted) => *wanted == ClientType::of(client),
            Wanted::User(name) => client.user().name == *name,
            Wanted::Addr(addr) => is(client.addr, addr),
            Wanted::LocalAddr(addr) => is(client.laddr, addr),
            Wanted::Ip(ip) => client.addr.ip().to_string().as_bytes() == ip,
            Wanted::Name(name) => client.has_names(|it| it.name == *name),
            Wanted::LibName(name) => client.has_names(|it| it.lib_name == *name),
            Wanted::LibVer(version) => client.has_names(|it| it.lib_ver == *version),
            Wanted::Flags(wanted) => {
                let flags = client.flags();
                wanted.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            Wanted::Db(db) => client.db.load(Ordering::Relaxed) == *db,
            Wanted::AgeSeconds(age) => seconds_since(client.connected_at_ms) >= *age,
            Wanted::IdleSeconds(idle) => {
                seconds_since(client.last_active_ms.load(Ordering::Relaxed)) >= *idle
            }
        }
    }
}

fn refuse<T>(why: String) -> Result<T, Reply<'static>> {
    Err(Reply::Error(format!("ERR {why}").into()))
}

fn database(option: &str, value: &[u8], known: &Known<'_>) -> Result<u8, Reply<'static>> {
    let Some(number) = errors::strict_integer(value) else {
        return refuse(format!("{option} is not an integer or out of range"));
    };
    match u8::try_from(number) {
        Ok(db) if db < known.databases => Ok(db),
        _ => refuse(format!("{option} number should be between 0 and {}", known.databases - 1)),
    }
}

fn seconds(option: &str, value: &[u8]) -> Result<u64, Reply<'static>> {
    let Some(seconds) = errors::strict_integer(value) else {
        return refuse(format!("{option} is not an integer or out of range"));
    };
    match u64::try_from(seconds) {
        Ok(seconds @ 1..) => Ok(seconds),
        _ => refuse(format!("{option} should be greater than 0")),
    }
}

impl ClientType {
    fn of(client: &Client) -> ClientType {
        if client.listens() { ClientType::Pubsub } else { ClientType::Normal }
    }

    fn parse(word: &[u8]) -> Result<ClientType, Reply<'static>> {
        const OTHERS: [&[u8]; 3] = [b"master", b"replica", b"slave"];
        if word.eq_ignore_ascii_case(b"normal") {
            Ok(ClientType::Normal)
        } else if word.eq_ignore_ascii_case(b"pubsub") {
            Ok(ClientType::Pubsub)
        } else if OTHERS.iter().any(|other| word.eq_ignore_ascii_case(other)) {
            Ok(ClientType::Other)
        } else {
            refuse(format!("Unknown client type '{}'", errors::word(word)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{error_text, session};
    use super::*;
    use crate::clients::Clients;

    fn parse(command: ClientCommand, line: &str) -> Result<ClientFilter, Reply<'static>> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let known = Known { is_user: &|name| name == b"default", databases: 16 };
        ClientFilter::parse(command, &args, &known)
    }

    #[tokio::test]
    async fn a_client_has_to_pass_all_filters() {
        let clients = Clients::default();
        let (one, two) = (session(&clients, true).await, session(&clients, true).await);
        two.client.set_name(b"me".to_vec());
        two.client.set_library(|names| names.lib_ver = b"5.0".to_vec());
        two.client.db.store(3, Ordering::Relaxed);
        two.client.no_evict.store(true, Ordering::Relaxed);
        // They are connected since second 1000, and have been idle since then.
        let now_ms = 1_060_000;
        let count = |line: &str| {
            let filter = parse(ClientCommand::Kill, line).ok().unwrap();
            [&one, &two].iter().filter(|each| filter.matches(&each.client, now_ms)).count()
        };
        let cases = [
            ("ID 1", 1),
            ("id 2 1 7", 2),
            ("id 1 id 2 7", 1),
            ("ID 99", 0),
            ("not-id 1", 1),
            ("id 1 2 not-id 1 2", 0),
            ("user default type normal skipme no", 2),
            ("type pubsub", 0),
            ("NOT-type master", 2),
            ("maxage 60", 2),
            ("maxage 61", 0),
            ("idle 60", 2),
            ("idle 61 ip 127.0.0.1", 0),
            ("name me", 1),
            ("not-name me", 1),
            ("not-name me db 3", 0),
            ("not-db 3", 1),
            ("lib-ver 5.0", 1),
            ("not-lib-name x", 2),
            ("flags e", 1),
            ("flags N", 1),
            ("flags eN", 0),
            ("not-flags e", 1),
            ("ip 127.0.0.1", 2),
            ("not-ip 127.0.0.1", 0),
        ];
        for (line, expected) in cases {
            assert_eq!(count(line), expected, "{line}");
        }
        assert_eq!(count(&format!("addr {}", two.client.addr)), 1);
        assert_eq!(count(&format!("laddr {} id 1", one.client.laddr)), 1);
        assert_eq!(count(&format!("laddr {} id 2", one.client.laddr)), 0);
    }

    #[test]
    fn invalid_filters_fail_with_redis_errors() {
        let refused = |command, line: &str| error_text(parse(command, line).map(|_| ()));
        let syntax = "ERR syntax error";
        let not_positive = "ERR client-id should be greater than 0";
        let cases = [
            ("id 0", not_positive),
            ("id x", not_positive),
            ("id 1 x", syntax),
            ("id 1 addr", syntax),
            ("not-id x", not_positive),
            ("maxage 0", "ERR maxage should be greater than 0"),
            ("maxage x", "ERR maxage is not an integer or out of range"),
            ("idle -1", "ERR idle should be greater than 0"),
            ("not-idle 1", syntax),
            ("user foo", "ERR No such user 'foo'"),
            ("not-type foo", "ERR Unknown client type 'foo'"),
            ("flags PZ", "ERR Unknown flags found in the provided filter: PZ"),
            ("not-flags Z", "ERR Unknown flags found in the NOT-FLAGS filter: Z"),
            ("db 16", "ERR DB number should be between 0 and 15"),
            ("not-db x", "ERR NOT-DB is not an integer or out of range"),
            ("foo bar", syntax),
            ("skipme foo", syntax),
            ("not-skipme yes", syntax),
            ("maxage", syntax),
        ];
        for (line, expected) in cases {
            assert_eq!(refused(ClientCommand::Kill, line), expected, "{line}");
        }
        for line in ["id x", "id 1 x", "id 1 2 x y", "not-id x"] {
            assert_eq!(refused(ClientCommand::List, line), "ERR Invalid client ID", "{line}");
        }
        assert!(parse(ClientCommand::List, "id 0 -1 type normal").is_ok());
    }

    #[test]
    fn every_filter_of_the_row_is_parsed() {
        for token in FILTERS.iter().filter_map(|filter| filter.token) {
            let value = match token.trim_start_matches("NOT-") {
                "TYPE" => "normal",
                "USER" => "default",
                "SKIPME" => "yes",
                "FLAGS" => "N",
                _ => "1",
            };
            assert!(parse(ClientCommand::List, &format!("{token} {value}")).is_ok(), "{token}");
        }
    }
}
