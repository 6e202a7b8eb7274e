//! The values of the settings, each in its own type. All these functions are cheap.

use std::path::PathBuf;
use std::time::Duration;

use keyspace::events::Classes;
use keyspace::{Eviction, Order};
use tokio::sync::watch;

use crate::{
    DebugAccess, FSYNC_ORDER, Fsync, Id, OutputClass, OutputLimit, ReadConsistency, Redirect,
    Settings, table, value,
};

impl Settings {
    /// `requirepass` as it was last set on this node; empty: none.
    pub fn password(&self) -> String {
        self.password.read().clone()
    }

    /// The file with users.
    pub fn aclfile(&self) -> Option<PathBuf> {
        let path = self.aclfile.read();
        (!path.is_empty()).then(|| self.folder().join(&*path))
    }

    /// Whether new users may use all channels.
    pub fn all_channels_by_default(&self) -> bool {
        self.number(Id::AclPubsubDefault) == 0
    }

    /// Most entries in ACL LOG.
    pub fn acllog_len_max(&self) -> usize {
        usize::try_from(self.number(Id::AcllogMaxLen)).unwrap_or(usize::MAX)
    }

    /// Most client connections at once.
    pub fn maxclients(&self) -> u64 {
        self.number(Id::Maxclients)
    }

    /// Seconds after which an idle client is closed; 0: never.
    pub fn timeout_seconds(&self) -> u64 {
        self.number(Id::Timeout)
    }

    /// Seconds that a stopping node gives its clients to move to another node.
    pub fn shutdown_timeout(&self) -> u64 {
        self.number(Id::ShutdownTimeout)
    }

    /// Seconds without traffic before TCP keepalive probes; 0: never.
    pub fn tcp_keepalive_seconds(&self) -> u64 {
        self.number(Id::TcpKeepalive)
    }

    /// Longest argument in bytes.
    pub fn bulk_bytes_max(&self) -> u64 {
        self.number(Id::ProtoMaxBulkLen)
    }

    /// Most buffered bytes of incomplete requests per client.
    pub fn query_buffer_bytes_max(&self) -> u64 {
        self.number(Id::ClientQueryBufferLimit)
    }

    /// Limits on the unread replies of a class of clients.
    pub fn output_limit(&self, class: OutputClass) -> OutputLimit {
        self.output_limits.read()[class as usize]
    }

    /// Most keys in the table for client-side caching; 0: no limit.
    pub fn tracking_keys_max(&self) -> usize {
        usize::try_from(self.number(Id::TrackingTableMaxKeys)).unwrap_or(usize::MAX)
    }

    /// Classes of keyspace notifications to publish.
    pub fn events(&self) -> Classes {
        Classes(self.number(Id::NotifyKeyspaceEvents) as u16)
    }

    /// Whether this shard's keyspace notifications also go to the nodes of other shards.
    pub fn events_of_cluster(&self) -> bool {
        self.number(Id::NotifyKeyspaceEventsFrom) == 1
    }

    /// How long writes wait for a running script before they are refused with BUSY; zero: for ever.
    pub fn busy_reply_threshold(&self) -> Duration {
        Duration::from_millis(self.number(Id::BusyReplyThreshold))
    }

    /// Execution time above which a command is logged in SLOWLOG; `None`: nothing is logged.
    pub fn slowlog_threshold(&self) -> Option<Duration> {
        let us = self.number(Id::SlowlogLogSlowerThan);
        (us <= i64::MAX as u64).then(|| Duration::from_micros(us))
    }

    /// Most entries in SLOWLOG.
    pub fn slowlog_len_max(&self) -> usize {
        usize::try_from(self.number(Id::SlowlogMaxLen)).unwrap_or(usize::MAX)
    }

    /// Bytes from which COMMANDLOG has a request. The number for "none" is longer than any request.
    pub fn large_request_bytes(&self) -> usize {
        usize::try_from(self.number(Id::CommandlogRequestLargerThan)).unwrap_or(usize::MAX)
    }

    /// The same for a reply.
    pub fn large_reply_bytes(&self) -> usize {
        usize::try_from(self.number(Id::CommandlogReplyLargerThan)).unwrap_or(usize::MAX)
    }

