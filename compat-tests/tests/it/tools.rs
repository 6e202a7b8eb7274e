//! Monitoring tools: what they ask, and what they read from the replies, compared with Redis 8.8.
//!
//! The requests are those that the tools sent to a server, or that their sources have.

use std::collections::BTreeSet;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::redis::{self, Redis};
use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::{wait, words};

/// A request a line. The indented lines below it name what the tool reads from the reply: a field, or a part
/// of one, as `keys` in `db0:keys=1`.
type Requests = &'static str;

/// The tools. What they ask only servers with search, time series or graphs is left out.
const TOOLS: &[(&str, Requests)] = &[
    ("redis_exporter", REDIS_EXPORTER),
    ("Datadog's redisdb check", DATADOG),
    ("Grafana's Redis data source", GRAFANA),
    ("RedisInsight", REDIS_INSIGHT),
];

/// The data that they look at.
const DATA: Requests = "
SET string:1 value EX 10000
GET string:1
GET none
HSET hash:1 a 1 b 2
RPUSH list:1 a b
SADD set:1 a b
ZADD zset:1 1 a 2 b
PFADD hll:1 a b
XADD stream:1 1-1 a 1
XGROUP CREATE stream:1 group 0
XREADGROUP GROUP group consumer STREAMS stream:1 >
JSON.SET json:1 $ {}
LPUSH string:1 x
CONFIG SET slowlog-log-slower-than 0
GET string:1
CONFIG SET slowlog-log-slower-than 10000
";

/// With every option, such as `-export-client-list` and `-check-keys`. The fields are those of its dashboards
/// and alerts.
const REDIS_EXPORTER: Requests = "
PING
CLIENT SETNAME redis_exporter
INFO ALL
  redis_version redis_build_id redis_mode os tcp_port run_id process_id uptime_in_seconds
  connected_clients blocked_clients maxclients
  used_memory used_memory_rss used_memory_peak maxmemory maxmemory_policy total_system_memory
  mem_fragmentation_ratio rdb_last_save_time rdb_last_bgsave_status rdb_changes_since_last_save
  total_connections_received rejected_connections total_commands_processed
  total_net_input_bytes total_net_output_bytes keyspace_hits keyspace_misses expired_keys evicted_keys
  role connected_slaves master_replid master_repl_offset used_cpu_sys used_cpu_user
  cmdstat_get calls usec rejected_calls failed_calls errorstat_WRONGTYPE count
  latency_percentiles_usec_get p50 p99 p99.9 cluster_enabled db0 keys expires avg_ttl subexpiry
CONFIG GET *
  databases maxmemory maxclients timeout slowlog-max-len client-output-buffer-limit
CLUSTER INFO
  cluster_state cluster_slots_assigned cluster_slots_ok cluster_slots_pfail cluster_slots_fail
  cluster_known_nodes cluster_size cluster_current_epoch cluster_my_epoch
  cluster_stats_messages_sent cluster_stats_messages_received
CLUSTER SLOT-STATS SLOTSRANGE 0 16383
  key-count
LATENCY LATEST
LATENCY HISTOGRAM
  get calls histogram_usec
SELECT 0
SCAN 0 MATCH *:1 COUNT 1000
SCAN 0 MATCH stream:* COUNT 1000 TYPE stream
TYPE string:1
MEMORY USAGE string:1
GET string:1
PFCOUNT hll:1
STRLEN string:1
HLEN hash:1
LLEN list:1
SCARD set:1
ZCARD zset:1
XLEN stream:1
XINFO STREAM stream:1
  length radix-tree-keys radix-tree-nodes last-generated-id max-deleted-entry-id entries-added groups
  first-entry last-entry
XINFO STREAM stream:1 FULL COUNT 1
XINFO GROUPS stream:1
  name consumers pending last-delivered-id entries-read lag
XINFO CONSUMERS stream:1 group
  name pending idle
EVAL \"return redis.call('MEMORY', 'USAGE', redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2])[2][1])\" 0 0 1000
SLOWLOG LEN
SLOWLOG GET 1
COMMAND INFO COMMANDLOG
CLIENT LIST
  id addr name age idle flags db sub psub ssub watch qbuf qbuf-free obl oll omem tot-mem user resp
INFO MODULES
  module name ver api filters usedby using options
";

/// The fields are those of its dashboard and monitors.
const DATADOG: Requests = "
INFO
  redis_version role connected_clients blocked_clients connected_slaves rejected_connections
  used_memory used_memory_rss used_memory_peak used_memory_lua maxmemory mem_fragmentation_ratio
  rdb_changes_since_last_save rdb_bgsave_in_progress rdb_last_bgsave_time_sec aof_rewrite_in_progress
  total_commands_processed instantaneous_ops_per_sec keyspace_hits keyspace_misses expired_keys evicted_keys
  latest_fork_usec pubsub_channels pubsub_patterns master_repl_offset repl_backlog_histlen
  used_cpu_sys used_cpu_sys_children used_cpu_user used_cpu_user_children db0 keys expires
