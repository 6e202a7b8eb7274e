//! The checks and jobs for fred.

mod newer;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fred::types::geo::{GeoPosition, GeoUnit, GeoValue};
use fred::types::lists::LMoveDirection;
use fred::types::scripts::Script;
use fred::types::streams::XReadResponse;
use fred::types::{CustomCommand, Expiration, Message, Value};
use futures::{Stream, TryStreamExt};
use tokio::sync::broadcast::Receiver as BroadcastReceiver;
use tokio::time::{sleep, timeout};

use crate::{ADD, Arguments, Outcome, PAUSE, WRITES_MAX, expect, report};
// docs: fred
use std::time::Duration;

use fred::prelude::*;
use fred::types::config::ClusterDiscoveryPolicy;

/// `is_sent_once` prevents resending.
async fn connect_to_cluster(host: &str, port: u16, is_sent_once: bool) -> FredResult<Client> {
    let mut config = Config::from_url_clustered(&format!("redis://{host}:{port}"))?;
    if let ServerConfig::Clustered { policy, .. } = &mut config.server {
        // Without this, it asks only this node for the slots.
        *policy = ClusterDiscoveryPolicy::UseCache;
    }
    connect_by(config, is_sent_once).await
}

async fn connect_to_one(host: &str, port: u16, is_sent_once: bool) -> FredResult<Client> {
    connect_by(Config::from_url(&format!("redis://{host}:{port}"))?, is_sent_once).await
}

async fn connect_by(config: Config, is_sent_once: bool) -> FredResult<Client> {
    let mut builder = Builder::from_config(config);
    // Without a policy, it does not reconnect.
    builder.set_policy(ReconnectPolicy::new_exponential(0, 100, 2_000, 2));
    if is_sent_once {
        builder.with_connection_config(|config| config.max_command_attempts = 1);
        // By default it waits until the connection closes. This timeout is too short for blocking commands.
        builder.with_performance_config(|config| {
            config.default_command_timeout = Duration::from_secs(5);
        });
    }
    let client = builder.build()?;
    client.init().await?;
    Ok(client)
}
// end

const HOST: &str = "127.0.0.1";
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
const PUBLISH_ATTEMPTS_MAX: usize = 100;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &Arguments) {
    let db = connect(arguments).await.expect("fred connects");
    if arguments.job == "check" {
        report("connect", connecting(&db).await);
        if arguments.is_cluster {
            report("discovery", discovery(&db));
        }
        report("strings", strings(arguments, &db).await);
        report("lists", lists(arguments, &db).await);
        report("sets", sets(arguments, &db).await);
        report("hashes", hashes(arguments, &db).await);
        report("sorted sets", sorted_sets(arguments, &db).await);
        report("streams", streams(arguments, &db).await);
        report("others", others(arguments, &db).await);
        report("scan", scan(arguments, &db).await);
        report("pipeline", pipeline(arguments, &db).await);
        report("transaction", transaction(arguments, &db).await);
        report("script", script(arguments, &db).await);
        report("pubsub", pubsub(arguments, &db).await);
        report("blocking", blocking(arguments, &db).await);
    } else if arguments.job == "newer" {
        newer::run(arguments, &db).await.expect("the keys can be prepared");
    } else if arguments.job == "write" {
        write_on(arguments, &db).await;
    } else {
        for ending in arguments.endings() {
            let before = format!("{}:before", arguments.prefix);
            db.set::<(), _, _>(before, "x", None, None, false).await.expect("a good connection");
            let incremented = db.incr::<i64, _>(format!("{}:{ending}", arguments.prefix)).await;
            report(ending, incremented.map(drop).map_err(Into::into));
        }
    }
}

async fn write_on(arguments: &Arguments, db: &Client) {
    for number in 0..WRITES_MAX {
        let key = format!("{}:{number}", arguments.prefix);
        let set = db.set::<(), _, _>(key, number as i64, None, None, false).await;
        report(number, set.map_err(Into::into));
        sleep(PAUSE).await;
    }
}

async fn connect(arguments: &Arguments) -> FredResult<Client> {
    if arguments.is_cluster {
        connect_to_cluster(HOST, arguments.port, arguments.is_sent_once()).await
    } else {
        connect_to_one(HOST, arguments.port, arguments.is_sent_once()).await
    }
}

async fn connecting(db: &Client) -> Outcome {
    expect(db.ping::<String>(None).await?, "PONG".into())
}

fn discovery(db: &Client) -> Outcome {
    // fred knows only the leaders, unless it is configured to read from replicas.
    let routing = db.cached_cluster_state().ok_or("no cluster known")?;
    expect(routing.unique_primary_nodes().len(), 3)
}