    /// Most large requests in COMMANDLOG.
    pub fn large_requests_len_max(&self) -> usize {
        usize::try_from(self.number(Id::CommandlogLargeRequestMaxLen)).unwrap_or(usize::MAX)
    }

    /// Most large replies in COMMANDLOG.
    pub fn large_replies_len_max(&self) -> usize {
        usize::try_from(self.number(Id::CommandlogLargeReplyMaxLen)).unwrap_or(usize::MAX)
    }

    /// Execution time from which LATENCY records a command; zero: nothing is recorded.
    pub fn latency_threshold(&self) -> Duration {
        Duration::from_millis(self.number(Id::LatencyMonitorThreshold))
    }

    /// Whether CLUSTER SLOT-STATS returns costs.
    pub fn shows_slot_costs(&self) -> bool {
        self.number(Id::ClusterSlotStatsEnabled) == 1
    }

    /// Whether execution times are counted per command.
    pub fn tracks_latency(&self) -> bool {
        self.number(Id::LatencyTracking) == 1
    }

    /// The percentiles that INFO shows, each with its text as it was given.
    pub fn percentiles(&self) -> Vec<(String, f64)> {
        let text = self.percentiles.read();
        let one = |word: &str| Some((word.to_owned(), word.parse().ok()?));
        text.split_ascii_whitespace().filter_map(one).collect()
    }

    /// Who may use DEBUG.
    pub fn debug_access(&self) -> DebugAccess {
        [DebugAccess::No, DebugAccess::Yes, DebugAccess::Local]
            [self.number(Id::EnableDebugCommand) as usize]
    }

    /// Memory limit for data in bytes; 0: no limit.
    pub fn maxmemory_bytes(&self) -> u64 {
        self.number(Id::Maxmemory)
    }

    /// The limit for the buffers of all clients; 0: none.
    pub fn maxmemory_clients_bytes(&self) -> u64 {
        /// As in Redis, so that a mistake does not close every client.
        const BYTES_MIN: u64 = 128 << 10;
        let bytes = match self.number(Id::MaxmemoryClients) {
            bytes @ ..value::PERCENT => bytes,
            percent => self.maxmemory_bytes() / 100 * (percent - value::PERCENT),
        };
        if bytes == 0 { 0 } else { bytes.max(BYTES_MIN) }
    }

    /// The limit for the whole process; 0: the system's.
    pub fn memory_limit_bytes(&self) -> usize {
        usize::try_from(self.number(Id::MemoryLimit)).unwrap_or(usize::MAX)
    }

    /// The limit for the replies that ONCE keeps.
    pub fn once_maxmemory_bytes(&self) -> u64 {
        match (self.number(Id::OnceMaxmemory), self.maxmemory_bytes()) {
            (0, 0) => u64::MAX,
            (0, maxmemory) => (maxmemory / 8).max(1 << 20),
            (bytes, _) => bytes,
        }
    }

    /// The log entry that is not executed.
    pub fn skip_entry(&self) -> Option<u64> {
        Some(self.number(Id::SkipEntry)).filter(|number| *number > 0)
    }

    /// Which keys are evicted at that limit; `None`: none, and commands that may add data are
    /// refused.
    pub fn eviction(&self) -> Option<Eviction> {
        let word = table::MEMORY_POLICY[self.number(Id::MaxmemoryPolicy) as usize];
        let (keys, order) = word.split_once('-')?;
        let order = match order {
            "lru" => Order::LeastRecentlyUsed,
            "lfu" => Order::LeastFrequentlyUsed,
            "ttl" => Order::ShortestLived,
            _ => Order::Random,
        };
        Some(Eviction { volatile_only: keys == "volatile", order })
    }

    /// When writes are synced to disk.
    pub fn fsync(&self) -> Fsync {
        FSYNC_ORDER[self.number(Id::Fsync) as usize]
    }

    /// Number of databases of a standalone node.
    pub fn databases(&self) -> u8 {
        u8::try_from(self.number(Id::Databases)).expect("the row allows 16 at most")
    }

    /// Number of databases that the node's cluster should have.
    pub fn cluster_databases(&self) -> u8 {
        u8::try_from(self.number(Id::ClusterDatabases)).expect("the row allows 16 at most")
    }

    /// I/O threads that serve clients; 0: chosen by the number of cores.
    pub fn io_threads(&self) -> usize {
        self.number(Id::IoThreads) as usize
    }

