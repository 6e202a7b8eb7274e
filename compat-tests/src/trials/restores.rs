//! Restores a cluster to random moments of its past. Two backups follow it at once, from the image to MinIO, while they
//! and nodes are killed, and while a shard joins, gets slots, loses them and is removed.
//!
//! No moment after the backup's beginning may be refused, and each has to be equal key by key.

use std::collections::BTreeMap;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use super::TrialOptions;
use crate::cluster::{Cluster, info_field};
use crate::cluster_client::{ClusterClient, Outcome};
use crate::image::{self, Image};
use crate::minio::Minio;
use crate::process::Process;
use crate::random::Random;
use crate::resp::Value;
use crate::standalone::Standalone;
use crate::{ports, wait};

/// Shards at the start; a third one comes and goes.
const SHARDS: usize = 2;
const REPLICAS: usize = 3;
/// Backups that run at once.
const BACKUPS: usize = 2;
/// What happens to the third shard, again and again: one step before each moment, so that moments fall into the moves.
const STEPS: [Step; 6] = [
    Step::Join,
    Step::Scale(SHARDS + 1),
    Step::Settle,
    Step::Scale(SHARDS),
    Step::Settle,
    Step::Remove,
];
/// Moments that are restored in a round.
const MOMENTS: u64 = 10;
/// Writes between two moments, at most.
const WRITES_MAX: usize = 300;
const KEYS: usize = 500;
/// So that the log is purged while the backup follows it. It is kept for three times as long, if that is needed.
const SETTINGS: [&str; 1] = ["checkpoint-entries=2000"];
/// An entry and a moment must not have the same millisecond.
const APART: Duration = Duration::from_millis(3);
/// A write that is not acknowledged within this time has found a cluster that does not recover.
const WRITE_LIMIT: Duration = Duration::from_secs(60);
/// Maximum time until the backup has the last write, after kills.
const BACKUP_LIMIT: Duration = Duration::from_secs(90);
/// Enough to move thousands of slots on a loaded machine after nodes died.
const MOVED_LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Step {
    Join,
    /// Begins to move slots, for this number of shards.
    Scale(usize),
    /// Waits until they have moved.
    Settle,
    Remove,
}

/// What the cluster had at a moment.
struct Moment {
    at_ms: u64,
    keys: BTreeMap<String, String>,
}

/// Runs the trial, and returns a summary.
pub fn run(options: TrialOptions) -> String {
    let (started, mut random) = (Instant::now(), Random::new(options.seed));
    let mut cluster = Cluster::start(SHARDS, REPLICAS, &SETTINGS);
    let backup = Backup::start();
    let mut processes: [Process; BACKUPS] = std::array::from_fn(|n| backup.follow(&cluster, n));
    // Earlier moments cannot be restored.
    wait::until_true("the backup to begin", BACKUP_LIMIT, || {
        processes.iter_mut().for_each(Process::expect_running);
        !backup.spans().is_empty()
    });
    let (mut client, mut keys) = (cluster.cluster_client(), BTreeMap::new());
    let (mut moments, mut nodes_killed, mut backups_killed) = (Vec::new(), 0, 0);
    for step in STEPS.iter().cycle() {
        let is_over =
            moments.len() as u64 >= options.rounds * MOMENTS || started.elapsed() >= options.time;
        // However slow the machine is, the shard comes and goes once.
        if is_over && moments.len() >= STEPS.len() {
            break;
        }
        take(*step, &mut cluster);
        let down = random.once_in(4).then(|| random.index(cluster.nodes.len()));
        if let Some(node) = down {
            cluster.kill_node(node);
            nodes_killed += 1;
        }
        for (number, process) in processes.iter_mut().enumerate() {
            process.expect_running();
            if random.once_in(4) {
                process.kill();
                *process = backup.follow(&cluster, number);
                backups_killed += 1;
            }
        }
        for _ in 0..=random.index(WRITES_MAX) {
            write(&mut client, &mut keys, &mut random);
        }
        moments.push(moment(&keys));
        if let Some(node) = down {
            cluster.start_node(node);
            cluster.wait_for_node(node);
        }
    }
    let (first, last) = (&moments[0], &moments[moments.len() - 1]);
    let spans = wait::until("the backup to have all writes", BACKUP_LIMIT, || {
        processes.iter_mut().for_each(Process::expect_running);
        Some(backup.spans()).filter(|spans| spans.iter().any(|span| span.1 > last.at_ms))
    });
    assert!(
        spans.iter().any(|&(from_ms, until_ms)| from_ms <= first.at_ms && last.at_ms <= until_ms),
        "the backup has a gap between {} and {}: {spans:?}",
        first.at_ms,
        last.at_ms
    );
    processes.iter_mut().for_each(Process::kill);
    drop(cluster);
    moments.iter().for_each(|moment| backup.check(moment));
    format!(
        "{} moments restored, the last with {} keys; {nodes_killed} kills of nodes, {backups_killed} of \
         backups",
        moments.len(),
        last.keys.len()
    )
}

