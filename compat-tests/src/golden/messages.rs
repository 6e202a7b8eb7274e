//! Records the gRPC messages of a release's nodes and of its `ringfort admin`.
//!
//! Each node is reached through a proxy, which forwards every call and records its messages. A method has one file
//! for its requests and one for its responses, as length-delimited protobuf.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Buf, Bytes};
use h2::client::SendRequest;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{Request, Response};
use parking_lot::Mutex;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tokio::net::{TcpListener, TcpStream};

use super::backups::Backups;
use super::folders::CLUSTER_SETTINGS;
use super::{Release, import, machine_messages};
use crate::cluster::{Cluster, Site, info_field};
use crate::{loopback, ports, wait};

const PORT: u16 = 7_000;
const SHARDS: usize = 2;
const REPLICAS: usize = 3;
/// Offset from a node's client port to its known peer port, where its proxy listens.
const KNOWN: u16 = 10_000;
/// Offset to the port where the node itself listens for peers.
const OWN: u16 = 12_000;
/// Most messages recorded per file. Each has another set of fields.
const KEPT_MAX: usize = 48;
const KEPT_BYTES_MAX: usize = 4_096;
/// HTTP/2 flow control windows, larger than any message.
const WINDOW_BYTES: u32 = 16 << 20;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The recorded requests or responses of a method, and their sets of fields.
#[derive(Default)]
struct Kind {
    messages: Vec<Bytes>,
    shapes: BTreeSet<BTreeSet<String>>,
}

/// The recorded messages by file name.
type Seen = Arc<Mutex<BTreeMap<String, Kind>>>;

/// Records a cluster of the release under test while it uses every service.
pub fn save(release: &Release) {
    let seen = Seen::default();
    loopback::with_recorded_ports(|| {
        let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
        for index in 0..(SHARDS * REPLICAS) as u16 {
            let (known, own) =
                (ports::address(PORT + index, KNOWN), ports::address(PORT + index, OWN));
            let listener = runtime.block_on(TcpListener::bind(known)).expect("every port is free");
            runtime.spawn(listen(listener, own, seen.clone()));
        }
        use_everything();
        for (known, own) in machine_messages::proxies() {
            let listener = runtime.block_on(TcpListener::bind(known)).expect("every port is free");
            runtime.spawn(listen(listener, own, seen.clone()));
        }
        machine_messages::use_everything();
    });
    let folder = release.file("messages");
    std::fs::create_dir_all(&folder).expect("the repository is writable");
    for (name, kind) in &*seen.lock() {
        write(&folder.join(name), &kind.messages);
    }
}

fn write(path: &Path, messages: &[Bytes]) {
    let mut file = Vec::new();
    for message in messages {
        prost::encode_length_delimiter(message.len(), &mut file).expect("a Vec grows");
        file.extend_from_slice(message);
    }
    std::fs::write(path, file).expect("the repository is writable");
}

/// Starts a cluster and calls its services.
fn use_everything() {
    let site = |index: usize| {
        let own = ports::address(PORT + index as u16, OWN);
        // The flag overrides the configuration file, which has the proxy's address.
        let script = format!("exec \"$@\" --peer-listen {own}");
        Site { through: vec!["sh".into(), "-c".into(), script, "sh".into()], ..Site::default() }
    };
    let settings =
        [&CLUSTER_SETTINGS[..], &["checkpoint-entries=20", "availability-zone=a"]].concat();
    let mut cluster = Cluster::start_at(PORT, SHARDS, REPLICAS, &settings, site);
    use_as_client(&cluster);
    fill_a_replica(&mut cluster);
    lose_a_leader(&mut cluster);
    use_as_admin(&cluster);
}

