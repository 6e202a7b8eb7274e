//! Users of a cluster: a deleted user has no access through any node, and a new user can log in at every node,
//! even while leaders of the meta group are killed. Users also survive restarts.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

/// A change of users may have to wait for an election.
const LIMIT: Duration = Duration::from_secs(60);

/// Part of every password, so that the test can search the logs for it.
const SECRET: &str = "hush-hush";

/// Changes users, and retries until the outcome is known. Repeating a change that succeeded does no harm.
fn change_users(port: u16, change: &[&str]) -> Value {
    wait::until("a change of users", LIMIT, || {
        let answer = Client::connect(port).ok()?.try_call(change).ok()?;
        match &answer {
            Value::Error(text) if text.starts_with("UNKNOWN") => None,
            _ => Some(answer),
        }
    })
}

fn is_ok(answer: &Value) -> bool {
    matches!(answer, Value::Status(text) if text == "OK")
}

fn logs_in(port: u16, user: &str, password: &str) -> Option<bool> {
    let answer = Client::connect(port).ok()?.try_call(&["AUTH", user, password]).ok()?;
    Some(is_ok(&answer))
}

/// Stops the workers when it is dropped, also if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes as a user until `stop` is set. Returns the number of successful writes, and when the last of them
/// was sent.
fn write_as(port: u16, user: &str, password: &str, stop: &AtomicBool) -> (usize, Option<Instant>) {
    let (mut written, mut last) = (0, None);
    while !stop.load(Ordering::Relaxed) {
        let Ok(mut client) = Client::connect(port) else {
            std::thread::sleep(Duration::from_millis(5));
            continue;
        };
        if !client.try_call(&["AUTH", user, password]).is_ok_and(|answer| is_ok(&answer)) {
            std::thread::sleep(Duration::from_millis(5));
            continue;
        }
        while !stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            match client.try_call(&["SET", &format!("k{written}"), "v"]) {
                Ok(Value::Error(text)) if text.starts_with("NOPERM") => break,
                // There is no leader, or the outcome is unknown. Other tests cover that.
                Ok(Value::Error(_)) => {}
                Ok(_) => (written, last) = (written + 1, Some(sent)),
                Err(_) => break,
            }
        }
    }
    (written, last)
}

#[test]
fn deleted_users_have_no_access_while_leaders_are_killed() {
    let mut cluster = Cluster::start(2, 3, &["redirect=forward"]);
    let all: Vec<u16> = cluster.ports();
    let mut written = 0;
    for round in 0..4 {
        let (user, password) = (format!("worker{round}"), format!("{SECRET}-{round}"));
        // The request goes to a node of the other shard, which is not a member of the meta group.
        let asked = all[3 + round % 3];
        let rule = format!(">{password}");
        let made = change_users(asked, &["ACL", "SETUSER", &user, "on", &rule, "+@all", "~*"]);
        assert_eq!(made.text(), "OK");
        for port in &all {
            assert_eq!(logs_in(*port, &user, &password), Some(true), "a new user, at port {port}");
        }
        let stop = AtomicBool::new(false);
        let (deleted_at, results) = std::thread::scope(|scope| {
            let stopping = StopOnDrop(&stop);
            let workers: Vec<_> = all
                .iter()
                .map(|port| scope.spawn(|| write_as(*port, &user, &password, &stop)))
                .collect();
            std::thread::sleep(Duration::from_millis(300));
            let leader = (0..3).find(|node| {
                let leads = info_field(all[*node], "cluster", "cluster_meta_leader");
                leads.is_some_and(|id| id == (node + 1).to_string())
            });
            if round % 2 == 0 {
                cluster.kill_node(leader.expect("the meta group has a leader"));
            }
            let answer = change_users(asked, &["ACL", "DELUSER", &user]);
            let deleted_at = Instant::now();
            assert!(matches!(answer, Value::Integer(0 | 1)), "{answer}");
            if let Some(node) = leader.filter(|node| cluster.nodes[*node].process.is_none()) {
                cluster.start_node(node);
                // The node must refuse the user from its first reply on.
                let first = wait::until("the node to answer", LIMIT, || {
                    logs_in(all[node], &user, &password)
                });
                assert!(!first, "a deleted user logged in at a node that came back");
                cluster.wait_for_node(node);
            }
            std::thread::sleep(Duration::from_millis(300));
            drop(stopping);
            let results: Vec<_> =
                workers.into_iter().map(|worker| worker.join().unwrap()).collect();
            (deleted_at, results)
        });
        for (port, (count, last)) in all.iter().zip(results) {
            written += count;
            let late = last.and_then(|last| last.checked_duration_since(deleted_at));
            assert!(late.is_none(), "written {late:?} after the user was deleted, at port {port}");
            assert_eq!(logs_in(*port, &user, &password), Some(false), "at port {port}");
        }
    }
    println!("{written} writes of users who were deleted meanwhile");
    assert!(written > 100, "only {written} writes");
    for node in &cluster.nodes {
        let log = node.process.as_ref().expect("all run again").log();
        assert!(!log.contains(SECRET), "a password in the log of port {}", node.port);
    }
}

