//! Commands about several shards that need no transaction, for clients that are served by forwarding (`redirect =
//! forward`).
//!
//! SCAN asks the shards of the next slots (`scan`). DBSIZE and RANDOMKEY ask every shard (`counts`), as do KEYS in a
//! large database, SCRIPT LOAD, EXISTS and KILL (`scripts`), and searches in every mode (`search`). A server's command
//! can read a key of any shard ([`read_key`]).
//!
//! Invariant: a shard answers only if it owns every slot that it is asked about, from before it
//! reads until after. So each slot is answered for exactly once, even while slots move. Decision
//! 0015.

mod counts;
mod repetition;
mod room;
mod scan;
mod scripts;
mod search;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use keyspace::command::{Coverage, DatabaseCommand, Flags, Group};
use keyspace::slot::{SLOTS, slot_of};
use keyspace::{Args, Command, Run, encode_slots};
use memory::NoRoom;
use resp::{Protocol, Reply, Value};
use tokio::time::Instant;

use self::repetition::Attempts;
pub use self::room::Gathered;
use self::room::SharedRoom;
pub use self::search::{KeptMoments, MayRead, Searcher, search};
pub use crate::any_slots::covers_all_shards;
use crate::router::Router;
use parking_lot::Mutex;
use shard::{Outcome, RunAs, ScriptUser, Segment, TaskReplySink, UnknownCause, copying};

/// KEYS locks all shards only while each has at most so many keys, which takes some milliseconds.
const LOCKED_KEYS_MAX: usize = 20_000;

/// Whether a command for a database runs here, instead of in a transaction across shards.
pub fn needs_no_transaction(router: &Router, command: &Command, db: u8) -> bool {
    match command.spec.coverage {
        // A gateway has no keys to judge by.
        Coverage::Database(DatabaseCommand::Keys) => {
            router.any_slots().shard().is_none()
                && (router.is_gateway() || router.shard.keyspace().len(db) > LOCKED_KEYS_MAX)
        }
        Coverage::Database(which) => {
            matches!(
                which,
                DatabaseCommand::Scan | DatabaseCommand::Size | DatabaseCommand::RandomKey
            )
        }
        Coverage::Scripts => {
            !command.spec.flags.has(Flags::WRITE) && !command.spec.flags.has(Flags::FORGETS_SCRIPTS)
        }
        _ => command.spec.flags.has(Flags::KILLS_SCRIPT),
    }
}

/// Runs a command for which [`needs_no_transaction`] holds.
pub fn run(
    router: &Arc<Router>,
    db: u8,
    script_user: Option<ScriptUser>,
    command: &'static Command,
    args: Args<'_>,
) -> BoxFuture<'static, Gathered> {
    let mut client = ShardClient::new(router, db, script_user);
    let args = owned_args(args);
    async move {
        let mut attempts = Attempts::begin();
        loop {
            let reply = attempt(&mut client, command, &args).await;
            let may_repeat = matches!(command.spec.coverage, Coverage::Database(_))
                && matches!(&reply, Reply::Error(text) if text == NoRoom::TEXT);
            if !may_repeat || !attempts.next(&mut client).await {
                return client.into_gathered(reply);
            }
        }
    }
    .boxed()
}

async fn attempt(client: &mut ShardClient, command: &Command, args: &[Vec<u8>]) -> Reply<'static> {
    if client.room.for_command(args, 0).await.is_err() {
        return Reply::error(NoRoom::TEXT);
    }
    match command.spec.coverage {
        Coverage::Database(DatabaseCommand::Keys) => keys(client, &args[1]).await,
        Coverage::Database(DatabaseCommand::RandomKey) => counts::random_key(client).await,
        Coverage::Database(DatabaseCommand::Size) => counts::size(client).await,
        Coverage::Database(DatabaseCommand::Scan) => scan::run(client, 0..SLOTS, &args[1..]).await,
        _ if command.spec.flags.has(Flags::KILLS_SCRIPT) => scripts::kill(client, args).await,
        Coverage::Scripts => scripts::run(client, args).await,
        _ => unreachable!("{} needs a transaction", command.spec.name),
    }
}

