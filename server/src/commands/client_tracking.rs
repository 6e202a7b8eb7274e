//! CLIENT TRACKING and related subcommands, for client-side caching. `crate::tracking` keeps the
//! table of keys and sends the invalidation messages.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, OptionFuture};
use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use resp::Reply;

use super::client::OWN;
use super::connection::BASE;
use super::{Scope, ServerCommand, ServerRun, errors};
use crate::clients::{TrackingFlag, name_bytes};
use crate::pubsub::Kind;
use crate::session::{Session, Tracks};
use crate::tracking::{Mode, Target};

pub(super) const CACHING: ServerCommand = ServerCommand {
    spec: Spec {
        name: "caching",
        since: "6.0.0",
        summary: "Chooses whether the next command's keys are tracked (OPTIN, OPTOUT).",
        arity: 3,
        flags: OWN,
        args: &[Arg::new(
            "mode",
            ArgKind::OneOf(&[Arg::keyword("yes", "YES"), Arg::keyword("no", "NO")]),
        )],
        ..BASE
    },
    run: ServerRun::Session(caching),
};

pub(super) const GETREDIR: ServerCommand = ServerCommand {
    spec: Spec {
        name: "getredir",
        since: "6.0.0",
        summary: "Returns the connection to which this one's invalidation messages are redirected.",
        arity: 2,
        flags: OWN,
        ..BASE
    },
    run: ServerRun::Session(|scope, _| redirect(scope.session)),
};

pub(super) const TRACKING: ServerCommand = ServerCommand {
    spec: Spec {
        name: "tracking",
        since: "6.0.0",
        complexity: "O(1), and O(N) for N prefixes",
        summary: "Turns invalidation messages for the keys that this connection reads on or off.",
        arity: -3,
        flags: OWN.and(Flags::NAMES_LISTENER).and(Flags::KEEPS_NAMES),
        args: &[
            Arg::new(
                "status",
                ArgKind::OneOf(&[Arg::keyword("on", "ON"), Arg::keyword("off", "OFF")]),
            ),
            Arg::new("client-id", ArgKind::Integer).after("REDIRECT").optional(),
            Arg::new("prefix", ArgKind::String).after("PREFIX").optional().multiple_token(),
            Arg::keyword("BCAST", "BCAST").optional(),
            Arg::keyword("OPTIN", "OPTIN").optional(),
            Arg::keyword("OPTOUT", "OPTOUT").optional(),
            Arg::keyword("NOLOOP", "NOLOOP").optional(),
        ],
        ..BASE
    },
    // Must run after the earlier commands, whose keys are not tracked.
    run: ServerRun::Deferred(tracking_everywhere, Some(tracking)),
};

pub(super) const TRACKINGINFO: ServerCommand = ServerCommand {
    spec: Spec {
        name: "trackinginfo",
        since: "6.2.0",
        summary: "Returns how this connection tracks keys.",
        arity: 2,
        flags: OWN,
        ..BASE
    },
    run: ServerRun::Session(info),
};

const BAD_CACHING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking mode \
     with OPTIN or OPTOUT mode enabled";

fn caching(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let Some(tracks) = &mut scope.session.tracks else { return Reply::error(BAD_CACHING) };
    let allowed =
        if args[2].eq_ignore_ascii_case(b"yes") {
            tracks.optin.then_some(()).ok_or(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            )
        } else if args[2].eq_ignore_ascii_case(b"no") {
            tracks.optout.then_some(()).ok_or(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            )
        } else {
            return errors::SYNTAX;
        };
    match allowed {
        Ok(()) => {
            tracks.caching = true;
            Reply::OK
        }
        Err(text) => Reply::error(text),
    }
}

/// The id of the client that gets the messages; 0: this client itself; -1: tracking is off.
fn redirect(session: &Session) -> Reply<'static> {
    let id = session.client.redirect.load(Ordering::Relaxed);
    Reply::Integer(match session.tracks {
        Some(_) => i64::try_from(id).unwrap_or(i64::MAX),
        None => -1,
    })
}

