//! What cannot be followed is refused, with the reason.

use redis_source::{Options, SourceError, SourceReader, discover};

use crate::server::Server;

async fn follow(source: &Server, login: &str) -> SourceError {
    let url = format!("redis://{login}127.0.0.1:{}", source.port).parse().unwrap();
    let started = async {
        let endpoint = discover(&url).await?.remove(0);
        SourceReader::start(endpoint, None, &source.spool("spool"), Options::default()).await
    };
    started.await.map(drop).unwrap_err()
}

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn each_refusal_has_its_reason() {
    let mut master = Server::start(&[]);
    master.call(&["ACL", "SETUSER", "reader", "on", ">secret", "+info", "+replconf"]);
    let error = follow(&master, "reader:wrong@").await;
    assert!(matches!(error, SourceError::Login { .. }), "{error}");
    let error = follow(&master, "reader:secret@").await;
    assert!(
        matches!(&error, SourceError::NotPermitted { command, .. } if command == "PSYNC"),
        "{error}"
    );

    let port = master.port.to_string();
    let replica =
        Server::start(&["--replicaof", "127.0.0.1", &port, "--rename-command", "PSYNC", ""]);
    let error = follow(&replica, "").await;
    let SourceError::IsReplica { master: named, .. } = &error else { panic!("{error}") };
    assert_eq!(*named, format!("127.0.0.1:{port}"));
    replica.call(&["REPLICAOF", "NO", "ONE"]);
    let error = follow(&replica, "").await;
    assert!(matches!(error, SourceError::NoReplication { .. }), "{error}");

    master.kill();
    let error = follow(&master, "").await;
    assert!(matches!(error, SourceError::Unreachable { .. }), "{error}");
}
