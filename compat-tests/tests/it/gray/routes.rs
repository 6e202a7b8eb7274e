//! Clients do not notice when the cluster replaces a route that still works.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use compat_tests::gray::{POLL_INTERVAL, Testbed};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::resp::Value;
use compat_tests::{resp, timing, wait};

const ENDS: [usize; 2] = [0, 1];
const SHARDS: usize = 3;
/// Far slower than the detour, and too fast for any timeout.
const ONE_WAY: Duration = Duration::from_millis(100);
/// Longer than a slow link stays open once it is bypassed.
const OUTLASTS_A_BYPASS: Duration = Duration::from_secs(4);

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn forwarded_writes_get_their_replies_when_a_slow_link_is_bypassed_and_used_again() {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(SHARDS, "--set redirect=forward");
    let (machines, is_over) = (&testbed.machines, &AtomicBool::new(false));
    let has_changed_twice = std::thread::scope(|scope| {
        for (host, shard) in ENDS.into_iter().flat_map(|host| (0..SHARDS).map(move |it| (host, it)))
        {
            let key = format!("{{{}}}{host}", testbed.key_in(shard));
            let mut client = machines.client(host);
            scope.spawn(move || {
                for count in 1.. {
                    let is_last = is_over.load(Ordering::Relaxed);
                    assert_eq!(client.call(&["INCR", &key]), Value::Integer(count), "{key}");
                    if is_last {
                        break;
                    }
                }
            });
        }
        let slow_link = machines.network().delay(ENDS, ONE_WAY, Duration::ZERO);
        let is_bypassed = both_ends_relay(machines, true);
        drop(slow_link);
        let is_used_again = both_ends_relay(machines, false);
        is_over.store(true, Ordering::Relaxed);
        is_bypassed && is_used_again
    });
    timing::expect(has_changed_twice, "the route has not changed twice");
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_slow_command_gets_its_reply_through_the_relay_after_the_link_has_healed() {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(SHARDS, "--set redirect=forward");
    let machines = &testbed.machines;
    let slow_link = machines.network().delay(ENDS, ONE_WAY, Duration::ZERO);
    timing::expect(both_ends_relay(machines, true), "the link is not bypassed");
    let shard = wait::within(LIMIT, || testbed.led_by(ENDS[1]).into_keys().next());
    let key = testbed.key_in(shard.expect("each machine leads a shard"));
    let (mut client, mut script) = (machines.client(ENDS[0]), Vec::new());
    resp::request(&["EVAL", "while true do end", "1", &key], &mut script);
    client.send(&script).expect("it is open");
    drop(slow_link);
    timing::expect(both_ends_relay(machines, false), "the link is not used again");
    std::thread::sleep(OUTLASTS_A_BYPASS);
    machines.client(ENDS[1]).call(&["SCRIPT", "KILL"]);
    let reply = client.reply().expect("it has one").to_string();
    assert!(reply.contains("killed"), "{reply}");
}

/// Waits until both ends use a relay, or neither does. Returns whether that has happened.
fn both_ends_relay(machines: &Machines, is_wanted: bool) -> bool {
    let is_relayed =
        |line: &str| line.starts_with("ringfort_link_relayed{") && line.ends_with("} 1");
    let relays = |host| Some(machines.page(host, "/metrics")?.lines().any(is_relayed));
    let poll = || {
        std::thread::sleep(POLL_INTERVAL);
        ENDS.into_iter().all(|host| relays(host) == Some(is_wanted)).then_some(())
    };
    wait::within(LIMIT, poll).is_some()
}
