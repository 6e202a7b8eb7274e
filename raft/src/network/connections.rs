//! The HTTP/2 connections to one port: direct ones, or tunnels through a relay while the link is broken.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use health::Process;
use parking_lot::Mutex;
use tls::{ExpectedPeer, Path, Wire};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint};

use super::channel::{Class, Sent};
use super::neighbor::Neighbor;
use super::{limits, tunnel};
use crate::{StorageError, StorageResult};

/// Three connections to one port. Each connects when it is first used, and again when it is broken.
pub(super) struct Connections {
    endpoint: Endpoint,
    wire: Wire,
    whom: ExpectedPeer,
    direct: Mutex<Pool>,
    detour: Mutex<Option<Detour>>,
    /// A call has begun since [`Connections::close_if_unused`], and since [`Connections::take_was_called`].
    was_used: AtomicBool,
    was_called: AtomicBool,
    /// It carries the connections, whichever thread first uses them.
    pub(super) runtime: Handle,
}

/// The connections on one path.
#[derive(Default)]
struct Pool {
    channels: [Option<Channel>; 3],
    tasks: Tasks,
    /// Cancelled when new calls take another path.
    replaced: CancellationToken,
    /// Counts the [`PathGuard`]s.
    guards: TaskTracker,
}

/// Keeps the connection of a stream open for a while after its path was replaced, so that the requests in flight get
/// their answers. It is among the extensions of each response from another process.
#[derive(Clone)]
pub struct PathGuard {
    replaced: CancellationToken,
    _counted: TaskTrackerToken,
}

impl PathGuard {
    /// Resolves when new calls take another path. Send no more requests on the stream then, and drop the guard once the
    /// earlier ones are answered.
    pub async fn replaced(&self) {
        self.replaced.cancelled().await;
    }
}

struct Detour {
    relay: Neighbor,
    /// By this name the relay knows the port's process.
    to: Process,
    pool: Pool,
    /// A tunnel was not opened.
    has_failed: Arc<AtomicBool>,
}

/// Runs the tasks of a pool's connections, until they are aborted.
#[derive(Clone, Default)]
struct Tasks(CancellationToken);

impl hyper::rt::Executor<BoxFuture<'static, ()>> for Tasks {
    fn execute(&self, task: BoxFuture<'static, ()>) {
        // A token of its own, since every poll locks it.
        tokio::spawn(self.0.child_token().run_until_cancelled_owned(task));
    }
}

impl Connections {
    pub(super) fn new(address: &str, wire: Wire, whom: ExpectedPeer) -> StorageResult<Connections> {
        let (endpoint, runtime) = (endpoint(address)?, Handle::current());
        let (direct, detour, was_used, was_called) = Default::default();
        Ok(Connections { endpoint, wire, whom, direct, detour, was_used, was_called, runtime })
    }

    /// `host:port`
    pub(super) fn address(&self) -> &str {
        self.endpoint.uri().authority().map_or("", http::uri::Authority::as_str)
    }

    /// Lets each connection end with its last stream, unless a call has begun since the last time.
    pub(super) fn close_if_unused(&self) {
        if !self.was_used.swap(false, Ordering::Relaxed) {
            self.direct.lock().channels = Default::default();
        }
    }

    /// Whether a call has begun since the last time.
    pub(super) fn take_was_called(&self) -> bool {
        self.was_called.swap(false, Ordering::Relaxed)
    }

    /// Changes the path of all calls. Those under way fail, since their streams would stay on the old path for ever.
    /// That waits up to `drain_max` for the old path's [`PathGuard`]s.
    pub(super) fn set_relay(&self, relay: Option<(Neighbor, Process)>, drain_max: Duration) {
        let next = relay.map(|(relay, to)| Detour {
            relay,
            to,
            pool: Pool::default(),
            has_failed: Arc::default(),
        });
        let mut detour = self.detour.lock();
        let Pool { tasks, replaced, guards, .. } = match std::mem::replace(&mut *detour, next) {
            Some(old) => old.pool,
            None if detour.is_some() => std::mem::take(&mut *self.direct.lock()),
            None => return,
        };
        drop(detour);
        if drain_max.is_zero() {
            return tasks.0.cancel();
        }
        replaced.cancel();
        guards.close();
        self.runtime.spawn(async move {
            let _ = tokio::time::timeout(drain_max, guards.wait()).await;
            tasks.0.cancel();
        });
    }

