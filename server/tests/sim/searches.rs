//! A search finds every acknowledged write exactly once, or it fails. Some have to succeed during the faults, and
//! after them one of each client alone, and one in a transaction.
//!
//! Two clients count up the field `n` of some hashes, and search after each write. The first hashes are pairs, which
//! are only written together, so a search within a transaction has to find the same number in both.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use test_support::Random;
use test_transactions::Reply;
use tokio::time::Instant;

use super::clients::{Clients, PAUSE_MS};
use super::transactions::Client;

const KEYS: usize = 8;
const PAIRS: usize = 3;
/// After those of the other clients.
const NAME: usize = 40;
/// Searches with results in each simulated second of faults. A run with fewer fails, since it tested too little.
const SEARCHES_MIN: u64 = 2;
/// Time for the last searches: less than the run waits for its clients.
const LAST_TIMEOUT: Duration = Duration::from_secs(15);

/// Both clients, until the run is over. Each call needs another `name` for its index.
pub fn run(all: &Rc<Clients>, name: u64, random: &mut Random) -> impl Future<Output = ()> + use<> {
    let acknowledged = Rc::new(RefCell::new([0; KEYS]));
    let [one, other] = [0, 1].map(|it| Searcher {
        has_index: false,
        client: Client::new(all, NAME + it, random.branch()),
        random: random.branch(),
        index: format!("found{name}"),
        acknowledged: acknowledged.clone(),
    });
    async move {
        futures::future::join(one.work(), other.work()).await;
    }
}

/// Fails if too few searches have returned results in this many seconds of faults.
pub fn expect_enough(all: &Clients, seconds: u64) -> Result<(), String> {
    match all.searches.get() {
        count if count >= SEARCHES_MIN * seconds => Ok(()),
        count => Err(format!("too little was tested: {count} searches have returned results")),
    }
}

struct Searcher {
    has_index: bool,
    client: Client,
    random: Random,
    index: String,
    /// The highest number that each key was reported to have.
    acknowledged: Rc<RefCell<[u64; KEYS]>>,
}

impl Searcher {
    async fn work(mut self) {
        while !self.client.all.over.get() {
            let is_in_transaction = self.random.below(8) == 0;
            let has_results = self.write_and_search(is_in_transaction).await;
            self.client.all.searches.update(|count| count + u64::from(has_results));
        }
        let deadline = Instant::now() + LAST_TIMEOUT;
        for is_in_transaction in [false, true] {
            while !self.write_and_search(is_in_transaction).await {
                if Instant::now() > deadline {
                    return self.fail("progress: without faults, no search returns results".into());
                }
                // Its node may have left the cluster.
                self.client.disconnect();
            }
        }
    }

    fn fail(&self, why: String) {
        self.client.all.violation.borrow_mut().get_or_insert(why);
    }

    /// Returns whether the search had results.
    async fn write_and_search(&mut self, is_in_transaction: bool) -> bool {
        self.client.pause(PAUSE_MS).await;
        self.has_index = self.has_index || self.create().await;
        if !self.has_index {
            return false;
        }
        self.write().await;
        let searched = self.search(is_in_transaction).await;
        searched.map_err(|why| self.fail(format!("searches: {why}"))) == Ok(true)
    }

    async fn create(&mut self) -> bool {
        let line = format!("FT.CREATE {0} PREFIX 1 {0}: SCHEMA n NUMERIC", self.index);
        match self.client.say(&[line]).await {
            Some(Reply::Error(text)) => text == "Index already exists",
            reply => reply.is_some(),
        }
    }

    async fn write(&mut self) {
        let key = self.random.below(KEYS as u64) as usize;
        let keys = if key < 2 * PAIRS { vec![key, key ^ 1] } else { vec![key] };
        let raises = keys.iter().map(|key| format!("HINCRBY {}:{key} n 1", self.index));
        let lines: Vec<String> =
            ["MULTI".into()].into_iter().chain(raises).chain(["EXEC".into()]).collect();
        let Some(Reply::Array(replies)) = self.client.say(&lines).await else { return };
        let mut acknowledged = self.acknowledged.borrow_mut();
        for (key, reply) in keys.into_iter().zip(&replies) {
            acknowledged[key] = acknowledged[key].max(number(reply).unwrap_or(0));
        }
    }

    async fn search(&mut self, is_in_transaction: bool) -> Result<bool, String> {
        let before = *self.acknowledged.borrow();
        // The index itself has to be current for this range, and not only the values that the reply shows.
        let least = before.into_iter().filter(|count| *count > 0).min().unwrap_or(1);
        let line = format!("FT.SEARCH {} @n:[{least}\t+inf] LIMIT 0 100", self.index);
        let lines =
            if is_in_transaction { vec!["MULTI".into(), line, "EXEC".into()] } else { vec![line] };
        let reply = match self.client.say(&lines).await {
            Some(Reply::Array(mut replies)) if is_in_transaction => replies.pop(),
            reply => reply,
        };
        let items = match reply {
            Some(Reply::Array(items)) => items,
            Some(Reply::Error(text)) if text.contains("no such index") => return Err(text),
            _ => return Ok(false),
        };
        let found = counts(&items)
            .ok_or_else(|| format!("a key is doubled or the total is wrong: {items:?}"))?;
        if (0..KEYS).any(|key| found[key] < before[key]) {
            return Err(format!("{before:?} were acknowledged, but {found:?} are found"));
        }
        let is_torn = |pair: &[u64]| pair[0] != pair[1];
        match is_in_transaction && found[..2 * PAIRS].chunks(2).any(is_torn) {
            true => Err(format!("a transaction sees a part of another: {found:?}")),
            false => Ok(items.len() > 1),
        }
    }
}

/// The number of each key in a search's reply, or 0. `None`: the reply contradicts itself.
fn counts(items: &[Reply]) -> Option<[u64; KEYS]> {
    let (total, results) = items.split_first()?;
    let mut found = [0; KEYS];
    for result in results.chunks(2) {
        let [Reply::Text(key), Reply::Array(fields)] = result else { return None };
        let count = &mut found[key.rsplit(':').next()?.parse::<usize>().ok()?];
        (std::mem::replace(count, number(fields.get(1)?)?) == 0).then_some(())?;
    }
    (number(total)? == results.len() as u64 / 2).then_some(found)
}

fn number(reply: &Reply) -> Option<u64> {
    if let Reply::Text(text) = reply { text.parse().ok() } else { None }
}
