//! FT.SEARCH and the other reads of search: asks the leaders of all slots, and joins their parts (decision 0049).
//!
//! Each leader first waits for the transactions that it has prepared, and then answers from one moment. So a search
//! finds every acknowledged write. It locks nothing, and may see only some shards' part of a transaction that is under
//! way.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::random::random_u64;
use futures::future::join_all;
use keyspace::command::Flags;
use keyspace::slot::SLOTS;
use keyspace::{Args, Command, encode_ranges};
use memory::{Lane, NoRoom, SMALL_BYTES_MAX};
use resp::{Protocol, Reply, Value};
use search::{Budget, CursorRequest, Error, Joined, Moment, Part, Request, Round, Wait};
use shard::{Flaw, RunAs, ScriptUser, Segment, copying};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::repetition::Attempts;
use super::room::QUICK_BYTES_MAX;
use super::{Gathered, PartRequest, ShardClient, encode_slots_argument, owned_args, reply};
use crate::router::Router;

/// Rounds that may be repeated because slots or definitions have changed, and the delay before each.
const INTERRUPTIONS_MAX: usize = 100;
const RETRY_DELAY: Duration = Duration::from_millis(2);

/// The memory for the coordinator's steps of a query, at its first attempt on another thread.
const STEPS_BYTES_MIN: usize = 1 << 20;

/// The key whose shard keeps the cursors.
const CURSORS_KEY: &[u8] = b"";

/// Whether a user may read all keys with a prefix.
pub type MayRead = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// Who searches.
pub struct Searcher {
    /// The client's database.
    pub db: u8,
    /// The shape of the reply.
    pub protocol: Protocol,
    /// The user that a change of definitions runs as.
    pub user: Option<ScriptUser>,
    /// The user's permissions.
    pub may_read: MayRead,
    /// Which data it searches.
    pub moment: Moment,
}

/// Runs a command of the group Search that is in no transaction, or that one has left for later.
pub async fn search(
    router: &Arc<Router>,
    searcher: Searcher,
    command: &Command,
    args: Args<'_>,
) -> Gathered {
    let _kept = match searcher.moment {
        Moment::Kept(number) => Some(KeptMoments::new(router, [number])),
        _ => None,
    };
    let client = ShardClient::new(router, searcher.db, None);
    let mut searching = Searching { client, searcher, bytes: 0 };
    let answer = match command.spec.flags {
        flags if flags.has(Flags::WRITE) => Ok(searching.change(args).await),
        flags if flags.has(Flags::NO_MULTI) => searching.read_cursor(args).await,
        _ => searching.read_in_turn(args).await,
    };
    searching.client.room.into_gathered(answer.unwrap_or_else(Reply::from), searching.bytes)
}

/// Moments that the shards keep for a transaction's searches. They are released when this is dropped, so that their
/// indexes can take later writes.
pub struct KeptMoments {
    router: Arc<Router>,
    numbers: BTreeSet<u64>,
}

impl KeptMoments {
    /// Those with these numbers.
    pub fn new(router: &Arc<Router>, numbers: impl IntoIterator<Item = u64>) -> KeptMoments {
        KeptMoments { router: router.clone(), numbers: numbers.into_iter().collect() }
    }

    /// Leaves one to the [`search`] that is about to begin.
    pub fn hand_over(&mut self, number: u64) {
        self.numbers.remove(&number);
    }
}

impl Drop for KeptMoments {
    fn drop(&mut self) {
        let (router, numbers) = (self.router.clone(), std::mem::take(&mut self.numbers));
        let (false, Ok(runtime)) = (numbers.is_empty(), Handle::try_current()) else { return };
        runtime.spawn(async move {
            let (client, mut round) = (ShardClient::new(&router, 0, None), Round::default());
            for number in numbers {
                round.moment = Moment::Release(number);
                ask(&client, &round, &[b"ft._list"]).await;
            }
        });
    }
}