    /// Whether the relay has failed to open a tunnel since the last time.
    pub(super) fn take_relay_failure(&self) -> bool {
        self.detour.lock().as_ref().is_some_and(|it| it.has_failed.swap(false, Ordering::Relaxed))
    }

    pub(super) fn is_relayed(&self) -> bool {
        self.detour.lock().is_some()
    }

    /// The connection for a call.
    pub(super) fn of(&self, class: Class) -> Channel {
        self.guarded(class).0
    }

    fn guarded(&self, class: Class) -> (Channel, PathGuard) {
        self.was_used.store(true, Ordering::Relaxed);
        self.was_called.store(true, Ordering::Relaxed);
        let Some(Detour { relay, to, pool, has_failed }) = &mut *self.detour.lock() else {
            return self.guarded_direct(class);
        };
        self.connect(pool, class, || {
            let (relay, to, has_failed) = (relay.clone(), to.clone(), Arc::clone(has_failed));
            Path::Tunnel(Arc::new(move || {
                let (opening, has_failed) =
                    (tunnel::open(relay.clone(), class, to.clone()), Arc::clone(&has_failed));
                opening
                    .inspect(move |it| _ = has_failed.fetch_or(it.is_err(), Ordering::Relaxed))
                    .boxed()
            }))
        })
    }

    /// The connection for probes, which measure the link itself, and for tunnels, which have only one hop.
    pub(super) fn direct(&self, class: Class) -> Channel {
        self.guarded_direct(class).0
    }

    fn guarded_direct(&self, class: Class) -> (Channel, PathGuard) {
        self.connect(&mut self.direct.lock(), class, || Path::Direct(limits::CONNECT_TIMEOUT))
    }

    fn connect(
        &self,
        pool: &mut Pool,
        class: Class,
        path: impl FnOnce() -> Path,
    ) -> (Channel, PathGuard) {
        let index = match (class, &self.whom) {
            (Class::Urgent, _) => 0,
            // Between machines, entries and forwarded requests share a write.
            (Class::Other, _) | (Class::Entries, ExpectedPeer::Machine(_)) => 1,
            (Class::Entries | Class::Snapshots, _) => 2,
        };
        let new = || {
            let _entered = self.runtime.enter();
            let endpoint = self.endpoint.clone().executor(pool.tasks.clone());
            self.wire.channel(&endpoint, self.whom.clone(), path())
        };
        let channel = pool.channels[index].get_or_insert_with(new).clone();
        (channel, PathGuard { replaced: pool.replaced.clone(), _counted: pool.guards.token() })
    }

    pub(super) async fn send(&self, class: Class, request: http::Request<Body>) -> Sent {
        let (mut channel, guard) = self.guarded(class);
        poll_fn(|context| channel.poll_ready(context)).await?;
        let mut response = channel.call(request).await?;
        response.extensions_mut().insert(guard);
        Ok(response)
    }
}

fn endpoint(address: &str) -> StorageResult<Endpoint> {
    let refused = |error: tonic::transport::Error| {
        StorageError::Refused(format!("the peer address {address:?} is not host:port: {error}"))
    };
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(refused)?;
    Ok(endpoint
        .http2_keep_alive_interval(limits::KEEPALIVE_INTERVAL)
        .keep_alive_timeout(limits::KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::FRAME_BYTES_MAX)
        // h2 counts these over the connection's whole life: each late answer to a cancelled heartbeat is
        // one, and after 1,024 the connection would end, even during a snapshot. Peers are trusted, so
        // there is no limit.
        .http2_max_local_error_reset_streams(None)
        // Every header literal: a tracer that joins late can decode all of them.
        .http2_header_table_size(0))
}