/// Copies a command for the task that runs it. Other clients do not wait for that if it is long.
pub fn owned_args(args: Args<'_>) -> Vec<Vec<u8>> {
    let bytes = args.iter().map(|arg| arg.len()).sum();
    copying(bytes, || args.iter().map(|arg| arg.to_vec()).collect())
}

async fn keys(client: &ShardClient, pattern: &[u8]) -> Reply<'static> {
    let args_for = |_, slots: &[u16]| {
        vec![Cow::from(b"ringfort.keys"), encode_slots_argument(slots).into(), pattern.into()]
    };
    let answers = client.execute_on_owners(0..SLOTS, args_for).await;
    let failure = client.failure(answers.iter().map(|(_, answer)| answer), false);
    let join = move || {
        let keys = |(_, answer)| if let Value::Array(keys) = answer { keys } else { Vec::new() };
        failure.unwrap_or_else(|| {
            Reply::Array(answers.into_iter().flat_map(keys).map(reply).collect())
        })
    };
    client.room.work(client.bytes.load(Ordering::Relaxed), join).await
}

/// Runs a step of SCAN over some slots of the cluster (CLUSTERSCAN). `args` are the cursor and the options.
pub fn scan(
    router: &Arc<Router>,
    db: u8,
    slots: Range<u16>,
    args: Vec<Vec<u8>>,
) -> BoxFuture<'static, Reply<'static>> {
    let mut client = ShardClient::new(router, db, None);
    async move {
        match client.room.for_command(&args, 0).await {
            Ok(()) => scan::run(&client, slots, &args).await,
            Err(NoRoom) => Reply::error(NoRoom::TEXT),
        }
    }
    .boxed()
}

