//! Runs the commands of search on a draft: all changes of definitions, and searches in transactions and scripts.
//!
//! Each becomes internal commands. A draft of one shard runs them itself. That of a coordinator sends them to every
//! shard, and gets an array of their replies.

use std::time::{Duration, Instant};

use base::level;
use resp::{Protocol, Reply};
use search::{
    Budget, Change, Definitions, Error, Joined, KeyType, Moment, Part, Request, Round, Wait,
};

use super::reading::parse_within;
use crate::command::{Args, Flags, lookup};
use crate::json;
use crate::keyspace::Call;
use crate::script::{Draft, ScriptHost};

/// A round for the counts of words, and one with them.
const ROUNDS_MAX: usize = 2;

const NO_PERMISSION: &str =
    "NOPERM User does not have the required permissions for the keys of the index";

/// No index is added when the definitions of all shards take this share of a draft's memory.
const DEFINITIONS_ONE_IN: usize = 2;

const NO_ROOM: &str = "OOM the definitions of the indexes take too much of a machine's free memory: drop an index, or \
    give the machines more memory";

type Answer<T = Reply<'static>> = Result<T, Reply<'static>>;

/// In place of the reply to a search in a transaction, followed by the number of its [`Moment`]. The client's node runs
/// the search, and no client sees this.
pub const LATER_SEARCH: &str = "LATERSEARCH ";

/// The searches of one draft are not even tried after this time.
const SEARCHING_MAX: Duration = Duration::from_millis(10);

/// Runs a command of the group Search in a database. `may_defer`: its reply may be [`LATER_SEARCH`].
pub(crate) fn run_on_draft(
    draft: &mut Draft,
    host: &dyn ScriptHost,
    (db, may_defer): (u8, bool),
    args: Args<'_>,
) -> Reply<'static> {
    let spec = &lookup(args).expect("the caller has found it").spec;
    let may_access = |prefix: &[u8], writes| host.may_access(spec, prefix, writes);
    let mut drafting = Drafting { draft, db, may_access: &may_access };
    let answer = match spec.flags.has(Flags::WRITE) {
        _ if spec.flags.has(Flags::NO_MULTI) => {
            Err(Error::from("ERR a cursor cannot be read in a transaction or a script").into())
        }
        true => drafting.change(args),
        false => drafting.search(args, may_defer),
    };
    answer.unwrap_or_else(|error| error)
}

struct Drafting<'d> {
    draft: &'d mut Draft,
    db: u8,
    may_access: &'d dyn Fn(&[u8], bool) -> bool,
}

