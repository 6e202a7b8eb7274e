//! The service against a hand-driven client.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, StreamExt, future, stream};
use openraft::network::{NetSnapshot, RPCOption, RaftNetworkFactory};
use parking_lot::RwLock;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Code, Request, Response, Status, Streaming};

use super::*;
use crate::checkpoint::Stores;
use crate::disk::{Disk, File};
use crate::log::{Log, LogOptions};
use crate::machine::tests::NoMachine;
use crate::pb::append_reply::Outcome;
use crate::pb::raft_client::RaftClient;
use crate::pb::raft_server::{Raft, RaftServer};
use crate::state_machine::{LogGrowth, Snapshot, SnapshotMeta};
use crate::types::{StoredMembership, Vote};
use crate::{Fsync, Group, GroupOptions, SimDisk, Storage, StorageOptions, Timing, pb};

/// A follower without a leader, and a client that acts as its leader, node 1.
struct Follower {
    client: RaftClient<tonic::transport::Channel>,
    leader: Identity,
    group: Group,
    _dir: TempDir,
}

impl Follower {
    async fn start() -> Follower {
        let dir = tempfile::tempdir().unwrap();
        let options = StorageOptions {
            dir: dir.path().to_path_buf(),
            fsync: Fsync::Always,
            cluster: "c".to_string(),
            node: 2,
        };
        Follower::on(Storage::open(&options).unwrap(), dir).await
    }

    async fn on(storage: Storage, dir: TempDir) -> Follower {
        let identity = Identity::new("c", 2).unwrap();
        let options = GroupOptions {
            group: 0,
            node: 2,
            members: vec![(1, "127.0.0.1:1".to_string()), (2, "127.0.0.1:2".to_string())],
            bootstrap: false,
            bootstrap_delay: std::time::Duration::ZERO,
            standalone: false,
            timing: Timing::default(),
            checkpoint_entries: 1000,
            checkpoint_log_bytes: 1 << 30,
            snapshot_bytes_per_s: 0,
        };
        let peers = Peers::new(identity.clone(), tls::Wire::Plain);
        let group = Group::start(options, &storage, Arc::new(NoMachine), &peers).await.unwrap();
        let groups = Groups::new(identity);
        groups.insert(&group);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = peer_server().add_routes(service(groups));
        tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        let client = RaftClient::connect(format!("http://{address}")).await.unwrap();
        let leader = Identity::new("c", 1).unwrap();
        Follower { client, leader, group, _dir: dir }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.leader.stamp(request.metadata_mut(), 2, Some(0));
        request
    }

    async fn offer(&mut self, fingerprint: u32) -> u64 {
        let request = self.request(pb::SnapshotOffer { fingerprint });
        self.client.offer_snapshot(request).await.unwrap().into_inner().stored_chunks
    }

    /// Sends these appends, ends the stream, and collects the answers up to its end.
    async fn append(&mut self, appends: Vec<pb::AppendRequest>) -> Vec<Result<Outcome, Status>> {
        let (sender, receiver) = mpsc::channel(1);
        let request = self.request(ReceiverStream::new(receiver));
        let replies = self.client.append(request).await.unwrap().into_inner();
        let feed = async move {
            for append in appends {
                // The service may have ended the stream before it took them all.
                let _ = sender.send(append).await;
            }
        };
        let outcomes = replies.map(|reply| reply.map(|reply| reply.outcome.unwrap()));
        futures::join!(feed, outcomes.collect::<Vec<_>>()).1
    }
}

fn id(term: u64, index: u64) -> pb::LogId {
    pb::LogId { term, index }
}

fn append(previous: Option<pb::LogId>, entries: &[pb::LogId]) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(pb::Vote { term: 1, node: 1, committed: true }),
        previous,
        committed: None,
        clocks: Vec::new(),
        entries: entries
            .iter()
            .map(|id| pb::Entry {
                id: Some(*id),
                checksum: 0,
                body: Some(pb::entry::Body::Blank(pb::Blank {})),
            })
            .collect(),
        group: 1,
        to: 2,
    }
}

fn matched(upto: pb::LogId) -> Outcome {
    Outcome::Matched(pb::Matched { upto: Some(upto) })
}

/// An error after the last reply makes a leader open the stream again; see `append_stream`.
#[tokio::test]
async fn the_replies_end_cleanly_when_the_appends_do() {
    let mut follower = Follower::start().await;
    for round in 0..20 {
        let first = id(1, round * 2);
        let second = id(1, round * 2 + 1);
        let previous = (round > 0).then(|| id(1, round * 2 - 1));
        let appends = vec![append(previous, &[first]), append(Some(first), &[second])];
        let replies = follower.append(appends).await;
        let outcomes: Vec<_> = replies.into_iter().collect::<Result<_, _>>().unwrap();
        assert_eq!(outcomes, [matched(first), matched(second)]);
    }
    assert!(follower.append(Vec::new()).await.is_empty());
    follower.group.shutdown().await;
}

