//! Runs the commands of search on a draft: all changes of definitions, and searches in transactions and scripts.
//!
//! Each becomes internal commands. A draft of one shard runs them itself. That of a coordinator sends them to every
//! shard, and gets an array of their replies.

use resp::{Protocol, Reply};
use search::{Budget, Change, Definitions, Error, Joined, KeyType, Part, Request, Round};

use crate::command::{Args, Flags, lookup};
use crate::json;
use crate::keyspace::Call;
use crate::script::{Draft, ScriptHost};

/// A round for the counts of words, and one with them.
const ROUNDS_MAX: usize = 2;

const NO_PERMISSION: &str =
    "NOPERM User does not have the required permissions for the keys of the index";

type Answer<T = Reply<'static>> = Result<T, Reply<'static>>;

/// Runs a command of the group Search.
pub(crate) fn run_on_draft(
    draft: &mut Draft,
    host: &dyn ScriptHost,
    db: u8,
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
        false => drafting.search(args),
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

    fn search(&mut self, args: Args<'_>) -> Answer {
        let request = Request::parse(args)?;
        if request.has_cursor() {
            return Err(Reply::error(
                "ERR WITHCURSOR cannot be used in a transaction or a script: use LIMIT",
            ));
        }
        let mut round = Round::new(self.draft.shards_state().is_some());
        let (may_access, budget) = (self.may_access, Budget::full());
        let may_read = |prefix: &[u8]| may_access(prefix, false);
        if let Some(lookup) = request.definition_lookup(&may_read) {
            for definitions in self.definitions(&lookup)? {
                request.authorize(self.db, &definitions, &may_read)?;
            }
        }
        for _ in 0..ROUNDS_MAX {
            let parts = self.parts(&round, args)?;
            let join = |parts, protocol| {
                search::join(&request, (&round, parts), protocol, &may_read, &budget)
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
        if let Some(name) = plan.empties {
            self.on_all(&[b"ringfort.delete-indexed", name])?;
        }
        self.on_all(&[&[&b"ringfort.index"[..]], &plan.record[..]].concat())?;
        Ok(Reply::OK)
    }
}
