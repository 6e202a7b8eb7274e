//! The state machine and the log under openraft's own conformance suite, and beyond it.

use futures::stream;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::vote::RaftLeaderId;
use tempfile::TempDir;

use super::*;
use crate::checkpoint::Stores;
use crate::log::{GroupLog, Log, LogOptions};
use crate::machine::tests::NoMachine;
use crate::types::LeaderId;
use crate::{SimDisk, Survival};

struct Builders;

impl StoreBuilder<TypeConfig, GroupLog, StateMachine, (TempDir, Log)> for Builders {
    async fn build(
        &self,
    ) -> Result<((TempDir, Log), GroupLog, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open_dir(dir.path(), LogOptions::default()).unwrap();
        let group_log = log.group(1);
        let (state_machine, _) = open(&SimDisk::default());
        Ok(((dir, log), group_log, state_machine))
    }
}

fn open(disk: &SimDisk) -> (StateMachine, Arc<OnceLock<String>>) {
    let error = Arc::new(OnceLock::new());
    let growth = Arc::new(LogGrowth::new(1000, 1 << 30));
    let stores = Stores::on(Arc::new(disk.clone())).unwrap();
    let checkpoints = stores.checkpoints(1).unwrap();
    let machine = Arc::new(NoMachine);
    let open = StateMachine::open(1, machine, checkpoints, growth, Arc::clone(&error));
    (open.unwrap(), error)
}

#[test]
fn conforms_to_openraft() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(Suite::test_all(Builders)).unwrap();
}

fn blank(index: u64) -> Entry {
    let leader = LeaderId::new(1, 1).to_committed();
    Entry { log_id: LogId::new(leader, index), payload: EntryPayload::Blank }
}

async fn apply(state: &mut StateMachine, indices: std::ops::Range<u64>) {
    let entries = indices.map(|index| Ok((blank(index), None)));
    state.apply(stream::iter(entries)).await.unwrap();
}

#[tokio::test]
async fn a_checkpoint_under_way_does_not_undo_an_installed_one() {
    let disk = SimDisk::default();
    let (mut state, _) = open(&disk);
    apply(&mut state, 0..5).await;
    let mut builder = state.get_snapshot_builder().await;

    // Meanwhile a peer's checkpoint of a later entry arrives.
    let last = Some(blank(9).log_id);
    let arrived = state.checkpoints().draft(None);
    let arrived = arrived.finish(last, StoredMembership::default(), 0).unwrap();
    let meta = snapshot(arrived.clone()).meta;
    state.install_snapshot(&meta, arrived).await.unwrap();

    let built = builder.build_snapshot().await.unwrap();
    assert_eq!(built.meta.last_log_id, last, "the further one is the answer");
    assert_eq!(state.get_current_snapshot().await.unwrap().unwrap().meta.last_log_id, last);
    assert_eq!(state.applied_state().await.unwrap().0, last);

    let (mut restarted, _) = open(&disk.after_crash(Survival::Lost));
    assert_eq!(restarted.applied_state().await.unwrap().0, last);
}

#[tokio::test]
async fn waiting_tasks_run_between_long_entries() {
    let (mut state, _) = open(&SimDisk::default());
    let heartbeat = tokio::spawn(async {});
    apply(&mut state, 0..1).await;
    assert!(heartbeat.is_finished());
}

#[tokio::test]
async fn a_disk_that_is_full_stops_the_replica_with_its_reason() {
    let disk = SimDisk::default();
    let (mut state, error) = open(&disk);
    apply(&mut state, 0..5).await;
    disk.fail_at(disk.operations() + 1, io::ErrorKind::TimedOut);
    let mut builder = state.get_snapshot_builder().await;
    assert!(builder.build_snapshot().await.is_err());
    let reason = error.get().unwrap();
    assert!(reason.starts_with("cannot ") && reason.ends_with("timed out"), "{reason}");
}

#[tokio::test]
async fn a_checkpoint_without_room_is_put_off() {
    let disk = SimDisk::default();
    let (mut state, error) = open(&disk);
    for (indexes, last) in [(0..5, None), (5..9, Some(4))] {
        let end = indexes.end;
        apply(&mut state, indexes).await;
        disk.fail_at(disk.operations() + 1, io::ErrorKind::StorageFull);
        let mut build = async || {
            let built = state.get_snapshot_builder().await.build_snapshot().await;
            built.unwrap().meta.last_log_id.map(|id| id.index)
        };
        assert_eq!(build().await, last);
        assert_eq!(build().await, Some(end - 1));
    }
    assert_eq!(error.get(), None);
}
