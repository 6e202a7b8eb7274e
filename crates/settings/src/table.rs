//! The table of settings: one row each, from which names, defaults, checks and documentation are
//! derived.
//!
//! Invariant: `ROWS[id as usize].id == id`, checked at compile time. A setting has Redis' name if
//! it has the same meaning.

use super::row::{Change, Kind, Row, Scope};

/// Identifies a row, and is the index of its value. The row's `about` describes the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is described in its row")]
pub enum Id {
    Requirepass,
    Maxclients,
    Timeout,
    TcpKeepalive,
    ShutdownTimeout,
    ProtoMaxBulkLen,
    ClientQueryBufferLimit,
    ClientOutputBufferLimit,
    TrackingTableMaxKeys,
    NotifyKeyspaceEvents,
    NotifyKeyspaceEventsFrom,
    Maxmemory,
    MaxmemoryPolicy,
    MaxmemoryClients,
    MemoryLimit,
    OnceMaxmemory,
    Fsync,
    Appendfsync,
    Databases,
    IoThreads,
    ReadConsistency,
    SingleRedis,
    PsyncOneShard,
    Redirect,
    ForwardTimeoutMs,
    SentinelMasterNames,
    SentinelAuthRequired,
    ClusterEnabled,
    ClusterDatabases,
    ClusterNodeTimeout,
    ClusterRequireFullCoverage,
    AvailabilityZone,
    ReplicaMaxLagMs,
    RaftHeartbeatMs,
    RaftElectionMs,
    CheckpointEntries,
    CheckpointLogBytes,
    SnapshotBytesPerSecond,
    BatchBytesMax,
    BatchCommandsMax,
    TransactionMaxKeys,
    TransactionMaxBytes,
    BusyReplyThreshold,
    LuaTimeLimit,
    Aclfile,
    AclPubsubDefault,
    AcllogMaxLen,
    TlsCluster,
    TlsAuthClients,
    TlsRequired,
    SlowlogLogSlowerThan,
    SlowlogMaxLen,
    CommandlogExecutionSlowerThan,
    CommandlogSlowExecutionMaxLen,
    CommandlogRequestLargerThan,
    CommandlogLargeRequestMaxLen,
    CommandlogReplyLargerThan,
    CommandlogLargeReplyMaxLen,
    LatencyMonitorThreshold,
    ClusterSlotStatsEnabled,
    LatencyTracking,
    LatencyTrackingInfoPercentiles,
    EnableDebugCommand,
    SkipEntry,
}

/// Redis' bounds for buffer limits: below 1 MiB a client could not send ordinary requests.
const BUFFER_BYTES: Kind = Kind::Bytes { min: 1 << 20, max: i64::MAX as u64 };

/// Redis keeps durations in an `int`.
const SECONDS: Kind = Kind::Integer { min: 0, max: i32::MAX as u64 };

/// What every replica of a cluster has room for.
const DATABASES: Kind = Kind::Integer { min: 1, max: keyspace::DATABASES_MAX as u64 };

/// The words of `fsync`, in the order of [`super::Fsync`].
pub(super) const FSYNC: &[&str] = &["everysec", "always", "no"];
/// The words of `read-consistency`, in the order of [`super::ReadConsistency`].
pub(super) const READ_CONSISTENCY: &[&str] = &["lease", "read-index"];
/// The words of `redirect`, in the order of [`super::Redirect`].
pub(super) const REDIRECT: &[&str] = &["moved", "forward"];
/// The words of `acl-pubsub-default`; the first allows all.
pub(super) const ACL_PUBSUB_DEFAULT: &[&str] = &["allchannels", "resetchannels"];
/// The words of `tls-auth-clients`, in the order of [`tls::ClientAuth`].
pub(super) const TLS_AUTH_CLIENTS: &[&str] = &["no", "optional", "yes"];
/// The words of `notify-keyspace-events-from`.
pub(super) const EVENTS_FROM: &[&str] = &["shard", "cluster"];
/// The words of `enable-debug-command`, in the order of [`super::DebugAccess`].
pub(super) const ACCESS: &[&str] = &["no", "yes", "local"];
/// The words of `maxmemory-policy`, in Redis' order; [`super::Settings::eviction`] interprets them.
pub(super) const MEMORY_POLICY: &[&str] = &[
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
];

