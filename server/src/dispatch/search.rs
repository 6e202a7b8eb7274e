//! Runs a command of search that is in no transaction: at once if this node leads all slots and that is quick, and
//! otherwise at the leaders of all shards.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::{Flags, lookup};
use keyspace::{Args, Command, LATER_SEARCH, QuickSearch};
use metrics::Meter;
use resp::Reply;
use routing::multi_shard::{self, Gathered, Searcher};
use search::{Moment, Request};

use super::{Action, Dispatch};
use crate::session::Queued;

/// A command that [weighs](Request::weigh) more takes too long to read for a thread that serves other clients.
const QUICK_BYTES_MAX: usize = 1 << 20;

/// A queued search does not wait for its index if one of this many commands before it has already waited for it.
const COMPARED_COMMANDS_MAX: usize = 16;

impl Dispatch {
    /// Everything before it has been executed.
    pub(super) fn run_search(&mut self, command: &'static Command, args: Args<'_>) -> Action {
        self.pause_meter();
        let (spec, began) = (&command.spec, Instant::now());
        let mut meter = Meter::new(self.node.metrics.clone());
        meter.begin(spec);
        if let Some(mut reply) = self.search_here(command, args) {
            end(&mut meter, args, (&mut reply, 0), began);
            self.log(meter.take_logged());
            return self.reply(&reply);
        }
        let (node, client) = (self.node.clone(), self.session.client.clone());
        let searcher = self.searcher(command, self.session.db, Moment::Now);
        let owned = multi_shard::owned_args(args);
        let answer = async move {
            let args: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
            let mut gathered = multi_shard::search(&node.router, searcher, command, &args).await;
            // The shard that has run a change has counted it.
            if !spec.flags.has(Flags::WRITE) {
                end(&mut meter, &args, (&mut gathered.reply, gathered.bytes), began);
                node.metrics.log_commands(
                    meter.take_logged(),
                    &client.addr.to_string(),
                    &client.shown_names().name,
                );
            }
            gathered
        };
        Action::Gather(answer.boxed())
    }

    /// Replies to a search that was just queued when all shards have built its index, or have failed to. The
    /// transaction would hold up their writes while it waited for that. A search outside of it holds up nobody.
    pub(super) fn reply_once_built(&mut self, args: Args<'_>, reply: Reply<'static>) -> Action {
        let Some(db) = self.database_of_new_query(args) else { return self.reply(&reply) };
        let command = lookup(&counting(args[1])).expect("FT.SEARCH is in the table");
        if db == self.session.db && self.search_here(command, &counting(args[1])).is_some() {
            return self.reply(&reply);
        }
        let (node, searcher, index) =
            (self.node.clone(), self.searcher(command, db, Moment::Now), args[1].to_vec());
        let answer = async move {
            // An error is left to the transaction's own search.
            let gathered =
                multi_shard::search(&node.router, searcher, command, &counting(&index)).await;
            Gathered { reply, ..gathered }
        };
        Action::Gather(answer.boxed())
    }

    /// The database of the command that was just queued, if it is a query and its index was not just waited for.
    fn database_of_new_query(&self, args: Args<'_>) -> Option<u8> {
        let multi = self.session.multi.as_ref().filter(|multi| !multi.refused)?;
        let ((last, earlier), index) = (multi.queued.split_last()?, args.get(1)?);
        let is_query = |args: Args<'_>| {
            // Only queries are long.
            !is_short(args)
                || Request::parse(args)
                    .is_ok_and(|it| it.index().is_some() && !it.accepts_unfinished())
        };
        let has_waited = |it: &Queued| {
            (it.searches() && it.db == last.db && it.args.get(1).is_some_and(|name| name == index))
                && is_query(&it.args.iter().map(Vec::as_slice).collect::<Vec<_>>())
        };
        let is_new = || !earlier.iter().rev().take(COMPARED_COMMANDS_MAX).any(has_waited);
        (index.len() <= QUICK_BYTES_MAX && is_query(args) && is_new()).then_some(last.db)
    }

    /// The number of the moment that a queued search has to see, if its reply puts it off until after its transaction.
    pub fn later_moment(queued: &Queued, reply: &[u8]) -> Option<u64> {
        let number = reply
            .strip_prefix(b"-")?
            .strip_prefix(LATER_SEARCH.as_bytes())
            .filter(|_| queued.searches())?;
        str::from_utf8(number).ok()?.trim_end().parse().ok()
    }

    /// Runs such a search.
    pub fn later_search(
        &self,
        command: &'static Command,
        queued: &Queued,
        number: u64,
    ) -> BoxFuture<'static, Gathered> {
        let searcher = self.searcher(command, queued.db, Moment::Kept(number));
        let (node, owned) = (self.node.clone(), queued.args.clone());
        let answer = async move {
            let args: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
            multi_shard::search(&node.router, searcher, command, &args).await
        };
        answer.boxed()
    }

    fn searcher(&self, command: &'static Command, db: u8, moment: Moment) -> Searcher {
        let user = self.session.user.clone();
        Searcher {
            db,
            protocol: self.session.protocol,
            user: self.session.script_user(),
            may_read: Arc::new(move |prefix| user.covers(&command.spec, prefix, false)),
            moment,
        }
    }

    fn search_here(&mut self, command: &'static Command, args: Args<'_>) -> Option<Reply<'static>> {
        let (spec, shard) = (&command.spec, &self.node.shard);
        let is_query = !spec.flags.has(Flags::WRITE) && !spec.flags.has(Flags::NO_MULTI);
        (is_query && is_short(args) && shard.may_search() && self.may_read_here(shard.id()))
            .then_some(())?;
        shard.search_now(&QuickSearch {
            db: self.session.db,
            request: &Request::parse(args).ok()?,
            now_ms: self.shard_ms,
            protocol: self.session.protocol,
            may_read: &|prefix| self.session.user.covers(spec, prefix, false),
        })
    }
}

/// Whether a command may be read on this thread. Weighing looks at each byte, so the length is checked first.
fn is_short(args: Args<'_>) -> bool {
    args.iter().map(|arg| arg.len()).sum::<usize>() <= QUICK_BYTES_MAX
        && Request::weigh(args) <= QUICK_BYTES_MAX
}

/// The cheapest search of an index.
fn counting(index: &[u8]) -> [&[u8]; 6] {
    [b"ft.search", index, b"*", b"LIMIT", b"0", b"0"]
}

/// Counts a command with its reply of about so many bytes, and tells FT.HYBRID's reply how long that took.
fn end(
    meter: &mut Meter,
    args: Args<'_>,
    (reply, bytes): (&mut Reply<'static>, usize),
    began: Instant,
) {
    match reply {
        Reply::Error(_) => meter.failed(),
        Reply::Map(pairs) if args[0].eq_ignore_ascii_case(b"ft.hybrid") => {
            let milliseconds = Reply::Double(began.elapsed().as_secs_f64() * 1000.0);
            pairs.last_mut().into_iter().for_each(|(_, time)| *time = milliseconds.clone());
        }
        _ => {}
    }
    meter.end(args, bytes);
    meter.pause();
}
