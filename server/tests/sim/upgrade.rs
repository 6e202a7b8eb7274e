//! Some clusters begin at the feature level of an older version, and finish the upgrade while faults are injected.

use raft::{Group, LEVEL_MAX};
use routing::upgrade;

use super::faults::repair_members;
use super::node::{Death, SimNode};
use super::world::World;
use super::{MS, wait_until};
use ringfort::node::Node;

/// When the first node restarts: it has written its first entries by then, and no leader has asked for a higher
/// feature level yet.
const RESTART_AT_NS: u64 = 60 * MS;
/// Time for the level to rise after the last fault was repaired.
const RISE_NS: u64 = 20_000 * MS;

/// Keeps a new cluster at the level of the previous release, by restarting a node: a node that recently started with
/// existing data may still be downgraded, so leaders raise it no further.
pub fn begin(world: &mut World) -> Result<(), String> {
    world.run(RESTART_AT_NS)?;
    let now_ns = world.now_ns;
    world.nodes[0].die(&world.plan, now_ns, Death::Process, MS);
    Ok(())
}

/// Asks all nodes to raise the level, as `ringfort admin upgrade --finish` does.
pub fn finish(world: &mut World) {
    for node in &mut world.nodes {
        if let Some(server) = node.server() {
            node.machine.spawn(world.now_ns, async move {
                // A failure does not matter: `expect_finished` asks again.
                let _ = upgrade::finish(&server.router).await;
            });
        }
    }
}

/// Fails if a group is already above the level of the previous release.
pub fn expect_old(world: &World) -> Result<(), String> {
    match world
        .servers()
        .iter()
        .flat_map(|server| levels(server))
        .all(|level| level <= upgrade::SERVED_MIN)
    {
        true => Ok(()),
        false => Err("too little was tested: the cluster began at a higher feature level".into()),
    }
}

/// Waits until all groups are at the highest level. Shards that left the cluster are not checked, and a node
/// that is lost for good holds the upgrade up, since it cannot say which version it has.
pub fn expect_finished(world: &mut World) -> Result<(), String> {
    if !world.nodes.iter().any(SimNode::is_gone) {
        crate::wait_for_members(world)?;
    }
    wait_until(
        world,
        RISE_NS,
        "the feature level does not rise after the last fault was repaired",
        |world| {
            if world.nodes.iter().any(SimNode::is_gone) {
                return Some(());
            } else if repair_members(world) {
                return None;
            }
            finish(world);
            let servers = world.servers();
            let members = servers.iter().filter(|server| server.router.is_in_cluster());
            members.flat_map(|server| levels(server)).all(|level| level == LEVEL_MAX).then_some(())
        },
    )
}

fn levels(server: &Node) -> Vec<raft::Level> {
    server.router.groups().map(Group::level).collect()
}
