//! Client-side caching: the same frames as from Redis, and no cache that stays stale.

mod cache;
mod cluster;

use compat_tests::client::Client;
use compat_tests::redis::Redis;
use compat_tests::resp;
use compat_tests::standalone::Standalone;

/// Lines of `connection frames command`: the connection sends the command, if there is one, and reads
/// that many frames. `$x` is the id of connection x.
///
/// a and c use RESP3, the others RESP2. b writes; d receives the invalidations for e.
const SCRIPT: &str = "\
    a 1 CLIENT TRACKINGINFO
    a 1 CLIENT GETREDIR
    a 1 CLIENT CACHING YES
    a 1 CLIENT TRACKING on
    a 1 CLIENT TRACKINGINFO
    a 1 CLIENT GETREDIR
    a 1 CLIENT CACHING yes
    b 1 SET k 1
    a 1 GET k
    b 1 SET k 2
    a 1
    b 1 SET k 3
    a 1 PING
    a 1 MGET k x y
    b 1 SET x 1
    a 1
    b 1 MSET x 2 y 2 k 2
    a 2
    b 1 SET late 1 PX 1
    a 1 GET missing
    a 2 SET missing 1
    a 1 GET missing
    a 2 DEL missing
    b 1 HSET h f v
    a 1 HGETALL h
    b 1 HSET h f v
    a 1
    a 1 HGETALL h
    b 1 HDEL h nofield
    b 1 EXPIRE h 100
    a 1
    a 1 HGETALL h
    b 1 RENAME h h2
    a 1
    a 1 EXISTS h2
    a 1 TYPE h2
    b 1 DEL h2
    a 1
    a 1 MULTI
    a 1 GET k
    a 1 SET k 5
    a 1 INCR other
    a 2 EXEC
    a 1 GET k
    b 1 MULTI
    b 1 INCR k
    b 1 INCR k
    b 1 EXEC
    a 1
    a 1 GET k
    b 1 FLUSHALL
    a 1
    a 1 GET k
    a 2 FLUSHDB
    b 1 SET k 1
    a 1 GET k
    b 1 EVAL return(redis.call('set',KEYS[1],'2')) 1 k
    a 1
    a 1 EVAL return(redis.call('get',KEYS[1])) 1 k
    b 1 SET k 4
    a 1
    a 1 CLIENT TRACKING on BCAST
    a 1 CLIENT TRACKING on OPTIN
    a 1 CLIENT TRACKING on OPTOUT
    a 1 CLIENT TRACKING off
    a 1 CLIENT TRACKING on OPTIN
    a 1 CLIENT TRACKINGINFO
    a 1 CLIENT CACHING NO
    a 1 CLIENT CACHING maybe
    a 1 GET k
    b 1 SET k 5
    a 1 CLIENT CACHING YES
    a 1 CLIENT TRACKINGINFO
    a 1 GET k
    a 1 CLIENT TRACKINGINFO
    a 1 GET y
    b 1 SET y 6
    b 1 SET k 6
    a 1
    a 1 CLIENT CACHING YES
    a 1 MULTI
    a 1 GET k
    a 1 GET y
    a 1 EXEC
    b 1 SET y 7
    a 1
    a 1 CLIENT TRACKING off
    a 1 CLIENT TRACKING on OPTOUT
    a 1 CLIENT CACHING YES
    a 1 CLIENT CACHING NO
    a 1 CLIENT TRACKINGINFO
    a 1 GET k
    a 1 GET y
    b 1 MSET k 8 y 8
    a 2
    a 1 CLIENT TRACKING off
    a 1 CLIENT TRACKING on NOLOOP
    a 1 CLIENT TRACKINGINFO
    a 1 MGET k y
    a 1 SET k 9
    b 1 SET y 9
    a 1
    a 1 CLIENT TRACKING off
    a 1 CLIENT TRACKING on BCAST PREFIX user: PREFIX us
    a 1 CLIENT TRACKING on BCAST PREFIX us PREFIX user:
    a 1 CLIENT TRACKING on PREFIX user:
    a 1 CLIENT TRACKING on BCAST OPTIN
    a 1 CLIENT TRACKING on OPTOUT OPTIN
    a 1 CLIENT TRACKING on BCAST PREFIX user: PREFIX order:
    a 1 CLIENT TRACKINGINFO
    a 1 CLIENT TRACKING on BCAST PREFIX order
    b 1 SET user:1 a
    a 1
    b 1 MSET user:3 a order:2 b order:1 a other c
    a 2
    b 1 FLUSHALL
    a 1
    a 1 CLIENT TRACKING on
    a 1 CLIENT TRACKING off
    a 1 CLIENT TRACKING maybe
    a 1 CLIENT TRACKING on nonsense
    a 1 CLIENT TRACKING on REDIRECT 999999
    a 1 CLIENT TRACKING on REDIRECT x
    a 1 CLIENT TRACKING
    c 1 CLIENT TRACKING on BCAST NOLOOP
    c 1 SET own 1
    b 1 SET k 1
    c 1
    b 1 CLIENT TRACKING on
    b 1 GET k
    b 1 SET k 2
    b 1 CLIENT TRACKING off
    c 1
    c 1 CLIENT TRACKING off
    d 1 SUBSCRIBE __redis__:invalidate
    e 1 CLIENT TRACKING on REDIRECT $d
    e 1 GET k
    b 1 SET k 3
    d 1
    e 1 GET k
    b 1 FLUSHALL
    d 1
    a 1 CLIENT TRACKING on REDIRECT $c
    a 1 GET k
    b 1 SET k 4
    c 1
    a 1 RESET
    a 1 CLIENT TRACKINGINFO
    e 1 CLIENT TRACKING off
    e 1 CLIENT TRACKINGINFO";

/// The frames that a server sends for each line of the script.
fn transcript(port: u16) -> Vec<String> {
    let mut clients: Vec<(String, Client, String)> =
        [("a", 3), ("b", 2), ("c", 3), ("d", 2), ("e", 2)]
            .map(|(name, protocol)| {
                let mut client =
                    Client::connect_speaking(port, protocol).expect("a running server");
                let id = client.call(&["CLIENT", "ID"]).text();
                (format!("${name}"), client, id)
            })
            .into();
    let ids: Vec<(String, String)> =
        clients.iter().map(|(name, _, id)| (name.clone(), id.clone())).collect();
    let mut transcript = Vec::new();
    for line in SCRIPT.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let named = |(name, _, _): &&mut (String, Client, String)| name[1..] == *words[0];
        let (_, client, _) = clients.iter_mut().find(named).expect("one of the five");
        if words.len() > 2 {
            let id = |word: &&str| {
                let known = ids.iter().find(|(name, _)| name == word);
                known.map_or((*word).to_owned(), |(_, id)| id.clone())
            };
            let words: Vec<String> = words[2..].iter().map(id).collect();
            let mut bytes = Vec::new();
            resp::request(&words, &mut bytes);
            client.send(&bytes).expect("a running server takes a request");
        }
        let frames = client.frames(words[1].parse().expect("a count"));
        let frames = frames.unwrap_or_else(|why| panic!("{line}: {why}"));
        transcript.push(format!("{}\n{frames}", line.trim()));
    }
    transcript
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn invalidations_are_the_same_as_from_redis() {
    // Redis 8.2 answers FLUSHDB after the invalidation that it causes, and other commands before theirs.
    let (ours, redis) = (Standalone::start(&["fsync=no"]), Redis::start(&[]));
    let (ours, redis) = (transcript(ours.port), transcript(redis.port));
    for (ours, redis) in ours.iter().zip(&redis) {
        assert_eq!(ours, redis);
    }
}
