//! Tests of the settings.

use keyspace::{Eviction, Order};

use super::*;

fn get(settings: &Settings, name: &str) -> String {
    settings.get(name.as_bytes())[0].1.clone()
}

#[test]
fn defaults_come_from_the_table() {
    let settings = Settings::default();
    assert_eq!(settings.maxclients(), 10_000);
    assert_eq!(settings.bulk_bytes_max(), 512 << 20);
    assert_eq!(settings.fsync(), Fsync::Always);
    assert_eq!(settings.read_consistency(), ReadConsistency::Lease);
    assert_eq!(settings.redirect(), Redirect::Moved);
    assert_eq!(settings.eviction(), None);
    let normal = settings.output_limit(OutputClass::Normal);
    assert_eq!(normal, OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 });
    assert!(settings.password().is_empty() && !settings.cluster_enabled());
}

#[test]
fn names_are_unique_and_lower_case() {
    for row in ROWS {
        assert_eq!(find(row.name).unwrap().id, row.id);
        assert_eq!(row.name, row.name.to_ascii_lowercase());
        assert!(row.about.ends_with('.'), "{} needs a sentence", row.name);
    }
}

#[test]
fn every_word_of_a_choice_maps_to_its_variant() {
    let settings = Settings::default();
    settings.set("maxmemory-policy", "volatile-ttl").unwrap();
    let soonest = Eviction { volatile_only: true, order: Order::ShortestLived };
    assert_eq!(settings.eviction(), Some(soonest));
    for word in table::FSYNC {
        settings.configure("fsync", word).unwrap();
        assert_eq!(format!("{:?}", settings.fsync()).to_ascii_lowercase(), **word);
    }
    settings.set("read-consistency", "read-index").unwrap();
    assert_eq!(settings.read_consistency(), ReadConsistency::ReadIndex);
    settings.set("redirect", "forward").unwrap();
    assert_eq!(settings.redirect(), Redirect::Forward);
}

#[test]
fn config_get_takes_globs_in_any_case() {
    let settings = Settings::default();
    let names = |pattern: &str| -> Vec<&str> {
        settings.get(pattern.as_bytes()).iter().map(|(name, _)| *name).collect()
    };
    let real = ["maxclients", "maxmemory", "maxmemory-policy"];
    assert_eq!(names("MAX*")[..3], real);
    assert!(names("MAX*")[3..].contains(&"maxmemory-samples"));
    assert_eq!(names("sav?"), ["save"]);
    assert_eq!(names("append*ly"), ["appendonly"]);
    let texts = text_row::all().flat_map(TextRow::names).count();
    assert_eq!(names("*").len(), ROWS.len() + texts);
    assert_eq!(names("nosuch"), [""; 0]);
    assert_eq!(get(&settings, "appendonly"), "yes");
    assert_eq!(get(&settings, "appendfsync"), "always");
    assert_eq!(
        get(&settings, "client-output-buffer-limit"),
        "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"
    );
}

/// The texts were read from Redis 7.0.15.
#[test]
fn config_set_fails_with_redis_errors() {
    let failed = |name: &str, reason: &str| {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
    };
    let settings = Settings::default();
    let cases = [
        ("maxclients", "abc", "argument couldn't be parsed into an integer"),
        ("maxclients", "0", "argument must be between 1 and 4294967295 inclusive"),
        ("timeout", "-1", "argument must be between 0 and 2147483647 inclusive"),
        ("maxmemory", "1x", "argument must be a memory value"),
        ("cluster-require-full-coverage", "maybe", "argument must be 'yes' or 'no'"),
        ("databases", "3", "can't set immutable config"),
        ("appendonly", "never", "argument must be 'yes' or 'no'"),
        ("save", "900", "Invalid save parameters"),
        (
            "client-output-buffer-limit",
            "normal 1",
            "Wrong number of arguments in buffer limit configuration.",
        ),
        (
            "client-output-buffer-limit",
            "foo 1 2 3",
            "Invalid client class specified in buffer limit configuration.",
        ),
        (
            "client-output-buffer-limit",
            "normal a 2 3",
            "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
        ),
        (
            "client-query-buffer-limit",
            "1",
            "argument must be between 1048576 and 9223372036854775807 inclusive",
        ),
        (
            "maxmemory-policy",
            "foo",
            "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction",
        ),
    ];
    for (name, value, reason) in cases {
        assert_eq!(
            settings.set(name, value).unwrap_err().to_string(),
            failed(name, reason),
            "{name} {value}"
        );
    }
    assert_eq!(
        settings.set("no\r\nsuch", "1").unwrap_err().to_string(),
        "ERR Unknown option or number of arguments for CONFIG SET - 'no  such'"
    );
    assert_eq!(
        settings.set_all(&[("timeout", "1"), ("TIMEOUT", "2")]).unwrap_err().to_string(),
        failed("timeout", "duplicate parameter")
    );
}

