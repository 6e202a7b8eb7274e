//! Client-side caches at every node of a cluster, while keys are written, leaders die and slots move.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::{ClusterClient, Outcome};
use compat_tests::random::Random;
use compat_tests::resp::Value;
use compat_tests::wait;

use super::cache::{Cache, Invalidations};

/// Few, so that each is written and cached many times; spread over both shards.
const KEYS: usize = 40;
/// Writes to wait for before each fault, and again after it.
const WRITES: usize = 150;
/// Longer than an invalidation is in flight, even on a loaded machine.
const INVALIDATION_DELAY_MAX: Duration = Duration::from_secs(3);
const REPLY_LIMIT: Duration = Duration::from_secs(8);
const MOVED_LIMIT: Duration = Duration::from_secs(120);

/// What happens while clients read and write.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Nothing,
    /// The leader of this shard is killed and restarted.
    LeaderDies(usize),
    /// The leader of the first shard transfers its leadership.
    LeaderChanges,
    /// Half of the slots move to a second shard, while the first shard's leader is killed.
    SlotsLeave,
    /// All slots move back, and the second shard is removed.
    SlotsComeBack,
}

const FAULTS: [Fault; 6] = [
    Fault::Nothing,
    Fault::LeaderDies(0),
    Fault::SlotsLeave,
    Fault::LeaderDies(1),
    Fault::SlotsComeBack,
    Fault::LeaderChanges,
];

fn key(number: usize) -> String {
    format!("cached:{number}")
}

/// Writes a new value each time, until `stop` is set.
fn write(ports: &[u16], stop: &AtomicBool, written: &AtomicUsize) {
    let mut client = ClusterClient::new(ports, REPLY_LIMIT);
    let mut random = Random::new(7);
    while !stop.load(Ordering::Relaxed) {
        let (key, value) = (key(random.index(KEYS)), written.load(Ordering::Relaxed).to_string());
        let done = client.call(key.as_bytes(), &[b"SET", key.as_bytes(), value.as_bytes()]);
        if matches!(done, Outcome::Answered(_)) {
            written.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn read(cache: &mut Cache, seed: u64, stop: &AtomicBool) {
    let mut random = Random::new(seed);
    while !stop.load(Ordering::Relaxed) {
        cache.get(&key(random.index(KEYS)));
    }
    cache.receive_for(INVALIDATION_DELAY_MAX);
}

fn inject(cluster: &mut Cluster, fault: Fault) {
    let scale = |cluster: &Cluster, shards: &str| {
        wait::until_true("the slots to move", MOVED_LIMIT, || {
            cluster.admin(&["scale", "--wait", "--shards", shards]).0
        });
    };
    match fault {
        Fault::Nothing => {}
        Fault::LeaderDies(shard) => {
            let leader = cluster.leader(shard);
            cluster.kill_node(leader);
            cluster.leader(shard);
            cluster.start_node(leader);
            cluster.wait_for_node(leader);
        }
        Fault::LeaderChanges => {
            let (done, output) = cluster.admin(&["transfer-leader", "0"]);
            assert!(done, "{output}");
        }
        Fault::SlotsLeave => {
            cluster.add_shard();
            cluster.admin(&["scale", "--shards", "2"]);
            inject(cluster, Fault::LeaderDies(0));
            scale(cluster, "2");
        }
        Fault::SlotsComeBack => scale(cluster, "1"),
    }
}

const TRACKING_ON: &str = "CLIENT TRACKING ON";

/// A cache with default tracking at each node, and some with other modes.
fn caches(ports: &[u16]) -> Vec<(String, Cache)> {
    let at = |port: &u16| {
        (format!("at {port}"), Cache::new(*port, &[TRACKING_ON], Invalidations::Applied))
    };
    let mut caches: Vec<(String, Cache)> = ports.iter().map(at).collect();
    let others: [(&str, &[&str], Invalidations); 3] = [
        ("reads from a replica", &["READONLY", TRACKING_ON], Invalidations::Applied),
        (
            "broadcast with a prefix",
            &["CLIENT TRACKING ON BCAST PREFIX cached:"],
            Invalidations::Applied,
        ),
        ("ignores invalidations", &[TRACKING_ON], Invalidations::Ignored),
    ];
    for (port, (name, setup, mode)) in ports.iter().zip(others) {
        caches.push((name.to_owned(), Cache::new(*port, setup, mode)));
    }
    caches
}

#[test]
#[ignore = "cargo xtask long"]
fn no_cache_stays_stale_when_leaders_die_or_slots_move() {
    let mut cluster = Cluster::start(1, 3, &["fsync=no", "redirect=forward"]);
    let ports: Vec<u16> = cluster.ports();
    let mut caches = caches(&ports);
    let written = AtomicUsize::new(1);
    for fault in FAULTS {
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| write(&ports, &stop, &written));
            for (seed, (_, cache)) in caches.iter_mut().enumerate() {
                let stop = &stop;
                scope.spawn(move || read(cache, seed as u64, stop));
            }
            let wait_for_writes = || {
                let wanted = written.load(Ordering::Relaxed) + WRITES;
                wait::until_true("writes", MOVED_LIMIT, || {
                    written.load(Ordering::Relaxed) >= wanted
                });
            };
            wait_for_writes();
            inject(&mut cluster, fault);
            wait_for_writes();
            stop.store(true, Ordering::Relaxed);
        });
        let stale = stale(&ports, &caches);
        let (control, wrong): (Vec<_>, Vec<_>) =
            stale.into_iter().partition(|(name, _)| name.contains("ignores"));
        assert!(wrong.is_empty(), "after {fault:?}, key, cached and true value: {wrong:?}");
        assert!(!control.is_empty(), "without invalidations nothing was stale: this tests nothing");
        match fault {
            Fault::SlotsLeave => {
                let new = cluster.ports().into_iter().filter(|port| !ports.contains(port));
                caches.extend(new.map(|port| {
                    (format!("at {port}"), Cache::new(port, &[TRACKING_ON], Invalidations::Applied))
                }));
            }
            Fault::SlotsComeBack => cluster.remove_shard(),
            _ => {}
        }
    }
    for (name, cache) in &caches {
        println!("{name}: {} hits, {} invalidations", cache.hits, cache.invalidations);
    }
    let hits: usize = caches.iter().map(|(_, cache)| cache.hits).sum();
    assert!(hits > 1_000, "only {hits} reads were answered by caches");
}