fn use_as_client(cluster: &Cluster) {
    let mut client = cluster.client(0);
    let mut call = |words: &[&str]| {
        let answer = client.call(words);
        assert!(!answer.is_error(), "{words:?}: {answer}");
    };
    for number in 0..40 {
        let key = format!("key:{number}");
        call(&["SET", &key, "v", "EX", "1000"]);
        call(&["GET", &key]);
        call(&["EVAL", "return redis.call('APPEND', KEYS[1], 'w')", "1", &key]);
        call(&["RPUSH", &format!("list:{number}"), "a", "b"]);
    }
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
    for key in ["{a}once", "{b}once"] {
        call(&["ONCE", key, &format!("{now_ms}-{key}"), "INCR", key]);
        call(&["SELECT", "1"]);
        call(&["HSETEX", key, "EX", "1000", "FIELDS", "1", "field", "v"]);
        call(&["SELECT", "0"]);
    }
    let keys: Vec<String> = (0..8).map(|number| format!("key:{number}")).collect();
    for pair in keys.windows(2) {
        call(&["MSET", &pair[0], "a", &pair[1], "b"]);
        call(&["MGET", &pair[0], &pair[1]]);
        call(&["EVAL", "return redis.call('RENAME', KEYS[1], KEYS[2])", "2", &pair[0], &pair[1]]);
    }
    call(&["CONFIG", "SET", "maxmemory", "1gb"]);
    call(&["FT.CREATE", "index", "PREFIX", "1", "text:", "SCHEMA", "text", "TEXT"]);
    call(&["HSET", "text:1", "text", "word"]);
    call(&["FT.SEARCH", "index", "word"]);
    call(&["MULTI"]);
    call(&["INCR", "{t}n"]);
    call(&["LPUSH", "{t}l", "a"]);
    call(&["EXEC"]);
    call(&["ACL", "SETUSER", "reader", "on", ">secret", "~key:*", "+@read"]);
    call(&[
        "FUNCTION",
        "LOAD",
        "#!lua name=l\nredis.register_function('f', function() return 1 end)",
    ]);
    assert!(client.call(&["INCR", "list:1"]).is_error());
    for node in 0..cluster.nodes.len() {
        let (mut waiting, mut listening) = (cluster.client(node), cluster.client(node));
        waiting.send(b"BLPOP queue 30\r\n").expect("a running node");
        listening.call(&["SUBSCRIBE", "news"]);
        let port = cluster.nodes[node].port;
        wait::until_true("a client to be blocked", WAIT_MAX, || {
            info_field(port, "clients", "blocked_clients").is_some_and(|count| count != "0")
        });
        client.call(&["PUBLISH", "news", "hello"]);
        client.call(&["RPUSH", "queue", "job"]);
        waiting.reply().expect("an element");
    }
}

/// Makes a leader send a snapshot to a node that lost its data.
fn fill_a_replica(cluster: &mut Cluster) {
    let emptied = (cluster.leader(0) + 1) % REPLICAS;
    cluster.kill_node(emptied);
    std::fs::remove_dir_all(&cluster.nodes[emptied].data_dir).expect("a node's folder");
    let mut client = cluster.client(cluster.leader(0));
    (0..200).for_each(|number| drop(client.call(&["SET", &format!("more:{number}"), "v"])));
    // Fails for the node that is down.
    let _ = cluster.admin(&["checkpoint"]);
    cluster.start_node(emptied);
    cluster.wait_for_node(emptied);
    cluster.wait_until_replicas_agree();
}

/// Makes replicas ask for votes.
fn lose_a_leader(cluster: &mut Cluster) {
    let lost = cluster.leader(0);
    cluster.kill_node(lost);
    cluster.successor(lost);
    cluster.start_node(lost);
    cluster.wait_for_node(lost);
    cluster.wait_until_replicas_agree();
}

fn use_as_admin(cluster: &Cluster) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let backup = dir.path().join("backup").display().to_string();
    let announced = ports::address(PORT, 0).to_string();
    let run = |line: &str| expect(cluster.admin(&line.split(' ').collect::<Vec<_>>()));
    run("status");
    run("digest");
    run(&format!("announce 1 {announced}"));
    run("transfer-leader 0");
    run(&format!("backup {backup}"));
    let files = std::fs::read_dir(&backup).expect("the backup").flatten();
    for file in files.filter(|file| file.path().extension().is_some_and(|ending| ending == "rdb")) {
        run(&format!("restore --replace --users --settings {}", file.path().display()));
    }
    import::during(PORT, || Backups::create().begin(PORT));
    run("upgrade --finish");
    run("top");
    run("scale --by-load --dry-run");
    crate::http::get(PORT, "/history.json").expect("a node has the page");
    run("scale --shards 1 --wait");
    run("balance-leaders");
    run("remove-replica 3");
}

fn expect((done, said): (bool, String)) {
    assert!(done, "{said}");
}