    /// How a leader confirms before a read that it still leads.
    pub fn read_consistency(&self) -> ReadConsistency {
        const ORDER: [ReadConsistency; 2] = [ReadConsistency::Lease, ReadConsistency::ReadIndex];
        ORDER[self.number(Id::ReadConsistency) as usize]
    }

    pub(crate) fn redirect(&self) -> Redirect {
        [Redirect::Moved, Redirect::Forward][self.number(Id::Redirect) as usize]
    }

    /// How long a command waits while its shard has no leader, or the leader no quorum.
    pub fn forward_timeout_ms(&self) -> u64 {
        self.number(Id::ForwardTimeoutMs)
    }

    /// The names under which SENTINEL announces a master.
    pub fn sentinel_master_names(&self) -> Vec<String> {
        self.master_names.read().split_ascii_whitespace().map(str::to_owned).collect()
    }

    /// Whether clients have to log in before they ask SENTINEL.
    pub fn sentinel_auth_required(&self) -> bool {
        self.number(Id::SentinelAuthRequired) == 1
    }

    /// Whether this node tells its clients that it is part of a cluster.
    pub fn cluster_enabled(&self) -> bool {
        self.number(Id::ClusterEnabled) == 1
    }

    /// Whether a single shard without a leader puts the whole cluster into the state `fail`.
    pub fn requires_full_coverage(&self) -> bool {
        self.number(Id::ClusterRequireFullCoverage) == 1
    }

    /// The zone in which this node runs, and its changes; empty: unknown.
    pub fn availability_zone(&self) -> watch::Receiver<String> {
        self.zone.subscribe()
    }

    /// How long a replica's data may lag behind for READONLY clients; 0: no limit.
    pub fn replica_lag_ms_max(&self) -> u64 {
        self.number(Id::ReplicaMaxLagMs)
    }

    /// Interval between a leader's heartbeats.
    pub fn raft_heartbeat_ms(&self) -> u64 {
        self.number(Id::RaftHeartbeatMs)
    }

    /// Minimum election timeout.
    pub fn raft_election_ms(&self) -> u64 {
        self.number(Id::RaftElectionMs)
    }

    /// Log entries between checkpoints.
    pub fn checkpoint_entries(&self) -> u64 {
        self.number(Id::CheckpointEntries)
    }

    /// Bytes of log between checkpoints.
    pub fn checkpoint_log_bytes(&self) -> u64 {
        self.number(Id::CheckpointLogBytes)
    }

    /// The rate of the snapshots that a process sends; 0: no limit.
    pub fn snapshot_bytes_per_s(&self) -> u64 {
        self.number(Id::SnapshotBytesPerSecond)
    }

    /// Bytes at which a batch of writes is closed.
    pub fn batch_bytes_max(&self) -> usize {
        self.number(Id::BatchBytesMax) as usize
    }

    /// Commands at which a batch of writes is closed.
    pub fn batch_commands_max(&self) -> usize {
        self.number(Id::BatchCommandsMax) as usize
    }

    /// The keys of one transaction across shards.
    pub fn transaction_keys_max(&self) -> usize {
        self.number(Id::TransactionMaxKeys) as usize
    }

    /// The bytes that one transaction across shards may carry.
    pub fn transaction_bytes_max(&self) -> usize {
        self.number(Id::TransactionMaxBytes) as usize
    }

    /// Whether the peer port uses TLS.
    pub fn tls_cluster(&self) -> bool {
        self.number(Id::TlsCluster) == 1
    }

    /// Whether clients that use TLS are asked for a certificate.
    pub fn tls_auth_clients(&self) -> tls::ClientAuth {
        const ORDER: [tls::ClientAuth; 3] =
            [tls::ClientAuth::No, tls::ClientAuth::Optional, tls::ClientAuth::Required];
        ORDER[self.number(Id::TlsAuthClients) as usize]
    }

    /// Whether a server may follow one of several shards of a single Redis by PSYNC.
    pub fn psync_one_shard(&self) -> bool {
        self.number(Id::PsyncOneShard) == 1
    }

    /// Whether clients must use TLS.
    pub fn tls_required(&self) -> bool {
        self.number(Id::TlsRequired) == 1
    }
}
