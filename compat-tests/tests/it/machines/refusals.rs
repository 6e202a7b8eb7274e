//! Bad input is refused with its remedy, and changes nothing.

use compat_tests::machines::{LIMIT, Machines, log_in};
use compat_tests::timing;

use super::counts;

#[test]
#[ignore = "cargo xtask test: root"]
fn machines_begin_one_cluster_once_and_do_not_change_to_another() {
    let mut machines = Machines::create(3, 2);
    (0..2).for_each(|host| machines.start(host));
    machines.expect_refusal(0, "init", "3 replicas need as many machines");
    let init = |host| machines.try_admin(host, "init --replicas 2 --password-file password");
    let outcomes = std::thread::scope(|scope| {
        [0, 1].map(|host| scope.spawn(move || init(host))).map(|one| one.join().expect("no panic"))
    });
    assert_eq!(outcomes.iter().filter(|(is_ok, _)| *is_ok).count(), 1, "{outcomes:?}");
    machines.expect_refusal(1, "init --replicas 2", "belongs to a cluster already");
    machines.admin(1, "init --if-needed --shards 7");
    machines.expect_refusal(0, "replicas 3", "3 replicas need as many machines");
    machines.expect_refusal(0, "drain kv-9", "there is no machine kv-9");

    machines.list(&[2]);
    machines.start(2);
    machines.admin(2, "init --replicas 1");
    machines.kill(2);
    machines.list(&[0, 1]);
    machines.start(2);
    let status = timing::until("it to refuse", LIMIT, || machines.process(2).exit_status());
    assert!(!status.success() && machines.process(2).log().contains("belong to another cluster"));
    machines.wait_until(0, "nothing has changed", |all| counts(all, "shards") == [1, 1]);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_restart_does_not_undo_that_config_set_has_required_tls() {
    let mut machines = Machines::create(2, 2);
    (0..2).for_each(|host| machines.start(host));
    machines.admin(0, "init --replicas 2 --single-redis --password-file password");
    let mut client = machines.client(0);
    assert_eq!(client.call(&["CONFIG", "SET", "tls-required", "yes"]).text(), "OK");
    machines.kill(1);
    machines.start(1);
    machines.wait_until_ready(1);
    assert!(log_in(machines.port(1)).is_none());
    assert_eq!(client.call(&["CONFIG", "SET", "tls-required", "no"]).text(), "OK");
    machines.client(1);
}