async fn listen(listener: TcpListener, own: SocketAddrV4, seen: Seen) {
    loop {
        let (caller, _) = listener.accept().await.expect("few connections");
        let seen = seen.clone();
        // After an error the caller reconnects.
        tokio::spawn(async move { pass_on(caller, own, &seen).await.ok() });
    }
}

/// Forwards the calls of a connection to the node at `own`.
async fn pass_on(caller: TcpStream, own: SocketAddrV4, seen: &Seen) -> Result<(), h2::Error> {
    let Ok(node) = TcpStream::connect(own).await else { return Ok(()) };
    let mut from = h2::server::Builder::new();
    from.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    let mut from = from.handshake::<_, Bytes>(caller).await?;
    let mut to = h2::client::Builder::new();
    to.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    let (to, connection) = to.handshake(node).await?;
    let mut connection = tokio::spawn(connection);
    loop {
        tokio::select! {
            accepted = from.accept() => {
                let Some((request, respond)) = accepted.transpose()? else { break };
                tokio::spawn(call(request, respond, to.clone(), seen.clone()));
            }
            // The node has ended. Close the caller's connection too, so that it reconnects.
            _ = &mut connection => break,
        }
    }
    connection.abort();
    Ok(())
}

async fn call(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    to: SendRequest<Bytes>,
    seen: Seen,
) -> Result<(), h2::Error> {
    let method = request.uri().path().trim_start_matches('/').replace('/', ".");
    let (head, body) = request.into_parts();
    let (response, up) = to.ready().await?.send_request(Request::from_parts(head, ()), false)?;
    let asking = copy(body, up, format!("{method}.request"), &seen);
    let answering = async {
        let (head, body) = response.await?.into_parts();
        let down = respond.send_response(Response::from_parts(head, ()), false)?;
        copy(body, down, format!("{method}.response"), &seen).await
    };
    tokio::try_join!(asking, answering)?;
    Ok(())
}

async fn copy(
    mut from: RecvStream,
    mut to: SendStream<Bytes>,
    name: String,
    seen: &Seen,
) -> Result<(), h2::Error> {
    let mut pending = Vec::new();
    while let Some(data) = from.data().await {
        let data = data?;
        from.flow_control().release_capacity(data.len())?;
        pending.extend_from_slice(&data);
        take_messages(&mut pending, |message| note(seen, &name, message));
        to.send_data(data, false)?;
    }
    match from.trailers().await? {
        Some(trailers) => to.send_trailers(trailers),
        None => to.send_data(Bytes::new(), true),
    }
}

/// Removes the complete messages from a gRPC stream: a flag byte, the length, the message.
fn take_messages(stream: &mut Vec<u8>, mut each: impl FnMut(&[u8])) {
    while let Some(head) = stream.first_chunk::<5>() {
        assert_eq!(head[0], 0, "nodes compress nothing");
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let Some(message) = stream.get(5..5 + length) else { return };
        each(message);
        stream.drain(..5 + length);
    }
}

/// Records a message if no recorded one has the same set of fields.
fn note(seen: &Seen, name: &str, message: &[u8]) {
    let mut shape = BTreeSet::new();
    let mut seen = seen.lock();
    let kind = seen.entry(name.to_owned()).or_default();
    if kind.messages.len() < KEPT_MAX
        && message.len() <= KEPT_BYTES_MAX
        && add_fields(message, "", &mut shape).is_some()
        && kind.shapes.insert(shape)
    {
        kind.messages.push(Bytes::copy_from_slice(message));
    }
}

/// Adds the field numbers of a message: `3`, and `3.1` for a nested one. `None`: not a protobuf message.
fn add_fields(mut message: &[u8], above: &str, all: &mut BTreeSet<String>) -> Option<()> {
    while message.has_remaining() {
        let (tag, kind) = decode_key(&mut message).ok()?;
        if kind == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            let mut inside = BTreeSet::new();
            if add_fields(message.get(..length)?, &format!("{above}{tag}."), &mut inside).is_some()
            {
                all.append(&mut inside);
            }
            message.advance(length);
        } else {
            skip_field(kind, tag, &mut message, DecodeContext::default()).ok()?;
        }
        all.insert(format!("{above}{tag}"));
    }
    Some(())
}
