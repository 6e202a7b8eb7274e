//! What the clients of a single Redis notice of a failover, at each moment of a command's way.

use super::{COMMAND_DELAY, Death, Host, MS, PendingReply, TestCluster, os, run_in_process_with};

/// Microseconds between a command and the fault. A forwarded write is answered within the last of them.
const MOMENTS_US: [u64; 12] = [0, 200, 400, 600, 800, 1000, 1250, 1500, 1750, 2000, 2500, 6000];

/// Longer than any command here waits.
const PATIENT_MS: u64 = 60_000;

fn run(name: &str, story: fn(TestCluster)) {
    run_in_process_with(&format!("failover::{name}"), 1, ("single-redis", "yes"), story);
}

impl TestCluster {
    /// Runs until `after_us` after the clients that have just connected send their commands.
    fn run_until_sent(&mut self, after_us: u64) {
        let until_ns =
            self.world.now_ns + COMMAND_DELAY.as_nanos() as u64 + MS / 2 + after_us * 1000;
        self.world.run(until_ns).expect("nothing is wrong with the logs");
    }

    fn reply(&mut self, pending: &PendingReply) -> String {
        while pending.borrow().is_none() {
            self.run_for(10);
        }
        pending.take().expect("just seen").0
    }

    /// Starts a killed node, and waits until it serves clients.
    fn revive(&mut self, host: Host) {
        self.start(host);
        while self.call(host, "DBSIZE").0 == "refused" {
            self.run_for(100);
        }
        self.converge();
    }
}

#[test]
fn a_forwarded_write_gets_its_reply_and_counts_once_whenever_the_leader_dies() {
    run(
        "a_forwarded_write_gets_its_reply_and_counts_once_whenever_the_leader_dies",
        |mut cluster| {
            for (count, after_us) in (1..).zip(MOMENTS_US) {
                let leader = cluster.leader(0);
                let [one, other] = cluster.followers(leader);
                let sent = [(one, "INCR a"), (other, "INCR b")];
                let pending = sent.map(|(host, line)| cluster.send(host, line, PATIENT_MS));
                cluster.run_until_sent(after_us);
                cluster.kill(leader, Death::Process);
                for pending in pending {
                    assert_eq!(cluster.reply(&pending), format!("{count}"), "after {after_us} us");
                }
                cluster.revive(leader);
            }
        },
    );
}

#[test]
fn writes_at_every_node_get_their_replies_and_count_once_whenever_the_leader_freezes() {
    let name = "writes_at_every_node_get_their_replies_and_count_once_whenever_the_leader_freezes";
    run(name, |mut cluster| {
        for (count, after_us) in (1..).zip(MOMENTS_US) {
            let leader = cluster.leader(0);
            let pending =
                [0, 1, 2].map(|host| cluster.send(host, &format!("INCR {host}"), PATIENT_MS));
            cluster.run_until_sent(after_us);
            cluster.freeze(leader, 3_000);
            for pending in pending {
                assert_eq!(cluster.reply(&pending), format!("{count}"), "after {after_us} us");
            }
            cluster.run_for(3_000);
            cluster.converge();
        }
    });
}

#[test]
fn blocked_clients_go_on_waiting_and_miss_no_element_whenever_the_leader_dies() {
    run(
        "blocked_clients_go_on_waiting_and_miss_no_element_whenever_the_leader_dies",
        |mut cluster| {
            for after_us in MOMENTS_US {
                let leader = cluster.leader(0);
                let [one, other] = cluster.followers(leader);
                let first = cluster.send(one, "BLPOP urgent jobs 0", PATIENT_MS);
                cluster.run_for(100);
                let second = cluster.send(one, "BLPOP jobs 0", PATIENT_MS);
                cluster.run_for(100);
                let pushed = cluster.send(other, "RPUSH jobs x", PATIENT_MS);
                cluster.run_until_sent(after_us);
                cluster.kill(leader, Death::Process);
                assert_eq!(cluster.reply(&pushed), "1", "after {after_us} us");
                cluster.run_for(2_000);
                let served: Vec<_> =
                    [&first, &second].iter().filter_map(|pop| pop.borrow().clone()).collect();
                assert!(
                    matches!(&served[..], [(only, _)] if only == "x"),
                    "{served:?} after {after_us} us"
                );
                assert_eq!(cluster.call(other, "RPUSH jobs y").0, "1");
                let mut popped = [first, second].map(|pop| cluster.reply(&pop));
                popped.sort();
                assert_eq!(popped, ["x", "y"]);
                cluster.revive(leader);
            }
        },
    );
}

