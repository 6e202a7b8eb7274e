//! SCRIPT LOAD, EXISTS and KILL. Every shard has its own copy of the scripts.
//!
//! Runs on one shard after the other, so that an error from the first shard stops the command before the others.

use resp::{Reply, Value};

use super::ShardClient;

pub(super) async fn run(client: &ShardClient, args: &[Vec<u8>]) -> Reply<'static> {
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let mut answers = Vec::new();
    // A shard asks the others for a script that it lacks, and gets them with its first slots.
    for shard in client.router.shards_with_slots() {
        // The command names no key, so no shard can refuse it as moved.
        let answer = client.execute_on(shard, &args).await.unwrap_or(Value::Null);
        let failed = matches!(answer, Value::Error(_));
        answers.push(answer);
        if failed {
            break;
        }
    }
    let writes = !args[1].eq_ignore_ascii_case(b"exists");
    client.failure(&answers, writes).unwrap_or_else(|| merged(answers))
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

fn reply(value: Value) -> Reply<'static> {
    match value {
        Value::Status(text) => Reply::Status(text.into()),
        Value::Integer(number) => Reply::Integer(number),
        Value::Bulk(bytes) => Reply::Bulk(Vec::from(bytes).into()),
        Value::Array(values) => Reply::Array(values.into_iter().map(reply).collect()),
        // None of these commands returns another type.
        _ => Reply::Null,
    }
}