/// The answers for all slots, each with its shard.
async fn ask(client: &ShardClient, round: &Round, args: Args<'_>) -> Vec<(u32, Value)> {
    let (round, topology) = (round.encode(), client.router.topology());
    // Whole ranges are much quicker to name than single slots, and are right unless slots move.
    let owners = topology.shards().iter().filter(|it| !topology.ranges(it.id).is_empty());
    let asked = owners.filter(|_| topology.migration().is_none()).map(|shard| {
        let slots =
            encode_ranges(topology.ranges(shard.id).iter().map(|range| (range.first, range.last)));
        let (shard, round) = (shard.id, &round);
        async move {
            (
                shard,
                client
                    .execute_on(shard, &[&[b"ringfort.search", &slots[..], round], args].concat())
                    .await,
            )
        }
    });
    let answers = join_all(asked.collect::<Vec<_>>()).await.into_iter();
    let mut answers: Vec<(u32, Value)> =
        answers.filter_map(|(shard, answer)| Some((shard, answer?))).collect();
    let covered = answers.iter().flat_map(|(shard, _)| topology.ranges(*shard));
    if covered.map(|range| range.last - range.first + 1).sum::<u16>() < SLOTS
        && !Flaw::SearchLeavesSlots.is_planted()
    {
        let is_left = |slot: &u16| answers.iter().all(|(shard, _)| *shard != topology.owner(*slot));
        let args_for = |_, slots: &[u16]| {
            let head = [b"ringfort.search".to_vec(), encode_slots_argument(slots), round.clone()];
            head.into_iter().map(Cow::from).chain(args.iter().copied().map(Cow::from)).collect()
        };
        let left: Vec<u16> = (0..SLOTS).filter(is_left).collect();
        answers.extend(client.execute_on_owners(left, args_for).await);
    }
    answers
}

struct Searching {
    client: ShardClient,
    searcher: Searcher,
    /// The size of the shards' last answers.
    bytes: usize,
}

