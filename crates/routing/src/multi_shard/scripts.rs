//! SCRIPT LOAD, EXISTS and KILL. Every shard has its own copy of the scripts.
//!
//! One shard is enough: a shard asks the others for a script that it lacks, and gets them with its first slots.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use resp::{Reply, Value};
use tokio::time::{Instant, timeout_at};

use super::{ShardClient, reply};

/// How long the other shards may take after one has answered: many commits. They may have no quorum, or a long script.
const OTHERS_MAX: Duration = Duration::from_millis(300);

pub(super) async fn run(client: &ShardClient, args: &[Vec<u8>]) -> Reply<'static> {
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let shards = client.router.shards_with_slots().into_iter();
    let mut asked: FuturesUnordered<_> =
        shards.map(|shard| client.execute_on(shard, &args)).collect();
    let (mut answers, mut errors, mut deadline) = (Vec::new(), Vec::new(), None);
    loop {
        let next = match deadline {
            Some(deadline) => timeout_at(deadline, asked.next()).await.ok().flatten(),
            None => asked.next().await,
        };
        // The command names no key, so only a shard that was removed refuses it as moved.
        let Some(answer) = next else { break };
        let Some(answer) = answer else { continue };
        // Every shard says the same of a script that does not compile.
        if !matches!(&answer, Value::Error(text) if !text.starts_with("ERR")) {
            deadline.get_or_insert(Instant::now() + client.router.timeout(OTHERS_MAX));
        }
        if matches!(answer, Value::Error(_)) { &mut errors } else { &mut answers }.push(answer);
    }
    match answers.is_empty() {
        true => client.failure(&errors, false).unwrap_or(Reply::error(crate::NO_LEADER)),
        false => merged(answers),
    }
}

/// SCRIPT KILL and FUNCTION KILL: the script may run at any shard.
pub(super) async fn kill(client: &ShardClient, args: &[Vec<u8>]) -> Reply<'static> {
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let asked =
        client.router.shards_with_slots().into_iter().map(|shard| client.execute_on(shard, &args));
    let rank = |answer: &Value| match answer {
        Value::Error(text) => u8::from(!text.starts_with("NOTBUSY")),
        _ => 2,
    };
    match futures::future::join_all(asked).await.into_iter().flatten().max_by_key(rank) {
        Some(Value::Error(text)) => Reply::Error(text.into()),
        _ => Reply::OK,
    }
}

/// All shards reply alike, except to SCRIPT EXISTS: a script exists if any shard has it.
fn merged(answers: Vec<Value>) -> Reply<'static> {
    let merged = answers.into_iter().reduce(|all, one| match (all, one) {
        (Value::Array(all), Value::Array(one)) => {
            let either = |(all, one)| if all == Value::Integer(0) { one } else { all };
            Value::Array(all.into_iter().zip(one).map(either).collect())
        }
        (all, _) => all,
    });
    merged.map_or(Reply::Null, reply)
}
