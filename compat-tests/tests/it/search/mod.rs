//! Search together with the rest of the store. The crate `search` tests the queries themselves.

mod backups;
mod cluster;
mod node;
mod permissions;

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::resp::Value;

const LIMIT: Duration = Duration::from_secs(60);

/// Sends words that are separated by spaces. A tab stands for a space within a word.
fn say(client: &mut Client, line: &str) -> Value {
    client.call(&words(line))
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(|word| word.replace('\t', " ")).collect()
}

/// Sends commands that are separated by `; `, and that have to succeed. Returns the last reply.
fn run(client: &mut Client, lines: &str) -> Value {
    let each = lines.split("; ").map(|line| {
        let reply = say(client, line);
        assert!(!reply.is_error(), "{line}: {reply}");
        reply
    });
    each.reduce(|_, last| last).expect("there is a command")
}

/// The keys in the reply to a search with NOCONTENT, which has to show all that it counts.
fn keys(reply: &Value) -> Vec<String> {
    let (total, keys) = reply.items().split_first().expect("a search has a total");
    assert_eq!(total.integer(), keys.len() as i64, "{reply}");
    keys.iter().map(Value::text).collect()
}

/// The keys that a query finds.
fn found(client: &mut Client, index: &str, query: &str) -> Vec<String> {
    keys(&run(client, &format!("FT.SEARCH {index} {query} NOCONTENT LIMIT 0 10000")))
}