#[tokio::test]
async fn a_conflict_is_the_last_reply() {
    let mut follower = Follower::start().await;
    let replies = follower.append(vec![append(Some(id(1, 50)), &[id(1, 51)])]).await;
    let outcomes: Vec<_> = replies.into_iter().collect::<Result<_, _>>().unwrap();
    assert_eq!(outcomes, [Outcome::Conflict(id(1, 50))]);
    follower.group.shutdown().await;
}

#[tokio::test]
async fn a_malformed_append_is_refused_after_the_valid_ones() {
    let mut follower = Follower::start().await;
    let gap = append(Some(id(1, 0)), &[id(1, 7)]);
    let mut stolen = append(Some(id(1, 0)), &[id(1, 1)]);
    stolen.vote.as_mut().unwrap().node = 3;
    for bad in [gap, stolen] {
        let replies = follower.append(vec![append(None, &[id(1, 0)]), bad]).await;
        let [Ok(outcome), Err(status)] = &replies[..] else { panic!("{replies:?}") };
        assert_eq!(*outcome, matched(id(1, 0)));
        assert_eq!(status.code(), Code::InvalidArgument);
    }
    assert_eq!(follower.group.status().last_log, 0, "the log is as before");
    follower.group.shutdown().await;
}

/// A disk whose syncs wait while the lock is held.
#[derive(Debug)]
struct BusyDisk {
    disk: SimDisk,
    busy: Arc<RwLock<()>>,
}

#[derive(Debug)]
struct BusyFile {
    file: Arc<dyn File>,
    busy: Arc<RwLock<()>>,
}

impl BusyDisk {
    fn busy(&self, file: io::Result<Arc<dyn File>>) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(BusyFile { file: file?, busy: self.busy.clone() }))
    }
}

impl Disk for BusyDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.busy(self.disk.create(name))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.busy(self.disk.open(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

impl File for BusyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(data, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        let _free = self.busy.read();
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

#[tokio::test]
#[expect(clippy::await_holding_lock, reason = "the log's thread waits for it, and no task")]
async fn heartbeats_are_answered_while_the_disk_is_busy_with_an_entry() {
    let (dir, busy) = (tempfile::tempdir().unwrap(), Arc::<RwLock<()>>::default());
    let disk = BusyDisk { disk: SimDisk::default(), busy: busy.clone() };
    let log = Log::open(Arc::new(disk), LogOptions::default()).unwrap();
    let packs = Arc::new(SimDisk::default());
    let storage = Storage::from_parts(log, packs, "c", 2).unwrap();
    let mut follower = Follower::on(storage, dir).await;
    assert_eq!(follower.append(vec![append(None, &[id(1, 0)])]).await.len(), 1);

    let syncing = busy.write();
    let (sender, receiver) = mpsc::channel(1);
    let request = follower.request(ReceiverStream::new(receiver));
    let mut replies = follower.client.append(request).await.unwrap().into_inner();
    sender.send(append(Some(id(1, 0)), &[id(1, 1)])).await.unwrap();
    while follower.group.status().last_log < 1 {
        tokio::task::yield_now().await;
    }
    let heartbeat = follower.request(append(Some(id(1, 0)), &[]));
    let answered = timeout(Duration::from_secs(20), follower.client.heartbeat(heartbeat)).await;
    let reply = answered.expect("an answer while the disk is busy").unwrap().into_inner();
    assert_eq!(reply.outcome, Some(matched(id(1, 0))));
    assert!(replies.message().now_or_never().is_none(), "the entry was acknowledged");
    drop(syncing);
    let reply = replies.message().await.unwrap().unwrap();
    assert_eq!(reply.outcome, Some(matched(id(1, 1))));
    follower.group.shutdown().await;
}

#[tokio::test]
async fn a_snapshot_that_breaks_off_or_is_damaged_changes_nothing() {
    let mut follower = Follower::start().await;
    let manifest = pb::Manifest {
        last: Some(id(1, 9)),
        membership_id: None,
        membership: Some(pb::Membership::default()),
        units: vec![pb::Unit {
            unit: 4,
            generation: 1,
            chunks: 1,
            bytes: 3,
            checksum: crc32c::crc32c(b"abc"),
        }],
        generation: 1,
        level: 0,
    };
    let vote = Some(pb::Vote { term: 1, node: 1, committed: true });
    let head = pb::snapshot_part::Part::Head(pb::SnapshotHead {
        vote,
        manifest: Some(manifest),
        ..pb::SnapshotHead::default()
    });
    let chunk = |data: &'static [u8], checksum| {
        let data = bytes::Bytes::from_static(data);
        pb::snapshot_part::Part::Chunk(pb::Chunk {
            unit: 4,
            number: 0,
            data,
            checksum,
            is_compressed: false,
        })
    };
    let bad = [
        vec![head.clone()],
        vec![head.clone(), chunk(b"abc", 1)],
        vec![head.clone(), chunk(b"abd", crc32c::crc32c(b"abd"))],
        vec![head.clone(), head.clone()],
        vec![chunk(b"abc", crc32c::crc32c(b"abc"))],
    ];
    for parts in bad {
        let parts = parts.into_iter().map(|part| pb::SnapshotPart { part: Some(part) });
        let request = follower.request(futures::stream::iter(parts));
        assert!(follower.client.snapshot(request).await.is_err());
    }
    assert_eq!(follower.group.status().applied, 0);

    let parts = [head, chunk(b"abc", crc32c::crc32c(b"abc"))];
    let parts = parts.into_iter().map(|part| pb::SnapshotPart { part: Some(part) });
    let request = follower.request(futures::stream::iter(parts));
    follower.client.snapshot(request).await.unwrap();
    follower.group.wait_applied(9).await.unwrap();
    follower.group.shutdown().await;
}

#[tokio::test]
async fn a_disk_that_fills_under_a_snapshot_ends_the_node() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimDisk::default());
    let log = Log::open_dir(dir.path(), LogOptions::default()).unwrap();
    let storage = Storage::from_parts(log, Arc::new(disk.clone()), "c", 2).unwrap();
    let mut follower = Follower::on(storage, dir).await;
    disk.fail_at(disk.operations() + 1, std::io::ErrorKind::StorageFull);
    let vote = Some(pb::Vote { term: 1, node: 1, committed: true });
    let manifest = Some(pb::Manifest {
        membership: Some(pb::Membership::default()),
        ..pb::Manifest::default()
    });
    let head =
        pb::snapshot_part::Part::Head(pb::SnapshotHead { vote, manifest, ..Default::default() });
    let data = bytes::Bytes::from_static(b"state");
    let chunk = pb::Chunk {
        unit: 1,
        number: 0,
        checksum: crate::crc32c(&data),
        data,
        is_compressed: false,
    };
    let parts = [head, pb::snapshot_part::Part::Chunk(chunk)];
    let request =
        follower.request(stream::iter(parts.map(|part| pb::SnapshotPart { part: Some(part) })));
    assert!(follower.client.snapshot(request).await.is_err());
    let failure = follower.group.failed().borrow().clone();
    assert!(failure.as_ref().unwrap().ends_with("no storage space"), "{failure:?}");
    follower.group.shutdown().await;
}

