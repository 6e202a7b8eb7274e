//! The conditions `BackedUp` and `Restored`, and what the store's backup adds to the others.

use cluster::admin::proto::Shard;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::conditions::NewCondition;
use crate::backup::restore::{DONE, OLD_VOLUMES, RESTORED, RestoreState};
use crate::backup::schedule::Due;
use crate::backup::{manifests, pods};
use crate::crd::{Backup, BackupStatus, KVStore};
use crate::observe::ClusterSnapshot;

const BACKED_UP: &str = "BackedUp";
const STARTING: &str = "Starting";
const FAILED: &str = "BackupFailed";
/// How far the nodes' clocks may be behind that of Kubernetes; less than the shortest schedule.
const SKEW_MAX: SignedDuration = SignedDuration::from_secs(30);
/// A backup that is this late, in addition to its interval, needs attention.
const LATE: SignedDuration = SignedDuration::from_mins(10);
/// Reasons of `BackedUp` that are no problem, however long they last.
const WAITS: [&str; 2] = ["Hibernated", "Scheduled"];

/// The status of `spec.backup`. It also says that there may be objects to delete.
pub(super) fn status(store: &KVStore, snapshot: &ClusterSnapshot) -> Option<BackupStatus> {
    let Some(backup) = &store.spec.backup else {
        let before = store.status.as_ref().and_then(|status| status.backup.clone());
        return snapshot.backup.is_unknown.then(|| before.unwrap_or_default());
    };
    let until = until(store, snapshot).map(|until| until.to_string());
    Some(BackupStatus { url: Some(backup.url.clone()), until })
}

/// Until when `spec.backup` has all writes: what the leaders know, or knew before they restarted. Other
/// backups, as of a `KVStoreBackup` with an address of its own, do not count.
fn until(store: &KVStore, snapshot: &ClusterSnapshot) -> Option<Timestamp> {
    let url = &store.spec.backup.as_ref()?.url;
    let of_shard = |shard: &Shard| {
        let (_, leader) = snapshot.leader(shard.id)?;
        let archive = leader.archives.iter().find(|archive| archive.address == *url)?;
        i64::try_from(archive.until_ms / 1_000).ok()
    };
    let shards = snapshot.topology().map_or(&[][..], |topology| &topology.shards);
    let all: Option<Vec<i64>> = shards.iter().map(of_shard).collect();
    let now = all.and_then(|all| Timestamp::from_second(all.into_iter().min()?).ok());
    let before = store.status.as_ref().and_then(|status| status.backup.as_ref());
    let before = before.filter(|before| before.url.as_ref() == Some(url));
    now.max(before.and_then(|before| before.until.as_ref()?.parse().ok()))
}

/// `BackedUp` and `Restored`, if the spec asks for a backup or a restoration.
pub(super) fn conditions(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    now: &Time,
) -> impl Iterator<Item = NewCondition> {
    backed_up(store, snapshot, now).into_iter().chain(restored(snapshot))
}

fn backed_up(store: &KVStore, snapshot: &ClusterSnapshot, now: &Time) -> Option<NewCondition> {
    let backup = store.spec.backup.as_ref()?;
    let condition =
        |holds, reason, message| Some(NewCondition { kind: BACKED_UP, holds, reason, message });
    if store.spec.hibernated {
        return condition(false, "Hibernated", "the backup continues with the store".into());
    }
    if let Some(obstacle) = &snapshot.backup.obstacle {
        return condition(false, obstacle.reason, obstacle.message.clone());
    }
    let (until, pods) = (until(store, snapshot), &snapshot.backup.pods);
    let error = pods::newest(pods).and_then(|pod| {
        // A later successful backup shows that the error is resolved.
        let stored_since =
            until.zip(pods::failed_at(pod)).is_some_and(|(u, at)| u.as_second() > at);
        pods::error(pod).filter(|_| backup.schedule.is_some() || !stored_since)
    });
    if let Some(error) = error {
        return condition(false, FAILED, format!("{error}; it is tried again"));
    }
    if let Some(schedule) = &backup.schedule {
        let (holds, reason, message) = scheduled(store, snapshot, schedule);
        return condition(holds, reason, message);
    }
    match until {
        None => condition(false, STARTING, "the first writes are being stored".into()),
        Some(until) if now.0.duration_since(until) > late(backup) => {
            let name = manifests::backup_name(store);
            let message =
                format!("writes since {until} are not stored: kubectl logs deploy/{name} says why");
            condition(false, "WritesNotStored", message)
        }
        Some(_) => condition(true, "Continuous", "every write is stored soon".into()),
    }
}

