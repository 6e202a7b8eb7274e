//! The reconcile loop of one store: observe, plan, execute the steps, write the status, repeat.
//!
//! Level-triggered: a round remembers nothing of the one before except the requeue delay, and whether
//! the spec has changed since this operator found the store. At most one such task runs per store.

use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use futures::StreamExt;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::core::PartialObjectMeta;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::act::{FIELD_MANAGER, FINALIZER, OperatorError, StepExecutor};
use crate::cache::ObjectCache;
use crate::crd::{KVStore, KVStoreStatus};
use crate::objects::Defaults;
use crate::observe::ClusterSnapshot;
use crate::plan::{DesiredState, ObservedState, Step, plan};
use crate::restart_permits::RestartPermits;
use crate::{backup, default_shards, observe, observed_state, password, rollback, status, users};

/// Requeue delay after a round that executed steps: the next steps rarely wait for anything else.
const REQUEUE_AFTER_STEPS: Duration = Duration::from_millis(200);
/// Requeue delay while something is in progress, such as a starting pod or moving slots. Grows by a
/// fifth each time, up to `REQUEUE_IN_PROGRESS_MAX`: what has taken long will take a while longer.
const REQUEUE_IN_PROGRESS: Duration = Duration::from_millis(500);
/// The longest requeue delay while something is in progress.
const REQUEUE_IN_PROGRESS_MAX: Duration = Duration::from_secs(5);
/// Requeue delay while nothing is left to do. A change of the store's objects ends it (`cache`); only
/// what its nodes say of themselves, such as their numbers of keys, gets this old.
const REQUEUE_SETTLED: Duration = Duration::from_secs(20);
/// Backoff after a failed round; doubles up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Steps executed concurrently: a store with many shards must not flood the API server.
const CONCURRENT_STEPS_MAX: usize = 32;

/// What the reconcile tasks of all stores share.
#[derive(Clone)]
pub struct ReconcileContext {
    /// The Kubernetes API.
    pub client: Client,
    /// Publishes Kubernetes Events about the steps.
    pub events: Recorder,
    /// What the operator's installation gives every store.
    pub defaults: Arc<Defaults>,
    /// The objects of all stores.
    pub cache: ObjectCache,
    /// Which stores may restart their pods for a change of the operator.
    pub restart_permits: Arc<RestartPermits>,
}

/// A store as the watch delivers it: metadata only, since one spec that cannot be deserialized
/// would end the watch of all stores.
pub type StoreMetadata = PartialObjectMeta<KVStore>;

/// Reconciles a store until it is deleted. `updates`: its newest metadata, from the watch. `touched`:
/// one of its objects has changed.
pub async fn reconcile(
    context: ReconcileContext,
    mut updates: watch::Receiver<Arc<StoreMetadata>>,
    touched: Arc<Notify>,
) {
    let (name, namespace, reference) = {
        let metadata = updates.borrow_and_update();
        (metadata.name_any(), metadata.namespace().unwrap_or_default(), metadata.object_ref(&()))
    };
    let uid = reference.uid.clone().unwrap_or_default();
    let stores: Api<KVStore> = Api::namespaced(context.client.clone(), &namespace);
    let (mut delays, mut found, mut idle) = (RequeueDelays::default(), None, false);
    let connections = &cluster::Connections::default();
    loop {
        // Read the store again: the watch may lag behind our own changes.
        let result = match stores.get_opt(&name).await {
            Ok(None) => return context.restart_permits.release(&uid),
            Ok(Some(store)) => {
                let version = (store.uid(), store.metadata.generation);
                let is_changed = *found.get_or_insert_with(|| version.clone()) != version;
                let (context, stores, store) = (&context, &stores, &store);
                Round { context, stores, store, connections, is_changed }.run(idle).await
            }
            Err(error) => {
                if matches!(error, kube::Error::SerdeError(_)) {
                    // The status cannot be updated in this case, so publish an Event.
                    let note = format!("the operator cannot read this KVStore: {error}");
                    publish_event(&context, &reference, EventType::Warning, "InvalidSpec", &note)
                        .await;
                }
                Err(OperatorError::from(error))
            }
        };
        let outcome = result.unwrap_or_else(|error| {
            tracing::warn!(store = name, "cannot reconcile: {error}");
            Outcome::Failed
        });
        idle = matches!(outcome, Outcome::Settled | Outcome::InProgress);
        let touched = async {
            // Objects change several at a time, and some in every round.
            tokio::time::sleep(REQUEUE_IN_PROGRESS).await;
            touched.notified().await;
        };
        tokio::select! {
            changed = updates.changed() => match changed {
                Ok(()) => delays = RequeueDelays::default(),
                Err(_) => return context.restart_permits.release(&uid),
            },
            () = touched, if idle => {}
            () = tokio::time::sleep(delays.delay_after(&outcome)) => {}
        }
    }
}

/// The requeue delays that grow.
struct RequeueDelays {
    after_failure: Backoff,
    in_progress: Duration,
}