#[tokio::test]
async fn an_interrupted_snapshot_is_resumed_and_its_chunks_are_compressed() {
    let mut follower = Follower::start().await;
    let checkpoints =
        Stores::open(Arc::new(SimDisk::default()), "c", 1, true).unwrap().checkpoints(0).unwrap();
    let mut draft = checkpoints.draft(None);
    let units: Vec<(u32, Vec<u8>)> = (0..3).map(|unit| (unit, vec![unit as u8; 200_000])).collect();
    units.iter().for_each(|(unit, bytes)| draft.put_unit(*unit, bytes).unwrap());
    let checkpoint = draft
        .finish(Some(crate::wire::read_log_id(id(1, 9))), StoredMembership::default(), 0)
        .unwrap();
    let parts = async |resumed| {
        let (sender, parts) = mpsc::channel(100);
        let outgoing = outgoing::Outgoing {
            checkpoint: checkpoint.clone(),
            resumed,
            memory_bytes: 0,
            hub: Hub::default(),
            bytes_per_s: 0,
        };
        outgoing.send(Vote::new_committed(1, 1), sender).await.unwrap();
        ReceiverStream::new(parts).collect::<Vec<_>>().await
    };
    let bytes =
        |parts: &[pb::SnapshotPart]| parts.iter().map(prost::Message::encoded_len).sum::<usize>();
    let all = parts(Some(0)).await;
    assert!(bytes(&all) < 6_000 && bytes(&parts(None).await) > 600_000);

    // This stream stays open, as over a network that has failed.
    let request = follower.request(stream::iter(all[..7].to_vec()).chain(stream::pending()));
    let mut client = follower.client.clone();
    tokio::spawn(async move { client.snapshot(request).await });
    let fingerprint = checkpoint.manifest().fingerprint();
    while follower.group.checkpoints().incoming.is_idle() {
        tokio::task::yield_now().await;
    }
    let mut stored = follower.offer(fingerprint).await;
    assert!(stored <= 6);
    // Another one ends in the middle of a unit.
    let mut some = parts(Some(stored)).await;
    some.truncate(8 - stored as usize);
    assert!(follower.client.snapshot(follower.request(stream::iter(some))).await.is_err());
    stored = follower.offer(fingerprint).await;
    assert_eq!((stored, follower.offer(fingerprint ^ 1).await), (7, 0));

    let rest = parts(Some(stored)).await;
    assert_eq!(rest.len(), 1 + 5);
    follower.client.snapshot(follower.request(stream::iter(rest))).await.unwrap();
    follower.group.wait_applied(9).await.unwrap();
    let current = follower.group.checkpoints().current().unwrap();
    assert_eq!(current.units().collect::<Result<Vec<_>, _>>().unwrap(), units);
    follower.group.shutdown().await;
}

