//! An accident: a copy of a node runs beside its original, on a machine of its own.

use super::accidents::RECOVERY_MS;
use super::net::Host;
use super::node::Death;
use super::os;
use super::planted::Planted;
use super::world::World;
use test_support::Random;

/// Time for nodes to look a name up again, and for an election.
const SETTLE_MS: u64 = 2_500;

/// Lets it happen in shard 0, and checks that every write is there which any process has acknowledged.
pub fn happen(world: &mut World, random: &mut Random) -> Result<(), String> {
    let is_planted = world.plan.planted == Some(Planted::CopyNotNoticed);
    let (replicas, copy) = (world.plan.replicas, world.nodes.len() + 1);
    let original = random.below(replicas as u64) as usize;
    let others: Vec<Host> = (0..replicas).filter(|host| *host != original).collect();
    let gets_the_name = is_planted || random.percent(70);
    let notices = !is_planted && (gets_the_name || random.percent(50));
    let mut clone = world.nodes[original].clone_to(&world.plan, copy, notices);
    let mut writes = Writes { key: key_of_first_shard(world), sent: 0, acknowledged: Vec::new() };
    // The copy lacks these.
    writes.send(world, &[original])?;
    // The original may be the one that has to stop.
    world.set_wrong_folders(gets_the_name);
    clone.start(&world.plan, world.now_ns);
    world.copy = Some(clone);
    if gets_the_name {
        if !is_planted && random.percent(50) {
            // The copy replaces its original, which then returns to half of the replicas.
            split(world, (original, copy), &others);
            world.run_for(random.below(SETTLE_MS))?;
        }
        split(world, (original, copy), &others[..others.len() / 2]);
        world.run_for(SETTLE_MS)?;
        writes.send(world, &[&others[..], &[original, copy]].concat())?;
    } else {
        world.run_for(1_000)?;
        if !world.copy.as_ref().is_some_and(|copy| copy.is_gone()) {
            return Err("copies: a copy was not refused while its original ran".into());
        }
    }
    world.copy.take().expect("it was put there").die(&world.plan, world.now_ns, Death::Process, 0);
    split(world, (original, copy), &[]);
    world.run_for(1_500)?;
    world.set_wrong_folders(false);
    writes.check(world)
}

/// Cuts the copy and these nodes off from the rest. On each side, the node's name leads to the process that is there.
fn split(world: &World, (original, copy): (Host, Host), with_copy: &[Host]) {
    let all = || (0..world.nodes.len()).chain([copy]);
    let is_with_copy = |host| host == copy || with_copy.contains(&host);
    os::net(|net| {
        net.names.redirected = with_copy.iter().map(|host| ((*host, original), copy)).collect();
        for (from, to) in all().flat_map(|from| all().map(move |to| (from, to))) {
            let is_cut = is_with_copy(from) != is_with_copy(to);
            net.set_cut(from, to, is_cut);
            if is_cut {
                net.reset_connections(from, to);
            }
        }
    });
}

/// A key that shard 0 owns.
pub fn key_of_first_shard(world: &World) -> String {
    let topology = world.servers()[0].router.topology();
    let mut keys = (0..).map(|number| format!("accident:{number}"));
    keys.find(|key| topology.owner(keyspace::slot::slot_of(key.as_bytes())) == 0)
        .expect("it has slots")
}

struct Writes {
    key: String,
    sent: u32,
    acknowledged: Vec<u32>,
}

impl Writes {
    fn send(&mut self, world: &mut World, hosts: &[Host]) -> Result<(), String> {
        for &host in hosts {
            self.sent += 1;
            if world.call(host, &format!("SADD {} {}", self.key, self.sent), 300)? == "1" {
                self.acknowledged.push(self.sent);
            }
        }
        Ok(())
    }

    fn check(&self, world: &mut World) -> Result<(), String> {
        for member in &self.acknowledged {
            let found = world.insist(&format!("SISMEMBER {} {member}", self.key), RECOVERY_MS)?;
            if found.as_deref() != Some("1") {
                return Err(format!(
                    "acknowledged writes: after a copy has run, {member} is {found:?}"
                ));
            }
        }
        Ok(())
    }
}