impl Drafting<'_> {
    /// Runs an internal command. Returns the reply of each shard, or the first error.
    fn on_all(&mut self, args: Args<'_>) -> Answer<Vec<Reply<'static>>> {
        let command = lookup(args).expect("internal commands are in the table");
        let mut replies = Vec::new();
        self.draft.call(
            &Call { command, args, db: self.db },
            &mut |reply| match reply.into_owned() {
                Reply::Array(all) => replies = all,
                one => replies = vec![one],
            },
        );
        let error = replies.iter().find(|reply| matches!(reply, Reply::Error(_))).cloned();
        error.map_or(Ok(replies), Err)
    }

    fn parts(&mut self, round: &Round, args: Args<'_>) -> Answer<Vec<Part>> {
        let replies =
            self.on_all(&[&[b"ringfort.search-all", &round.encode()[..]], args].concat())?;
        let part = |reply: &Reply<'_>| {
            Part::decode(if let Reply::Bulk(bytes) = reply { bytes } else { b"" })
        };
        Ok(replies.iter().map(part).collect::<search::Result<_>>()?)
    }

    /// The definitions with which each shard answers a command.
    fn definitions(&mut self, args: Args<'_>) -> Answer<Vec<Definitions>> {
        let parts = self.parts(&Round::default(), args)?;
        Ok(parts.into_iter().filter_map(Part::into_definitions).collect())
    }

    fn search(&mut self, args: Args<'_>, may_defer: bool) -> Answer {
        let request = parse_within(args, &mut { self.draft.read_bytes_max })?;
        if request.has_cursor() {
            return Err(Reply::error(
                "ERR WITHCURSOR cannot be used in a transaction or a script: use LIMIT",
            ));
        }
        let mut round = Round::new(self.draft.shards_state().is_some());
        let may_access = self.may_access;
        let may_read = |prefix: &[u8]| may_access(prefix, false);
        if let Some(lookup) = request.definition_lookup(&may_read) {
            for definitions in self.definitions(&lookup)? {
                request.authorize(self.db, &definitions, &may_read)?;
            }
        }
        let is_query = request.index().is_some() && !request.accepts_unfinished();
        if !(may_defer && is_query && self.draft.overlay().level() >= level::HEALTH) {
            return self.rounds(&request, round, args);
        }
        if self.draft.searches_since.get_or_insert_with(Instant::now).elapsed() < SEARCHING_MAX {
            round.moment = Moment::Briefly;
            match self.rounds(&request, round.clone(), args) {
                Err(Reply::Error(text)) if Error::of_text(&text) == Error::TooLong => {}
                answer => return answer,
            }
        }
        let number = base::random::random_u64();
        round.moment = Moment::Keep(number);
        let is_own = |part: &Part| matches!(part.waits(), Some(Wait::Building(_)));
        let kept = self.parts(&round, args);
        if kept.is_err() {
            // Other shards may have kept theirs.
            round.moment = Moment::Release(number);
            let _ = self.parts(&round, args);
        }
        if kept?.iter().any(is_own) {
            // The transaction has created the index, which exists only on its draft.
            round.moment = Moment::Now;
            return self.rounds(&request, round, args);
        }
        Ok(Reply::Error(format!("{LATER_SEARCH}{number}").into()))
    }

    fn rounds(&mut self, request: &Request<'_>, mut round: Round, args: Args<'_>) -> Answer {
        let may_access = self.may_access;
        let may_read = |prefix: &[u8]| may_access(prefix, false);
        for _ in 0..ROUNDS_MAX {
            let parts = self.parts(&round, args)?;
            let budget = if round.moment == Moment::Briefly {
                Budget::brief()
            } else {
                Budget::holding_writes()
            };
            // The parts are joined twice.
            let budget = budget.within(self.draft.read_bytes_max).beside(self.draft.read_bytes_max);
            let join = |parts, protocol| {
                search::join(request, (&round, parts), protocol, &may_read, &budget)
            };
            // A script chooses its protocol later.
            match join(parts.clone(), Protocol::Resp2)? {
                Joined::Again(next) => round = next,
                Joined::Reply(resp2) => {
                    let Joined::Reply(resp3) = join(parts, Protocol::Resp3)? else { break };
                    return Ok(Reply::by_protocol(resp2, resp3));
                }
                Joined::Cursor(_) => break,
            }
        }
        Err(Error::Interrupted.into())
    }

    fn change(&mut self, args: Args<'_>) -> Answer {
        let shards = self.definitions(&[b"ft._list"])?;
        let plan = Change { db: self.db, args, shards: &shards }.plan().map_err(|error| {
            // The error may describe the index's fields.
            let named = shards.iter().filter_map(|shard| shard.find(self.db, args[1]));
            let mut prefixes = named.flat_map(|(_, definition)| definition.prefixes());
            let may_know = prefixes.all(|prefix| (self.may_access)(prefix, false));
            if may_know { error } else { Error::from(NO_PERMISSION) }
        })?;
        for definition in &plan.concerns {
            if !definition
                .prefixes()
                .all(|prefix| (self.may_access)(prefix, plan.empties.is_some()))
            {
                return Err(Reply::error(NO_PERMISSION));
            } else if definition.key_type() == KeyType::Json && plan.record[0] == b"put" {
                definition.paths().try_for_each(json::check_path)?;
            }
        }
        // Each change reads those of all shards, as this one has.
        let bytes = || shards.iter().map(Definitions::bytes).sum::<usize>();
        if plan.record[0] == b"put" && bytes() > self.draft.read_bytes_max / DEFINITIONS_ONE_IN {
            return Err(Reply::error(NO_ROOM));
        }
        if let Some(name) = plan.empties {
            self.on_all(&[b"ringfort.delete-indexed", name])?;
        }
        self.on_all(&[&[&b"ringfort.index"[..]], &plan.record[..]].concat())?;
        Ok(Reply::OK)
    }
}
