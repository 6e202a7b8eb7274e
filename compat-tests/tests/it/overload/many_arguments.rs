//! Commands with very many short arguments, each of which takes far more memory than on the wire.

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;

use super::MB;

/// Sends `start`, and then `each` for every number below `count`, which takes the place of `#`.
fn call(client: &mut Client, start: &str, each: &str, count: usize) -> Value {
    let rest: String =
        (0..count).map(|n| format!(" {}", each.replace('#', &n.to_string()))).collect();
    client.call(&format!("{start}{rest}").split(' ').collect::<Vec<_>>())
}

#[test]
fn a_command_is_refused_without_the_memory_for_its_arguments() {
    const COUNT: usize = 1_200_000;
    let node = Standalone::start(&["memory-limit=200mb", "fsync=no"]);
    let mut client = node.client();
    client.call(&["GEOADD", "places", "1", "1", "a"]);
    for start in [
        "COMMAND GETKEYSANDFLAGS DEL",
        "UNSUBSCRIBE",
        "PUBSUB NUMSUB",
        "GEOPOS places",
        &format!("HPERSIST hash FIELDS {COUNT}"),
    ] {
        let alone = call(&mut client, start, "a", COUNT);
        client.call(&["MULTI"]);
        let queued = call(&mut client, start, "a", COUNT / 2);
        let executed = client.call(&["EXEC"]);
        assert!(executed.is_error(), "{start}");
        for text in [alone.to_string(), format!("{queued} {executed}")] {
            assert!(text.contains("OOM "), "{start}: {text:.200}");
        }
        let peak = node.process.peak_bytes();
        assert!(peak < 200 * MB as u64, "{start}: {peak}");
    }
    assert_eq!(call(&mut client, "COMMAND GETKEYS DEL", "a", 100_000).items().len(), 100_000);
    assert_eq!(call(&mut client, "GEOPOS places", "a", 100_000).items().len(), 100_000);
    assert_eq!(call(&mut client, "SREM set", "a", 600_000), Value::Integer(0));
}

#[test]
fn keys_of_several_shards_take_more() {
    let cluster = Cluster::start(3, 1, &["single-redis=yes", "memory-limit=200mb", "fsync=no"]);
    let mut client = Client::connect(cluster.ports()[0]).expect("it listens");
    for start in ["MGET", "SUNION", "SCRIPT EXISTS"] {
        let reply = call(&mut client, start, "#", 500_000).to_string();
        assert!(reply.contains("OOM "), "{start}: {reply:.200}");
    }
    assert_eq!(call(&mut client, "MGET", "#", 100_000).items().len(), 100_000);
}

/// Looking for the notifications of each key among those of all would take minutes.
#[test]
fn one_command_changes_many_keys_of_several_shards() {
    let cluster = Cluster::start(3, 1, &["single-redis=yes", "fsync=no"]);
    let mut client = Client::connect(cluster.ports()[0]).expect("it listens");
    assert_eq!(call(&mut client, "MSETNX", "# 1", 200_000), Value::Integer(1));
    assert_eq!(client.call(&["DBSIZE"]), Value::Integer(200_000));
}

/// Comparing each with all others would take minutes.
#[test]
fn many_prefixes_and_rules_are_taken() {
    let node = Standalone::start(&[]);
    let mut client = node.client();
    assert_eq!(call(&mut client, "CLIENT TRACKING ON BCAST", "PREFIX #:", 200_000).text(), "OK");
    let overlap = call(&mut client, "CLIENT TRACKING ON BCAST PREFIX x", "PREFIX #7", 2);
    assert!(
        overlap.to_string().contains("'17' overlaps with an existing prefix '170000:'"),
        "{overlap}"
    );
    assert_eq!(call(&mut client, "ACL SETUSER keys on +get", "~#", 200_000).text(), "OK");
    assert_eq!(client.call(&["ACL", "DRYRUN", "keys", "GET", "199999"]).text(), "OK");
    for (count, why) in [(100_000, "2097152 is the limit"), (300_000, "the rules are too long")] {
        let refusal = call(&mut client, "ACL SETUSER channels", "&channel:#", count);
        assert!(refusal.to_string().contains(why), "{refusal}");
    }
}