/// Node 2 of release 0.3.0, which accepts a snapshot and nothing else.
struct Learner {
    snapshot_transfers: Arc<SnapshotTransfers>,
    /// The most parts that the connection had accepted and this had not read.
    ahead_max: Arc<AtomicU64>,
}

#[tonic::async_trait]
impl Raft for Learner {
    type AppendStream = stream::Empty<Result<pb::AppendReply, Status>>;

    async fn append(
        &self,
        _: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn heartbeat(
        &self,
        _: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn vote(&self, _: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn pre_vote(
        &self,
        _: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn transfer_leader(
        &self,
        _: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn offer_snapshot(
        &self,
        _: Request<pb::SnapshotOffer>,
    ) -> Result<Response<pb::SnapshotOfferReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let transfer = self.snapshot_transfers.to(2).expect("it is being sent");
        let mut parts = request.into_inner();
        let mut left = PARTS;
        while parts.message().await?.is_some() {
            left -= 1;
            let ahead = left.saturating_sub(transfer.left());
            self.ahead_max.fetch_max(ahead, Ordering::Relaxed);
        }
        assert_eq!((left, transfer.left()), (0, 0));
        let vote = Some(pb::Vote { term: 1, node: 1, committed: true });
        Ok(Response::new(pb::SnapshotReply { vote, patience_ms: 450 }))
    }
}

const CHUNKS: u64 = 512;
/// Includes the head.
const PARTS: u64 = CHUNKS + 1;

/// What a leader knows of a learner's progress; see `snapshot_transfers`.
#[tokio::test]
async fn a_snapshot_is_sent_at_most_one_window_ahead_of_the_learner() {
    let (snapshot_transfers, ahead_max) =
        (Arc::new(SnapshotTransfers::default()), Arc::new(AtomicU64::new(0)));
    let learner =
        Learner { snapshot_transfers: snapshot_transfers.clone(), ahead_max: ahead_max.clone() };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = peer_server().add_service(RaftServer::new(learner));
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));

    let packs = Arc::new(SimDisk::default());
    let checkpoints = Stores::open(packs, "c", 1, true).unwrap().checkpoints(0).unwrap();
    let mut draft = checkpoints.draft(None);
    draft.put_unit(4, &vec![7; CHUNKS as usize * 64 * 1024]).unwrap();
    let snapshot = draft.finish(None, StoredMembership::default(), 0).unwrap();
    let meta = SnapshotMeta { last_log_id: None, last_membership: StoredMembership::default() };

    let peers = Peers::new(Identity::new("c", 1).unwrap(), tls::Wire::Plain);
    let growth = Arc::new(LogGrowth::new(1000, 1 << 30));
    let vote_leases = Arc::default();
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open_dir(dir.path(), LogOptions::default()).unwrap().group(0).reader();
    let mut network = Network {
        placement: Arc::default(),
        piggybacks: Arc::default(),
        group: 0,
        peers,
        vote_leases,
        snapshot_transfers: snapshot_transfers.clone(),
        snapshot_bytes_per_s: 0,
        disks: Arc::default(),
        growth,
        log,
        clocks: Arc::new(crate::clocks::Clocks::new(1)),
        condition: Arc::new(crate::group::Condition::at_start(false).into()),
    };
    let mut link = network.new_client(2, &openraft::BasicNode::new(address)).await;
    let option = RPCOption::new(Duration::from_secs(1));
    let snapshot = Snapshot { meta, snapshot };
    let vote = Vote::new_committed(1, 1);
    link.full_snapshot(vote, snapshot, future::pending(), option).await.unwrap();

    assert!(snapshot_transfers.to(2).is_none(), "it was answered");
    // One chunk each may lie in the buffers on the way.
    let window = u64::from(limits::STREAM_WINDOW_BYTES) / (64 * 1024) + 8;
    let ahead = ahead_max.load(Ordering::Relaxed);
    assert!(ahead <= window, "{ahead} parts ahead of the learner");
}
