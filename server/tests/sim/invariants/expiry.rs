//! Once the clocks are right, a key expires on time, whatever they showed before.

use base::unix_ms;

use crate::world::World;

const LIFE_MS: u64 = 1_000;

/// The log's time may stand still for two seconds when it is a little ahead of the clocks, and that of the next leader
/// may differ by what faults have left.
const LATE_MS_MAX: u64 = 3_000;

/// Time for a command to find the leader.
const ANSWER_MS: u64 = 2_000;

/// Sets a key by its time to live and one by its time of expiry, and watches them.
pub fn check(world: &mut World) -> Result<(), String> {
    world.nodes[0].machine.enter(world.now_ns);
    let at_ms = unix_ms() + 3_600_000;
    world.insist(&format!("SET {{on-time}}hour 1 PXAT {at_ms}"), ANSWER_MS)?;
    world.insist(&format!("SET {{on-time}}lock 1 PX {LIFE_MS}"), ANSWER_MS)?;
    for (after_ms, keys) in [(0, "2"), (LIFE_MS + LATE_MS_MAX, "1")] {
        world.run_for(after_ms)?;
        let found = world.insist("EXISTS {on-time}hour {on-time}lock", ANSWER_MS)?;
        if found.as_deref() != Some(keys) {
            return Err(format!(
                "expiry: {found:?} keys exist after {after_ms} ms, and not {keys}"
            ));
        }
    }
    Ok(())
}
