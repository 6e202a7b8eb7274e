//! Runs a command of search that is in no transaction: at once if this node leads all slots and that is quick, and
//! otherwise at the leaders of all shards.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::Flags;
use keyspace::{Args, Command, LATER_SEARCH, QuickSearch};
use metrics::Meter;
use resp::Reply;
use routing::multi_shard::{self, Gathered, Searcher};
use search::{Moment, Request};

use super::{Action, Dispatch};
use crate::session::{Queued, QueuedRun};

/// Longer arguments take too long to read for a thread that serves other clients.
const QUICK_BYTES_MAX: usize = 256 << 10;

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
        let owned: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_vec()).collect();
        let answer = async move {
            let args: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
            let mut gathered = multi_shard::search(&node.router, searcher, command, &args).await;
            // The shard that has run a change has counted it.
            if !spec.flags.has(Flags::WRITE) {
                end(&mut meter, &args, (&mut gathered.reply, gathered.bytes), began);
                node.metrics.log_commands(
                    meter.take_logged(),
                    &client.addr.to_string(),
                    &client.names().name,
                );
            }
            gathered
        };
        Action::Gather(answer.boxed())
    }

    /// Runs a search of a transaction that has ended, if that is what its reply asks for.
    pub fn later_search(
        &self,
        queued: &Queued,
        reply: &[u8],
    ) -> Option<BoxFuture<'static, Gathered>> {
        let QueuedRun::Data(command) = queued.run else { return None };
        let number = reply
            .strip_prefix(b"-")?
            .strip_prefix(LATER_SEARCH.as_bytes())
            .filter(|_| queued.searches())?;
        let moment = Moment::Kept(str::from_utf8(number).ok()?.trim_end().parse().ok()?);
        let (node, searcher, owned) =
            (self.node.clone(), self.searcher(command, queued.db, moment), queued.args.clone());
        let answer = async move {
            let args: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
            multi_shard::search(&node.router, searcher, command, &args).await
        };
        Some(answer.boxed())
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
        let is_short = args.iter().map(|arg| arg.len()).sum::<usize>() <= QUICK_BYTES_MAX;
        (is_query && is_short && shard.may_search() && self.may_read_here(shard.id()))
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
