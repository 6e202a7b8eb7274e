//! redis-rs: its synchronous connections, and for some jobs its asynchronous ones.

mod newer;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use redis::geo::Unit;
use redis::streams::{StreamReadOptions, StreamReadReply};
use redis::{
    AsyncCommands, ConnectionLike, Direction, Script, SetExpiry, SetOptions, TypedCommands, Value,
};

use crate::{ADD, Arguments, Outcome, PAUSE, WRITES_MAX, expect, report};
// docs: redis-rs
use std::time::Duration;

use redis::cluster::{ClusterClient, ClusterClientBuilder, ClusterConnection};
use redis::cluster_async::ClusterConnection as AsyncClusterConnection;
use redis::{Client, Connection, RedisResult};

fn connect_to_cluster(host: &str, port: u16) -> RedisResult<ClusterConnection> {
    ClusterClient::new([format!("redis://{host}:{port}")])?.get_connection()
}

/// This connection recovers from the loss of a leader. The synchronous one must be opened again.
async fn connect_asynchronously(host: &str, port: u16) -> RedisResult<AsyncClusterConnection> {
    ClusterClient::new([format!("redis://{host}:{port}")])?.get_async_connection().await
}

/// A connection that resends nothing, not even commands that are answered with MOVED.
async fn connect_sent_once(host: &str, port: u16) -> RedisResult<AsyncClusterConnection> {
    let client = ClusterClientBuilder::new([format!("redis://{host}:{port}")])
        .retries(0)
        // By default it waits until the connection closes. This timeout is too short for blocking commands.
        .response_timeout(Duration::from_secs(5))
        .build()?;
    client.get_async_connection().await
}

/// This connection resends nothing. Without `set_read_timeout` it waits for a reply until it is closed.
fn connect_to_one(host: &str, port: u16) -> RedisResult<Connection> {
    Client::open(format!("redis://{host}:{port}"))?.get_connection()
}
// end

const HOST: &str = "127.0.0.1";

/// Implemented by both kinds of connections, so that they run the same checks.
trait Connect: ConnectionLike + Sized {
    fn connect(port: u16) -> RedisResult<Self>;
}

impl Connect for ClusterConnection {
    fn connect(port: u16) -> RedisResult<Self> {
        connect_to_cluster(HOST, port)
    }
}

impl Connect for Connection {
    fn connect(port: u16) -> RedisResult<Self> {
        connect_to_one(HOST, port)
    }
}

pub(crate) fn run(arguments: &Arguments) {
    match (arguments.job.as_str(), arguments.is_cluster) {
        ("check" | "newer", true) => run_with::<ClusterConnection>(arguments),
        ("check" | "newer", false) => run_with::<Connection>(arguments),
        ("write", _) => write_on(arguments),
        (_, true) => increment_at_endings(arguments),
        (_, false) => increment_over_one(arguments),
    }
}

fn run_with<C: Connect>(arguments: &Arguments) {
    let db = &mut C::connect(arguments.port).expect("redis-rs connects");
    if arguments.job == "newer" {
        return newer::run(arguments, db).expect("the keys can be prepared");
    }
    report("connect", connect(db));
    if arguments.is_cluster {
        report("discovery", discovery(db));
    }
    report("strings", strings(arguments, db));
    report("lists", lists(arguments, db));
    report("sets", sets(arguments, db));
    report("hashes", hashes(arguments, db));
    report("sorted sets", sorted_sets(arguments, db));
    report("streams", streams(arguments, db));
    report("others", others(arguments, db));
    report("scan", scan(arguments, db));
    report("pipeline", pipeline(arguments, db));
    report("transaction", transaction(arguments, db));
    report("script", script(arguments, db));
    report("pubsub", pubsub(arguments, db));
    report("blocking", blocking(arguments, db));
}

/// Sends INCRs that get no reply, each over a connection that has just worked.
#[tokio::main(flavor = "current_thread")]
async fn increment_at_endings(arguments: &Arguments) {
    for ending in arguments.endings() {
        let connection = match arguments.is_sent_once() {
            true => connect_sent_once(HOST, arguments.port).await,
            false => connect_asynchronously(HOST, arguments.port).await,
        };
        let mut db = connection.expect("redis-rs connects");
        let before = format!("{}:before", arguments.prefix);
        AsyncCommands::set::<_, _, ()>(&mut db, before, "x").await.expect("a good connection");
        let key = format!("{}:{ending}", arguments.prefix);
        let incremented = AsyncCommands::incr::<_, _, i64>(&mut db, key, 1).await;
        report(ending, incremented.map(drop).map_err(Into::into));
    }
}