impl Default for RequeueDelays {
    fn default() -> RequeueDelays {
        RequeueDelays {
            after_failure: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
            in_progress: REQUEUE_IN_PROGRESS,
        }
    }
}

impl RequeueDelays {
    /// How long to wait until the next round.
    fn delay_after(&mut self, outcome: &Outcome) -> Duration {
        let before = std::mem::take(self);
        match outcome {
            Outcome::Progressed => REQUEUE_AFTER_STEPS,
            Outcome::Settled => REQUEUE_SETTLED,
            Outcome::InProgress => {
                self.in_progress = (before.in_progress * 6 / 5).min(REQUEUE_IN_PROGRESS_MAX);
                before.in_progress
            }
            Outcome::Failed => {
                *self = before;
                self.after_failure.next_delay()
            }
        }
    }
}

/// The outcome of a round; decides when the next one starts.
enum Outcome {
    /// At least one step succeeded.
    Progressed,
    /// No step can be taken now, but something is in progress.
    InProgress,
    /// The store matches its spec, or waits for a restart permit.
    Settled,
    /// Something failed, and no step succeeded.
    Failed,
}

impl Outcome {
    /// `succeeded`: at least one step did. A step that always fails, such as expanding a volume
    /// whose class does not allow it, must not slow down the others.
    fn of(succeeded: bool, failed: bool, settled: bool) -> Outcome {
        match (succeeded, failed) {
            (true, _) => Outcome::Progressed,
            (false, true) => Outcome::Failed,
            (false, false) if settled => Outcome::Settled,
            (false, false) => Outcome::InProgress,
        }
    }
}

/// One round for a store.
struct Round<'a> {
    context: &'a ReconcileContext,
    stores: &'a Api<KVStore>,
    store: &'a KVStore,
    connections: &'a cluster::Connections,
    /// The spec has changed since this operator found the store, so its pods restart without a permit.
    is_changed: bool,
}

impl Round<'_> {
    /// `idle`: the last round had no steps, so the cache is asked first whether there are any now.
    async fn run(&self, idle: bool) -> Result<Outcome, OperatorError> {
        let Round { context, stores, store, .. } = *self;
        let deleted = store.metadata.deletion_timestamp.is_some();
        let has_finalizer = store.finalizers().iter().any(|one| one == FINALIZER);
        if deleted && !has_finalizer {
            return Ok(Outcome::InProgress);
        }
        if !deleted && default_shards::fill_in(stores, store).await? {
            return Ok(Outcome::Progressed);
        }
        if !has_finalizer {
            self.add_finalizer().await?;
        }
        let mut observation = self.observe(idle.then_some(&context.cache)).await?;
        if idle && !observation.steps.is_empty() {
            observation = self.observe(None).await?;
        }
        let Observation { mut snapshot, observed, steps, mut errors } = observation;
        let defaults = &context.defaults;
        let executor =
            StepExecutor { client: &context.client, store, defaults, snapshot: &snapshot };
        let failed_steps = execute_all(context, &executor, &steps).await;
        let succeeded = steps.len() > failed_steps.len();
        errors.extend(failed_steps);
        if steps == [Step::RemoveFinalizer] && errors.is_empty() {
            return Ok(Outcome::Progressed);
        }
        let is_serving = status::serves_all_slots(store, &snapshot, &observed);
        let with_image =
            rollback::with_image_of_nodes(store, snapshot.sets.first(), snapshot.pods.values());
        let executor = StepExecutor { store: &with_image, ..executor };
        let backup = backup::reconcile(&executor, is_serving).await;
        let recovery = backup::recover::reconcile(&executor, &observed, &steps).await;
        snapshot.backup = backup.unwrap_or_else(|error| {
            errors.push(format!("backup: {error}"));
            backup::unknown(store, &snapshot)
        });
        snapshot.backup.recovery_error = recovery.unwrap_or_else(|error| {
            errors.push(format!("recovery: {error}"));
            None
        });
        // Read the clock again: the steps may have taken a while.
        let now = Time(Timestamp::now());
        let new_status = status::status(store, &snapshot, &observed, &steps, &errors, &now);
        let is_progressing = |one: &Condition| one.type_ == "Progressing" && one.status == "True";
        let is_progressing = new_status.conditions.iter().any(is_progressing);
        let settled = !is_progressing || observed.restarts_postponed;
        write_status(stores, store, new_status).await?;
        let is_missing = snapshot.certificate_error.is_some() || snapshot.password_error.is_some();
        Ok(Outcome::of(succeeded, !errors.is_empty() || is_missing, settled))
    }

    async fn add_finalizer(&self) -> Result<(), OperatorError> {
        let patch = json!({
            "apiVersion": KVStore::api_version(&()),
            "kind": KVStore::kind(&()),
            "metadata": { "finalizers": [FINALIZER] },
        });
        let params = PatchParams::apply(FIELD_MANAGER).force();
        self.stores.patch(&self.store.name_any(), &params, &Patch::Apply(patch)).await?;
        Ok(())
    }

    /// Observes the store and plans its next steps. With a `cache` they may be outdated.
    async fn observe(&self, cache: Option<&ObjectCache>) -> Result<Observation, OperatorError> {
        let Round { context, store, .. } = *self;
        let mut snapshot =
            observe::take_snapshot(&context.client, store, cache, self.connections).await?;
        let desired = observed_state::desired(store);
        let mut errors = Vec::new();
        if !desired.deleted && !desired.paused {
            match password::reconcile(&context.client, store, &snapshot).await {
                Err(OperatorError::PasswordUnavailable(why)) => snapshot.password_error = Some(why),
                Err(error) => errors.push(error.to_string()),
                Ok(()) => {}
            }
            let nodes = users::nodes(&snapshot);
            match users::reconcile(&context.client, store, &snapshot.wire, &nodes).await {
                Ok(problems) => snapshot.user_errors = problems,
                Err(OperatorError::UsersUnavailable(why)) => snapshot.user_errors = vec![why],
                Err(error) => errors.push(error.to_string()),
            }
        }
        let now = Time(Timestamp::now());
        let mut observed = observed_state::observed(store, &context.defaults, &snapshot, &now);
        observed.restarts_postponed = !self.may_restart(&desired, &observed);
        let steps = plan(&desired, &observed);
        Ok(Observation { snapshot, observed, steps, errors })
    }

    /// Whether pods that serve may restart for a new template.
    fn may_restart(&self, desired: &DesiredState, observed: &ObservedState) -> bool {
        let store = self.store.uid().unwrap_or_default();
        if self.is_changed || desired.deleted || desired.paused || desired.hibernated {
            self.context.restart_permits.release(&store);
            return true;
        }
        let pods = observed.pods.values();
        let outdated = pods.clone().filter(|pod| pod.outdated).count();
        let unfinished = pods.filter(|pod| pod.outdated || !pod.is_available()).count();
        // The next store would only try the same image.
        let unfinished = unfinished + usize::from(observed.is_rolled_back());
        self.context.restart_permits.try_acquire(&store, outdated, unfinished, Instant::now())
    }
}