fn info(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let session = &*scope.session;
    let tracks = session.tracks.unwrap_or_default();
    let noloop = scope.node.tracking.mode(session.client.id).is_some_and(|mode| mode.noloop);
    let flags = [
        ("on", session.tracks.is_some()),
        ("off", session.tracks.is_none()),
        ("bcast", tracks.bcast),
        ("optin", tracks.optin),
        ("caching-yes", tracks.optin && tracks.caching),
        ("optout", tracks.optout),
        ("caching-no", tracks.optout && tracks.caching),
        ("noloop", noloop),
        ("broken_redirect", session.client.tracking(TrackingFlag::BrokenRedirect)),
    ];
    let word = |text: &'static str| Reply::Bulk(text.as_bytes().into());
    let set = flags.iter().filter(|(_, set)| *set).map(|(name, _)| word(name));
    let prefixes = scope.node.tracking.prefixes(session.client.id).into_iter();
    Reply::Map(vec![
        (word("flags"), Reply::Set(set.collect())),
        (word("redirect"), redirect(session)),
        (
            word("prefixes"),
            Reply::Array(prefixes.map(|prefix| Reply::Bulk(prefix.into())).collect()),
        ),
    ])
}

/// The id after REDIRECT, if these are the arguments of CLIENT TRACKING.
pub fn redirect_target(spec: &Spec, args: Args<'_>) -> Option<u64> {
    let mut options = args.get(3..).filter(|_| spec.flags.has(Flags::NAMES_LISTENER))?.iter();
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"redirect") {
            return errors::strict_integer(options.next()?)?.try_into().ok();
        } else if option.eq_ignore_ascii_case(b"prefix") {
            options.next();
        }
    }
    None
}

/// Replies when the changes of all shards arrive at this node.
fn tracking_everywhere(
    scope: &mut Scope<'_>,
    args: Args<'_>,
) -> BoxFuture<'static, Reply<'static>> {
    let was_tracking = scope.session.tracks.is_some();
    let reply = tracking(scope, args);
    let has_begun = !was_tracking && scope.session.tracks.is_some();
    let followed = has_begun.then(|| scope.node.tracking.await_other_shards(&scope.node.router));
    Box::pin(async move {
        OptionFuture::from(followed).await;
        reply
    })
}

fn tracking(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let node = scope.node;
    let find = |id: u64| {
        let is_elsewhere = || node.pubsub.listeners(Kind::Redirect, &id.to_be_bytes()) > 0;
        let elsewhere = || is_elsewhere().then(|| Target::Elsewhere(id, node.pubsub.clone()));
        node.clients.get(id).map(Target::Here).or_else(elsewhere)
    };
    let options = match Options::parse(&args[3..], &find) {
        Ok(options) => options,
        Err(error) => return error,
    };
    if args[2].eq_ignore_ascii_case(b"off") {
        stop(scope);
        return Reply::OK;
    }
    if !args[2].eq_ignore_ascii_case(b"on") {
        return errors::SYNTAX;
    }
    let own = scope.node.tracking.prefixes(scope.session.client.id);
    match options.check(scope.session.tracks, &own) {
        Ok(()) => {
            start(scope, options);
            Reply::OK
        }
        Err(error) => error,
    }
}

/// Stops tracking. The client gets no more messages about keys that it has cached.
pub(super) fn stop(scope: &mut Scope<'_>) {
    let client = &scope.session.client;
    scope.session.tracks = None;
    for flag in [TrackingFlag::On, TrackingFlag::Bcast, TrackingFlag::BrokenRedirect] {
        client.set_tracking(flag, false);
    }
    scope.node.tracking.stop(client);
}

fn start(scope: &mut Scope<'_>, options: Options<'_>) {
    let Options { target, bcast, optin, optout, noloop, prefixes } = options;
    let client = &scope.session.client;
    client.redirect.store(target.as_ref().map_or(0, Target::id), Ordering::Relaxed);
    client.set_tracking(TrackingFlag::On, true);
    client.set_tracking(TrackingFlag::Bcast, bcast);
    client.set_tracking(TrackingFlag::BrokenRedirect, false);
    let prefixes = if bcast && prefixes.is_empty() { vec![&b""[..]] } else { prefixes };
    scope.node.tracking.start(client, Mode { bcast, noloop, target }, &prefixes);
    let earlier = scope.session.tracks.map_or(0, |_| scope.session.names.prefix_bytes);
    scope.session.names.prefix_bytes =
        prefixes.iter().fold(earlier, |sum, it| sum + name_bytes(it));
    scope.session.tracks = Some(Tracks { bcast, optin, optout, caching: false });
}