CONFIG GET maxclients
  maxclients
CONFIG GET slowlog-max-len
  slowlog-max-len
SLOWLOG GET 128
CLIENT LIST
  name
INFO keyspace
  db0
INFO commandstats
  cmdstat_get calls usec_per_call
SCAN 0 MATCH *:1
TYPE list:1
LLEN list:1
";

/// The fields are those of its dashboards.
const GRAFANA: Requests = "
PING
INFO server
  redis_version uptime_in_seconds
INFO clients
  connected_clients blocked_clients tracking_clients
INFO memory
  used_memory used_memory_rss used_memory_peak used_memory_lua total_system_memory maxmemory maxmemory_policy
INFO stats
  instantaneous_ops_per_sec instantaneous_input_kbps instantaneous_output_kbps
  expired_keys evicted_keys keyspace_hits keyspace_misses
INFO replication
  role
INFO cluster
  cluster_enabled
INFO commandstats
  cmdstat_get calls usec usec_per_call rejected_calls failed_calls
INFO errorstats
  errorstat_WRONGTYPE count
DBSIZE
CLIENT LIST
  addr age idle cmd
SLOWLOG GET
CLUSTER INFO
  cluster_state cluster_known_nodes cluster_size
CLUSTER NODES
SCAN 0 COUNT 1000
MEMORY USAGE hash:1
HGETALL hash:1
HMGET hash:1 a b
SMEMBERS set:1
ZRANGE zset:1 0 -1
XINFO STREAM stream:1
XRANGE stream:1 - + COUNT 100
XREVRANGE stream:1 + - COUNT 100
JSON.TYPE json:1 $
JSON.GET json:1 $
";

/// When it connects, in its browser, its analysis, its slow log and its overview of a cluster. Its profiler
/// uses MONITOR.
const REDIS_INSIGHT: Requests = "
CLIENT SETNAME redisinsight-common-1
CLIENT SETINFO LIB-NAME ioredis
HELLO
  server version mode role modules
INFO
  redis_version redis_mode uptime_in_seconds uptime_in_days role master_repl_offset
  used_memory number_of_cached_scripts maxmemory_policy connected_clients
  instantaneous_ops_per_sec instantaneous_input_kbps instantaneous_output_kbps
  total_connections_received total_commands_processed keyspace_hits keyspace_misses
  used_cpu_sys used_cpu_user db0 keys
MODULE LIST
  name ver ReJSON
COMMAND
CONFIG GET databases
  databases
CONFIG GET slowlog*
  slowlog-max-len slowlog-log-slower-than
CONFIG SET slowlog-max-len 128
CONFIG GET set-max-intset-entries
  set-max-intset-entries
CONFIG GET hash-max-ziplist-entries
  hash-max-ziplist-entries
CONFIG GET zset-max-ziplist-entries
  zset-max-ziplist-entries
ACL LIST
ACL CAT blocking
ACL CAT dangerous
CLIENT LIST
DBSIZE
SLOWLOG GET 50
SLOWLOG RESET
CLUSTER INFO
  cluster_state cluster_slots_assigned cluster_slots_ok cluster_slots_pfail cluster_slots_fail
  cluster_stats_messages_sent cluster_stats_messages_received cluster_current_epoch cluster_my_epoch
  cluster_size cluster_known_nodes
CLUSTER NODES
CLUSTER SLOTS
CLUSTER SHARDS
  slots nodes id port ip role health
SCAN 0 MATCH * COUNT 500 TYPE ReJSON-RL
MEMORY USAGE hash:1 SAMPLES 0
TTL hash:1
HSCAN hash:1 0 MATCH * COUNT 500
HTTL hash:1 FIELDS 1 a
XINFO GROUPS stream:1
XINFO CONSUMERS stream:1 group
XPENDING stream:1 group - + 500 consumer
JSON.DEBUG MEMORY json:1 $
JSON.OBJLEN json:1 .
";

/// What they all read from a replica, and from its leader.
const OF_REPLICA: Requests = "
INFO replication
  role master_host master_port master_link_status master_last_io_seconds_ago master_sync_in_progress
  slave_repl_offset slave_priority slave_read_only master_repl_offset
";
const OF_LEADER: Requests = "
INFO replication
  role connected_slaves slave0 ip port state offset lag master_repl_offset
";

/// Time for a replica to follow.
const LIMIT: Duration = Duration::from_secs(30);