/// The condition of a scheduled backup whose last pod shows no error. A pod that has succeeded proves nothing: only
/// the nodes know until when their data can be restored.
fn scheduled(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    schedule: &str,
) -> (bool, &'static str, String) {
    let until = until(store, snapshot);
    let is_missing = |due: &Due| until.is_none_or(|until| due.at.duration_since(until) > SKEW_MAX);
    let missing = snapshot.backup.due.filter(is_missing);
    // The failed pod may have been deleted, and the next attempt has not succeeded yet.
    let mut before = store.status.iter().flat_map(|status| &status.conditions);
    let failure = before.find(|one| one.type_ == BACKED_UP && one.reason == FAILED);
    let is_unresolved = missing.is_some() || snapshot.backup.is_unknown;
    if let Some(failure) = failure.filter(|_| is_unresolved) {
        return (false, FAILED, failure.message.clone());
    }
    match (missing, until) {
        (Some(Due { at, is_active: false }), _) => {
            let name = manifests::backup_name(store);
            let message = format!(
                "the backup that was due at {at} is not stored: kubectl get events shows \
                 what became of the Jobs of {name}"
            );
            (false, FAILED, message)
        }
        (_, Some(until)) => {
            (true, "Scheduled", format!("writes until {until} are stored ({schedule})"))
        }
        (_, None) => (false, "Scheduled", format!("no backup is stored yet ({schedule})")),
    }
}

/// How old the last stored write may be. The leaders learn of it one interval later.
fn late(backup: &Backup) -> SignedDuration {
    let interval = backup.interval.as_deref().and_then(|text| humantime::parse_duration(text).ok());
    let interval = interval.and_then(|interval| SignedDuration::try_from(interval).ok());
    LATE + interval.unwrap_or_default() * 2
}

fn restored(snapshot: &ClusterSnapshot) -> Option<NewCondition> {
    let (holds, reason, message) = match snapshot.backup.restore.as_ref()? {
        RestoreState::StoreExists => {
            let message = "the store existed before spec.restoreFrom was set, and keeps its data: \
                 restore into a new store, or with ringfort admin restore";
            (false, "StoreExists", message.to_owned())
        }
        RestoreState::OldVolumes => {
            let message = "nothing was restored, since the store found the volumes of an earlier one and has their \
                data: remove spec.restoreFrom to keep these, or delete the store and its volumes and create it again";
            (false, OLD_VOLUMES, message.to_owned())
        }
        RestoreState::Waiting => (false, "Waiting", "the cluster has to form first".into()),
        RestoreState::Blocked(obstacle) => (false, obstacle.reason, obstacle.message.clone()),
        RestoreState::Running => (false, "Restoring", "the backup is being restored".into()),
        RestoreState::Failing(why) => {
            let remedy = "it is tried again; correct spec.restoreFrom or its Secrets, or remove it \
                 to begin empty";
            (false, "RestoreFailed", format!("{why}; {remedy}"))
        }
        RestoreState::Over(reason, message) => (*reason == DONE, *reason, message.clone()),
    };
    Some(NewCondition { kind: RESTORED, holds, reason, message })
}

/// The reason and message of `Ready` if the store has other data than it was to begin with.
pub(super) fn old_volumes(snapshot: &ClusterSnapshot) -> Option<(&'static str, String)> {
    restored(snapshot)
        .filter(|condition| condition.reason == OLD_VOLUMES)
        .map(|condition| (condition.reason, condition.message))
}

/// What the store waits for while its data are being restored.
pub(super) fn restoring(store: &KVStore, snapshot: &ClusterSnapshot) -> Option<String> {
    let is_pending = snapshot.backup.restore.as_ref().is_some_and(RestoreState::is_pending);
    let is_pending = is_pending && !store.spec.hibernated;
    restored(snapshot).filter(|_| is_pending).map(|condition| condition.message)
}

/// A problem that does not end by itself: its reason and message.
pub(super) fn problem(
    store: &KVStore,
    snapshot: &ClusterSnapshot,
    now: &Time,
) -> Option<(&'static str, String)> {
    if let Some(RestoreState::Blocked(_) | RestoreState::Failing(_) | RestoreState::OldVolumes) =
        snapshot.backup.restore
    {
        return restored(snapshot).map(|condition| (condition.reason, condition.message));
    }
    let condition = backed_up(store, snapshot, now)?;
    if condition.holds || WAITS.contains(&condition.reason) {
        return None;
    }
    let before = store.status.iter().flat_map(|status| &status.conditions);
    let mut before = before.filter(|one| one.type_ == BACKED_UP && one.status == "False");
    let failed_at = before.next().map(|one| one.last_transition_time.0);
    // A backup that has never stored anything is late when it has failed for as long.
    let since = if store.spec.backup.as_ref()?.schedule.is_none() {
        until(store, snapshot).or(failed_at)
    } else {
        failed_at
    };
    let late = late(store.spec.backup.as_ref()?);
    match since.is_some_and(|since| now.0.duration_since(since) > late) {
        true => Some(("BackupLate", condition.message)),
        // Its pod has tried for minutes before it reports a failure.
        false => (condition.reason != STARTING).then_some((condition.reason, condition.message)),
    }
}