fn increment_over_one(arguments: &Arguments) {
    for ending in arguments.endings() {
        let mut db = connect_to_one(HOST, arguments.port).expect("redis-rs connects");
        db.set_read_timeout(Some(Duration::from_secs(5))).expect("a valid time");
        let incremented = db.incr(format!("{}:{ending}", arguments.prefix), 1);
        report(ending, incremented.map(drop).map_err(Into::into));
    }
}

#[tokio::main(flavor = "current_thread")]
async fn write_on(arguments: &Arguments) {
    let mut db = connect_asynchronously(HOST, arguments.port).await.expect("redis-rs connects");
    for number in 0..WRITES_MAX {
        let key = format!("{}:{number}", arguments.prefix);
        let set = AsyncCommands::set::<_, _, ()>(&mut db, key, number).await;
        report(number, set.map_err(Into::into));
        tokio::time::sleep(PAUSE).await;
    }
}

fn connect(db: &mut impl Connect) -> Outcome {
    expect(db.ping()?, "PONG".into())
}

fn discovery(db: &mut impl Connect) -> Outcome {
    // redis-rs does not show which nodes it has found, but it sends DBSIZE to all leaders.
    redis::cmd("DBSIZE").query::<usize>(db)?;
    Ok(())
}

fn strings(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let [a, b, none] = ["a", "b", "none"].map(|name| arguments.key("s", name));
    let for_a_while = SetOptions::default().with_expiration(SetExpiry::EX(100));
    expect(db.set_options(&a, 1, for_a_while)?, Some("OK".to_owned()))?;
    expect(db.incr(&a, 41)?, 42)?;
    expect(db.append(&a, "!")?, 3)?;
    db.mset(&[(&b, "x")])?;
    let wanted = [Some("42!".to_owned()), Some("x".into()), None];
    expect(db.mget(&[&a, &b, &none])?, wanted.to_vec())?;
    expect(db.del(&[&a, &b])?, 2)
}

fn lists(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let [a, b] = ["a", "b"].map(|name| arguments.key("l", name));
    expect(db.rpush(&a, &[1, 2, 3])?, 3)?;
    expect(db.lmove(&a, &b, Direction::Left, Direction::Right)?, "1".to_owned())?;
    expect(db.lrange(&a, 0, -1)?, vec!["2".to_owned(), "3".into()])?;
    expect(db.lpop(&a, NonZeroUsize::new(5))?, vec![2, 3])
}

fn sets(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let [a, b] = ["a", "b"].map(|name| arguments.key("u", name));
    expect(db.sadd(&a, &[1, 2])?, 2)?;
    expect(db.sadd(&b, &[2, 3])?, 2)?;
    expect(db.sinter(&[&a, &b])?.into_iter().collect::<Vec<_>>(), vec!["2".to_owned()])?;
    expect(db.smismember(&a, &[1, 3])?, vec![true, false])
}

fn hashes(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let key = arguments.key("h", "");
    db.hset_multiple(&key, &[("f", 1), ("g", 2)])?;
    expect(db.hincr(&key, "f", 0.5)?, 1.5)?;
    let all: BTreeMap<String, String> = db.hgetall(&key)?.into_iter().collect();
    expect(all, BTreeMap::from([("f".into(), "1.5".into()), ("g".into(), "2".into())]))
}

fn sorted_sets(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let key = arguments.key("z", "");
    expect(db.zadd_multiple(&key, &[(1.0, "a"), (2.5, "b"), (3.0, "c")])?, 3)?;
    expect(db.zrange_withscores(&key, 1, 2)?, vec![("b".to_owned(), 2.5), ("c".into(), 3.0)])?;
    expect(db.zrangebyscore(&key, "(1", "+inf")?, vec!["b".to_owned(), "c".into()])
}

fn streams(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let key = arguments.key("x", "");
    db.xgroup_create_mkstream(&key, "g", "0")?;
    let id = db.xadd(&key, "*", &[("f", "v")])?.ok_or("no id")?;
    let options = StreamReadOptions::default().group("g", "me").count(10);
    let read: StreamReadReply =
        db.xread_options(&[&key], &[">"], &options)?.ok_or("nothing to read")?;
    let entry = &read.keys[0].ids[0];
    expect((&read.keys[0].key, &entry.id, entry.get("f")), (&key, &id, Some("v".to_owned())))?;
    expect(db.xack(&key, "g", &[id])?, 1)
}