/// What a round found, and what it will do.
struct Observation {
    snapshot: ClusterSnapshot,
    observed: ObservedState,
    steps: Vec<Step>,
    errors: Vec<String>,
}

/// Executes the steps concurrently, logs and publishes each outcome, and returns the errors.
async fn execute_all(
    context: &ReconcileContext,
    executor: &StepExecutor<'_>,
    steps: &[Step],
) -> Vec<String> {
    let name = executor.store.name_any();
    let executions = steps.iter().map(|step| async {
        let outcome = executor.execute(step).await;
        let (reason, message) = status::describe(&name, step);
        let (type_, note) = match &outcome {
            Ok(()) => (EventType::Normal, message),
            Err(OperatorError::StalePlan) => return None,
            Err(error) => (EventType::Warning, format!("{message}: {error}")),
        };
        match &outcome {
            Ok(()) => tracing::info!(store = name, "{note}"),
            Err(_) => tracing::warn!(store = name, "step failed: {note}"),
        }
        publish_event(context, &executor.store.object_ref(&()), type_, reason, &note).await;
        outcome.err().map(|_| note)
    });
    let executions: Vec<_> = executions.collect();
    let outcomes: Vec<Option<String>> =
        futures::stream::iter(executions).buffer_unordered(CONCURRENT_STEPS_MAX).collect().await;
    outcomes.into_iter().flatten().collect()
}

/// Publishes a Kubernetes Event about the store.
async fn publish_event(
    context: &ReconcileContext,
    store: &ObjectReference,
    type_: EventType,
    reason: &str,
    note: &str,
) {
    // Kubernetes merges events with the same reason and action and keeps the first note, so the
    // action repeats the note.
    let event = Event {
        type_,
        reason: reason.to_owned(),
        note: Some(note[..note.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()),
        action: note[..note.floor_char_boundary(ACTION_BYTES_MAX)].to_owned(),
        secondary: None,
    };
    // Events are informational: losing one changes nothing.
    if let Err(error) = context.events.publish(&event, store).await {
        tracing::debug!("cannot publish an event: {error}");
    }
}

/// The limits of Kubernetes for an event's note and action. It rejects the whole event above them.
const NOTE_BYTES_MAX: usize = 1024;
const ACTION_BYTES_MAX: usize = 128;

/// Writes the status if it has changed.
async fn write_status(
    stores: &Api<KVStore>,
    store: &KVStore,
    status: KVStoreStatus,
) -> Result<(), kube::Error> {
    if store.status.as_ref() == Some(&status) {
        return Ok(());
    }
    let patch = json!({
        "apiVersion": KVStore::api_version(&()),
        "kind": KVStore::kind(&()),
        "status": status,
    });
    let params = PatchParams::apply(FIELD_MANAGER).force();
    stores.patch_status(&store.name_any(), &params, &Patch::Apply(patch)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_that_always_fails_slows_no_others() {
        assert!(matches!(Outcome::of(true, true, false), Outcome::Progressed));
        assert!(matches!(Outcome::of(false, true, false), Outcome::Failed));
    }
}
