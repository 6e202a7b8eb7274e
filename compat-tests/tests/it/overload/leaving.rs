//! Long pipelines of slow commands, whose clients leave.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::{MB, info};

const LIMIT: Duration = Duration::from_secs(120);

/// They would take ten seconds or more, and fit into one read of the connection.
const COMMANDS: usize = 400;

/// Stores three large sets, which are in different shards, and returns a slow command on them.
fn slow_command(client: &mut Client) -> &'static str {
    for key in ["a", "b", "c"] {
        for first in (0..200_000).step_by(10_000) {
            let members = (first..first + 10_000).map(|number| format!("m{number}"));
            let command = ["SADD".to_owned(), key.to_owned()].into_iter().chain(members);
            assert_eq!(client.call(&Vec::from_iter(command)).integer(), 10_000);
        }
    }
    "SINTERCARD 3 a b c\r\n"
}

/// Sends a pipeline, and leaves once it `has_begun`. Returns when its connection has ended at the node.
fn leave(
    observer: &mut Client,
    mut leaving: Client,
    pipeline: &str,
    has_begun: fn(&mut Client) -> bool,
) {
    let id = leaving.call(&["CLIENT", "ID"]).integer().to_string();
    leaving.send(pipeline.as_bytes()).expect("it is open");
    wait::until_true("its first commands", LIMIT, || has_begun(observer));
    drop(leaving);
    wait::until_true("the end of its connection", LIMIT, || {
        observer.call(&["CLIENT", "LIST", "ID", &id]).text().is_empty()
    });
}

#[test]
#[ignore = "cargo xtask test"]
fn the_reads_of_a_pipeline_or_transaction_end_when_their_client_has_left() {
    let node = Standalone::start(&["fsync=no"]);
    let mut observer = node.client();
    let reads = slow_command(&mut observer).repeat(COMMANDS);
    for pipeline in [format!("MULTI\r\n{reads}EXEC\r\n"), reads] {
        let before = info(&mut observer, "keyspace_hits");
        leave(&mut observer, node.client(), &pipeline, |_| true);
        let hits = info(&mut observer, "keyspace_hits") - before;
        assert!(hits < 3 * COMMANDS, "all commands have run, with {hits} hits");
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn a_pipeline_across_shards_ends_when_its_client_has_left() {
    let cluster = Cluster::start(3, 1, &["single-redis=yes", "fsync=no"]);
    let mut observer = cluster.client(0);
    let step = format!("{}INCR done\r\n", slow_command(&mut observer));
    observer.call(&["SET", "done", "0"]);
    // By then it is sent in pieces, of which none takes long.
    let has_begun = |observer: &mut Client| observer.call(&["GET", "done"]).text().len() > 1;
    leave(&mut observer, cluster.client(0), &step.repeat(COMMANDS / 4), has_begun);
    let done: usize = observer.call(&["GET", "done"]).text().parse().unwrap();
    assert!(done < COMMANDS / 4, "all commands have run");
}

#[test]
fn a_slow_reader_that_has_closed_its_sending_side_gets_all_replies() {
    const VALUES: usize = 100;
    let node = Standalone::start(&["fsync=no"]);
    let (mut observer, mut reader) = (node.client(), node.client());
    observer.call(&["SET", "large", &"x".repeat(MB)]);
    let id = reader.call(&["CLIENT", "ID"]).integer().to_string();
    reader.send("GET large\r\nINCR done\r\n".repeat(VALUES).as_bytes()).unwrap();
    reader.close_sending().unwrap();
    wait::until_true("its pipeline to count as long", LIMIT, || {
        let line = observer.call(&["CLIENT", "LIST", "ID", &id]).text();
        !(line.contains(" age=0 ") || line.contains(" age=1 ") || line.contains(" age=2 "))
    });
    let replies = reader.read_to_close().unwrap();
    assert!(replies.len() > VALUES * MB && replies.ends_with(format!(":{VALUES}\r\n").as_bytes()));
}
