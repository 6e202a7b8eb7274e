//! Settings of Redis and Valkey without effect here, with the reasons. They are accepted, stored and shown,
//! since clients, tools and configuration files set them.
//!
//! Values are checked as in Redis, so that mistakes are still reported. A setting whose missing effect
//! would be a problem for security is not in this list.

use super::text_row::{INT_MAX, LONG_MAX, TextRow, bytes, flag, number, row, text, word};
use super::{Kind, Scope};

/// Settings that have no effect for the same reason.
pub struct Section {
    /// The reason, a sentence.
    pub why: &'static str,
    /// The settings.
    pub rows: &'static [TextRow],
}

/// Defaults and bounds are those of Redis 7.0.15, 8.2.3 and 8.8.0, else of Valkey 9.1, except for `appendonly` and
/// `save`, whose defaults describe this server.
pub const SECTIONS: &[Section] = &[
    Section {
        why: "Memory is freed, and hash tables grow, in other ways.",
        rows: &[
            number("active-defrag-cycle-max", 1, 99, "25"),
            number("active-defrag-cycle-min", 1, 99, "1"),
            number("active-defrag-cycle-us", 0, 100_000, "500"),
            bytes("active-defrag-ignore-bytes", 1, "100mb"),
            number("active-defrag-max-scan-fields", 1, LONG_MAX, "1000"),
            number("active-defrag-threshold-lower", 0, 1000, "10"),
            number("active-defrag-threshold-upper", 0, 1000, "100"),
            flag("activedefrag", "no"),
            flag("activerehashing", "yes"),
            text("hash-seed", "").at_start(),
            flag("jemalloc-bg-thread", "yes"),
            flag("lazyfree-lazy-eviction", "no"),
            flag("lazyfree-lazy-expire", "no"),
            flag("lazyfree-lazy-server-del", "no"),
            flag("lazyfree-lazy-user-del", "no"),
            flag("lazyfree-lazy-user-flush", "no"),
        ],
    },
    Section {
        why: "Expiry and eviction check as many keys as necessary.",
        rows: &[
            number("active-expire-effort", 1, 10, "1"),
            flag("dynamic-hz", "yes"),
            number("hz", 0, INT_MAX, "10"),
            flag("lazyexpire-nested-arbitrary-keys", "yes"),
            number("lfu-decay-time", 0, INT_MAX, "1"),
            number("lfu-log-factor", 0, INT_MAX, "10"),
            number("maxmemory-eviction-tenacity", 0, 100, "10"),
            number("maxmemory-samples", 1, INT_MAX, "5"),
        ],
    },
    Section {
        why: "The replicated log, which has every acknowledged write, replaces AOF and RDB files.",
        rows: &[
            flag("aof-disable-auto-gc", "no"),
            number("aof-load-corrupt-tail-max-size", 0, LONG_MAX, "0"),
            flag("aof-load-truncated", "yes"),
            flag("aof-rewrite-incremental-fsync", "yes"),
            flag("aof-timestamp-enabled", "no"),
            flag("aof-use-rdb-preamble", "yes"),
            text("appenddirname", "appendonlydir").at_start(),
            text("appendfilename", "appendonly.aof").at_start(),
            flag("appendonly", "yes"),
            bytes("auto-aof-rewrite-min-size", 0, "64mb"),
            number("auto-aof-rewrite-percentage", 0, INT_MAX, "100"),
            text("dbfilename", "dump.rdb").at_start(),
            flag("no-appendfsync-on-rewrite", "no"),
            flag("rdb-del-sync-files", "no"),
            flag("rdb-save-incremental-fsync", "yes"),
            word("rdb-version-check", &["strict", "relaxed"], "strict"),
            flag("rdbchecksum", "yes").at_start(),
            flag("rdbcompression", "yes"),
            row("save", Kind::SavePoints, ""),
            word("sanitize-dump-payload", &["no", "yes", "clients"], "no"),
            flag("stop-writes-on-bgsave-error", "yes"),
        ],
    },
    Section {
        why: "Raft replicates a cluster's data; a standalone node has no replicas and no master.",
        rows: &[
            flag("dual-channel-replication-enabled", "no"),
            flag("import-mode", "no"),
            row("masterauth", Kind::Secret, "").or("primaryauth"),
            text("masteruser", "").or("primaryuser"),
            number("min-replicas-max-lag", 0, INT_MAX, "10").or("min-slaves-max-lag"),
            number("min-replicas-to-write", 0, INT_MAX, "0").or("min-slaves-to-write"),
            word("propagation-error-behavior", &["ignore", "panic", "panic-on-replicas"], "ignore"),
            bytes("repl-backlog-size", 1, "1mb"),
            number("repl-backlog-ttl", 0, LONG_MAX, "3600"),
            flag("repl-disable-tcp-nodelay", "no"),
            word(
                "repl-diskless-load",
                &["disabled", "on-empty-db", "swapdb", "flushdb", "flush-before-load"],
                "disabled",
            ),
            flag("repl-diskless-sync", "yes"),
            number("repl-diskless-sync-delay", 0, INT_MAX, "5"),
            number("repl-diskless-sync-max-replicas", 0, INT_MAX, "0"),
            flag("repl-mptcp", "no").at_start(),
            number("repl-ping-replica-period", 1, INT_MAX, "10").or("repl-ping-slave-period"),
            flag("repl-rdb-channel", "yes"),
            number("repl-timeout", 1, INT_MAX, "60"),
            text("replica-announce-ip", "").or("slave-announce-ip").of(Scope::Node),
            number("replica-announce-port", 0, 65535, "0")
                .or("slave-announce-port")
                .of(Scope::Node),
            flag("replica-announced", "yes"),
            bytes("replica-full-sync-buffer-limit", 0, "0"),
            flag("replica-ignore-disk-write-errors", "no"),
            flag("replica-ignore-maxmemory", "yes").or("slave-ignore-maxmemory"),
            flag("replica-lazy-flush", "no").or("slave-lazy-flush"),
            number("replica-priority", 0, INT_MAX, "100").or("slave-priority"),
            flag("replica-read-only", "yes").or("slave-read-only"),
            flag("replica-serve-stale-data", "yes").or("slave-serve-stale-data"),
            text("replicaof", "").or("slaveof").at_start(),
        ],
    },
    Section {
        why: "A cluster's topology has the nodes' addresses, and its shards elect their leaders.",
        rows: &[
            flag("cluster-allow-pubsubshard-when-down", "yes"),
            flag("cluster-allow-reads-when-down", "no"),
            flag("cluster-allow-replica-migration", "yes"),
            number("cluster-announce-bus-port", 0, 65535, "0").of(Scope::Node),
            text("cluster-announce-client-ipv4", "").of(Scope::Node),
            text("cluster-announce-client-ipv6", "").of(Scope::Node),
            number("cluster-announce-client-port", 0, 65535, "0").of(Scope::Node),
            number("cluster-announce-client-tls-port", 0, 65535, "0").of(Scope::Node),
            text("cluster-announce-hostname", "").of(Scope::Node),
            text("cluster-announce-human-nodename", "").of(Scope::Node),
            text("cluster-announce-ip", "").of(Scope::Node),
            number("cluster-announce-port", 0, 65535, "0").of(Scope::Node),
            number("cluster-announce-tls-port", 0, 65535, "0").of(Scope::Node),
            number("cluster-blacklist-ttl", 0, LONG_MAX, "60"),
            number("cluster-compatibility-sample-ratio", 0, 100, "0"),
            text("cluster-config-file", "nodes.conf").at_start(),
            word("cluster-config-save-behavior", &["sync", "best-effort"], "sync"),
            bytes("cluster-link-sendbuf-limit", 0, "0"),
            number("cluster-manual-failover-timeout", 1, INT_MAX, "5000"),
            number("cluster-migration-barrier", 0, INT_MAX, "1"),
            number("cluster-ping-interval", 0, LONG_MAX, "0"),
            number("cluster-port", 0, 65535, "0").at_start(),
            word("cluster-preferred-endpoint-type", &["ip", "hostname", "unknown-endpoint"], "ip"),
            flag("cluster-replica-no-failover", "no").or("cluster-slave-no-failover"),
            number("cluster-replica-validity-factor", 0, INT_MAX, "10")
                .or("cluster-slave-validity-factor"),
            bytes("cluster-slot-migration-handoff-max-lag-bytes", 0, "1mb"),
            number("cluster-slot-migration-log-max-len", 0, LONG_MAX, "1000"),
            number("cluster-slot-migration-max-archived-tasks", 1, INT_MAX, "32"),
            number("cluster-slot-migration-sync-buffer-drain-timeout", 0, LONG_MAX, "60000"),
            number("cluster-slot-migration-write-pause-timeout", 0, LONG_MAX, "10000"),
            bytes("slot-migration-max-failover-repl-bytes", 0, "0"),
        ],
    },
    Section {
        why: "The node and the system manage the process' threads, memory and priority.",
        rows: &[
            text("aof_rewrite_cpulist", "").or("aof-rewrite-cpulist").at_start(),
            text("bgsave_cpulist", "").or("bgsave-cpulist").at_start(),
            text("bio_cpulist", "").or("bio-cpulist").at_start(),
            flag("disable-thp", "yes").at_start(),
            flag("io-threads-do-reads", "no").at_start(),
            number("lookahead", 1, INT_MAX, "16"),
            number("min-io-threads-avoid-copy-reply", 0, INT_MAX, "7"),
            number("min-string-size-avoid-copy-reply", 0, INT_MAX, "16384"),
            number("min-string-size-avoid-copy-reply-threaded", 0, INT_MAX, "65536"),
            word("oom-score-adj", &["no", "yes", "relative", "absolute"], "no"),
            text("oom-score-adj-values", "0 200 800"),
            number("prefetch-batch-max-size", 0, 128, "16"),
            text("proc-title-template", "{title} {listen-addr} {server-mode}"),
            text("server_cpulist", "").or("server-cpulist").at_start(),
            flag("set-proc-title", "yes").at_start(),
            text("shutdown-on-sigint", "default"),
            text("shutdown-on-sigterm", "default"),
            word("supervised", &["upstart", "systemd", "auto", "no"], "no").at_start(),
            flag("vset-force-single-threaded-execution", "no"),
        ],
    },
    Section {
        why: "The log has one format and one place, `logfile`, and never has arguments of commands.",
        rows: &[
            flag("always-show-logo", "no").at_start(),
            flag("crash-log-enabled", "yes"),
            flag("crash-memcheck-enabled", "yes"),
            flag("hide-user-data-from-log", "no"),
            text("ignore-warnings", ""),
            text("log-format", "legacy"),
            text("log-timestamp-format", "legacy"),
            flag("syslog-enabled", "no").at_start(),
            word(
                "syslog-facility",
                &[
                    "user", "local0", "local1", "local2", "local3", "local4", "local5", "local6",
                    "local7",
                ],
                "local0",
            )
            .at_start(),
            text("syslog-ident", "redis").at_start(),
        ],
    },
    Section {
        why: "Sockets are ordinary TCP sockets with a queue of 511 connections, and no limit for new ones.",
        rows: &[
            text("bind-source-addr", ""),
            number("max-new-connections-per-cycle", 1, 1000, "10"),
            number("max-new-tls-connections-per-cycle", 1, 1000, "1"),
            flag("mptcp", "no").at_start(),
            text("rdma-bind", "").at_start(),
            text("rdma-completion-vector", "-1").at_start(),
            number("rdma-port", 0, 65535, "0").at_start(),
            bytes("rdma-rx-size", 0, "1mb").at_start(),
            number("socket-mark-id", 0, u32::MAX as u64, "0").at_start(),
            number("tcp-backlog", 0, INT_MAX, "511").at_start(),
        ],
    },
    Section {
        why: "Only safe ciphers are used, and changed certificates are loaded within seconds.",
        rows: &[
            text("tls-auto-reload-interval", "0"),
            text("tls-ciphers", ""),
            text("tls-ciphersuites", ""),
            text("tls-dh-params-file", ""),
            flag("tls-prefer-server-ciphers", "no"),
            number("tls-session-cache-size", 0, INT_MAX, "20480"),
            number("tls-session-cache-timeout", 0, INT_MAX, "300"),
            flag("tls-session-caching", "yes"),
        ],
    },
    Section {
        why: "A standalone node connects to no other; nodes of a cluster use `tls-dir`.",
        rows: &[
            text("tls-client-cert-file", ""),
            text("tls-client-key-file", ""),
            row("tls-client-key-file-pass", Kind::Secret, ""),
            flag("tls-replication", "no"),
        ],
    },
    Section {
        why: "Clients log in with AUTH, whatever their certificate names.",
        rows: &[text("tls-auth-clients-user", "off")],
    },
    Section {
        why: "There are no arrays.",
        rows: &[
            number("array-slice-size", 256, 65536, "4096"),
            number("array-sparse-kmax", 0, 256, "10"),
            number("array-sparse-kmin", 0, 256, "5"),
        ],
    },
    Section {
        why: "A stream remembers 100 messages of each producer for 100 seconds, unless XCFGSET changes that.",
        rows: &[
            number("stream-idmp-duration", 1, 86_400, "100"),
            number("stream-idmp-maxsize", 1, 10_000, "100"),
        ],
    },
    Section {
        why: "The slow log shortens commands by fixed limits, and INFO has no histograms of memory.",
        rows: &[
            flag("key-memory-histograms", "no"),
            number("slowlog-entry-max-argc", 2, INT_MAX, "32"),
            number("slowlog-entry-max-string-len", 1, LONG_MAX, "128"),
        ],
    },
    Section {
        why: "They serve to test and debug those servers.",
        rows: &[
            text("debug-context", ""),
            text("key-load-delay", "0"),
            bytes("loading-process-events-interval-bytes", 1024, "512kb"),
            text("rdb-key-save-delay", "0"),
            flag("use-exit-on-panic", "no"),
            number("watchdog-period", 0, INT_MAX, "0"),
        ],
    },
    Section {
        why: "There are no modules and no other modes of behaviour, and SORT ALPHA compares bytes.",
        rows: &[
            word("enable-module-command", &["no", "yes", "local"], "no").at_start(),
            word("enable-protected-configs", &["no", "yes", "local"], "no").at_start(),
            flag("extended-redis-compatibility", "no"),
            flag("gopher-enabled", "no"),
            text("list-max-ziplist-entries", ""),
            text("list-max-ziplist-value", ""),
            text("locale-collate", ""),
            flag("lua-enable-deprecated-api", "no"),
            flag("lua-replicate-commands", "yes"),
        ],
    },
];

/// All of them.
pub fn rows() -> impl Iterator<Item = &'static TextRow> {
    SECTIONS.iter().flat_map(|section| section.rows)
}

/// Why a setting has no effect; `None`: it has one.
pub fn reason(row: &TextRow) -> Option<&'static str> {
    let is_it = |known: &TextRow| known.name == row.name;
    SECTIONS.iter().find(|section| section.rows.iter().any(is_it)).map(|section| section.why)
}
