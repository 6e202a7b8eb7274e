//! Commands that can be split by key: each shard gets its own keys.

use std::collections::BTreeMap;

use futures::future::join_all;
use keyspace::Command;
use keyspace::command::{Keys, Merge};
use keyspace::slot::slot_of;
use resp::{Reply, Value};

use super::ShardClient;

/// MGET, MSET, MSETEX, JSON.MGET, JSON.MSET, DEL, UNLINK, EXISTS, TOUCH.
pub(super) async fn run(
    client: &ShardClient,
    command: &'static Command,
    merge: Merge,
    args: &[Vec<u8>],
) -> Reply<'static> {
    let layout = Layout::of(command, args);
    if !layout.is_counted && !(layout.behind - 1).is_multiple_of(layout.width) {
        let name = command.spec.name;
        let text = format!("ERR wrong number of arguments for '{name}' command");
        return Reply::Error(text.into());
    }
    let answers = execute_on_owners(client, args, &layout).await;
    if let Some(error) =
        client.failure(answers.iter().map(|(_, answer)| answer), command.run.writes())
    {
        return error;
    }
    match merge {
        Merge::Ok => Reply::OK,
        Merge::One => Reply::Integer(1),
        Merge::Values => in_order(answers, args.len() - 1),
        Merge::Sum => Reply::Integer(answers.iter().map(|(_, answer)| count(answer)).sum()),
    }
}

/// How a command's arguments are distributed.
struct Layout {
    /// The indexes of the keys.
    keys: Vec<usize>,
    /// Arguments per key: MSET and MSETEX have a value after each key, JSON.MSET a path and a value.
    width: usize,
    /// Whether the number of keys comes before them (MSETEX).
    is_counted: bool,
    /// The index of the arguments behind the keys, which every shard gets: options of MSETEX, the path of JSON.MGET.
    behind: usize,
}

impl Layout {
    fn of(command: &Command, args: &[Vec<u8>]) -> Layout {
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        let mut keys = Vec::new();
        let found = command.spec.key_indexes(&args, &mut |index| keys.push(index));
        found.expect("dispatch found keys in several slots");
        let (width, is_counted, behind) = match command.spec.keys {
            Keys::CountedPairs { .. } => (2, true, keys.last().map_or(args.len(), |last| last + 2)),
            Keys::Range { step, last, .. } => {
                (step, false, args.len() + 1 - last.min(-1).unsigned_abs() as usize)
            }
            _ => (1, false, args.len()),
        };
        Layout { keys, width, is_counted, behind }
    }

    /// The command with only some of its keys; `count` is their number.
    fn part<'a>(&self, args: &'a [Vec<u8>], keys: &[usize], count: &'a str) -> Vec<&'a [u8]> {
        let mut part = vec![args[0].as_slice()];
        part.extend(self.is_counted.then_some(count.as_bytes()));
        for key in keys {
            part.extend(args[*key..*key + self.width].iter().map(Vec::as_slice));
        }
        part.extend(args[self.behind..].iter().map(Vec::as_slice));
        part
    }
}

/// Each shard's answer, with the indexes of its keys. A key that is named twice goes to one shard,
/// in the original order.
async fn execute_on_owners(
    client: &ShardClient,
    args: &[Vec<u8>],
    layout: &Layout,
) -> Vec<(Vec<usize>, Value)> {
    let mut left = layout.keys.clone();
    let mut answers = Vec::new();
    while !left.is_empty() {
        let mut by_owner: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for index in left.drain(..) {
            by_owner.entry(client.router.owner(slot_of(&args[index]))).or_default().push(index);
        }
        let asked = by_owner.into_iter().map(|(shard, indexes)| async move {
            let count = indexes.len().to_string();
            let part = layout.part(args, &indexes, &count);
            let answer = client.execute_on(shard, &part).await;
            (indexes, answer)
        });
        for (indexes, answer) in join_all(asked).await {
            match answer {
                Some(answer) => answers.push((indexes, answer)),
                None => left.extend(indexes),
            }
        }
        left.sort_unstable();
    }
    answers
}

/// MGET's values, in the order of its keys.
fn in_order(answers: Vec<(Vec<usize>, Value)>, count: usize) -> Reply<'static> {
    let mut all = vec![Reply::Null; count];
    for (indexes, answer) in answers {
        let Value::Array(values) = answer else { continue };
        for (index, value) in indexes.into_iter().zip(values) {
            if let Value::Bulk(bytes) = value {
                all[index - 1] = Reply::Bulk(Vec::from(bytes).into());
            }
        }
    }
    Reply::Array(all)
}

fn count(answer: &Value) -> i64 {
    if let Value::Integer(count) = answer { *count } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_gets_its_keys_with_their_values_and_all_options() {
        let part = |line: &str, keys: &[usize]| {
            let args: Vec<Vec<u8>> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
            let command = keyspace::lookup(&[&args[0]]).expect("a command");
            let count = keys.len().to_string();
            let part = Layout::of(command, &args).part(&args, keys, &count);
            String::from_utf8(part.join(&b' ')).expect("text")
        };
        assert_eq!(part("mget a b c", &[1, 3]), "mget a c");
        assert_eq!(part("mset a 1 b 2 c 3", &[3, 5]), "mset b 2 c 3");
        assert_eq!(part("msetex 3 a 1 b 2 c 3 ex 5", &[2, 6]), "msetex 2 a 1 c 3 ex 5");
    }
}
