//! Leader election, the watch of all stores, and one reconcile task per store.

use std::collections::HashMap;
use std::sync::Arc;

use futures::StreamExt;
use kube::api::Api;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher as watch_all};
use kube::{Client, ResourceExt};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::act::FIELD_MANAGER;
use crate::backup::once::{self, BackupContext};
use crate::cache::{Changes, ObjectCache, StoreKey};
use crate::definition;
use crate::lease::{Candidate, LeaseLost};
use crate::objects::Defaults;
use crate::reconcile::{ReconcileContext, StoreMetadata, reconcile};
use crate::restart_permits::RestartPermits;

/// The command line of `ringfort-operator run`.
#[derive(Clone, Debug)]
pub struct Options {
    /// Reconcile only this namespace's stores; `None`: all.
    pub namespace: Option<String>,
    /// The namespace of the leader-election lease.
    pub lease_namespace: String,
    /// This instance's name in the lease.
    pub identity: String,
    /// What the installation gives every store.
    pub defaults: Defaults,
    /// How many stores may restart their pods at once for a change of the operator.
    pub concurrent_upgrades_max: usize,
}

/// Why the operator has to exit. Kubernetes then restarts it.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The async runtime cannot be started.
    #[error(transparent)]
    Runtime(#[from] std::io::Error),
    /// The client's configuration has to be corrected.
    #[error("cannot connect to Kubernetes: {0}; check KUBECONFIG or the service account")]
    Connect(kube::Error),
    /// A request at startup failed.
    #[error("Kubernetes: {0}")]
    Kubernetes(#[from] kube::Error),
    /// Another operator may be reconciling now.
    #[error(transparent)]
    Lease(#[from] LeaseLost),
    /// Changes of this kind of resource would go unnoticed.
    #[error("the watch of {0} ended")]
    WatchEnded(&'static str),
}

/// Reconciles until the process is asked to stop, or until the lease is lost, which is an error.
pub async fn run(client: Client, options: Options) -> Result<(), RunError> {
    let candidate =
        Candidate::new(client.clone(), &options.lease_namespace, options.identity.clone());
    // One listener for the whole run: a signal that arrives between two listeners is lost.
    let mut shutdown = std::pin::pin!(shutdown_signal());
    tokio::select! {
        () = candidate.acquire() => {}
        () = &mut shutdown => return Ok(()),
    }
    tracing::info!(identity = options.identity, "acquired the lease: this operator reconciles now");
    let reporter = Reporter { controller: FIELD_MANAGER.into(), instance: Some(options.identity) };
    if let Err(error) = definition::update(&client).await {
        // Only new fields of the spec are missing then.
        tracing::warn!("cannot update the CustomResourceDefinition: {error}");
    }
    let (cache, changes) = ObjectCache::start(&client, options.namespace.as_deref());
    let context = ReconcileContext {
        events: Recorder::new(client.clone(), reporter),
        defaults: options.defaults.into(),
        cache,
        restart_permits: RestartPermits::new(options.concurrent_upgrades_max).into(),
        client: client.clone(),
    };
    let backups = BackupContext { client: client.clone(), defaults: Arc::clone(&context.defaults) };
    let stores: Api<StoreMetadata> = match &options.namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    };
    tokio::select! {
        reason = candidate.renew_until_lost() => Err(reason.into()),
        () = reconcile_all(&context, stores, changes) => Err(RunError::WatchEnded("KVStores")),
        () = once::run(backups, options.namespace.as_deref()) => {
            Err(RunError::WatchEnded("KVStoreBackups"))
        }
        () = shutdown => {
            candidate.release().await;
            Ok(())
        }
    }
}

/// A store's reconcile task, and what wakes it.
struct StoreTask {
    updates: watch::Sender<Arc<StoreMetadata>>,
    touched: Arc<Notify>,
    task: JoinHandle<()>,
}

async fn reconcile_all(
    context: &ReconcileContext,
    stores: Api<StoreMetadata>,
    mut changes: Changes,
) {
    let mut tasks: HashMap<StoreKey, StoreTask> = HashMap::new();
    // Retries with exponential backoff while the API server is unavailable.
    let mut events = watch_all(stores, watcher::Config::default()).default_backoff().boxed();
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Ok(event)) => on_event(context, &mut tasks, event),
                Some(Err(error)) => tracing::warn!("cannot watch KVStores: {error}"),
                None => return,
            },
            Some(store) = changes.next() => {
                if let Some(one) = tasks.get(&store) {
                    one.touched.notify_one();
                }
            }
        }
    }
}

/// Starts, wakes or forgets the task of the store that has changed.
fn on_event(
    context: &ReconcileContext,
    tasks: &mut HashMap<StoreKey, StoreTask>,
    event: Event<StoreMetadata>,
) {
    let key = |store: &StoreMetadata| (store.namespace(), store.name_any());
    let store = match event {
        Event::Apply(store) | Event::InitApply(store) => Arc::new(store),
        Event::Delete(store) => return drop(tasks.remove(&key(&store))),
        Event::Init | Event::InitDone => return,
    };
    let key = key(&store);
    match tasks.get(&key).filter(|one| !one.task.is_finished()) {
        // Our own status updates must not wake the task.
        Some(one) => drop(one.updates.send_if_modified(|current| {
            let changed = requested_version(current) != requested_version(&store);
            *current = store.clone();
            changed
        })),
        None => {
            let (updates, receiver) = watch::channel(store);
            let touched = Arc::new(Notify::new());
            let task = tokio::spawn(reconcile(context.clone(), receiver, touched.clone()));
            tasks.insert(key, StoreTask { updates, touched, task });
        }
    }
}

/// Identifies what the user asked for: changes with the spec and on deletion, not with the status.
fn requested_version(store: &StoreMetadata) -> (Option<String>, Option<i64>, bool) {
    (store.uid(), store.metadata.generation, store.metadata.deletion_timestamp.is_some())
}

/// Waits for SIGINT or SIGTERM.
async fn shutdown_signal() {
    let interrupted = async {
        // Without a handler the default action ends the process.
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let Ok(mut terminated) = signal(SignalKind::terminate()) else { return interrupted.await };
        tokio::select! {
            () = interrupted => {}
            _ = terminated.recv() => {}
        }
    }
    #[cfg(not(unix))]
    interrupted.await;
}