#[test]
fn a_client_that_is_blocked_at_a_frozen_leader_is_served_by_the_next_one() {
    run("a_client_that_is_blocked_at_a_frozen_leader_is_served_by_the_next_one", |mut cluster| {
        let leader = cluster.leader(0);
        let [one, other] = cluster.followers(leader);
        let blocked = cluster.send(one, "BLPOP jobs 0", PATIENT_MS);
        cluster.run_for(100);
        cluster.freeze(leader, 20_000);
        assert_eq!(cluster.call(other, "RPUSH jobs x").0, "1");
        cluster.run_for(1_000);
        assert_eq!(blocked.take().expect("it does not wait for the frozen node").0, "x");
    });
}

#[test]
fn commands_wait_for_a_quorum_and_then_their_connections_close() {
    run("commands_wait_for_a_quorum_and_then_their_connections_close", |mut cluster| {
        for (count, keeps_leader) in [(1, true), (2, false)] {
            let leader = cluster.leader(0);
            let [one, other] = cluster.followers(leader);
            let (survivor, absent) = if keeps_leader { (leader, one) } else { (one, leader) };
            [absent, other].into_iter().for_each(|host| cluster.freeze(host, 10_000));
            let (answer, after_ms) = cluster.call(survivor, "INCR n");
            assert!(
                answer == format!("{count}") && after_ms > 9_000,
                "{answer} after {after_ms} ms"
            );
            cluster.converge();
        }
        let leader = cluster.leader(0);
        cluster.followers(leader).into_iter().for_each(|host| cluster.freeze(host, 120_000));
        let unknown = cluster.send(leader, "INCR n", PATIENT_MS);
        cluster.run_for(1_000);
        let others =
            ["INCR n", "GET n", "WATCH n"].map(|line| cluster.send(leader, line, PATIENT_MS));
        for pending in others.iter().chain([&unknown]) {
            assert_eq!(cluster.reply(pending), "closed");
        }
    });
}

#[test]
fn a_job_that_is_popped_after_its_worker_timed_out_returns_to_the_queue() {
    run("a_job_that_is_popped_after_its_worker_timed_out_returns_to_the_queue", |mut cluster| {
        // One closes its connection, and one leaves it open.
        for (line, time_limit_ms, reply) in
            [("BRPOP jobs 0", 5_000, "no reply"), ("BRPOP jobs 2", PATIENT_MS, "Null")]
        {
            let leader = cluster.leader(0);
            assert_eq!(cluster.call(leader, "RPUSH jobs x y").0, "2");
            let worker = cluster.send(leader, line, time_limit_ms);
            cluster.run_for(10);
            cluster.followers(leader).into_iter().for_each(|host| cluster.freeze(host, 10_000));
            cluster.run_for(1_000);
            let (answer, after_ms) = cluster.call(leader, "BRPOP jobs 2");
            assert!(answer == "Null" && after_ms < 3_500, "{answer} after {after_ms} ms");
            cluster.run_for(9_000);
            assert_eq!(cluster.reply(&worker), reply);
            assert_eq!(
                ["RPOP jobs"; 3].map(|line| cluster.call(leader, line).0),
                ["y", "x", "Null"]
            );
        }
    });
}

#[test]
fn a_job_that_is_popped_after_a_long_time_without_a_quorum_returns_to_the_queue() {
    let name = "a_job_that_is_popped_after_a_long_time_without_a_quorum_returns_to_the_queue";
    run(name, |mut cluster| {
        const OUTAGE_MS: u64 = 45_000;
        let mut popped = 0;
        for (is_at_leader, after_us) in [(true, 0), (false, 400), (false, 800), (false, 1250)] {
            let leader = cluster.leader(0);
            let host = if is_at_leader { leader } else { cluster.followers(leader)[0] };
            assert_eq!(cluster.call(leader, "RPUSH jobs x y").0, "2");
            let worker = cluster.send(host, "BRPOP jobs 2", PATIENT_MS);
            let writer = cluster.send(host, "INCR n", PATIENT_MS);
            if is_at_leader {
                cluster.run_for(10);
            } else {
                cluster.run_until_sent(after_us);
            }
            let mut hosts = cluster.followers(leader).to_vec();
            hosts.push(leader);
            hosts
                .into_iter()
                .filter(|other| *other != host)
                .for_each(|other| cluster.freeze(other, OUTAGE_MS));
            cluster.run_for(OUTAGE_MS - 5_000);
            assert!(writer.borrow().is_some(), "other commands wait for 30 s only");
            cluster.run_for(10_000);
            let reply = cluster.reply(&worker);
            let left = ["RPOP jobs"; 3].map(|line| cluster.call(host, line).0);
            if reply == "Null" {
                assert_eq!(left, ["y", "x", "Null"]);
            } else {
                assert!(reply.contains('y') && left == ["x", "Null", "Null"], "{reply}, {left:?}");
                popped += 1;
            }
        }
        assert!(popped < 3, "the outage began too late");
    });
}

