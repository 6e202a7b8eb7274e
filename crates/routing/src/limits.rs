//! Changes the keyspace's limits, which are replicated through the log: for CONFIG SET, for the
//! configuration file when this node starts, and for the new shards of a single Redis.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keyspace::limits::{LIMITS, Limit};
use resp::{Reply, Value};

use crate::execute::NO_LEADER;
use crate::router::Router;
use shard::{Segment, TaskReplySink};

/// Pause before the next attempt to propose the configured limits.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Internal command in log entries: sets limits unconditionally.
const SET: &str = "ringfort.limits";

/// Internal command in log entries: sets only the limits that differ from the last configuration
/// file.
const CONFIGURE: &str = "ringfort.configure";

/// Proposes the limits to this shard's leader, on whichever node it is, and returns the reply. A single Redis sets them
/// in every shard.
pub async fn set_limits(router: &Router, limits: &[(Limit, i64)]) -> Reply<'static> {
    let shards = if router.mode().is_single_redis() {
        router.topology().shards().iter().map(|shard| shard.id).collect()
    } else {
        Vec::new()
    };
    for shard in shards.into_iter().filter(|shard| *shard != router.shard.id()) {
        let reply = write(router, shard, SET, limits).await;
        if reply != Reply::OK {
            return reply;
        }
    }
    write(router, router.shard.id(), SET, limits).await
}

async fn write(
    router: &Router,
    shard: u32,
    command: &str,
    limits: &[(Limit, i64)],
) -> Reply<'static> {
    let mut words: Vec<Vec<u8>> = vec![command.into()];
    for (limit, value) in limits {
        words.push(LIMITS[*limit as usize].name.as_bytes().to_vec());
        words.push(value.to_string().into_bytes());
    }
    let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let mut segment = Box::<Segment>::default();
    segment.request.write(0, &args, false);
    let segment = router.execute(&TaskReplySink, shard, segment).await;
    match segment.response.first_reply() {
        Some(Value::Error(text)) => Reply::Error(text.into()),
        Some(_) => Reply::OK,
        None => Reply::error(NO_LEADER),
    }
}

/// On the replicas of shard 0 of a single Redis: gives each new shard the limits that differ from the defaults.
pub(crate) async fn pass_on(router: Arc<Router>) {
    let shards = || router.topology().shards().iter().map(|it| it.id).collect::<BTreeSet<u32>>();
    let (mut known, mut changes) = (shards(), router.meta.topology.changes());
    while router.shard.id() == 0 && changes.changed().await.is_ok() {
        while let Some(&new) = shards().difference(&known).next() {
            let own = router.shard.keyspace().limits();
            let changed = LIMITS.iter().filter(|row| own.get(row.limit) != row.default);
            let changed: Vec<_> = changed.map(|row| (row.limit, own.get(row.limit))).collect();
            let is_needed = router.mode().is_single_redis() && !changed.is_empty();
            if !is_needed || write(&router, new, SET, &changed).await == Reply::OK {
                known.insert(new);
            } else {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        known = &known & &shards();
    }
}

/// Proposes the limits of the configuration file, once, when this node starts.
///
/// A standalone node applies its file at every start, as Redis does. A shard keeps running while
/// its nodes restart one by one, so there a value from CONFIG SET stays until a node starts whose
/// file has changed.
pub(crate) async fn propose_configured(router: Arc<Router>) {
    loop {
        let wanted = router.settings.limits();
        if wanted.is_empty() {
            return;
        }
        if router.shard.group().leader().is_some() {
            let command = if router.mode().is_clustered() { CONFIGURE } else { SET };
            let reply = write(&router, router.shard.id(), command, &wanted).await;
            if reply == Reply::OK {
                return;
            }
            tracing::warn!(?reply, "cannot set the configured limits yet, trying again");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
