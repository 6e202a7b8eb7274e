//! Machines join, move and return.

use compat_tests::machines::{LIMIT, Machines};
use compat_tests::wait;

use super::queue::Queue;
use super::{counts, folders};

#[test]
#[ignore = "cargo xtask long: root"]
fn a_new_machine_gets_its_share_and_a_machine_can_change_its_address() {
    let mut machines = Machines::create(5, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 2 --single-redis --password-file password");
    let queue = Queue::start(machines.port(0));
    machines.start(3);
    machines
        .wait_until(0, "the fourth has a replica", |all| counts(all, "shards").get(3) == Some(&1));
    assert_eq!(queue.failures(), [""; 0]);

    assert!(machines.process(1).terminate().success());
    std::fs::rename(machines.data_dir(1), machines.data_dir(4)).expect("the folder is writable");
    machines.start(4);
    let address = format!("{}:{}", machines.ip(4), machines.port(4));
    machines.wait_until(0, "it has its new address", |all| {
        all.len() == 4 && all.iter().any(|one| one["address"] == *address)
    });
    machines.admin(4, "scale --shards 1 --wait");
    machines.admin(4, "replicas 4");
    assert_eq!(queue.failures(), [""; 0]);
    queue.finish(&mut machines.client(4), 0..0);
}

#[test]
#[ignore = "cargo xtask long: root"]
fn replicas_that_were_given_up_return_without_harm() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --single-redis --password-file password");
    machines.client(0).call(&["SET", "key", "before"]);
    machines.network().isolate(0);
    // Only those that will be given up have this.
    wait::until_true("a write", LIMIT, || {
        !machines.client(1).call(&["SET", "key", "lost"]).is_error()
    });
    [1, 2].into_iter().for_each(|host| machines.kill(host));
    machines.expect_refusal(0, &format!("drain {}", machines.ip(0)), "may have the last good copy");
    let said = machines.admin(0, "recover --lose-writes");
    assert!(said.contains("may only be cut off") && said.contains("changes of users"), "{said}");
    assert_eq!(machines.client(0).call(&["SET", "key", "after", "GET"]).text(), "before");

    machines.network().heal();
    [1, 2].into_iter().for_each(|host| machines.start(host));
    machines.wait_until(0, "they have new replicas", |all| counts(all, "shards") == [1, 1, 1]);
    for host in 1..3 {
        assert_eq!(machines.client(host).call(&["GET", "key"]).text(), "after");
    }
    for host in 1..3 {
        let kept = folders(&machines, host, "given-up-").pop().expect("their data are kept");
        machines.admin(0, &format!("restore --replace {}", kept.display()));
        assert_eq!(machines.client(0).call(&["GETDEL", "key"]).text(), "lost");
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn one_of_two_machines_can_change_its_address() {
    let mut machines = Machines::create(3, 2);
    (0..2).for_each(|host| machines.start(host));
    machines.admin(0, "init --replicas 2 --single-redis --password-file password");
    machines.client(0).call(&["SET", "key", "kept"]);
    machines.kill(1);
    std::fs::rename(machines.data_dir(1), machines.data_dir(2)).expect("the folder is writable");
    machines.start(2);
    let address = format!("{}:{}", machines.ip(2), machines.port(2));
    machines.wait_until(0, "it has its new address", |all| {
        all.iter().any(|one| one["address"] == *address)
    });
    assert_eq!(machines.client(2).call(&["GET", "key"]).text(), "kept");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn of_two_recoveries_the_later_one_counts() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --single-redis --password-file password");
    [1, 2].into_iter().for_each(|host| machines.kill(host));
    let recover = |machines: &Machines, host| {
        wait::until_true("a recovery", LIMIT, || {
            machines.try_admin(host, "recover --lose-writes").0
        });
        machines.client(host).call(&["SET", "survivor", &host.to_string()]);
    };
    recover(&machines, 0);
    machines.kill(0);
    machines.start(1);
    recover(&machines, 1);

    // It serves until it reaches the other one.
    machines.network().isolate(0);
    machines.start(0);
    assert_eq!(machines.client(0).call(&["GET", "survivor"]).text(), "0");
    machines.network().heal();
    wait::until_true("it has stopped", LIMIT, || machines.process(0).exit_status().is_some());
    assert!(machines.process(0).log().contains("shard 0 was recovered twice"));
    assert_eq!(machines.client(1).call(&["GET", "survivor"]).text(), "1");
}