async fn strings(arguments: &Arguments, db: &Client) -> Outcome {
    let [a, b, none] = ["a", "b", "none"].map(|name| arguments.key("s", name));
    let set: String = db.set(&a, 1, Some(Expiration::EX(100)), None, false).await?;
    expect(set, "OK".into())?;
    expect(db.incr_by(&a, 41).await?, 42)?;
    expect(db.append(&a, "!").await?, 3)?;
    db.mset((b.as_str(), "x")).await?;
    let all: Vec<Option<String>> = db.mget(vec![&a, &b, &none]).await?;
    expect(all, vec![Some("42!".into()), Some("x".into()), None])?;
    expect(db.del(vec![&a, &b]).await?, 2)
}

async fn lists(arguments: &Arguments, db: &Client) -> Outcome {
    let [a, b] = ["a", "b"].map(|name| arguments.key("l", name));
    expect(db.rpush(&a, vec![1, 2, 3]).await?, 3)?;
    let moved: String = db.lmove(&a, &b, LMoveDirection::Left, LMoveDirection::Right).await?;
    expect(moved, "1".into())?;
    expect(db.lrange(&a, 0, -1).await?, vec![2, 3])?;
    expect(db.lpop(&a, Some(5)).await?, vec![2, 3])
}

async fn sets(arguments: &Arguments, db: &Client) -> Outcome {
    let [a, b] = ["a", "b"].map(|name| arguments.key("u", name));
    expect(db.sadd(&a, vec![1, 2]).await?, 2)?;
    expect(db.sadd(&b, vec![2, 3]).await?, 2)?;
    expect(db.sinter(vec![&a, &b]).await?, vec![2])?;
    expect(db.smismember(&a, vec![1, 3]).await?, vec![true, false])
}

async fn hashes(arguments: &Arguments, db: &Client) -> Outcome {
    let key = arguments.key("h", "");
    expect(db.hset(&key, vec![("f", 1), ("g", 2)]).await?, 2)?;
    expect(db.hincrbyfloat(&key, "f", 0.5).await?, 1.5)?;
    let all: BTreeMap<String, f64> = db.hgetall(&key).await?;
    expect(all, BTreeMap::from([("f".into(), 1.5), ("g".into(), 2.0)]))
}

async fn sorted_sets(arguments: &Arguments, db: &Client) -> Outcome {
    let key = arguments.key("z", "");
    let members = vec![(1.0, "a"), (2.5, "b"), (3.0, "c")];
    expect(db.zadd(&key, None, None, false, false, members).await?, 3)?;
    let ranked: Vec<(String, f64)> = db.zrange(&key, 1, 2, None, false, None, true).await?;
    expect(ranked, vec![("b".into(), 2.5), ("c".into(), 3.0)])?;
    let above: Vec<String> = db.zrangebyscore(&key, "(1", "+inf", false, None).await?;
    expect(above, vec!["b".into(), "c".into()])
}

async fn streams(arguments: &Arguments, db: &Client) -> Outcome {
    let key = arguments.key("x", "");
    db.xgroup_create::<(), _, _, _>(&key, "g", "0", true).await?;
    let id: String = db.xadd(&key, false, None, "*", ("f", "v")).await?;
    let read: XReadResponse<String, String, String, String> =
        db.xreadgroup_map("g", "me", Some(10), None, false, &key, ">").await?;
    let fields = HashMap::from([("f".to_owned(), "v".to_owned())]);
    expect(read, HashMap::from([(key.clone(), vec![(id.clone(), fields)])]))?;
    expect(db.xack(&key, "g", id).await?, 1)
}

async fn others(arguments: &Arguments, db: &Client) -> Outcome {
    let [bits, counted, places] = ["b", "p", "g"].map(|tag| arguments.key(tag, ""));
    // fred has no methods for bitmaps.
    let bit = CustomCommand::new("SETBIT", bits.as_str(), false);
    expect(db.custom(bit, vec![bits.as_str(), "7", "1"]).await?, 0)?;
    expect(db.pfadd(&counted, vec!["a", "b", "c"]).await?, 1)?;
    expect(db.pfcount(&counted).await?, 3)?;
    let place = |longitude, latitude, member: &str| GeoValue {
        coordinates: GeoPosition { longitude, latitude },
        member: member.into(),
    };
    let cities =
        vec![place(13.361389, 38.115556, "Palermo"), place(15.087269, 37.502669, "Catania")];
    expect(db.geoadd(&places, None, false, cities).await?, 2)?;
    let distance = db.geodist(&places, "Palermo", "Catania", Some(GeoUnit::Kilometers)).await?;
    expect(distance, 166.2742)
}

