//! Compares the servers' descriptions of themselves: COMMAND INFO, COMMAND DOCS and INFO.

use std::collections::BTreeSet;
use std::fmt::Debug;

use compat_tests::cluster::info_field;
use compat_tests::resp::Value;
use compat_tests::table::{self, Row};

use super::Servers;

/// Flags that describe how Redis executes a command, not what clients can rely on.
const FLAGS_OF_REDIS: [&str; 4] = ["skip_monitor", "skip_slowlog", "may_replicate", "noscript"];

/// Rows that differ on purpose: the command, the column, and the reason.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("acl|deluser", "tips", "one node changes the users of all"),
    ("acl|setuser", "tips", "one node changes the users of all"),
    ("client|kill", "arguments", "with the filters of Valkey 9"),
    ("client|list", "arguments", "with the filters of Valkey 9"),
    ("delex", "arguments", "a digest is a string; Redis calls it an integer"),
    ("delex", "key specs", "without `variable_flags`: it needs the same access with a condition"),
    ("hotkeys|get", "tips", "cluster clients send it to all nodes"),
    ("hotkeys|reset", "tips", "cluster clients send it to all nodes"),
    ("hotkeys|start", "tips", "cluster clients send it to all nodes"),
    ("hotkeys|stop", "tips", "cluster clients send it to all nodes"),
    ("migrate", "key specs", "it is refused, so its optional keys do not matter"),
    ("set", "arguments", "a digest is a string; Redis calls it an integer"),
    ("xread", "arguments", "with MAXCOUNT and MAXSIZE, which Redis has since 8.10"),
    ("xreadgroup", "arguments", "with MAXCOUNT and MAXSIZE, which Redis has since 8.10"),
    ("zscan", "arguments", "with Valkey's NOSCORES"),
];

/// Flags that Redis has added to commands after 8.2, and that Ringfort's rows lack.
const ADDED_FLAGS: [(&str, &[&str]); 2] = [
    ("denyoom", &["psubscribe", "ssubscribe", "subscribe"]),
    (
        "loading",
        &[
            "cluster|count-failure-reports",
            "cluster|info",
            "cluster|keyslot",
            "cluster|links",
            "cluster|myid",
            "cluster|myshardid",
            "cluster|nodes",
            "cluster|replicas",
            "cluster|slaves",
        ],
    ),
];

/// The flag and the group of commands in modules. Redis describes all of them in the same way: with any number of
/// arguments, without categories, and with keys that are read and written. So they are left out.
const MODULE: &str = "module";

/// Compares the columns of a command, and remembers which of the listed differences occurred.
#[derive(Default)]
struct Comparison {
    wrong: Vec<String>,
    occurred: BTreeSet<(String, String)>,
}

impl Comparison {
    fn column<T: PartialEq + Debug>(&mut self, command: &str, what: &str, ours: T, redis: T) {
        if ours == redis {
            return;
        }
        if DIFFERENCES.iter().any(|(name, column, _)| (*name, *column) == (command, what)) {
            self.occurred.insert((command.to_owned(), what.to_owned()));
        } else {
            self.wrong
                .push(format!("{command}: {what}\n    ours:  {ours:?}\n    redis: {redis:?}"));
        }
    }

