//! `maxmemory` and expiry among transactions across shards.

use std::cell::Cell;
use std::collections::BTreeSet;

use keyspace::slot::slot_of;
use test_transactions::Reply;

use super::transactions::Client;
use super::world::World;
use super::{MS, wait_until};
use test_support::Random;

/// The first name after those of the other clients.
const NAME: usize = 20;
/// Far above what the other clients store in a shard meanwhile.
const ROOM_BYTES: usize = 64 << 10;
/// Transactions of each client while a shard is full.
const FULL_ROUNDS: usize = 4;
/// Time for a command, and for those rounds, without faults.
const ANSWER_MS: u64 = 10_000;

/// Leases of one round, and the time between their expiries. Together they outlast the script.
const LEASES: usize = 16;
const LEASE_STEP_MS: usize = 8;
/// Between rounds, which keeps them a small part of a seed's work.
const ROUND_PAUSE_MS: (u64, u64) = (200, 500);

/// Takes some round trips, and then renews the leases, which it has not declared.
const RENEW: &str = "for\ti=1,12\tdo\tredis.call('exists',unpack(KEYS))end\t\
    for\ti,v\tin\tipairs(redis.call('mget',unpack(ARGV)))do\tif\tv\tthen\tredis.call('persist',ARGV[i])break\tend\tend";

/// Fills the last shard for a moment. Transactions without its keys must run, and the others be refused as a whole.
pub fn fill_a_shard(world: &mut World) -> Result<(), String> {
    let topology = world.servers()[0].router.topology();
    let tag = |shard: usize| {
        let is_there = |tag: &String| topology.owner(slot_of(tag.as_bytes())) as usize == shard;
        (0..).map(|number| format!("{{memory{number}}}")).find(is_there).expect("it has slots")
    };
    let last = topology.shards().len() - 1;
    let (a, b, full) = (tag(0), tag(last - 1), tag(last));
    insist(world, &format!("MSET {a}stays 1 {b}source 1"))?;
    // A database with one key already takes a megabyte.
    let used = world.servers().iter().map(|server| server.shard.keyspace().data_bytes()).max();
    let (limit, ballast) = (used.unwrap_or(0) + ROOM_BYTES, 2 * ROOM_BYTES);
    insist(world, &format!("SETRANGE {full} {ballast} x"))?;
    insist(world, &format!("CONFIG SET maxmemory {limit}"))?;
    let busy = world.clients.busy.get();
    for (commands, is_refused) in [
        (format!("DEL {a}old {b}old {full}old"), false),
        (format!("DEL {a}older {b}older {full}older"), false),
        (format!("MULTI;SET {a}new 1;DEL {b}live;RENAME {a}new {b}live;EXEC"), false),
        (format!("EVAL redis.call('incr',KEYS[1])redis.call('incr',ARGV[1]) 1 {a}n {b}n"), false),
        (format!("MULTI;DEL {a}stays;RENAME {b}source {full}new;EXEC"), true),
    ] {
        let mut client = Client::new(&world.clients, NAME, Random::new(0)).at(0);
        let lines: Vec<String> = commands.split(';').map(str::to_owned).collect();
        world.add_client(async move {
            for _ in 0..if is_refused { 1 } else { FULL_ROUNDS } {
                let reply = format!("{:?}", client.say(&lines).await);
                if reply.contains("OOM") && !is_refused {
                    client
                        .all
                        .violation
                        .replace(Some(format!("maxmemory: {commands} gets {reply}")));
                }
            }
        });
    }
    wait_until(world, ANSWER_MS * MS, "clients get no replies while a shard is full", |world| {
        (world.clients.busy.get() <= busy).then_some(())
    })?;
    world.clients.violation.take().map_or(Ok(()), Err)?;
    if insist(world, &format!("EXISTS {a}stays {b}source"))? != "2" {
        return Err("maxmemory: a transaction that moves a key to a full shard has effects".into());
    }
    insist(world, &format!("DEL {full}"))?;
    insist(world, "CONFIG SET maxmemory 0").map(drop)
}

fn insist(world: &mut World, line: &str) -> Result<String, String> {
    let reply = world.insist(line, ANSWER_MS)?.filter(|reply| !reply.starts_with("ERR"));
    reply.ok_or_else(|| format!("no node executes {line}"))
}

/// Starts a client whose script renews leases while they expire, and one that reads them. A lease is set once, so it
/// must stay absent once it was found so.
pub fn renew_leases(world: &mut World, random: &mut Random) {
    let mut holder = Client::new(&world.clients, NAME + 1, random.branch());
    let mut observer = Client::new(&world.clients, NAME + 2, random.branch());
    world.add_client(async move {
        let mut round = 0;
        while !holder.all.over.get() {
            round += 1;
            if let Some(lease) = revived_lease(&mut holder, &mut observer, round).await {
                let why =
                    format!("expiry: lease {lease} of round {round} was absent, and exists again");
                holder.all.violation.replace(Some(why));
            }
            holder.pause(ROUND_PAUSE_MS).await;
        }
    });
}

/// One round. `None` also if a fault ends it.
async fn revived_lease(holder: &mut Client, observer: &mut Client, round: usize) -> Option<usize> {
    let names: Vec<String> = (0..LEASES).map(|lease| format!("{{leases{round}}}{lease}")).collect();
    let sets =
        (1..).zip(&names).map(|(steps, name)| format!("SET {name} 1 PX {}", steps * LEASE_STEP_MS));
    let sets: Vec<String> =
        ["MULTI".into()].into_iter().chain(sets).chain(["EXEC".into()]).collect();
    let Reply::Array(_) = holder.say(&sets).await? else { return None };
    let (names, is_renewed) = (names.join(" "), Cell::new(false));
    let renewing = async {
        holder
            .say(&[format!("EVAL {RENEW} 3 {{leases{round}}} one{round} two{round} {names}")])
            .await;
        is_renewed.set(true);
    };
    let observing = async {
        let mut absent = BTreeSet::new();
        loop {
            let is_last = is_renewed.get();
            let Reply::Array(values) = observer.say(&[format!("MGET {names}")]).await? else {
                return None;
            };
            let is_absent = |lease: &usize| matches!(values[*lease], Reply::Null);
            let revived = absent.iter().copied().find(|lease| !is_absent(lease));
            if revived.is_some() || is_last {
                return revived;
            }
            absent.extend((0..LEASES).filter(is_absent));
            observer.pause(if absent.len() < LEASES { (2, 6) } else { ROUND_PAUSE_MS }).await;
        }
    };
    futures::future::join(renewing, observing).await.1
}