#[test]
fn the_zone_is_one_line() {
    let settings = Settings::default();
    let mut zone = settings.availability_zone();
    assert_eq!(*zone.borrow_and_update(), "");
    settings.set("availability-zone", "eu 1a").unwrap();
    assert!(zone.has_changed().unwrap(), "the other nodes are told");
    assert_eq!(get(&settings, "availability-zone"), "eu 1a");
    for wrong in ["a\r\nrole:master", &"x".repeat(257)] {
        assert!(settings.set("availability-zone", wrong).is_err(), "{wrong}");
    }
}

#[test]
fn config_set_is_all_or_nothing() {
    let settings = Settings::default();
    assert!(settings.set_all(&[("timeout", "7"), ("maxclients", "x")]).is_err());
    assert_eq!(settings.timeout_seconds(), 0);
    settings.set_all(&[("timeout", "7"), ("MaxMemory", "10K")]).unwrap();
    assert_eq!((settings.timeout_seconds(), settings.maxmemory_bytes()), (7, 10_000));
    settings.set("client-output-buffer-limit", "replica 1 2 3 normal 1mb 0 0").unwrap();
    assert_eq!(settings.output_limit(OutputClass::Normal).hard_bytes, 1 << 20);
    assert_eq!(settings.output_limit(OutputClass::Replica).soft_seconds, 3);
    assert_eq!(settings.output_limit(OutputClass::Pubsub).hard_bytes, 32 << 20);
}

#[test]
fn settings_fixed_at_runtime_can_be_configured_at_start() {
    let settings = Settings::default();
    settings.configure("databases", "4").unwrap();
    assert_eq!(settings.databases(), 4);
    settings.configure("appendfsync", "no").unwrap();
    assert_eq!(settings.fsync(), Fsync::No);
    assert_eq!(
        settings.configure("cluster-enabled", "yes").unwrap_err().to_string(),
        "setting 'cluster-enabled' is read-only: remove it"
    );
    assert_eq!(
        settings.configure("nosuch", "1").unwrap_err().to_string(),
        "there is no setting 'nosuch'"
    );
}

#[test]
fn setup_scripts_for_redis_can_set_how_it_persists() {
    let settings = Settings::default();
    for (name, value) in [
        ("appendonly", "no"),
        ("save", "900 1 300 10"),
        ("save", ""),
        ("appendfsync", "everysec"),
        ("cluster-node-timeout", "5000"),
        ("tls-cluster", "yes"),
    ] {
        assert_eq!(settings.set(name, value), Ok(()), "{name} {value}");
    }
    assert_eq!(settings.fsync(), Fsync::Always, "the node does more than was asked for");
    assert_eq!(get(&settings, "appendfsync"), "always");
    settings.configure("fsync", "everysec").unwrap();
    let refused = settings.set("appendfsync", "always").unwrap_err().to_string();
    assert!(refused.ends_with("can't set immutable config"), "it would do less: {refused}");
    settings.set("appendfsync", "no").unwrap();
    assert!(settings.set("tls-cluster", "no").is_err());
    assert!(settings.set("fsync", "no").is_err(), "our own name has no scripts");
}

#[test]
fn settings_without_effect_are_checked_and_stored() {
    let settings = Settings::default();
    assert_eq!(get(&settings, "slave-priority"), "100");
    settings.set_all(&[("replica-priority", "7"), ("timeout", "3")]).unwrap();
    assert_eq!(get(&settings, "slave-priority"), "7");
    settings.set("repl-backlog-size", "2mb").unwrap();
    assert_eq!(get(&settings, "repl-backlog-size"), "2097152");
    let wrong = "ERR CONFIG SET failed (possibly related to argument 'hz') - argument couldn't \
                     be parsed into an integer";
    assert_eq!(settings.set("hz", "often").unwrap_err().to_string(), wrong);
    let fixed = settings.set("daemonize", "yes").unwrap_err().to_string();
    assert!(fixed.ends_with("can't set immutable config"), "{fixed}");
    settings.configure("daemonize", "yes").unwrap();
    assert_eq!(get(&settings, "daemonize"), "yes");
    assert!(settings.configure("daemonize", "perhaps").is_err());
    settings.set("slowlog-log-slower-than", "-1").unwrap();
    assert_eq!(
        (settings.slowlog_threshold(), get(&settings, "slowlog-log-slower-than").as_str()),
        (None, "-1")
    );
    assert!(settings.set("slowlog-log-slower-than", "-2").is_err());
    assert!(settings.set("latency-tracking-info-percentiles", "50 101").is_err());
    assert!(settings.set("latency-tracking-info-percentiles", &"1 ".repeat(2049)).is_err());
}

#[test]
fn a_password_is_never_printed() {
    let settings = Settings::default();
    settings.set("requirepass", "hunter2").unwrap();
    assert_eq!(settings.password(), "hunter2");
    assert!(!format!("{settings:?}").contains("hunter2"));
}
