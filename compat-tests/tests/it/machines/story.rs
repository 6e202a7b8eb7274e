//! The story of `docs/operate/cluster.md`, under the load of a job queue.

use compat_tests::golden::{Release, answers, folders};
use compat_tests::machines::{Machines, PASSWORD};
use serde_json::Value;

use super::counts;
use super::queue::{Queue, now_ms};

#[test]
#[ignore = "cargo xtask long: root"]
fn from_one_node_to_many_machines_and_back_from_two_lost_disks() {
    let mut machines = Machines::create(5, 3);
    let _standalone = machines.start_standalone(0);
    let queue = Queue::start(machines.port(0));
    let expect_no_failure = |step: &str| assert_eq!(queue.failures(), [""; 0], "{step}");
    let mut early = machines.client(0);
    for command in [
        "ACL SETUSER reader on >secret ~* +get",
        "CONFIG SET maxmemory 1gb hash-max-listpack-entries 77",
        "SELECT 9",
        "SET early 1",
    ] {
        assert_eq!(early.call(&command.split(' ').collect::<Vec<_>>()).text(), "OK");
    }

    (0..3).for_each(|host| machines.start(host));
    machines.admin(1, "init --rebuild-after 5s");
    expect_no_failure("three machines");
    assert_eq!(early.call(&["GET", "early"]).text(), "1", "a connection outlasts the growth");

    machines.start(3);
    machines.wait_until(0, "the fourth has joined", |all| all.len() == 4);
    expect_no_failure("four machines");

    machines.lose_disk(1);
    machines
        .wait_until(0, "the dead one's replica is rebuilt", |all| counts(all, "shards")[3] == 1);
    machines.admin(0, &format!("drain {}", machines.ip(1)));
    // No planned step, so commands may fail.
    queue.failures();

    machines.expect_refusal(
        0,
        &format!("drain {}", machines.ip(2)),
        "run `ringfort start` on another machine",
    );
    machines.start(4);
    machines.wait_until(0, "the fifth has joined", |all| all.len() == 4);
    machines.admin(0, &format!("drain {}", machines.ip(2)));
    machines.kill(2);
    expect_no_failure("a drain");

    machines.admin(3, "scale --shards 3 --wait");
    machines.wait_until(0, "each leads a shard", |all| counts(all, "leads") == [1, 1, 1]);
    expect_no_failure("three shards");
    machines.expect_refusal(0, "recover --lose-writes", "every shard has a majority");

    [3, 4].into_iter().for_each(|host| machines.lose_disk(host));
    let lost_at_ms = now_ms();
    [3, 4].into_iter().for_each(|host| machines.start(host));
    let asks = || machines.try_admin(0, "recover").1.matches("may be lost").count() == 3;
    compat_tests::wait::until_true(
        "no shard to have a leader",
        compat_tests::machines::LIMIT,
        asks,
    );
    let plans: Value = serde_json::from_str(&machines.admin(0, "--json recover --lose-writes"))
        .expect("it is JSON");
    let named =
        plans.as_array().into_iter().flatten().filter_map(|plan| plan["last_entry_ms"].as_u64());
    machines.wait_until(0, "all replicas are back", |all| counts(all, "shards") == [3, 3, 3]);
    queue.failures();
    expect_no_failure("after the recovery");
    queue.finish(&mut machines.client(4), named.min().expect("three shards")..lost_at_ms + 1);

    let mut late = machines.client(4);
    assert_eq!(late.call(&["CONFIG", "GET", "maxmemory"]).items()[1].text(), "1073741824");
    assert_eq!(late.call(&["CONFIG", "GET", "hash-max-listpack-entries"]).items()[1].text(), "77");
    assert_eq!(late.call(&["SELECT", "9"]).text(), "OK");
    assert!(late.call(&["AUTH", &PASSWORD[1..]]).is_error());
    assert_eq!(late.call(&["AUTH", "reader", "secret"]).text(), "OK");
    assert_eq!(late.call(&["GET", "early"]).text(), "1");
    assert!(late.call(&["SET", "early", "2"]).is_error());
}

#[test]
#[ignore = "cargo xtask test: root"]
fn the_standalone_node_of_every_release_grows_and_can_leave() {
    for release in Release::all() {
        let mut machines = Machines::create(2, 2);
        folders::unpack_standalone(&release, &machines.data_dir(0));
        let mut standalone = machines.start_standalone(0);
        (0..2).for_each(|host| machines.start(host));
        machines.admin(0, "init --replicas 1 --password-file password");
        // From now on its machine runs it.
        standalone.kill();
        let earlier = release.answers(folders::STANDALONE);
        // The user `default` has a password here.
        let earlier = earlier.lines().collect::<Vec<_>>();
        let earlier = earlier
            .chunks(2)
            .filter(|asked| !asked[0].ends_with("ACL LIST"))
            .collect::<Vec<_>>()
            .concat()
            .join("\n");
        answers::expect_same(&mut machines.client(0), &earlier, "after a restart");
        machines.admin(0, &format!("drain {}", machines.ip(0)));
        machines.kill(0);
        answers::expect_same(&mut machines.client(1), &earlier, "on another machine");
    }
}