fn others(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let [bits, counted, places] = ["b", "p", "g"].map(|tag| arguments.key(tag, ""));
    expect(db.setbit(&bits, 7, true)?, false)?;
    expect(db.bitcount(&bits)?, 1)?;
    expect(db.pfadd(&counted, &["a", "b", "c"])?, true)?;
    expect(db.pfcount(&counted)?, 3)?;
    let cities = [(13.361389, 38.115556, "Palermo"), (15.087269, 37.502669, "Catania")];
    expect(db.geo_add(&places, &cities)?, 2)?;
    expect(db.geo_dist(&places, "Palermo", "Catania", Unit::Kilometers)?, Some(166.2742))
}

fn scan(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let wanted: BTreeSet<String> =
        arguments.numbered("scan").into_iter().map(|(name, _)| name).collect();
    for name in &wanted {
        db.set(name, "x")?;
    }
    if arguments.is_cluster {
        // Only the asynchronous connection can scan a cluster. KEYS is sent to every leader.
        let found: BTreeSet<String> =
            db.keys(format!("{{{}:*scan", arguments.prefix))?.into_iter().collect();
        return expect(found.len(), wanted.len());
    }
    let mut found = BTreeSet::new();
    for name in db.scan_match::<_, String>(format!("{{{}:*scan", arguments.prefix))? {
        found.insert(name?);
    }
    expect(found.len(), wanted.len())
}

fn pipeline(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let wanted = arguments.numbered("pipe");
    let values: Vec<String> = wanted.iter().map(|(_, value)| value.clone()).collect();
    if arguments.is_cluster {
        let mut commands = redis::cluster::cluster_pipe();
        for (key, value) in &wanted {
            commands.set(key, value).ignore().get(key);
        }
        let mut cluster = connect_to_cluster(HOST, arguments.port)?;
        return expect(commands.query(&mut cluster)?, values);
    }
    let mut commands = redis::pipe();
    for (key, value) in &wanted {
        commands.set(key, value).ignore().get(key);
    }
    expect(commands.query(db)?, values)
}

fn transaction<C: Connect>(arguments: &Arguments, db: &mut C) -> Outcome {
    let a = arguments.key("t", "a");
    let mut commands = redis::pipe();
    commands.atomic().set(&a, 1).incr(&a, 1);
    if arguments.is_cluster {
        // The cluster connection can send a transaction, but `query` refuses to.
        let answers = db.req_packed_commands(&commands.get_packed_pipeline(), 3, 1)?;
        return expect(answers, vec![Value::Array(vec![Value::Okay, Value::Int(2)])]);
    }
    expect(commands.query(db)?, ("OK".to_owned(), 2))?;
    let mut other = C::connect(arguments.port)?;
    redis::cmd("WATCH").arg(&a).exec(db)?;
    other.set(&a, "somebody else's")?;
    expect(commands.query::<Option<(String, i64)>>(db)?, None)?;
    expect(db.get(&a)?, Some("somebody else's".to_owned()))
}

fn script(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let (add, key) = (Script::new(ADD), arguments.key("e", ""));
    // EVALSHA, and after NOSCRIPT also SCRIPT LOAD and EVALSHA.
    expect(add.key(&key).arg(2).invoke(db)?, "2!".to_owned())?;
    expect(add.key(&key).arg(3).invoke(db)?, "5!".to_owned())
}

fn pubsub(arguments: &Arguments, db: &mut impl Connect) -> Outcome {
    let (channel, prefix) = (arguments.key("channel", ""), &arguments.prefix);
    // A synchronous subscriber is connected to a single node, which can be any of them.
    let mut subscriber = connect_to_one(HOST, arguments.port)?;
    let mut subscriber = subscriber.as_pubsub();
    subscriber.set_read_timeout(Some(Duration::from_secs(10)))?;
    subscriber.subscribe(&channel)?;
    subscriber.psubscribe(format!("{prefix}*"))?;
    db.publish(&channel, "one")?;
    let message = subscriber.get_message()?;
    expect((message.get_channel_name(), message.get_payload()?), (&channel, "one".to_owned()))?;
    db.publish(format!("{prefix}.x"), "two")?;
    let message = subscriber.get_message()?;
    expect(
        (message.get_pattern()?, message.get_payload()?),
        (format!("{prefix}*"), "two".to_owned()),
    )
}

fn blocking<C: Connect>(arguments: &Arguments, db: &mut C) -> Outcome {
    let [a, b] = ["", "2"].map(|name| arguments.key("q", name));
    expect(db.blpop(&a, 0.1)?, None)?;
    std::thread::scope(|scope| {
        let pushing = scope.spawn(|| {
            let mut other = C::connect(arguments.port)?;
            std::thread::sleep(Duration::from_millis(100));
            other.rpush(&a, "job")
        });
        expect(db.blpop(&[&b, &a], 10.0)?, Some([a.clone(), "job".into()]))?;
        expect(pushing.join().expect("no panic")?, 1)
    })
}
