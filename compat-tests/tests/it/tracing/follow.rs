//! `--follow` shows the whole path of a write: from a follower's client through the log and back.

use compat_tests::cluster::Cluster;
use compat_tests::tracer::{Tracer, may_trace};

#[test]
#[ignore = "cargo xtask test: root"]
fn a_forwarded_write_is_followed_through_every_replica() {
    if !may_trace("a_forwarded_write_is_followed_through_every_replica") {
        return;
    }
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let follower = (leader + 1) % 3;
    let node = format!("127.0.0.1:{}", cluster.nodes[leader].port + 10_000);
    let tracer = Tracer::start(&["--node", &node, "--follow", "--key", "followed:*"]);
    let mut client = cluster.client(follower);
    for number in 0..3 {
        client.call(&["SET", &format!("followed:{number}"), "v"]);
        client.call(&["SET", "another", "v"]);
    }
    for words in
        [&["MULTI"][..], &["SET", "followed:3", "v"], &["INCR", "{followed:3}n"], &["EXEC"]]
    {
        client.call(words);
    }
    let trace = tracer.stop();
    println!("{}", trace.text);
    // Node ids start at 1.
    let (here, there) = (format!("s0/n{}", follower + 1), format!("s0/n{}", leader + 1));
    let trees: Vec<&str> = trace.text.split("SET followed:").skip(1).collect();
    assert_eq!(trees.len(), 4);
    for tree in trees {
        let places = [
            format!("{here} forwards it to {there}"),
            format!("{there} sends entry "),
            ": the quorum".to_owned(),
            format!("{there} answers {here}"),
            format!("{here} answers "),
        ]
        .map(|words| tree.find(&words).unwrap_or_else(|| panic!("no {words:?} in {tree}")));
        assert!(places.is_sorted(), "{tree}");
    }
    assert!(
        trace.text.contains("EXEC of SET followed:3 +1 arg, INCR {followed:3}n "),
        "{}",
        trace.text
    );
    assert!(!trace.text.contains("another +1 arg"));
}