/// What follows ON or OFF.
#[derive(Default)]
struct Options<'a> {
    target: Option<Target>,
    bcast: bool,
    optin: bool,
    optout: bool,
    noloop: bool,
    prefixes: Vec<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(
        mut rest: &[&'a [u8]],
        find: &dyn Fn(u64) -> Option<Target>,
    ) -> Result<Options<'a>, Reply<'static>> {
        let mut options = Options::default();
        while let [option, tail @ ..] = rest {
            rest = tail;
            let is = |word: &str| option.eq_ignore_ascii_case(word.as_bytes());
            match tail {
                [id, tail @ ..] if is("redirect") => {
                    if options.target.is_some() {
                        return Err(Reply::error(
                            "ERR A client can only redirect to a single other client",
                        ));
                    }
                    let id = errors::strict_integer(id).ok_or(errors::NOT_AN_INTEGER)?;
                    let target = u64::try_from(id).ok().and_then(find);
                    options.target = Some(target.ok_or(Reply::error(
                        "ERR The client ID you want redirect to does not exist",
                    ))?);
                    rest = tail;
                }
                [prefix, tail @ ..] if is("prefix") => {
                    options.prefixes.push(prefix);
                    rest = tail;
                }
                _ if is("bcast") => options.bcast = true,
                _ if is("optin") => options.optin = true,
                _ if is("optout") => options.optout = true,
                _ if is("noloop") => options.noloop = true,
                _ => return Err(errors::SYNTAX),
            }
        }
        Ok(options)
    }

    /// Checks that the options are compatible with each other and with the current mode.
    fn check(&self, before: Option<Tracks>, own: &[Vec<u8>]) -> Result<(), Reply<'static>> {
        let wrong = |text: &'static str| Err(Reply::error(text));
        if !self.bcast && !self.prefixes.is_empty() {
            return wrong("ERR PREFIX option requires BCAST mode to be enabled");
        }
        if before.is_some_and(|before| before.bcast != self.bcast) {
            return wrong(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, \
                 and then re-enabling it with a different mode.",
            );
        }
        if self.bcast && (self.optin || self.optout) {
            return wrong("ERR OPTIN and OPTOUT are not compatible with BCAST");
        }
        if self.optin && self.optout {
            return wrong("ERR You can't specify both OPTIN mode and OPTOUT mode");
        }
        let before = before.unwrap_or_default();
        if (self.optin && before.optout) || (self.optout && before.optin) {
            return wrong(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, \
                 and then re-enabling it with a different mode.",
            );
        }
        self.check_prefixes(own)
    }

    /// Prefixes of one client must not overlap.
    fn check_prefixes(&self, own: &[Vec<u8>]) -> Result<(), Reply<'static>> {
        let overlap = |a: &[u8], b: &[u8]| a.starts_with(b) || b.starts_with(a);
        let overlapping = overlapping(own.iter().map(Vec::as_slice).chain(self.prefixes.clone()));
        for (index, prefix) in self.prefixes.iter().enumerate() {
            if !overlapping.contains(prefix) {
                continue;
            }
            let existing = own.iter().map(Vec::as_slice).find(|other| overlap(prefix, other));
            let provided = self.prefixes[index + 1..].iter().find(|other| overlap(prefix, other));
            let (other, which) = match (existing, provided) {
                (Some(other), _) => (other, "an existing"),
                (None, Some(other)) => (*other, "another provided"),
                (None, None) => continue,
            };
            return Err(Reply::Error(format!(
                "ERR Prefix '{}' overlaps with {which} prefix '{}'. Prefixes for a single client \
                 must not overlap.",
                errors::word(prefix),
                errors::word(other)
            ).into()));
        }
        Ok(())
    }
}

/// Those of the prefixes that begin with another one, or with which another one begins.
fn overlapping<'a>(prefixes: impl Iterator<Item = &'a [u8]>) -> BTreeSet<&'a [u8]> {
    let mut sorted: Vec<&[u8]> = prefixes.collect();
    sorted.sort_unstable();
    let (mut found, mut shortest) = (BTreeSet::new(), None);
    for prefix in sorted {
        match shortest {
            Some(shortest) if prefix.starts_with(shortest) => found.extend([shortest, prefix]),
            _ => shortest = Some(prefix),
        }
    }
    found
}
