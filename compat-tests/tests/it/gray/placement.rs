//! The balancer of leaders respects an operator's choice.

use std::time::{Duration, Instant};

use compat_tests::gray::{POLL_INTERVAL, Testbed};
use compat_tests::timing;

/// Several times what the balancer takes to correct an imbalance.
const WATCHED: Duration = Duration::from_secs(20);

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn the_balancer_does_not_undo_a_transfer_of_leadership() {
    let testbed = Testbed::start(3, 3, &[]);
    // The leader of shard 0 plans the moves, so its successor has to know of both transfers.
    let chosen = testbed.leader_of(2);
    for shard in [1, 0] {
        testbed.transfer_leader(shard, chosen);
    }
    let transferred = Instant::now();
    while transferred.elapsed() < WATCHED {
        std::thread::sleep(POLL_INTERVAL);
        let led = testbed.led_by(chosen);
        timing::expect(
            led.contains_key(&0) && led.contains_key(&1),
            &format!("after {:.1?}, it leads only {:?}", transferred.elapsed(), led.keys()),
        );
    }
}