#[test]
fn a_follower_that_is_frozen_is_not_handed_jobs() {
    run("a_follower_that_is_frozen_is_not_handed_jobs", |mut cluster| {
        let leader = cluster.leader(0);
        let [frozen, _] = cluster.followers(leader);
        let worker = cluster.send(frozen, "BRPOP jobs 0", PATIENT_MS);
        cluster.run_for(200);
        cluster.freeze(frozen, 3_000);
        cluster.run_for(1_000);
        assert_eq!(cluster.call(leader, "RPUSH jobs x").0, "1");
        cluster.run_for(500);
        assert_eq!(cluster.call(leader, "LLEN jobs").0, "1");
        assert!(cluster.reply(&worker).contains('x'), "it waits again when its node thaws");
    });
}

#[test]
fn a_watch_outlives_its_leader_and_aborts_only_for_a_change() {
    run("a_watch_outlives_its_leader_and_aborts_only_for_a_change", |mut cluster| {
        const QUIET: &[(u64, &str)] =
            &[(20, "WATCH a"), (2_000, "WATCH b"), (0, "MULTI"), (0, "ECHO ran"), (2_000, "EXEC")];
        const CHANGED: &[(u64, &str)] =
            &[(20, "WATCH c"), (0, "MULTI"), (0, "ECHO ran"), (4_000, "EXEC")];
        for (is_killed, changes_first) in
            [(true, true), (true, false), (false, true), (false, false)]
        {
            let leader = cluster.leader(0);
            let [one, other] = cluster.followers(leader);
            let hosts = if is_killed { vec![one, other] } else { vec![one, other, leader] };
            let quiet: Vec<_> = hosts.iter().map(|host| cluster.converse(*host, QUIET)).collect();
            let changed: Vec<_> =
                hosts.iter().map(|host| cluster.converse(*host, CHANGED)).collect();
            cluster.run_for(100);
            if changes_first {
                cluster.call(one, "INCR c");
            }
            match is_killed {
                true => cluster.kill(leader, Death::Process),
                false => cluster.freeze(leader, 3_000),
            }
            if !changes_first {
                cluster.call(one, "INCR c");
            }
            quiet.iter().for_each(|pending| assert_eq!(cluster.reply(pending), "ran"));
            changed.iter().for_each(|pending| assert_eq!(cluster.reply(pending), "Null"));
            if is_killed {
                cluster.revive(leader);
            }
        }
    });
}

#[test]
fn clients_notice_nothing_of_a_stream_that_breaks_while_the_leader_keeps_its_term() {
    run(
        "clients_notice_nothing_of_a_stream_that_breaks_while_the_leader_keeps_its_term",
        |mut cluster| {
            const WATCHED: &[(u64, &str)] =
                &[(1, "WATCH a"), (0, "MULTI"), (0, "ECHO ran"), (1_000, "EXEC")];
            let leader = cluster.leader(0);
            let [one, other] = cluster.followers(leader);
            let term = |cluster: &TestCluster| {
                cluster.world.nodes[one].server().map(|n| n.shard.group().term())
            };
            let before = term(&cluster);
            for (count, after_us) in (1..).zip(MOMENTS_US) {
                let blocked = cluster.send(one, "BLPOP jobs 0", PATIENT_MS);
                let watched = cluster.converse(one, WATCHED);
                cluster.run_for(100);
                let counted = cluster.send(one, "INCR n", PATIENT_MS);
                cluster.run_until_sent(after_us);
                os::net(|net| net.reset_connections(one, leader));
                assert_eq!(cluster.reply(&counted), format!("{count}"), "after {after_us} us");
                assert_eq!(cluster.reply(&watched), "ran");
                assert_eq!(cluster.call(other, "RPUSH jobs x").0, "1");
                assert_eq!(cluster.reply(&blocked), "x");
            }
            assert_eq!(term(&cluster), before);
        },
    );
}