/// A key, its cached value, and its true value.
type StaleValue = (String, String, String);

/// The stale values of each cache that has any.
fn stale<'a>(ports: &[u16], caches: &'a [(String, Cache)]) -> Vec<(&'a str, Vec<StaleValue>)> {
    let mut client = ClusterClient::new(ports, REPLY_LIMIT);
    let mut now: BTreeMap<String, Value> = BTreeMap::new();
    for number in 0..KEYS {
        let key = key(number);
        let value = wait::until("a true value", MOVED_LIMIT, || {
            match client.call(key.as_bytes(), &[b"GET", key.as_bytes()]) {
                Outcome::Answered(value) => Some(value),
                _ => None,
            }
        });
        now.insert(key, value);
    }
    let of = |cache: &Cache| -> Vec<StaleValue> {
        let differs = cache.values.iter().filter(|(key, value)| now[*key] != **value);
        differs.map(|(key, value)| (key.clone(), value.to_string(), now[key].to_string())).collect()
    };
    let all = caches.iter().map(|(name, cache)| (name.as_str(), of(cache)));
    all.filter(|(_, wrong)| !wrong.is_empty()).collect()
}

#[test]
#[ignore = "cargo xtask test"]
fn a_single_redis_caches_the_keys_of_all_shards_and_none_stays_stale() {
    let mut cluster = Cluster::start(2, 3, &["single-redis=yes", "fsync=no"]);
    let mut writer = cluster.client(0);
    let setups = [TRACKING_ON, "CLIENT TRACKING ON BCAST PREFIX cached:"];
    let mut caches =
        setups.map(|setup| Cache::new(cluster.nodes[1].port, &[setup], Invalidations::Applied));
    for fault in [Fault::Nothing, Fault::Nothing, Fault::LeaderDies(1), Fault::SlotsComeBack] {
        for cache in &mut caches {
            wait::until_true("all keys to be cached", MOVED_LIMIT, || {
                let hits = cache.hits;
                (0..KEYS).for_each(|number| drop(cache.get(&key(number))));
                cache.hits == hits + KEYS
            });
        }
        inject(&mut cluster, fault);
        let values: Vec<i64> =
            (0..KEYS).map(|number| writer.call(&["INCR", &key(number)]).integer()).collect();
        for cache in &mut caches {
            wait::until_true("the new values", REPLY_LIMIT, || {
                (0..KEYS).all(|number| {
                    cache.get(&key(number)).is_some_and(|value| {
                        value == Value::Bulk(values[number].to_string().into())
                    })
                })
            });
        }
    }
}
