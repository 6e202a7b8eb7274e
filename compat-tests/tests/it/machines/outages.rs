//! Machines that know each other by name, while DNS is down or wrong.

use std::collections::BTreeSet;

use compat_tests::clients::frameworks::FRAMEWORKS;
use compat_tests::machines::{LIMIT, Machines, PASSWORD};
use compat_tests::process::Process;
use compat_tests::wait;

use super::counts;

#[test]
#[ignore = "cargo xtask test: root"]
fn a_failover_and_a_restart_need_no_dns() {
    fail_over_and_restart(Machines::lose_dns);
}

#[test]
#[ignore = "cargo xtask long: root"]
fn a_failover_and_a_restart_work_while_names_lead_nowhere() {
    fail_over_and_restart(|machines| machines.set_dns(|_| machines.ip(3)));
}

#[test]
#[ignore = "cargo xtask long: root"]
fn a_failover_and_a_restart_work_while_names_lead_to_loopback() {
    fail_over_and_restart(|machines| machines.set_dns(|_| "127.0.0.1".into()));
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_restarted_machine_does_not_take_the_name_of_another_while_dns_confuses_them() {
    let mut machines = Machines::create(3, 3).with_names().with_common_port();
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --single-redis --password-file password");
    let expect_to_say = |machines: &mut Machines, host, text: &str| {
        let line = format!("this machine is kv-{host}.test:{}{text}", machines.port(0));
        wait::until_true(&line, LIMIT, || machines.process(host).log().contains(&line));
    };
    (0..3).for_each(|host| expect_to_say(&mut machines, host, " in cluster"));
    assert_eq!(machines.client(0).call(&["INCR", "writes"]).text(), "1");

    machines.set_dns(|host| machines.ip((host + 1) % 3));
    // A name is looked up only for a new connection.
    for host in 0..3 {
        machines.kill(host);
        machines.start(host);
        expect_to_say(&mut machines, host, ", but that name now leads to");
    }
    (0..3).for_each(|host| machines.kill(host));
    (0..3).for_each(|host| machines.start(host));
    machines.set_dns(|host| machines.ip(host));
    machines.wait_until(0, "each has its replica", |all| counts(all, "shards") == [1, 1, 1]);
    for host in 0..3 {
        let log = machines.process(host).log();
        let own = format!("this machine is kv-{host}.test");
        assert_eq!(log.matches("this machine is kv-").count(), log.matches(&own).count(), "{log}");
    }
    wait::until_true("the data", LIMIT, || {
        machines.client(0).call(&["GET", "writes"]).text() == "1"
    });
}

/// The fourth host stays cut off.
fn fail_over_and_restart(break_dns: fn(&Machines)) {
    let mut machines = Machines::create(4, 3).with_names();
    machines.network().isolate(3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --single-redis --password-file password");
    break_dns(&machines);
    machines.admin(0, "transfer-leader 0 1");
    machines.kill(0);
    assert_eq!(machines.client(1).call(&["INCR", "writes"]).text(), "1");
    [1, 2].into_iter().for_each(|host| machines.kill(host));
    (0..3).for_each(|host| machines.start(host));
    assert_eq!(machines.client(0).call(&["INCR", "writes"]).text(), "2");
    machines.wait_until(0, "all have kept their names", |all| {
        all.len() == 3 && all.iter().all(|one| one["address"].to_string().contains(".test"))
    });
}

/// The numbers of the jobs that a program has reported with this word.
fn jobs(program: &Process, word: &str) -> BTreeSet<u64> {
    program.log().lines().filter_map(|line| line.strip_prefix(word)?.trim().parse().ok()).collect()
}

#[test]
#[ignore = "cargo xtask long: root, frameworks"]
fn sidekiq_runs_every_job_through_a_clone_a_partition_and_a_killed_leader_without_dns() {
    let (mut machines, dir) = (Machines::create(4, 3).with_names(), tempfile::tempdir().unwrap());
    let sidekiq = FRAMEWORKS.iter().find(|one| one.name == "Sidekiq").expect("it is listed");
    let commands = |host| {
        let url = format!("redis://:{PASSWORD}@{}:{}", machines.ip(host), machines.port(host));
        sidekiq.commands(&url, None, &dir.path().join("hold"))
    };
    // Sidekiq abandons the jobs of a worker whose connection breaks, so the worker's machine stays.
    let Some((mut at_first, mut at_second)) = commands(0).zip(commands(1)) else {
        return println!("NOT RUN: Sidekiq is not installed");
    };
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 3 --single-redis --password-file password");
    let worker = Process::start("worker", &mut at_first[0], dir.path());
    let mut sender = Process::start("sender", &mut at_second[1], dir.path());
    let expect_progress = |step: &str| {
        let before = jobs(&sender, "sent").len();
        wait::until_true(step, LIMIT, || jobs(&sender, "sent").len() > before + 8);
    };
    expect_progress("the first jobs");

    machines.clone_to(2, 3);
    machines.network().isolate(2);
    machines.start(3);
    let clone = format!(":{}\"", machines.port(3));
    machines.wait_until(0, "the clone has replaced its silent original", |all| {
        all.iter().any(|one| one["address"].to_string().ends_with(&clone))
    });
    expect_progress("jobs during the partition");
    machines.network().heal();
    wait::until("the original to give way", LIMIT, || machines.process(2).exit_status());
    machines.wait_until(0, "each leads a shard", |all| counts(all, "leads") == [1, 1, 1]);

    machines.lose_dns();
    machines.kill(3);
    expect_progress("jobs after the failover");
    sender.kill();
    let sent = jobs(&sender, "sent");
    wait::within(LIMIT, || sent.is_subset(&jobs(&worker, "done")).then_some(()));
    assert_eq!(&sent - &jobs(&worker, "done"), BTreeSet::new(), "acknowledged jobs did not run");
    println!("{} acknowledged jobs ran", sent.len());
}
