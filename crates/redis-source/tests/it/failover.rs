//! Sources with several servers: clusters, and masters that Sentinels replace.

use redis_source::{Options, SourceError, SourceReader, discover};
use resp::Value;

use crate::server::Server;
use crate::target::Target;

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn the_successor_of_a_master_continues() {
    let master = Server::start(&["--repl-diskless-sync-delay", "0"]);
    let port = master.port.to_string();
    let replica = Server::start(&["--replicaof", "127.0.0.1", &port]);
    let sentinel = Server::start_sentinel(&port);
    master.call(&["SET", "before", "1"]);
    sentinel.wait("the Sentinel to know the replica", || {
        sentinel.text(&["SENTINEL", "REPLICAS", "main"]).contains(&replica.port.to_string())
            && replica.text(&["INFO", "replication"]).contains("master_link_status:up")
    });

    let url = format!("redis-sentinel://127.0.0.1:{}/main", sentinel.port).parse().unwrap();
    let endpoint = discover(&url).await.unwrap().remove(0);
    let (spool, options) = (master.spool("spool"), Options::default());
    let mut follower = SourceReader::start(endpoint.clone(), None, &spool, options).await.unwrap();
    let mut target = Target::new();
    target.follow(&mut follower, |target| target.snapshots == 1).await;

    sentinel.wait("the Sentinel to accept a failover", || {
        sentinel.call(&["SENTINEL", "FAILOVER", "main"]) == Value::Status("OK".into())
    });
    replica.wait("the replica to lead", || {
        // A Sentinel closes all connections when it promotes a replica.
        replica.try_call(&["SET", "after", "1"]) == Some(Value::Status("OK".into()))
    });
    let offset = replica.offset();
    target.follow(&mut follower, |target| target.position.offset >= offset).await;
    target.expect_equal(&endpoint).await;
    assert_eq!(target.snapshots, 1);
}

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn slots_that_move_end_the_copy() {
    let bus = test_support::ports::reserve().to_string();
    let cluster = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let node = Server::start(&[&cluster[..], &["--repl-diskless-sync-delay", "0"]].concat());
    node.call(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    node.wait("the cluster to be ready", || {
        node.call(&["SET", "a", "1"]) == Value::Status("OK".into())
    });
    let endpoint = node.endpoint().await;
    assert_eq!(endpoint.slots, Some(vec![(0, 16383)]));
    let (spool, options) = (node.spool("spool"), Options::default());
    let mut follower = SourceReader::start(endpoint, None, &spool, options).await.unwrap();
    node.call(&["CLUSTER", "DELSLOTS", "5"]);
    let error = loop {
        if let Err(error) = follower.next().await {
            break error;
        }
    };
    assert!(matches!(error, SourceError::SlotsMoved { .. }), "{error}");
}