/// The requests, each with what is read from its reply.
fn parse(requests: Requests) -> Vec<(&'static str, Vec<&'static str>)> {
    let mut parsed: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in requests.lines().filter(|line| !line.is_empty()) {
        match (line.strip_prefix("  "), parsed.last_mut()) {
            (Some(names), Some((_, read))) => read.extend(names.split(' ')),
            _ => parsed.push((line, Vec::new())),
        }
    }
    parsed
}

/// Adds the names of fields in a reply, together with other words.
fn add_names(reply: &Value, names: &mut BTreeSet<String>) {
    match reply {
        Value::Array(items) => items.iter().for_each(|item| add_names(item, names)),
        Value::Null | Value::Error(_) => {}
        text => {
            let text = text.text();
            names.extend(text.split([' ', ',', ':', '=', '\r', '\n']).map(str::to_owned));
        }
    }
}

/// Fails if Redis answers a request that Ringfort refuses, or if its reply has a field that Ringfort's lacks.
fn expect_as_in_redis(tool: &str, requests: Requests, ringfort: &mut Client, redis: &mut Client) {
    let mut missing = Vec::new();
    for (line, read) in parse(requests) {
        let request = words::split(line).expect("a line of words");
        let [ours, theirs] = [&mut *ringfort, &mut *redis].map(|client| client.call(&request));
        if theirs.is_error() {
            continue;
        }
        let [mut our_names, mut their_names] = [BTreeSet::new(), BTreeSet::new()];
        add_names(&ours, &mut our_names);
        add_names(&theirs, &mut their_names);
        if ours.is_error() {
            missing.push(format!("{line}: {ours}"));
        }
        for name in read {
            assert!(their_names.contains(name), "{tool}: {line}: Redis has no {name}: {theirs}");
            if !our_names.contains(name) {
                missing.push(format!("{line}: no {name}"));
            }
        }
    }
    assert!(missing.is_empty(), "{tool}:\n{}", missing.join("\n"));
}

/// Redis 8.8 with JSON.
fn start_redis(arguments: &[&str]) -> Redis {
    let json = redis::newer("rejson.so").display().to_string();
    Redis::start_newer(&[&["--loadmodule", &json], arguments].concat())
}

/// Sends what every tool sends to both servers.
fn expect_tools_to_work(mut ringfort: Client, redis: &Redis) {
    let mut redis = Client::connect(redis.port).expect("a server that is ready");
    expect_as_in_redis("the data", DATA, &mut ringfort, &mut redis);
    for (tool, requests) in TOOLS {
        expect_as_in_redis(tool, requests, &mut ringfort, &mut redis);
    }
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn monitoring_tools_read_a_node_as_they_read_redis() {
    expect_tools_to_work(Standalone::start(&["fsync=no"]).client(), &start_redis(&[]));
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn monitoring_tools_read_a_cluster_as_they_read_redis() {
    // Redis is ready only when it has slots, so it starts as the node of this file.
    let folder = tempfile::tempdir().expect("a temporary folder");
    let nodes = folder.path().join("nodes.conf");
    let id = "a".repeat(40);
    let text = format!(
        "{id} 127.0.0.1:0@0,,shard-id={id} myself,master - 0 0 1 connected 0-16383\n\
         vars currentEpoch 1 lastVoteEpoch 0\n"
    );
    std::fs::write(&nodes, text).expect("the folder is writable");
    let nodes = nodes.display().to_string();
    let redis = start_redis(&["--cluster-enabled", "yes", "--cluster-config-file", &nodes]);
    let cluster = Cluster::start(1, 1, &["fsync=no"]);
    expect_tools_to_work(cluster.client(0), &redis);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn monitoring_tools_read_replicas_as_they_read_those_of_redis() {
    let first = start_redis(&[]);
    let second = start_redis(&["--replicaof", "127.0.0.1", &first.port.to_string()]);
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    let leader = cluster.leader(0);
    let replica = (leader + 1) % 3;
    for (port, leader_port) in
        [(second.port, first.port), (cluster.nodes[replica].port, cluster.nodes[leader].port)]
    {
        wait::until_true("a replica to follow", LIMIT, || {
            let field = |port, name| info_field(port, "replication", name);
            field(port, "master_link_status").as_deref() == Some("up")
                && field(leader_port, "slave0").is_some()
        });
    }
    let [mut first, mut second] =
        [first.port, second.port].map(|port| Client::connect(port).expect("it is ready"));
    expect_as_in_redis("a leader", OF_LEADER, &mut cluster.client(leader), &mut first);
    expect_as_in_redis("a replica", OF_REPLICA, &mut cluster.client(replica), &mut second);
}