/// Runs a read whose last argument is its only key at that key's shard.
pub async fn read_key(router: &Arc<Router>, db: u8, args: Args<'_>) -> Reply<'static> {
    let client = ShardClient::new(router, db, None);
    let key = args.last().copied().unwrap_or_default();
    client.execute_for_key(key, client.request(db, args)).await
}

/// One shard's part of a command, ready to be sent.
struct PartRequest {
    segment: Box<Segment>,
    /// Whether the logs of slow commands and the like show it.
    is_logged: bool,
}

/// Runs parts of one command on shards.
struct ShardClient {
    router: Arc<Router>,
    /// The client's database.
    db: u8,
    /// The user that scripts run as.
    script_user: Option<ScriptUser>,
    /// Set when the outcome of a part is unknown.
    unknown: Mutex<Option<UnknownCause>>,
    room: SharedRoom,
    /// The size of the replies to its parts.
    bytes: AtomicUsize,
    /// [`Segment::gives_way`] for its parts.
    gives_way: bool,
}

impl ShardClient {
    fn new(router: &Arc<Router>, db: u8, script_user: Option<ScriptUser>) -> ShardClient {
        let room = SharedRoom::new(router.shard.memory(), router.topology().shards().len());
        let (unknown, bytes, gives_way) = Default::default();
        ShardClient { router: router.clone(), db, script_user, unknown, room, bytes, gives_way }
    }

    /// Sends a request to the shard that owns a key, and follows the key if it moves.
    async fn execute_for_key(&self, key: &[u8], mut request: PartRequest) -> Reply<'static> {
        loop {
            let owner = self.router.shard.owner(&self.router.topology(), slot_of(key));
            match self.send(owner, request).await {
                Ok(answer) => return reply(answer),
                Err(returned) => request = returned,
            }
        }
    }

    fn into_gathered(self, reply: Reply<'static>) -> Gathered {
        self.room.into_gathered(reply, self.bytes.into_inner())
    }

    /// The error reply if a shard failed; `None`: all succeeded.
    fn failure<'a>(
        &self,
        answers: impl IntoIterator<Item = &'a Value>,
        writes: bool,
    ) -> Option<Reply<'static>> {
        failure(answers, *self.unknown.lock(), writes)
    }

    /// Runs a command on a shard. `None`: nothing was executed, since the shard does not own all of
    /// the slots.
    async fn execute_on(&self, shard: u32, args: Args<'_>) -> Option<Value> {
        self.send(shard, self.request(self.db, args)).await.ok()
    }

    /// Copies a command into a request.
    fn request(&self, db: u8, args: Args<'_>) -> PartRequest {
        let mut segment = Box::<Segment>::default();
        segment.gives_way = self.gives_way;
        let request = &mut segment.request;
        request.protocol = Protocol::Resp3;
        let command = keyspace::lookup(args).expect("dispatch or this module chose the command");
        copying(args.iter().map(|arg| arg.len()).sum(), || match command.run {
            Run::Read(_) => request.read(db, args, false),
            Run::Draft(_) => request.script(db, args, false, RunAs(self.script_user.clone())),
            _ => request.write(db, args, false),
        });
        // A search is logged as a whole.
        PartRequest { segment, is_logged: command.spec.group != Group::Search }
    }

    /// Returns the shard's answer, or the request if the shard does not own all of its slots.
    async fn send(&self, shard: u32, request: PartRequest) -> Result<Value, PartRequest> {
        self.room.begin_part();
        let (answer, bytes) = self.fetch(shard, request).await;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        match self.room.end_part(bytes).await {
            Ok(()) => answer,
            Err(NoRoom) => Ok(Value::Error(NoRoom::TEXT.into())),
        }
    }

    /// The same with the size of the answer.
    async fn fetch(&self, shard: u32, request: PartRequest) -> (Result<Value, PartRequest>, usize) {
        let PartRequest { mut segment, is_logged } = request;
        while matches!(segment.response.outcome, Outcome::Pending | Outcome::Partial(_)) {
            let Ok(room) = self
                .room
                .for_part(segment.response.wanted_bytes.max(segment.request.room + 1))
                .await
            else {
                return (Ok(Value::Error(NoRoom::TEXT.into())), 0);
            };
            (segment.request.room, segment.response.outcome) = (room, Outcome::Pending);
            let mut deadline = Instant::now() + self.router.forward_timeout();
            segment = self.router.route(&TaskReplySink, shard, segment, &mut deadline).await;
        }
        let mut response = std::mem::take(&mut segment.response);
        if is_logged {
            self.router.metrics.log_commands(std::mem::take(&mut response.logged), "", b"");
        }
        match response.outcome {
            Outcome::Moved => {
                segment.request.room = 0;
                return (Err(PartRequest { segment, is_logged }), 0);
            }
            Outcome::Unknown(cause) => *self.unknown.lock() = Some(cause),
            _ => {}
        }
        let broken = || Value::Error("ERR another node sent a malformed reply".into());
        let bytes = response.out.len();
        if self.room.for_elements(bytes, response.out.start()).await.is_err() {
            return (Ok(Value::Error(NoRoom::TEXT.into())), 0);
        }
        let answer = self.room.work(bytes, || response.into_replies().next()).await;
        (Ok(answer.unwrap_or_else(broken)), bytes)
    }

    /// Runs a command on the owners of `slots`, which ascend, until every slot was answered for
    /// once. `args_for` returns the arguments for a shard and its slots.
    async fn execute_on_owners<A: AsRef<[u8]>>(
        &self,
        slots: impl IntoIterator<Item = u16>,
        args_for: impl Fn(u32, &[u16]) -> Vec<A>,
    ) -> Vec<(u32, Value)> {
        let mut left: Vec<u16> = slots.into_iter().collect();
        let (mut answers, mut is_first) = (Vec::new(), true);
        while !left.is_empty() {
            let topology = self.router.topology();
            // One move follows the other, so a shard may never serve all its slots at once. Each move is asked for
            // alone.
            let migration = topology.migration().filter(|_| !std::mem::take(&mut is_first));
            let mut move_of = vec![None; if migration.is_some() { SLOTS.into() } else { 0 }];
            for planned in migration.iter().flat_map(|migration| migration.pending()) {
                planned
                    .slots
                    .iter()
                    .for_each(|slot| move_of[usize::from(slot)] = Some(planned.number));
            }
            let mut by_owner: BTreeMap<(u32, Option<u32>), Vec<u16>> = BTreeMap::new();
            for slot in left.drain(..) {
                let planned = move_of.get(usize::from(slot)).copied().flatten();
                by_owner
                    .entry((self.router.shard.owner(&topology, slot), planned))
                    .or_default()
                    .push(slot);
            }
            let asked = by_owner.into_iter().map(|((shard, _), slots)| {
                let args = args_for(shard, &slots);
                async move {
                    let args: Vec<&[u8]> = args.iter().map(A::as_ref).collect();
                    (shard, slots, self.execute_on(shard, &args).await)
                }
            });
            for (shard, slots, answer) in join_all(asked).await {
                match answer {
                    Some(answer) => answers.push((shard, answer)),
                    None => left.extend(slots),
                }
            }
            left.sort_unstable();
        }
        answers
    }
}