async fn scan(arguments: &Arguments, db: &Client) -> Outcome {
    let wanted: BTreeSet<String> =
        arguments.numbered("scan").into_iter().map(|(name, _)| name).collect();
    for name in &wanted {
        db.set::<(), _, _>(name, "x", None, None, false).await?;
    }
    let pattern = format!("{{{}:*scan", arguments.prefix);
    let found = if arguments.is_cluster {
        names(db.scan_cluster_buffered(pattern, Some(100), None)).await?
    } else {
        names(db.scan_buffered(pattern, Some(100), None)).await?
    };
    expect(found.len(), wanted.len())
}

async fn names(found: impl Stream<Item = FredResult<Key>>) -> FredResult<BTreeSet<String>> {
    found.map_ok(|name| name.as_str_lossy().into_owned()).try_collect().await
}

async fn pipeline(arguments: &Arguments, db: &Client) -> Outcome {
    let commands = db.pipeline();
    let wanted = arguments.numbered("pipe");
    for (key, value) in &wanted {
        commands.set::<(), _, _>(key, value, None, None, false).await?;
        commands.get::<(), _>(key).await?;
    }
    let replies: Vec<String> = commands.all().await?;
    let wanted = wanted.into_iter().flat_map(|(_, value)| ["OK".into(), value]).collect();
    expect(replies, wanted)
}

async fn transaction(arguments: &Arguments, db: &Client) -> Outcome {
    let a = arguments.key("t", "a");
    let commands = db.multi();
    commands.set::<(), _, _>(&a, 1, None, None, false).await?;
    commands.incr::<(), _>(&a).await?;
    expect(commands.exec(true).await?, ("OK".to_owned(), 2))?;
    if arguments.is_cluster {
        return Ok(()); // In a cluster, fred does not say which connection WATCH uses.
    }
    db.watch(&a).await?;
    let other = connect(arguments).await?;
    other.set::<(), _, _>(&a, "somebody else's", None, None, false).await?;
    let commands = db.multi();
    commands.set::<(), _, _>(&a, "mine", None, None, false).await?;
    expect(commands.exec::<Value>(true).await?, Value::Null)?;
    expect(db.get(&a).await?, "somebody else's".to_owned())
}

async fn script(arguments: &Arguments, db: &Client) -> Outcome {
    let (add, key) = (Script::from_lua(ADD), arguments.key("e", ""));
    let sum: String = add.evalsha_with_reload(db, &key, 2).await?;
    expect(sum, "2!".into())?;
    let sum: String = add.evalsha(db, &key, 3).await?;
    expect(sum, "5!".into())
}

async fn pubsub(arguments: &Arguments, db: &Client) -> Outcome {
    let (channel, shard) = (arguments.key("channel", ""), arguments.key("shard", ""));
    let (pattern, other) = (format!("{}*", arguments.prefix), format!("{}.x", arguments.prefix));
    let subscriber = connect(arguments).await?;
    let mut messages = subscriber.message_rx();
    subscriber.subscribe(&channel).await?;
    publish_until_received(&mut messages, &channel, || db.publish(&channel, &channel)).await?;
    subscriber.psubscribe(pattern).await?;
    publish_until_received(&mut messages, &other, || db.publish(&other, &other)).await?;
    if arguments.is_cluster {
        subscriber.ssubscribe(&shard).await?;
        publish_until_received(&mut messages, &shard, || db.spublish(&shard, &shard)).await?;
    }
    Ok(())
}

/// Publishes until the message arrives, because fred's `subscribe` returns before the server has replied.
async fn publish_until_received<P: Future<Output = FredResult<i64>>>(
    messages: &mut BroadcastReceiver<Message>,
    channel: &str,
    publish: impl Fn() -> P,
) -> Outcome {
    for _ in 0..PUBLISH_ATTEMPTS_MAX {
        publish().await?;
        while let Ok(message) = timeout(PUBLISH_INTERVAL, messages.recv()).await {
            let message = message?;
            if message.channel == channel {
                return expect(message.value, channel.into());
            }
        }
    }
    Err("no message".into())
}

async fn blocking(arguments: &Arguments, db: &Client) -> Outcome {
    let [a, b] = ["", "2"].map(|name| arguments.key("q", name));
    let nothing = db.blpop::<Value, _>(&a, 0.1).await;
    expect(nothing.map_err(|error| error.kind().clone()), Err(ErrorKind::Timeout))?;
    let other = connect(arguments).await?;
    let push = async {
        sleep(Duration::from_millis(100)).await;
        other.rpush::<i64, _, _>(&a, "job").await
    };
    let (popped, pushed) =
        futures::join!(db.blpop::<(String, String), _>(vec![&b, &a], 10.0), push);
    expect((popped?, pushed?), ((a.clone(), "job".into()), 1))
}
