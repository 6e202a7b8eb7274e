//! The Job that restores lost shards from `spec.backup`. Decision 0042.
//!
//! It changes only shards that await a restore, and then lets them serve. So it can be repeated or deleted at any time.

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;
use kube::api::DeleteParams;

use super::restore::{has_condition, is_current};
use super::{apply_params, manifests, pods, pods_of, secret_versions};
use crate::act::{OperatorError, StepExecutor, check_ownership};
use crate::plan::{Consent, ObservedState, Step};
use crate::recovery;

/// Starts, replaces or deletes the Job. Returns why the restore does not get on.
pub async fn reconcile(
    executor: &StepExecutor<'_>,
    observed: &ObservedState,
    steps: &[Step],
) -> Result<Option<String>, OperatorError> {
    let StepExecutor { client, store, defaults, .. } = *executor;
    let is_over = steps.contains(&Step::EndRecovery);
    if store.spec.paused || (observed.restoring.is_empty() && !is_over) {
        return Ok(None);
    }
    let (name, namespace, jobs) = (
        manifests::recover_name(store),
        store.namespace().unwrap_or_default(),
        executor.api::<Job>(),
    );
    let existing = jobs.get_opt(&name).await?;
    existing.as_ref().map_or(Ok(()), |job| check_ownership(store, "Job", job))?;
    // What follows must not begin while its pods still write.
    let stop = async || jobs.delete_opt(&name, &DeleteParams::foreground()).await.map(|_| None);
    if is_over || recovery::consent(store) == Ok(Some(Consent::StartEmpty)) {
        if existing.is_some() {
            return Ok(stop().await?);
        }
        for pod_id in &observed.restoring {
            executor.connect(*pod_id).await?.accept_data().await?;
        }
        return Ok(None);
    }
    let Some(backup) = &store.spec.backup else {
        return Ok(Some("spec.backup was removed".into()));
    };
    let wanted = match secret_versions(client, &namespace, backup.into()).await? {
        Ok(secrets) => manifests::recover(store, backup, defaults, &secrets),
        Err(obstacle) => return Ok(Some(obstacle.message)),
    };
    let Some(job) = existing else {
        // One Job for all shards, since each replays the whole backup.
        if observed.losses.is_empty() {
            tracing::info!(store = store.name_any(), "restoring lost shards");
            executor.apply(&wanted, &apply_params()).await?;
        }
        return Ok(None);
    };
    let error = pods::newest(&pods_of(client, &namespace, &name).await?).and_then(pods::error);
    if has_condition(&job, "Complete") || !is_current(&job, &wanted, error.is_some()) {
        return Ok(stop().await?);
    }
    Ok(error)
}