fn reply(value: Value) -> Reply<'static> {
    match value {
        Value::Status(text) => Reply::Status(text.into()),
        Value::Error(text) => Reply::Error(text.into()),
        Value::Integer(number) => Reply::Integer(number),
        Value::Bulk(bytes) => Reply::Bulk(Vec::from(bytes).into()),
        Value::Array(values) => Reply::Array(values.into_iter().map(reply).collect()),
        // None of these commands returns another type.
        _ => Reply::Null,
    }
}

/// Encodes slots as an argument.
fn encode_slots_argument(slots: &[u16]) -> Vec<u8> {
    encode_slots(slots.iter().copied())
}

/// A read fails if any part fails. A write may have been executed in part.
fn failure<'a>(
    answers: impl IntoIterator<Item = &'a Value>,
    unknown: Option<UnknownCause>,
    writes: bool,
) -> Option<Reply<'static>> {
    // An unknown outcome is more important for the client than other errors.
    let (mut error, mut done) = (unknown.map(UnknownCause::text), false);
    for answer in answers {
        match answer {
            Value::Error(text) => error = error.or(Some(text)),
            _ => done = true,
        }
    }
    let error = error?;
    let text = if writes && done {
        format!("UNKNOWN some shards executed their part of the command; another answered: {error}")
    } else {
        error.to_owned()
    };
    Some(Reply::Error(text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_says_what_may_have_been_executed() {
        let error = |text: &str| Value::Error(text.into());
        let told = |answers: &[Value], writes| match failure(answers, None, writes) {
            Some(Reply::Error(text)) => Some(text.into_owned()),
            _ => None,
        };
        let done = Value::Integer(1);
        let refused = error("CLUSTERDOWN no");
        assert_eq!(told(&[done.clone(), done.clone()], true), None);
        assert_eq!(told(&[done.clone(), refused.clone()], false).unwrap(), "CLUSTERDOWN no");
        assert_eq!(told(&[refused.clone(), refused.clone()], true).unwrap(), "CLUSTERDOWN no");
        let unknown = UnknownCause::Leader;
        assert_eq!(failure([&refused], Some(unknown), true), Some(unknown.reply()));
        let partly = told(&[done, refused], true).unwrap();
        assert!(partly.starts_with("UNKNOWN some shards executed"), "{partly}");
    }

    #[test]
    fn only_commands_about_databases_or_all_scripts_cover_all_shards() {
        let about_all = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            covers_all_shards(keyspace::lookup(&args).expect("a command"))
        };
        assert!(
            about_all("dbsize") && about_all("Function Load x") && about_all("script exists x")
        );
        assert!(!about_all("function list") && !about_all("exists k") && !about_all("swapdb 0 1"));
    }
}
