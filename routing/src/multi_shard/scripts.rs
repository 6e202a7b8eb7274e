//! Scripts and functions, of which every shard has its own copy: FUNCTION LOAD, DELETE, FLUSH,
//! RESTORE, SCRIPT LOAD, FLUSH, EXISTS.
//!
//! Runs on one shard after the other, so that an error from the first shard stops the command
//! before the others. A shard that is added later has no scripts or functions.

use resp::{Reply, Value};

use super::ShardClient;

pub(super) async fn run(client: &ShardClient, args: &[Vec<u8>]) -> Reply<'static> {
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let mut answers = Vec::new();
    for shard in client.router.topology().shards() {
        // The command names no key, so no shard can refuse it as moved.
        let answer = client.execute_on(shard.id, &args).await.unwrap_or(Value::Null);
        let failed = matches!(answer, Value::Error(_));
        answers.push(answer);
        if failed {
            break;
        }
    }
    let writes = !args[1].eq_ignore_ascii_case(b"exists");
    client.failure(&answers, writes).unwrap_or_else(|| merged(answers))
}

/// All shards reply alike, except to SCRIPT EXISTS: a script exists if all shards have it.
fn merged(answers: Vec<Value>) -> Reply<'static> {
    let merged = answers.into_iter().reduce(|all, one| match (all, one) {
        (Value::Array(all), Value::Array(one)) => {
            let both = |(all, one)| if all == Value::Integer(1) { one } else { all };
            Value::Array(all.into_iter().zip(one).map(both).collect())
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
