//! A simulated machine on which `ringfort start` runs, with the disks of its replicas and of their journal.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};

use clap::Parser;
use parking_lot::Mutex;
use raft::{LogThreads, SimDisk, SkippedSyncs, Storage, StorageOptions, StorageResult};
use ringfort::machine::{self, StartArgs};
use ringfort::node::{Node, Simulation};
use tokio::sync::Notify;

use crate::machine::Machine;
use crate::net::{Host, address};
use crate::node::Death;
use crate::{CLIENT_PORT, os, trace};

/// The longest sync of a log.
const SYNC_TIME_MAX: Duration = Duration::from_millis(2);

/// See the module's documentation.
pub struct Member {
    pub machine: Machine,
    pub dir: PathBuf,
    devices: Arc<Devices>,
    stop_request: Rc<Notify>,
    /// How its process has ended by itself.
    ended: Rc<RefCell<Option<Result<(), String>>>>,
    pub is_running: bool,
    /// How often it was started.
    pub lives: u64,
}

/// A replica's folder has the number of its disk in a file, so the disk follows when the folder is renamed.
#[derive(Default)]
struct Devices {
    disks: Mutex<Vec<SimDisk>>,
    journal: Mutex<SimDisk>,
    /// Of the running process.
    log_threads: Mutex<Option<LogThreads>>,
    nodes: Mutex<Vec<Weak<Node>>>,
}

impl Devices {
    fn disk_of(&self, dir: &Path) -> io::Result<SimDisk> {
        let [log, ..] = Storage::parts(dir);
        let (file, mut disks) = (log.join("disk"), self.disks.lock());
        if !file.exists() {
            fs::create_dir_all(log)?;
            fs::write(&file, disks.len().to_string())?;
            disks.push(SimDisk::default());
        }
        let number: usize = fs::read_to_string(file)?.parse().map_err(io::Error::other)?;
        disks[number].restart_process();
        disks[number].behave(number as u64, SYNC_TIME_MAX, SkippedSyncs::None);
        Ok(disks[number].clone())
    }
}

impl Simulation for Devices {
    fn open_storage(&self, options: &StorageOptions) -> StorageResult<Storage> {
        let disk = self.disk_of(&options.dir).expect("a temporary folder");
        // As in the server, a gateway does without the journal.
        let threads =
            self.log_threads.lock().clone().filter(|_| !options.dir.ends_with("no-shard"));
        Storage::simulated(&disk, options, threads.as_ref())
    }

    fn started(&self, node: &Arc<Node>) {
        node.shard.run_scripts_in_lockstep();
        self.nodes.lock().push(Arc::downgrade(node));
    }
}

#[derive(Parser)]
struct Start {
    #[command(flatten)]
    args: StartArgs,
}

impl Member {
    /// A machine with an empty folder in `root`, on which nothing runs.
    pub fn new(host: Host, root: &Path) -> Member {
        let (devices, stop_request, ended) = Default::default();
        let (machine, dir) = (Machine::new(host), root.join(host.to_string()));
        Member { machine, dir, devices, stop_request, ended, is_running: false, lives: 0 }
    }

    /// Runs `ringfort start`.
    pub fn start(&mut self, join: &[Host], now_ns: u64) {
        let host = self.machine.host;
        let join: Vec<String> =
            join.iter().map(|other| address(*other, CLIENT_PORT).to_string()).collect();
        let (ip, join) = (*address(host, 0).ip(), join.join(","));
        let flags = format!(
            "start --host {ip} --listen {ip} --port {CLIENT_PORT} --join {join} --set tls-cluster=no"
        );
        let dir = ["--data-dir", self.dir.to_str().expect("a temporary folder")];
        let Start { args } = Start::parse_from(flags.split(' ').chain(dir));
        trace::note(&format!("machine {} starts", host + 1));
        os::net(|net| net.power_on(host));
        (self.stop_request, self.ended, self.is_running) = (Rc::default(), Rc::default(), true);
        let (devices, stop_request, ended) =
            (self.devices.clone(), self.stop_request.clone(), self.ended.clone());
        self.lives += 1;
        let journal = self.journal_disk();
        journal.restart_process();
        journal.behave(now_ns + host as u64, SYNC_TIME_MAX, SkippedSyncs::None);
        self.machine.start(now_ns, async move {
            *devices.log_threads.lock() = Some(LogThreads::simulated(&journal));
            let asked = async || {
                stop_request.notified().await;
                "the simulation"
            };
            let result = machine::simulate(&args, devices, asked).await;
            *ended.borrow_mut() = Some(result.map_err(|error| error.to_string()));
        });
    }

    pub fn journal_disk(&self) -> SimDisk {
        self.devices.journal.lock().clone()
    }

    /// As SIGTERM does.
    pub fn ask_to_stop(&mut self, now_ns: u64) {
        self.stop_request.notify_one();
        self.machine.spawn(now_ns, async {});
    }

    pub fn take_end(&mut self) -> Option<Result<(), String>> {
        self.ended.take()
    }

    pub fn die(&mut self, now_ns: u64, death: Death) {
        let (host, devices) = (self.machine.host, &self.devices);
        trace::note(&format!("machine {} dies: {death:?}", host + 1));
        devices.disks.lock().iter().for_each(SimDisk::stop);
        let journal = self.journal_disk();
        journal.stop();
        if let Death::Power(_) = death {
            os::net(|net| net.power_off(host));
        }
        self.machine.kill(now_ns);
        os::net(|net| net.end_process(host));
        devices.nodes.lock().clear();
        if let Death::Power(survival) = death {
            devices.disks.lock().iter_mut().for_each(|disk| *disk = disk.after_crash(survival));
            *devices.journal.lock() = journal.after_crash(survival);
        }
        self.is_running = false;
    }

    /// Empties the folder of a machine that does not run.
    pub fn lose_disk(&mut self) {
        fs::remove_dir_all(&self.dir).expect("a temporary folder");
        self.devices = Arc::default();
    }

    /// Its replicas that run.
    pub fn replicas(&self) -> Vec<Arc<Node>> {
        let nodes = self.devices.nodes.lock();
        let runs = |node: &Arc<Node>| !node.router.is_gateway() && !node.drain.is_leaving();
        let started = nodes.iter().filter_map(Weak::upgrade).filter(runs);
        // The last start of each shard counts.
        let by_shard: std::collections::BTreeMap<_, _> =
            started.map(|node| (node.shard.id(), node)).collect();
        by_shard.into_values().collect()
    }
}