impl Searching {
    /// Changes definitions on all shards at once, also where clients have Redis Cluster's rules.
    async fn change(&self, args: Args<'_>) -> Reply<'static> {
        let mut segment = Box::<Segment>::default();
        segment.request.protocol = Protocol::Resp3;
        segment.request.script(self.searcher.db, args, false, RunAs(self.searcher.user.clone()));
        let segment = self.client.router.execute_on_any_slots(segment).await;
        segment.response.into_replies().next().map_or(Reply::Null, reply)
    }

    /// Reads, and begins again if other clients have had the memory.
    async fn read_in_turn(&mut self, args: Args<'_>) -> search::Result<Reply<'static>> {
        let mut attempts = Attempts::begin();
        loop {
            self.client.gives_way = true;
            let answer = self.read(args).await;
            let lacks_memory = match &answer {
                Err(Error::Refused(text)) => text == NoRoom::TEXT,
                other => matches!(other, Err(Error::TooLarge)),
            };
            if !lacks_memory {
                return answer;
            }
            self.bytes = 0;
            if !attempts.next(&mut self.client).await {
                return answer;
            }
        }
    }

    async fn read(&mut self, args: Args<'_>) -> search::Result<Reply<'static>> {
        let bytes = args.iter().map(|arg| arg.len()).sum();
        let parsed_bytes = copying(bytes, || Request::weigh(args));
        // The thread that joins the parts reads its own copy.
        let reserved = self.client.room.for_command(args, 2 * parsed_bytes).await;
        reserved.map_err(|NoRoom| Error::TooLarge)?;
        let request = copying(parsed_bytes, || Request::parse(args))?;
        let answer = self.query_if_allowed(&request, args).await;
        copying(parsed_bytes, || drop(request));
        answer
    }

    async fn query_if_allowed(
        &mut self,
        request: &Request<'_>,
        args: Args<'_>,
    ) -> search::Result<Reply<'static>> {
        if self.searcher.moment != Moment::Now {
            // Its transaction has checked the permissions, by the definitions of that moment.
            return self.query(request, args).await;
        }
        self.authorize(request).await?;
        let answer = self.query(request, args).await;
        if answer.is_err() {
            // The name may have passed to another index meanwhile. Errors lack the index's prefixes.
            self.authorize(request).await?;
        }
        answer
    }

    /// Checks the user's permissions by the leaders' definitions: this node's may be old, and a gateway has none.
    async fn authorize(&self, request: &Request<'_>) -> search::Result<()> {
        let Searcher { db, may_read, .. } = &self.searcher;
        let Some(lookup) = request.definition_lookup(&**may_read) else { return Ok(()) };
        for (_, answer) in ask(&self.client, &Round::default(), &lookup).await {
            let definitions = Part::decode(bytes_of(&answer)?)?.into_definitions();
            request.authorize(*db, &definitions.ok_or(Error::Interrupted)?, &**may_read)?;
        }
        Ok(())
    }

    async fn query(
        &mut self,
        request: &Request<'_>,
        args: Args<'_>,
    ) -> search::Result<Reply<'static>> {
        let mut round = Round::new(self.client.router.topology().sole_owner().is_none());
        let (mut progress, mut interruptions) = (Progress { seen: 0, at: Instant::now() }, 0);
        loop {
            round.moment = self.searcher.moment;
            let answers = ask(&self.client, &round, args).await;
            // While slots move, the shard that has had them all answers for some only.
            if answers.len() > 1 && !std::mem::replace(&mut round.is_shared, true) {
                continue;
            }
            self.bytes =
                answers.iter().map(|(_, answer)| bytes_of(answer).map_or(0, <[u8]>::len)).sum();
            match self.join((request, args), &round, answers).await {
                Ok(Ok(Joined::Reply(reply))) => return Ok(reply),
                Ok(Ok(Joined::Cursor(mut later))) => {
                    let bytes = copying(self.bytes, || later.request.rows_bytes()).max(self.bytes);
                    let first_bytes = copying(self.bytes, || later.reply_bytes());
                    // Clients keep it in a signed integer, or in a double.
                    later.request.id = random_u64() >> 11 | 1;
                    let make = || self.encode_for_cursors(&mut later.request);
                    let request = self.client.room.for_request((bytes, first_bytes), make).await;
                    self.ask_cursors(request.map_err(|_| Error::TooLarge)?).await?;
                    return Ok(later.reply(self.searcher.protocol));
                }
                Ok(Ok(Joined::Again(next))) => (round, interruptions) = (next, interruptions + 1),
                Ok(Err(waits)) => round.is_settled |= self.wait(&waits, &mut progress).await?,
                Err(Error::Interrupted) => {
                    interruptions += 1;
                    sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
            if interruptions > INTERRUPTIONS_MAX {
                return Err(Error::Interrupted);
            }
        }
    }

    /// Joins the answers: at once if that is quick, and otherwise on another thread.
    async fn join(
        &self,
        (request, args): (&Request<'_>, Args<'_>),
        round: &Round,
        answers: Vec<(u32, Value)>,
    ) -> Join {
        let (Searcher { protocol, may_read, .. }, memory) =
            (&self.searcher, self.client.router.shard.memory());
        let quickly = || {
            join(
                request,
                (round, &answers),
                (*protocol, may_read),
                &Budget::quick().within(SMALL_BYTES_MAX),
            )
        };
        match (self.bytes <= QUICK_BYTES_MAX).then(quickly) {
            None | Some(Err(Error::TooLong | Error::TooLarge)) => {}
            Some(joined) => return joined,
        }
        let (room, answers) = (&self.client.room, Arc::new(answers));
        let weighed = answers.clone();
        let weigh = move || {
            let parts = weighed.iter().filter_map(|(_, answer)| bytes_of(answer).ok());
            parts.map(Part::overhead_bytes).sum::<usize>()
        };
        let overhead_bytes = room.work(self.bytes, weigh).await;
        let args = Arc::new(owned_args(args));
        // For what its steps add to the parts. It cannot tell that, so it is repeated with more until it fits.
        let mut steps_bytes = STEPS_BYTES_MIN;
        loop {
            let grown = room.for_decoded(self.bytes, overhead_bytes + steps_bytes).await;
            grown.map_err(|NoRoom| Error::TooLarge)?;
            let (round, protocol, may_read) = (round.clone(), *protocol, may_read.clone());
            // Groups are counted again while they are merged, though they only move.
            let copy_bytes = self.bytes + overhead_bytes / 2;
            let bytes_max = copy_bytes + steps_bytes;
            let (args, answers) = (args.clone(), answers.clone());
            let joining = move || {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                let request = Request::parse(&args)?;
                let budget = Budget::full().within(bytes_max).beside(copy_bytes);
                join(&request, (&round, &answers), (protocol, &may_read), &budget)
            };
            match memory.turn(Lane::Search).await.run(joining).await {
                Err(Error::TooLarge) => steps_bytes = steps_bytes.saturating_add(bytes_max),
                joined => return joined,
            }
        }
    }

    /// Does what shards wait for. Returns whether the logs of all have passed the time of the request.
    async fn wait(&self, waits: &[(u32, Wait)], progress: &mut Progress) -> search::Result<bool> {
        let steps = waits.iter().filter_map(|(_, wait)| {
            if let Wait::Building(steps) = wait { Some(*steps) } else { None }
        });
        let seen = steps.reduce(u64::wrapping_add);
        match seen {
            // Building takes as long as the data is large. Only silence is limited.
            Some(seen) if seen != progress.seen => {
                *progress = Progress { seen, at: Instant::now() }
            }
            _ if progress.at.elapsed() > self.client.router.forward_timeout() => {
                return Err(Error::Interrupted);
            }
            _ => {}
        }
        if seen.is_some() {
            sleep(RETRY_DELAY).await;
            return Ok(false);
        }
        let written = join_all(
            waits.iter().map(|(shard, _)| self.client.execute_on(*shard, &[b"ringfort.time"])),
        )
        .await;
        Ok(written.iter().all(|answer| matches!(answer, Some(Value::Status(_)))))
    }

    async fn read_cursor(&mut self, args: Args<'_>) -> search::Result<Reply<'static>> {
        let mut request = CursorRequest::parse(args)?;
        let page = self.ask_cursors(self.encode_for_cursors(&mut request)).await?;
        self.bytes = page.len();
        if page.len() > QUICK_BYTES_MAX {
            let overhead_bytes = copying(page.len(), || CursorRequest::overhead_bytes(&page));
            let grown = self.client.room.for_decoded(page.len(), overhead_bytes).await;
            grown.map_err(|NoRoom| Error::TooLarge)?;
        }
        copying(page.len(), || request.reply(&page, self.searcher.protocol))
    }

    /// Frees each copy of a new cursor's rows as soon as the next one exists.
    fn encode_for_cursors(&self, request: &mut CursorRequest) -> PartRequest {
        request.token = random_u64();
        request.user = self.searcher.user.as_ref().map(|it| it.user.name[..].into());
        let encoded = copying(self.bytes, || request.encode());
        copying(self.bytes, || request.drop_rows());
        let request = self.client.request(0, &[b"ringfort.cursor", &encoded, CURSORS_KEY]);
        copying(self.bytes, || drop(encoded));
        request
    }

    async fn ask_cursors(&self, request: PartRequest) -> search::Result<Vec<u8>> {
        // The page has a room of its own.
        let mut client = ShardClient::new(&self.client.router, 0, None);
        client.gives_way = self.client.gives_way;
        match client.execute_for_key(CURSORS_KEY, request).await {
            Reply::Bulk(page) => Ok(page.into_owned()),
            Reply::Error(text) => Err(Error::of_text(&text)),
            _ => Err(Error::Interrupted),
        }
    }
}

/// The joined parts, or the shards that have to be asked again.
type Join = search::Result<Result<Joined, Vec<(u32, Wait)>>>;

fn join(
    request: &Request<'_>,
    (round, answers): (&Round, &[(u32, Value)]),
    (protocol, may_read): (Protocol, &MayRead),
    budget: &Budget,
) -> Join {
    let parts: Vec<Part> =
        answers.iter().map(|(_, it)| Part::decode(bytes_of(it)?)).collect::<Result<_, _>>()?;
    let waits =
        answers.iter().zip(&parts).filter_map(|((shard, _), part)| Some((*shard, part.waits()?)));
    match waits.collect::<Vec<_>>() {
        waits if waits.is_empty() => {
            search::join(request, (round, parts), protocol, &**may_read, budget).map(Ok)
        }
        waits => Ok(Err(waits)),
    }
}

/// How far the shards had built their indexes, and when that was new.
struct Progress {
    seen: u64,
    at: Instant,
}

fn bytes_of(answer: &Value) -> search::Result<&[u8]> {
    match answer {
        Value::Bulk(bytes) => Ok(bytes),
        Value::Error(text) => Err(Error::of_text(text)),
        _ => Err(Error::Interrupted),
    }
}