/// A change applies to the next command of every client, at any node.
#[test]
fn a_deleted_user_is_refused_at_once_by_every_node() {
    let cluster = Cluster::start(2, 3, &[]);
    let ports = cluster.ports();
    let auth = ["AUTH", "al", "x"];
    for round in 0..50 {
        let mut waiting: Vec<Client> = ports
            .iter()
            .flat_map(|port| [*port; 2])
            .map(|port| Client::connect(port).unwrap())
            .collect();
        let asked = ports[round % ports.len()];
        assert!(is_ok(&change_users(asked, &["ACL", "SETUSER", "al", "on", "nopass"])));
        for (client, port) in waiting.iter_mut().step_by(2).zip(&ports) {
            assert!(is_ok(&client.call(&auth)), "made at port {asked}, unknown at port {port}");
        }
        assert_eq!(change_users(asked, &["ACL", "DELUSER", "al"]), Value::Integer(1));
        for (client, port) in waiting.iter_mut().skip(1).step_by(2).zip(&ports) {
            assert!(!is_ok(&client.call(&auth)), "deleted at port {asked}, known at port {port}");
        }
    }
}

#[test]
fn permissions_apply_on_the_leader_and_to_subscribers_of_other_nodes() {
    let cluster = Cluster::start(2, 2, &["redirect=forward"]);
    let ports = cluster.ports();
    let rules = ["on", "nopass", "+@all", "-append", "~own:*", "&news"];
    let setuser = [&["ACL", "SETUSER", "al"][..], &rules].concat();
    assert_eq!(change_users(ports[0], &setuser).text(), "OK");
    let call = "return redis.pcall(ARGV[1], ARGV[2], ARGV[3])";
    for port in &ports {
        let mut al = Client::connect(*port).unwrap();
        al.call(&["AUTH", "al", "x"]);
        // The script runs on the leader of its key's shard, which is another node for most.
        for slot in ["a", "b", "c", "d"] {
            let (own, other) = (format!("own:{{{slot}}}"), format!("other:{{{slot}}}"));
            let run = |al: &mut Client, words: [&str; 3]| {
                al.call(&[&["EVAL", call, "1", &own][..], &words].concat()).to_string()
            };
            assert!(run(&mut al, ["set", &own, "v"]).contains("OK"));
            let denied = run(&mut al, ["set", &other, "v"]);
            assert!(
                denied.contains("ACL failure in script: No permissions to access a key"),
                "{denied}"
            );
            let denied = run(&mut al, ["append", &own, "v"]);
            assert!(
                denied.contains("User al has no permissions to run the 'append' command"),
                "{denied}"
            );
        }
    }
    let mut subscriber = Client::connect(ports[3]).unwrap();
    subscriber.call(&["AUTH", "al", "x"]);
    subscriber.call(&["SUBSCRIBE", "news"]);
    let mut idle = Client::connect(ports[3]).unwrap();
    idle.call(&["AUTH", "al", "x"]);
    assert_eq!(change_users(ports[0], &["ACL", "SETUSER", "al", "resetchannels"]).text(), "OK");
    assert!(subscriber.reply().is_err(), "a subscriber stayed connected without permission");
    assert_eq!(
        idle.call(&["PING"]).text(),
        "PONG",
        "a client that had not subscribed was disconnected"
    );
}

#[test]
fn users_survive_a_crash_and_a_changed_acl_file_is_loaded_once() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("users.acl");
    let write = |text: &str| std::fs::write(Path::new(&file), text).unwrap();
    let first = "user default on nopass ~* &* +@all\nuser al on >one +@all ~*\n";
    write(first);
    let setting = format!("aclfile={}", file.display());
    let mut server = Standalone::start(&[&setting]);
    let crash = |server: &mut Standalone| {
        server.process.kill();
        server.start_again();
        server.wait_until_ready();
    };
    let port = server.port;
    let who = |user, password| logs_in(port, user, password).unwrap();
    assert!(who("al", "one"));
    let rules = ["ACL", "SETUSER", "bo", "on", ">two", "+@all"];
    assert_eq!(server.client().call(&rules).text(), "OK");
    assert_eq!(server.client().call(&["ACL", "DELUSER", "al"]), Value::Integer(1));
    crash(&mut server);
    assert!(who("bo", "two") && !who("al", "one"), "the old file overrode newer changes");
    write("user al on >three +@all ~*\n");
    crash(&mut server);
    assert!(who("al", "three") && !who("bo", "two"), "a changed file was not loaded");
    // An earlier version of the file is not loaded again.
    write(first);
    crash(&mut server);
    assert!(who("al", "three") && !who("al", "one"));
    assert_eq!(server.client().call(&["ACL", "LOAD"]).text(), "OK");
    assert!(who("al", "one") && !who("al", "three"), "ACL LOAD always loads the file");
}

