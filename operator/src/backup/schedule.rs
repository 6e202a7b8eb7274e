//! Keeps a scheduled backup that is stuck from blocking the later ones.
//!
//! A CronJob starts no Job while one is active, and changes of its spec do not reach that one. A Job whose program
//! fails ends by itself. One whose pod is never created, never starts, or outlives its program does not, so it is
//! deleted here. A deadline would end it too, but also a backup that only takes long.

use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::DeleteParams;

use super::{manifests, namespaced, pods};
use crate::act::{OperatorError, StepExecutor, check_ownership};
use crate::objects::SOURCE_DIGEST;

/// How long a Job may be without a running program: enough to add a machine to the cluster and pull the image.
const IDLE_MAX: SignedDuration = SignedDuration::from_mins(15);
/// The same for a Job of an earlier spec, which may have been replaced because it cannot start.
const OUTDATED_IDLE_MAX: SignedDuration = SignedDuration::from_mins(1);

/// The last backup that was due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// When it was due.
    pub at: Timestamp,
    /// Its Job has not ended.
    pub is_active: bool,
}

/// Deletes the CronJob's Jobs that are stuck. `pods`: those of all its Jobs.
pub(super) async fn reconcile(
    executor: &StepExecutor<'_>,
    pods: &[Pod],
) -> Result<Option<Due>, OperatorError> {
    let StepExecutor { client, store, .. } = *executor;
    let (name, namespace) = (manifests::backup_name(store), store.namespace().unwrap_or_default());
    let cron = namespaced::<CronJob>(client, &namespace).get_opt(&name).await?;
    let Some(cron) = cron.filter(|cron| check_ownership(store, "CronJob", cron).is_ok()) else {
        return Ok(None);
    };
    let template = cron.spec.and_then(|spec| spec.job_template.metadata);
    let digest = template.and_then(|metadata| metadata.annotations?.remove(SOURCE_DIGEST));
    let status = cron.status.unwrap_or_default();
    let active = status.active.unwrap_or_default();
    let jobs = namespaced::<Job>(client, &namespace);
    for name in active.iter().filter_map(|job| job.name.as_ref()) {
        let Some(job) = jobs.get_opt(name).await? else { continue };
        let is_outdated = job.annotations().get(SOURCE_DIGEST) != digest.as_ref();
        if !store.spec.paused && is_stuck(&job, pods, is_outdated, Timestamp::now()) {
            jobs.delete_opt(name, &DeleteParams::background()).await?;
            tracing::warn!(store = store.name_any(), "deleted Job {name}, which blocked backups");
        }
    }
    Ok(status.last_schedule_time.map(|at| Due { at: at.0, is_active: !active.is_empty() }))
}

/// Whether an active Job is stuck and has to be deleted.
fn is_stuck(job: &Job, pods: &[Pod], is_outdated: bool, now: Timestamp) -> bool {
    let is_own = |pod: &&Pod| pod.owner_references().iter().any(|one| one.name == job.name_any());
    let pod = pods.iter().filter(is_own).max_by_key(|pod| pod.creation_timestamp());
    if is_outdated && pod.and_then(pods::error).is_some() {
        return true;
    }
    if pod.is_some_and(pods::is_running) {
        return false;
    }
    let created = [job.creation_timestamp(), pod.and_then(Pod::creation_timestamp)];
    let events = created.into_iter().flatten().map(|at| at.0).chain(pod.and_then(pods::ended_at));
    let idle_max = if is_outdated { OUTDATED_IDLE_MAX } else { IDLE_MAX };
    events.max().is_some_and(|last| now.duration_since(last) > idle_max)
}