/// All settings.
pub const ROWS: &[Row] = &[
    Row {
        id: Id::Requirepass,
        name: "requirepass",
        kind: Kind::Secret,
        default: "",
        change: Change::Live,
        scope: Scope::Users,
        about: "The default user's password for AUTH and HELLO; empty: no password is needed.",
    },
    Row {
        id: Id::Maxclients,
        name: "maxclients",
        kind: Kind::Integer { min: 1, max: u32::MAX as u64 },
        default: "10000",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Most client connections at once; further ones get an error and are closed. Lowered \
                at the start if the system's limit of open files is too small.",
    },
    Row {
        id: Id::Timeout,
        name: "timeout",
        kind: SECONDS,
        default: "0",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Seconds after which an idle client is closed; 0: never.",
    },
    Row {
        id: Id::TcpKeepalive,
        name: "tcp-keepalive",
        kind: SECONDS,
        default: "300",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Seconds without traffic after which TCP probes a client's connection; 0: never. \
                Applies to new connections.",
    },
    Row {
        id: Id::ShutdownTimeout,
        name: "shutdown-timeout",
        kind: SECONDS,
        default: "10",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Seconds that a stopping node gives its clients to move to another node; idle \
                clients are closed sooner.",
    },
    Row {
        id: Id::ProtoMaxBulkLen,
        name: "proto-max-bulk-len",
        kind: BUFFER_BYTES,
        default: "512mb",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "The longest single argument; no string can exceed 512mb.",
    },
    Row {
        id: Id::ClientQueryBufferLimit,
        name: "client-query-buffer-limit",
        kind: BUFFER_BYTES,
        default: "1gb",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Bytes of incomplete requests buffered for a client before it is closed.",
    },
    Row {
        id: Id::ClientOutputBufferLimit,
        name: "client-output-buffer-limit",
        kind: Kind::OutputLimits,
        // As in Redis. The memory budget limits normal clients.
        default: "normal 0 0 0 replica 256mb 64mb 60 pubsub 32mb 8mb 60",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Limits on unread replies for each class of clients: a client is closed at once \
                above the hard limit in bytes, or after the given seconds above the soft limit. \
                Replies to normal clients wait in the socket: a client that reads nothing for \
                those seconds is closed. 0: no limit.",
    },
    Row {
        id: Id::TrackingTableMaxKeys,
        name: "tracking-table-max-keys",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "1000000",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Most keys that a node tracks for client-side caching (CLIENT TRACKING); beyond \
                that it invalidates some early. 0: no limit.",
    },
    Row {
        id: Id::NotifyKeyspaceEvents,
        name: "notify-keyspace-events",
        kind: Kind::Events,
        default: "",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Keyspace notifications to publish, as letters like in Redis: K and E choose the \
                channels, the others the events; empty: none.",
    },
    Row {
        id: Id::NotifyKeyspaceEventsFrom,
        name: "notify-keyspace-events-from",
        kind: Kind::Choice(EVENTS_FROM),
        default: "shard",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whose keyspace notifications a client gets: those of its node's shard, or, if all \
                nodes are set to cluster, those of every shard on one connection.",
    },
    Row {
        id: Id::Maxmemory,
        name: "maxmemory",
        kind: Kind::Bytes { min: 0, max: i64::MAX as u64 },
        default: "0",
        change: Change::Live,
        scope: Scope::Cluster,
        about: "Memory limit for data in bytes, at which maxmemory-policy applies; 0: no limit.",
    },
    Row {
        id: Id::MaxmemoryPolicy,
        name: "maxmemory-policy",
        kind: Kind::Choice(MEMORY_POLICY),
        default: "noeviction",
        change: Change::Live,
        scope: Scope::Cluster,
        about: "Which keys the shard's leader evicts at maxmemory. allkeys considers all keys, \
                volatile only those with a time to live; lru evicts the least recently used, lfu \
                the least frequently used, ttl those that expire soonest. With noeviction, \
                commands that may add data are refused instead.",
    },
    Row {
        id: Id::MaxmemoryClients,
        name: "maxmemory-clients",
        kind: Kind::BytesOrPercent,
        default: "0",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Above this sum of the buffers of a process' clients, those with the largest are closed, except after \
                CLIENT NO-EVICT. 0: clients are only slowed.",
    },
    Row {
        id: Id::MemoryLimit,
        name: "memory-limit",
        kind: Kind::Bytes { min: 0, max: i64::MAX as u64 },
        default: "0",
        change: Change::AtStart,
        scope: Scope::Node,
        about: "The memory that the process stays within. 0: the limit of its control group, or what the machine has \
                available.",
    },
    Row {
        id: Id::OnceMaxmemory,
        name: "once-maxmemory",
        kind: Kind::Bytes { min: 0, max: i64::MAX as u64 },
        default: "0",
        change: Change::Live,
        scope: Scope::Cluster,
        about: "Memory limit for the replies that ONCE keeps, beside maxmemory; at it, ONCE with a new token is \
                refused. 0: an eighth of maxmemory and at least 1mb, or no limit without maxmemory.",
    },
    Row {
        id: Id::Fsync,
        name: "fsync",
        kind: Kind::Choice(FSYNC),
        default: "always",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "When writes are synced to disk. always: before they are acknowledged. everysec: \
                about once a second, so a power failure of a quorum's machines can lose about a \
                second of acknowledged writes. no: when the kernel decides, so it can lose \
                whatever the kernel had not written yet.",
    },
    Row {
        id: Id::Appendfsync,
        name: "appendfsync",
        kind: Kind::Alias(Id::Fsync),
        default: "",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Redis' name for fsync. CONFIG SET succeeds, and changes nothing, if the running node \
                loses no more than that value allows.",
    },
    Row {
        id: Id::Databases,
        name: "databases",
        kind: DATABASES,
        default: "16",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Number of databases of a standalone node; it can be raised for an existing data \
                folder, but never lowered. A cluster has `cluster-databases`.",
    },
    Row {
        id: Id::IoThreads,
        name: "io-threads",
        // Redis' own bound.
        kind: Kind::Integer { min: 0, max: 128 },
        default: "0",
        change: Change::AtStart,
        scope: Scope::Node,
        about: "I/O threads that serve clients; 0: one for every two cores. With a single one, \
                Raft's thread serves all clients of a standalone node, and the first 256 of a \
                node in a cluster.",
    },
    Row {
        id: Id::ReadConsistency,
        name: "read-consistency",
        kind: Kind::Choice(READ_CONSISTENCY),
        default: "lease",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "How a leader confirms before a read that it still leads: lease relies on clocks \
                that run at about the same rate, read-index asks a quorum each time.",
    },
    Row {
        id: Id::SingleRedis,
        name: "single-redis",
        kind: Kind::Bool,
        default: "no",
        change: Change::AtStart,
        scope: Scope::Mode,
        about: "Whether the nodes of a cluster answer as a single Redis does, for programs that \
                know no cluster. Set it on every node. It changes four defaults: `redirect` to forward, \
                `cluster-databases` to `databases`, `notify-keyspace-events-from` to cluster, and \
                `forward-timeout-ms` to 30000.",
    },
    Row {
        id: Id::PsyncOneShard,
        name: "psync-one-shard",
        kind: Kind::Bool,
        default: "no",
        change: Change::Live,
        scope: Scope::Cluster,
        about: "Whether a server may follow one shard by PSYNC while a single Redis has several. It then gets only a \
                part of the keys. A cluster that was formed before 0.4.0 allows that anyway, with a warning.",
    },
    Row {
        id: Id::Redirect,
        name: "redirect",
        kind: Kind::Choice(REDIRECT),
        default: "moved",
        change: Change::Live,
        scope: Scope::Cluster,
        about: "How a node handles a command for another shard's key: moved redirects the client, \
                forward sends the command to that shard and returns the reply. With forward, a cluster of one \
                shard takes keys of any slots in one command.",
    },
    Row {
        id: Id::ForwardTimeoutMs,
        name: "forward-timeout-ms",
        kind: Kind::Integer { min: 10, max: 600_000 },
        // Long enough for an election, but shorter than the two seconds after which some clients
        // send a command again.
        default: "1500",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Milliseconds that a command waits while its shard has no leader, or the leader no \
                quorum. Unless it is set, it grows with long distances and slow disks.",
    },
    Row {
        id: Id::SentinelMasterNames,
        name: "sentinel-master-names",
        kind: Kind::MasterNames,
        default: "mymaster",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Names under which SENTINEL announces a master. All of them have the same data; each \
                stands for the leader of another shard, as long as there are enough.",
    },
    Row {
        id: Id::SentinelAuthRequired,
        name: "sentinel-auth-required",
        kind: Kind::Bool,
        default: "yes",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether clients have to log in before they may ask SENTINEL for a master and \
                subscribe to its events. They learn the nodes' addresses, but no data.",
    },
    Row {
        id: Id::ClusterEnabled,
        name: "cluster-enabled",
        kind: Kind::Bool,
        default: "no",
        change: Change::Never,
        scope: Scope::Mode,
        about: "Whether this node was started as part of a cluster, and without `single-redis`.",
    },
    Row {
        id: Id::ClusterDatabases,
        name: "cluster-databases",
        kind: DATABASES,
        default: "1",
        change: Change::AtStart,
        scope: Scope::Mode,
        about: "Number of databases of a cluster. Set it to the same number on every node: the cluster has the \
                highest, and as many as have keys.",
    },
    Row {
        id: Id::ClusterNodeTimeout,
        name: "cluster-node-timeout",
        kind: Kind::Alias(Id::RaftElectionMs),
        default: "",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Redis' name for raft-election-ms. CONFIG SET succeeds, but changes nothing.",
    },
    Row {
        id: Id::ClusterRequireFullCoverage,
        name: "cluster-require-full-coverage",
        kind: Kind::Bool,
        default: "yes",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether CLUSTER INFO reports fail while any shard has no leader; the other shards \
                serve either way.",
    },
    Row {
        id: Id::AvailabilityZone,
        name: "availability-zone",
        kind: Kind::Zone,
        default: "",
        change: Change::Live,
        scope: Scope::Node,
        about: "The zone in which this node runs. Clients learn it from INFO, HELLO, CLUSTER SLOTS and CLUSTER \
                SHARDS, so that they can read from replicas of their own zone.",
    },
    Row {
        id: Id::ReplicaMaxLagMs,
        name: "replica-max-lag-ms",
        kind: Kind::Integer { min: 0, max: i32::MAX as u64 },
        default: "0",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Milliseconds that a replica's data may lag behind for READONLY clients. Beyond that, and without \
                news from its leader for as long, the replica forwards their reads to the leader. 0: no limit.",
    },
    Row {
        id: Id::RaftHeartbeatMs,
        name: "raft-heartbeat-ms",
        kind: Kind::Integer { min: 5, max: 60_000 },
        // Short compared with the election timeout below, so that four heartbeats in a row may be
        // late or lost, as happens when the processors are saturated.
        default: "75",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Milliseconds between a leader's heartbeats.",
    },
    Row {
        id: Id::RaftElectionMs,
        name: "raft-election-ms",
        kind: Kind::Integer { min: 20, max: 600_000 },
        // With this a shard is unavailable for about half a second after its leader fails.
        default: "450",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Election timeout: milliseconds without a leader after which a shard's replicas \
                elect another. Must exceed two heartbeat intervals, also those of nodes that still \
                run with an older value.",
    },
    Row {
        id: Id::CheckpointEntries,
        name: "checkpoint-entries",
        kind: Kind::Integer { min: 10, max: i64::MAX as u64 },
        default: "100000",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Log entries (batches of commands) after which a checkpoint is written and the log \
                is purged, once the log is about as large as the last checkpoint.",
    },
    Row {
        id: Id::CheckpointLogBytes,
        name: "checkpoint-log-bytes",
        kind: Kind::Bytes { min: 64 << 10, max: i64::MAX as u64 },
        // Four segments of the log: a restart replays them in about a second.
        default: "256mb",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Bytes of log after which a checkpoint is written, if that comes first.",
    },
    Row {
        id: Id::SnapshotBytesPerSecond,
        name: "snapshot-bytes-per-second",
        kind: Kind::Bytes { min: 0, max: i64::MAX as u64 },
        // Most of a gigabit, and of a small cloud disk's throughput.
        default: "100mb",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "How fast a process sends its compressed data to replicas that need all of them; 0 is no limit.",
    },
    Row {
        id: Id::BatchBytesMax,
        name: "batch-bytes-max",
        kind: Kind::Bytes { min: 1024, max: 64 << 20 },
        // A quarter of what gRPC takes in one message, so that several batches fit.
        default: "1mb",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Bytes at which a batch of writes is closed; a larger command forms its own batch.",
    },
    Row {
        id: Id::BatchCommandsMax,
        name: "batch-commands-max",
        kind: Kind::Integer { min: 1, max: 1_000_000 },
        // Three times what 50 clients with pipelines of 64 have in flight.
        default: "10000",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Commands at which a batch of writes is closed.",
    },
    Row {
        id: Id::TransactionMaxKeys,
        name: "transaction-max-keys",
        kind: Kind::Integer { min: 2, max: 10_000_000 },
        default: "1000000",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Keys of one command, transaction or script across shards.",
    },
    Row {
        id: Id::TransactionMaxBytes,
        name: "transaction-max-bytes",
        // Half of the largest entry, which also holds what others write in the same batch.
        kind: Kind::Bytes { min: 1024, max: 384 << 20 },
        default: "256mb",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Bytes that one command, transaction or script across shards may send to them, and copy between them.",
    },
    Row {
        id: Id::BusyReplyThreshold,
        name: "busy-reply-threshold",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "5000",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Milliseconds that writes wait for a running script before they are refused with \
                BUSY; 0: for ever. Reads never wait.",
    },
    Row {
        id: Id::LuaTimeLimit,
        name: "lua-time-limit",
        kind: Kind::Alias(Id::BusyReplyThreshold),
        default: "",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "The name of busy-reply-threshold before Redis 7.",
    },
    Row {
        id: Id::Aclfile,
        name: "aclfile",
        kind: Kind::Path,
        default: "",
        change: Change::AtStart,
        scope: Scope::Users,
        about: "File with users. It applies until users are changed; after that, the first node \
                that starts with a new version of the file imports it. ACL LOAD and ACL SAVE use \
                it.",
    },
    Row {
        id: Id::AclPubsubDefault,
        name: "acl-pubsub-default",
        kind: Kind::Choice(ACL_PUBSUB_DEFAULT),
        default: "resetchannels",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether new users may use all Pub/Sub channels.",
    },
    Row {
        id: Id::AcllogMaxLen,
        name: "acllog-max-len",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "128",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Most entries in ACL LOG.",
    },
    Row {
        id: Id::TlsCluster,
        name: "tls-cluster",
        kind: Kind::Bool,
        default: "yes",
        change: Change::AtStart,
        scope: Scope::Mode,
        about: "Whether the peer port requires TLS and a certificate that names the cluster; \
                without it, anyone who reaches the port can change the data.",
    },
    Row {
        id: Id::TlsAuthClients,
        name: "tls-auth-clients",
        kind: Kind::Choice(TLS_AUTH_CLIENTS),
        default: "no",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether clients that use TLS must present a certificate signed by ca.crt.",
    },
    Row {
        id: Id::TlsRequired,
        name: "tls-required",
        kind: Kind::Bool,
        default: "no",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether clients must use TLS, for which the node needs certificates. Otherwise TLS is optional, on \
                the same port.",
    },
    Row {
        id: Id::SlowlogLogSlowerThan,
        name: "slowlog-log-slower-than",
        kind: Kind::OrNone { max: i64::MAX as u64 },
        default: "10000",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Execution time in microseconds above which SLOWLOG logs a command. Below 1000 \
                every command is timed individually, which slows long pipelines by some percent.",
    },
    Row {
        id: Id::SlowlogMaxLen,
        name: "slowlog-max-len",
        // An entry can take some kilobytes of memory.
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "128",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Most entries in SLOWLOG; the latest are kept.",
    },
    Row {
        id: Id::CommandlogExecutionSlowerThan,
        name: "commandlog-execution-slower-than",
        kind: Kind::Alias(Id::SlowlogLogSlowerThan),
        default: "",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Valkey's name for slowlog-log-slower-than.",
    },
    Row {
        id: Id::CommandlogSlowExecutionMaxLen,
        name: "commandlog-slow-execution-max-len",
        kind: Kind::Alias(Id::SlowlogMaxLen),
        default: "",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Valkey's name for slowlog-max-len.",
    },
    Row {
        id: Id::CommandlogRequestLargerThan,
        name: "commandlog-request-larger-than",
        kind: Kind::OrNone { max: i64::MAX as u64 },
        default: "1048576",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Bytes from which COMMANDLOG logs a request as large.",
    },
    Row {
        id: Id::CommandlogLargeRequestMaxLen,
        name: "commandlog-large-request-max-len",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "128",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Most large requests in COMMANDLOG; the latest are kept.",
    },
    Row {
        id: Id::CommandlogReplyLargerThan,
        name: "commandlog-reply-larger-than",
        kind: Kind::OrNone { max: i64::MAX as u64 },
        default: "1048576",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Bytes from which COMMANDLOG logs a command for its large reply.",
    },
    Row {
        id: Id::CommandlogLargeReplyMaxLen,
        name: "commandlog-large-reply-max-len",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "128",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Most commands with large replies in COMMANDLOG; the latest are kept.",
    },
    Row {
        id: Id::LatencyMonitorThreshold,
        name: "latency-monitor-threshold",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "0",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Execution time in milliseconds from which LATENCY records a command; 0: none.",
    },
    Row {
        id: Id::ClusterSlotStatsEnabled,
        name: "cluster-slot-stats-enabled",
        kind: Kind::Bool,
        default: "no",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether CLUSTER SLOT-STATS also returns execution time and traffic, estimated from samples.",
    },
    Row {
        id: Id::LatencyTracking,
        name: "latency-tracking",
        kind: Kind::Bool,
        default: "yes",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "Whether execution times are counted per command, for LATENCY HISTOGRAM and INFO.",
    },
    Row {
        id: Id::LatencyTrackingInfoPercentiles,
        name: "latency-tracking-info-percentiles",
        kind: Kind::Percentiles,
        default: "50 99 99.9",
        change: Change::Live,
        scope: Scope::Replicas,
        about: "The percentiles that INFO latencystats shows.",
    },
    Row {
        id: Id::EnableDebugCommand,
        name: "enable-debug-command",
        kind: Kind::Choice(ACCESS),
        default: "no",
        change: Change::AtStart,
        scope: Scope::Replicas,
        about: "Who may use DEBUG, which only tests need: no one, everyone, or clients on the same \
                machine (local).",
    },
    Row {
        id: Id::SkipEntry,
        name: "skip-entry",
        kind: Kind::Integer { min: 0, max: i64::MAX as u64 },
        default: "0",
        change: Change::AtStart,
        scope: Scope::Node,
        about: "The number of a log entry that is not executed, from the message of a node that cannot start because \
                of it; 0: none. Every replica of the shard needs it.",
    },
];

/// How many settings there are.
pub(super) const COUNT: usize = ROWS.len();

const _: () = {
    let mut index = 0;
    while index < ROWS.len() {
        assert!(ROWS[index].id as usize == index, "rows stand in the order of Id");
        index += 1;
    }
    assert!(Id::SkipEntry as usize + 1 == ROWS.len(), "every Id has a row");
};

impl Id {
    /// Its row.
    pub const fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }
}

/// The row of that name; case is ignored, as everywhere in Redis' configuration.
pub fn find(name: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.name.eq_ignore_ascii_case(name))
}