#[test]
fn acl_load_disconnects_only_clients_who_lose_their_user_or_a_channel() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.acl");
    std::fs::write(&file, "user default on nopass +@all ~* &*\nuser al on nopass +@all ~* &*\n")
        .unwrap();
    let server = Standalone::start(&[&format!("aclfile={}", file.display())]);
    let mut admin = server.client();
    for user in ["bo", "cy"] {
        admin.call(&["ACL", "SETUSER", user, "on", "nopass", "+@all", "&*"]);
    }
    let [mut al, mut bo] = ["al", "bo"].map(|user| {
        let mut client = server.client();
        assert_eq!(client.call(&["AUTH", user, ""]).text(), "OK");
        client.call(&["SUBSCRIBE", "news"]);
        client
    });
    let mut cy = server.client();
    assert_eq!(cy.call(&["AUTH", "cy", ""]).text(), "OK");
    std::fs::write(
        &file,
        "user default on nopass +@all ~* &*\nuser al on nopass +@all ~* &*\n\
         user bo on nopass +@all ~* resetchannels\n",
    )
    .unwrap();
    assert_eq!(admin.call(&["ACL", "LOAD"]).text(), "OK");
    assert_eq!(admin.call(&["PUBLISH", "news", "today"]), Value::Integer(1));
    assert_eq!(al.reply().unwrap().items()[2].text(), "today");
    assert!(bo.reply().is_err() && cy.try_call(&["PING"]).is_err());
}

/// The node is still writing to these clients when their user is deleted, so it has not closed them yet.
#[test]
fn a_slow_reader_gets_no_message_from_after_it_has_lost_its_user() {
    let server = Standalone::start(&["client-output-buffer-limit=pubsub 0 0 0"]);
    let mut admin = server.client();
    admin.call(&["ACL", "SETUSER", "al", "on", "nopass", "+@all", "&*"]);
    let readers = [&["SUBSCRIBE", "news"][..], &["PSUBSCRIBE", "n*"], &["MONITOR"]].map(|listen| {
        let mut client = server.client();
        assert_eq!(client.call(&["AUTH", "al", ""]).text(), "OK");
        client.call(listen);
        client
    });
    let more_than_sockets_hold = "x".repeat(16 << 20);
    assert_eq!(admin.call(&["PUBLISH", "news", &more_than_sockets_hold]), Value::Integer(2));
    assert_eq!(admin.call(&["PUBLISH", "news", "before"]), Value::Integer(2));
    assert_eq!(admin.call(&["ACL", "DELUSER", "al"]), Value::Integer(1));
    let receivers = admin.call(&["PUBLISH", "news", SECRET]);
    for mut reader in readers {
        let read = String::from_utf8(reader.read_to_close().unwrap()).unwrap();
        assert!(!read.contains(SECRET), "a deleted user has read a later message");
        assert!(read.contains("before"), "an earlier message was lost");
    }
    assert_eq!(receivers, Value::Integer(0));
}

/// Each subscription is allowed, or refused, at about the moment at which its channel is taken away.
#[test]
fn a_subscription_that_meets_the_loss_of_its_channel_does_not_last() {
    let server = Standalone::start(&["io-threads=3"]);
    let mut admin = server.client();
    // Many channels, so that checking them takes a while.
    let channels: String = (0..5000).map(|number| format!(" c{number}")).collect();
    for round in 0..100 {
        admin.call(&["ACL", "SETUSER", "al", "on", "nopass", "+@all", "~*", "&c*"]);
        let mut client = server.client();
        assert_eq!(client.call(&["AUTH", "al", ""]).text(), "OK");
        client.send(format!("SET k v\r\nSUBSCRIBE{channels}\r\n").as_bytes()).unwrap();
        assert_eq!(admin.call(&["ACL", "SETUSER", "al", "resetchannels"]).text(), "OK");
        // After the answer to SUBSCRIBE, if there is one.
        let _ = (client.reply(), client.reply());
        assert_eq!(admin.call(&["PUBLISH", "c0", SECRET]), Value::Integer(0), "round {round}");
    }
}