    /// Panics if another column differs, or one of these columns does not differ where it is listed.
    fn finish(self, columns: &[&str]) {
        assert!(self.wrong.is_empty(), "{}", self.wrong.join("\n"));
        for (command, column, _) in DIFFERENCES {
            let occurred = self.occurred.contains(&((*command).to_owned(), (*column).to_owned()));
            assert!(occurred || !columns.contains(column), "{command} no longer differs: {column}");
        }
    }
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn commands_have_the_arity_keys_flags_categories_and_tips_of_redis() {
    let servers = Servers::start();
    let [mut ours, mut redis] = servers.connect(2);
    let (mut comparison, mut compared) = (Comparison::default(), 0);
    for row in table::read(&mut ours).iter().flat_map(Row::callable) {
        let [ours, redis] = [&mut ours, &mut redis]
            .map(|client| client.call(&["COMMAND", "INFO", &row.name]).items()[0].clone());
        assert_ne!(ours, Value::Null, "COMMAND INFO does not know {}", row.name);
        if redis == Value::Null {
            continue;
        }
        let (ours, redis) = (ours.items(), redis.items());
        if names(&redis[2]).contains(MODULE) {
            continue;
        }
        compared += 1;
        comparison.column(&row.name, "first key, last key, step", &ours[3..6], &redis[3..6]);
        for (index, what) in [(0, "name"), (1, "arity"), (7, "tips")] {
            comparison.column(&row.name, what, &ours[index], &redis[index]);
        }
        let mut flags = names(&ours[2]);
        for (flag, _) in ADDED_FLAGS.iter().filter(|(_, rows)| rows.contains(&row.name.as_str())) {
            assert!(flags.insert((*flag).to_owned()), "{} no longer lacks {flag}", row.name);
        }
        comparison.column(&row.name, "flags", flags, names(&redis[2]));
        comparison.column(&row.name, "categories", names(&ours[6]), names(&redis[6]));
        comparison.column(&row.name, "key specs", key_specs(&ours[8]), key_specs(&redis[8]));
    }
    println!("{compared} commands compared");
    assert!(compared > 80, "only {compared} commands");
    comparison.finish(&["name", "arity", "tips", "flags", "categories", "key specs"]);
}

fn names(value: &Value) -> BTreeSet<String> {
    let names = value.items().iter().map(Value::text);
    names.filter(|name| !FLAGS_OF_REDIS.contains(&name.as_str())).collect()
}

/// The fields of each key spec, without the notes for people.
fn key_specs(value: &Value) -> Vec<Vec<(Value, Value)>> {
    let fields = |spec: &Value| {
        let fields = spec.pairs().into_iter();
        fields.filter(|(name, _)| name.text() != "notes").collect()
    };
    value.items().iter().map(fields).collect()
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn command_docs_have_the_group_version_and_arguments_of_redis() {
    let servers = Servers::start();
    let [mut ours, mut redis] = servers.connect(2);
    let theirs = table::read(&mut redis);
    let theirs: Vec<&Row> = theirs.iter().flat_map(Row::callable).collect();
    let mut comparison = Comparison::default();
    for row in table::read(&mut ours).iter().flat_map(Row::callable) {
        let Some(other) = theirs.iter().find(|other| other.name == row.name) else { continue };
        if other.group == MODULE {
            continue;
        }
        comparison.column(&row.name, "group", &row.group, &other.group);
        comparison.column(&row.name, "since", &row.since, &other.since);
        comparison.column(&row.name, "arguments", shape(&row.args), shape(&other.args));
    }
    comparison.finish(&["group", "since", "arguments"]);
}

/// The types, tokens and nesting of arguments. Their names may differ.
fn shape(args: &[table::Arg]) -> String {
    let one = |arg: &table::Arg| {
        let token = arg.token.as_deref().unwrap_or_default();
        let marks = [(arg.optional, "?"), (arg.multiple, "+")];
        let marks: String = marks.iter().filter(|(set, _)| *set).map(|(_, mark)| *mark).collect();
        let inner = if arg.args.is_empty() { String::new() } else { shape(&arg.args) };
        format!("{token}:{}{inner}{marks}", arg.kind)
    };
    format!("({})", args.iter().map(one).collect::<Vec<_>>().join(" "))
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn info_has_the_fields_that_clients_read() {
    let servers = Servers::start();
    let fields = [
        ("server", "redis_version process_id tcp_port run_id"),
        ("clients", "connected_clients blocked_clients"),
        ("memory", "used_memory maxmemory used_memory_human used_memory_startup"),
        ("memory", "used_memory_overhead used_memory_lua used_memory_vm_total"),
        ("stats", "total_commands_processed total_connections_received expired_keys"),
        ("replication", "connected_slaves master_repl_offset"),
    ];
    // These fields have the same value in all servers that were just started.
    let same = [
        ("server", "arch_bits hz"),
        ("clients", "maxclients"),
        ("persistence", "loading rdb_last_bgsave_time_sec rdb_current_bgsave_time_sec"),
        ("persistence", "aof_last_rewrite_time_sec aof_current_rewrite_time_sec"),
        ("stats", "latest_fork_usec total_forks evicted_clients"),
        ("stats", "sync_full sync_partial_ok sync_partial_err"),
        ("replication", "role"),
        ("cpu", "used_cpu_sys_children used_cpu_user_children"),
        ("cluster", "cluster_enabled"),
    ];
    for (section, names) in fields.iter().chain(&same) {
        for name in names.split(' ') {
            let ours = info_field(servers.ours.port, section, name);
            let redis = info_field(servers.redis.port, section, name);
            let (Some(ours), Some(redis)) = (&ours, &redis) else {
                panic!("INFO {section} {name}: ours {ours:?}, Redis {redis:?}");
            };
            let is_same = same.contains(&(section, names));
            assert!(!is_same || ours == redis, "{name}: ours {ours}, Redis {redis}");
        }
    }
}