/// Takes a step, while all nodes run.
fn take(step: Step, cluster: &mut Cluster) {
    let scale = |cluster: &Cluster, shards: usize| {
        // Refused while a group has no leader.
        let mut said = String::new();
        let accepted = wait::within(MOVED_LIMIT, || {
            let (is_accepted, output) = cluster.admin(&["scale", "--shards", &shards.to_string()]);
            said = output;
            is_accepted.then_some(())
        });
        assert!(accepted.is_some(), "scaling to {shards} shards: {said}");
    };
    let have_all = |cluster: &Cluster, field: &str, value: &str| {
        let has = |port| info_field(port, "cluster", field).is_some_and(|found| found == value);
        cluster.ports().into_iter().all(has)
    };
    match step {
        Step::Join => cluster.add_shard(),
        Step::Scale(shards) => scale(cluster, shards),
        Step::Settle => wait::until_true("the slots to have moved", MOVED_LIMIT, || {
            let staying = &cluster.nodes[..SHARDS * REPLICAS];
            staying.iter().all(|node| {
                info_field(node.port, "cluster", "migration_in_progress").as_deref() == Some("0")
            })
        }),
        Step::Remove => {
            cluster.remove_shard();
            wait::until_true("the shard to have left", MOVED_LIMIT, || {
                have_all(cluster, "cluster_shards", &SHARDS.to_string())
            });
        }
    }
}

/// Changes a key, and repeats that until it is acknowledged.
fn write(client: &mut ClusterClient, keys: &mut BTreeMap<String, String>, random: &mut Random) {
    let key = format!("key:{}", random.index(KEYS));
    let value = random.bits().to_string().repeat(random.index(20) + 1);
    let is_deletion = random.once_in(10);
    let args: Vec<&[u8]> = match is_deletion {
        true => vec![b"DEL", key.as_bytes()],
        false => vec![b"SET", key.as_bytes(), value.as_bytes()],
    };
    wait::until_true(
        "a write to be acknowledged",
        WRITE_LIMIT,
        || matches!(client.call(key.as_bytes(), &args), Outcome::Answered(value) if !value.is_error()),
    );
    match is_deletion {
        true => drop(keys.remove(&key)),
        false => drop(keys.insert(key, value)),
    }
}

fn moment(keys: &BTreeMap<String, String>) -> Moment {
    thread::sleep(APART);
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
    let at_ms = u64::try_from(since.as_millis()).expect("it is before the year 584 million");
    thread::sleep(APART);
    Moment { at_ms, keys: keys.clone() }
}

/// A backup of a cluster, and where its programs run.
struct Backup {
    address: String,
    environment: Vec<(&'static str, String)>,
    image: Image,
    /// Serves as long as this lives.
    _storage: Minio,
}

impl Backup {
    fn start() -> Backup {
        let (storage, image) = (Minio::start(), Image::create());
        let (address, environment) = (storage.address("trial"), storage.environment_in(&image));
        Backup { address, environment, image, _storage: storage }
    }

    /// `ringfort admin`, in the image.
    fn admin(&self) -> Command {
        let mut command = self.image.command();
        command.arg("admin").envs(self.environment.iter().cloned());
        command
    }

    /// Starts the backup with this number. It knows the nodes of the first shard, as under the operator.
    fn follow(&self, cluster: &Cluster, number: usize) -> Process {
        let peers: Vec<String> =
            cluster.nodes[..REPLICAS].iter().map(|node| peer(node.port)).collect();
        let mut command = self.admin();
        command.args(["--json", "--node", &peers.join(","), "backup", &self.address, "--follow"]);
        command.args(["--interval", "1s", "--checkpoint-every", "7s"]);
        Process::start(&format!("backup-{number}"), &mut command, &self.image.data())
    }

    /// From when until when it can be restored, as `admin backups` says.
    fn spans(&self) -> Vec<(u64, u64)> {
        let output = self.admin().args(["--json", "backups", &self.address]).output();
        let output = output.expect("the server's program runs");
        // It prints nothing before the backup has begun.
        let listed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let ms = |span: &serde_json::Value, name| span[name].as_u64().expect("a span has times");
        let spans = listed["moments"].as_array().into_iter().flatten();
        spans.map(|span| (ms(span, "from_ms"), ms(span, "until_ms"))).collect()
    }

    /// Restores a moment into an empty node, and compares all keys.
    fn check(&self, moment: &Moment) {
        let node = Standalone::start(&["fsync=no"]);
        let at = format!("@{}.{:03}", moment.at_ms / 1_000, moment.at_ms % 1_000);
        let restored = self
            .admin()
            .args(["--node", &peer(node.port), "restore", &self.address])
            .args(["--at", &at, "--spool", image::DATA])
            .output()
            .expect("the server's program runs");
        let text = [restored.stdout, restored.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        assert!(restored.status.success(), "restoring {at}: {text}");
        let mut client = node.client();
        let count = client.call(&["DBSIZE"]).integer();
        assert_eq!(count, moment.keys.len() as i64, "keys at {at}: {text}");
        for (key, value) in &moment.keys {
            let found = client.call(&["GET", key]);
            let wanted = Value::Bulk(value.as_bytes().to_vec());
            assert!(found == wanted, "{key} at {at} is {found}, not {value}");
        }
    }
}

/// The peer address of the node with this client port.
fn peer(port: u16) -> String {
    ports::address(port, 10_000).to_string()
}
