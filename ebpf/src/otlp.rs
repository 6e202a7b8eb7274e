//! Exports commands as OpenTelemetry spans: OTLP over HTTP, in JSON.
//!
//! A command is a span of the node that answered it. Its child spans are the forwarding to the leader, and
//! the replication to each follower until the entry was on its disk.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use base::Backoff;
use serde_json::{Value, json};

use crate::client::Kind;
use crate::error::TraceError;
use crate::follow::Trace;
use crate::names::Names;
use crate::output::describe;

/// Spans queued for the collector; beyond it, new ones are dropped and counted.
const QUEUED_MAX: usize = 65_536;
/// Spans in one request: some 300 KB.
const BATCH_MAX: usize = 512;
/// How long a batch waits for more spans.
const BATCH_DELAY: Duration = Duration::from_millis(500);
/// Timeout of a request to the collector.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Retries of a batch that the collector cannot accept at the moment. After the last one the batch counts as lost,
/// and later batches get no retries until the collector accepts one.
const RETRIES_MAX: usize = 4;
/// Bounds of the backoff between those retries.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The most that is read of an answer.
const HEAD_BYTES_MAX: u64 = 16 << 10;
/// The longest pause that a collector may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

const SERVER: u8 = 2;
const CLIENT: u8 = 3;

/// Sends spans from a thread of its own.
pub struct Exporter {
    spans: SyncSender<Value>,
    lost: Arc<AtomicU64>,
    random: RandomState,
    next: u64,
    thread: std::thread::JoinHandle<()>,
}

/// The collector's address.
struct Collector {
    host: String,
    path: String,
}

impl Exporter {
    /// `endpoint` is `http://HOST:PORT`, with a path or without.
    pub fn start(endpoint: &str) -> Result<Exporter, TraceError> {
        let rest = endpoint
            .strip_prefix("http://")
            .ok_or_else(|| TraceError::Usage("--otlp takes http://HOST:PORT".into()))?;
        let (host, path) = match rest.split_once('/') {
            Some((host, path)) if !path.is_empty() => (host, format!("/{path}")),
            _ => (rest.trim_end_matches('/'), "/v1/traces".to_owned()),
        };
        let collector = Collector { host: host.to_owned(), path };
        collector.address().map_err(|error| TraceError::Usage(error.to_string()))?;
        let (spans, queue) = sync_channel(QUEUED_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&lost);
        let thread = std::thread::spawn(move || export(&collector, &queue, &counter));
        Ok(Exporter { spans, lost, random: RandomState::new(), next: 0, thread })
    }

    /// Queues a command's spans.
    pub fn send(&mut self, trace: &Trace, names: &Names, unix_offset_ns: u64) {
        for span in self.spans_of(trace, names, unix_offset_ns) {
            if self.spans.try_send(span).is_err() {
                self.lost.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Sends the queued spans; returns how many spans were lost.
    pub fn finish(self) -> u64 {
        drop(self.spans);
        // The thread ends once it has sent or dropped all queued spans.
        let _ = self.thread.join();
        self.lost.load(Ordering::Relaxed)
    }

    fn id(&mut self) -> String {
        self.next += 1;
        format!("{:016x}", self.random.hash_one(self.next))
    }

    fn spans_of(&mut self, trace: &Trace, names: &Names, unix_offset_ns: u64) -> Vec<Value> {
        let (trace_id, root) = (self.id() + &self.id(), self.id());
        let mut spans = Vec::new();
        for SpanData { name, kind, from_ns, to_ns, attributes } in span_data(trace, names) {
            let is_root = spans.is_empty();
            let id = if is_root { root.clone() } else { self.id() };
            let mut span = json!({
                "traceId": trace_id,
                "spanId": id,
                "name": name,
                "kind": kind,
                "startTimeUnixNano": (from_ns + unix_offset_ns).to_string(),
                "endTimeUnixNano": (to_ns + unix_offset_ns).to_string(),
                "attributes": encode_attributes(&attributes),
            });
            if !is_root {
                span["parentSpanId"] = root.as_str().into();
            } else if trace.exchange.reply.as_ref().is_some_and(|r| r.kind == Kind::Error) {
                span["status"] = json!({ "code": 2 });
            }
            spans.push(span);
        }
        spans
    }
}

/// A span without its ids.
struct SpanData {
    name: String,
    kind: u8,
    from_ns: u64,
    to_ns: u64,
    attributes: Value,
}

/// The command's span, then its child spans.
fn span_data(trace: &Trace, names: &Names) -> Vec<SpanData> {
    let Trace { ends, exchange, forward, entry } = trace;
    let request = &exchange.request;
    let mut span_data = vec![SpanData {
        name: request.name(),
        kind: SERVER,
        from_ns: exchange.asked_ns,
        to_ns: exchange.answered_ns,
        attributes: json!({
            // The first was the name until 2025, and older backends look for it.
            "db.system": "ringfort",
            "db.system.name": "ringfort",
            "db.operation.name": request.name(),
            "db.query.text": describe::request(request, false),
            "server.node": &*names.of(ends.server),
            "server.address": ends.server.ip().to_string(),
            "server.port": ends.server.port(),
            "client.address": ends.caller.ip().to_string(),
            "client.port": ends.caller.port(),
        }),
    }];
    if let Some(forward) = forward {
        span_data.push(SpanData {
            name: "forward".to_owned(),
            kind: CLIENT,
            from_ns: forward.sent_ns,
            to_ns: forward.answered.map_or(forward.sent_ns, |(ns, _)| ns),
            attributes: json!({ "server.node": &*names.of(forward.to) }),
        });
    }
    if let Some(entry) = entry {
        for (to, sent_ns) in &entry.sent {
            let acknowledged = entry.acknowledged.iter().find(|(by, _)| by == to);
            span_data.push(SpanData {
                name: "replicate".to_owned(),
                kind: CLIENT,
                from_ns: *sent_ns,
                to_ns: acknowledged.map_or(*sent_ns, |(_, ns)| *ns),
                attributes: json!({
                    "server.node": &*names.of(*to),
                    "raft.term": entry.term,
                    "raft.index": entry.id.1,
                    "acknowledged": acknowledged.is_some(),
                }),
            });
        }
    }
    span_data
}

/// Encodes attributes for OTLP.
fn encode_attributes(values: &Value) -> Value {
    let one = |(key, value): (&String, &Value)| {
        let value = match value {
            Value::String(text) => json!({ "stringValue": text }),
            Value::Bool(flag) => json!({ "boolValue": flag }),
            // 64-bit integers are strings in protobuf's JSON.
            other => json!({ "intValue": other.to_string() }),
        };
        json!({ "key": key, "value": value })
    };
    values.as_object().into_iter().flatten().map(one).collect()
}

fn export(collector: &Collector, queue: &Receiver<Value>, lost: &AtomicU64) {
    let (mut reported, mut is_accepting) = (false, true);
    while let Ok(first) = queue.recv() {
        let mut spans = vec![first];
        let until = Instant::now() + BATCH_DELAY;
        while spans.len() < BATCH_MAX
            && let Ok(span) = queue.recv_timeout(until.saturating_duration_since(Instant::now()))
        {
            spans.push(span);
        }
        let count = spans.len() as u64;
        let sent = collector.post(spans, if is_accepting { RETRIES_MAX } else { 0 });
        is_accepting = sent.is_ok();
        if let Err(error) = sent {
            lost.fetch_add(count, Ordering::Relaxed);
            if !reported {
                eprintln!("the collector does not accept spans: {error}");
                reported = true;
            }
        }
    }
}

impl Collector {
    fn address(&self) -> io::Result<SocketAddr> {
        let host = &self.host;
        let mut found =
            host.to_socket_addrs().map_err(|error| io::Error::other(format!("{host}: {error}")))?;
        found.next().ok_or_else(|| io::Error::other(format!("{host} has no address")))
    }

    /// Sends spans, and retries while the collector is busy or unreachable.
    fn post(&self, spans: Vec<Value>, retries: usize) -> Result<(), PostError> {
        let service = json!({ "key": "service.name", "value": { "stringValue": "ringfort" } });
        let body = json!({ "resourceSpans": [{
            "resource": { "attributes": [service] },
            "scopeSpans": [{ "scope": { "name": "ringfort-trace" }, "spans": spans }],
        }] })
        .to_string();
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        for _ in 0..retries {
            let wanted = match self.try_post(&body) {
                Err(PostError::Unreachable(_)) => Duration::ZERO,
                Err(PostError::Busy { retry_after, .. }) => retry_after.min(RETRY_AFTER_MAX),
                done @ (Ok(()) | Err(PostError::Rejected { .. })) => return done,
            };
            std::thread::sleep(wanted.max(backoff.next_delay()));
        }
        self.try_post(&body)
    }

    fn try_post(&self, body: &str) -> Result<(), PostError> {
        let answer = self.request(body)?;
        let mut lines = answer.lines();
        let status = lines.next().unwrap_or_default().to_owned();
        match status.split(' ').nth(1) {
            Some("200" | "202") => return Ok(()),
            Some("429" | "502" | "503" | "504") => {}
            _ => return Err(PostError::Rejected { status }),
        }
        let after = lines.find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("retry-after").then(|| value.trim().parse().ok())?
        });
        Err(PostError::Busy { status, retry_after: Duration::from_secs(after.unwrap_or(0)) })
    }

    /// Sends a request; returns the head of the answer.
    fn request(&self, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&self.address()?, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let Collector { host, path } = self;
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes())?;
        stream.write_all(body.as_bytes())?;
        let mut head = String::new();
        let mut answer = BufReader::new(stream).take(HEAD_BYTES_MAX);
        while answer.read_line(&mut head)? > 2 {}
        Ok(head)
    }
}

/// Why the collector did not accept a batch.
#[derive(Debug, thiserror::Error)]
enum PostError {
    /// Retry.
    #[error(transparent)]
    Unreachable(#[from] io::Error),
    /// Retry, but not before `retry_after`.
    #[error("it answered {status:?}")]
    Busy { status: String, retry_after: Duration },
    /// Drop the batch.
    #[error("it answered {status:?}")]
    Rejected { status: String },
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn attributes_have_their_types() {
        let attributes = json!({ "a": "x", "b": 3, "c": true });
        let expected = json!([
            { "key": "a", "value": { "stringValue": "x" } },
            { "key": "b", "value": { "intValue": "3" } },
            { "key": "c", "value": { "boolValue": true } },
        ]);
        assert_eq!(encode_attributes(&attributes), expected);
    }

    /// Starts an exporter; the receiver gets the requests that the collector answers in these ways.
    fn start(answers: &'static [&'static str]) -> (Exporter, Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let (sender, request) = channel();
        std::thread::spawn(move || {
            for answer in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let mut text = String::new();
                let mut buffer = [0; 4096];
                while !text.ends_with("}]}]}]}") {
                    let count = stream.read(&mut buffer).unwrap();
                    text.push_str(std::str::from_utf8(&buffer[..count]).unwrap());
                }
                stream.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes()).unwrap();
                sender.send(text).unwrap();
            }
        });
        (Exporter::start(&endpoint).unwrap(), request)
    }

    #[test]
    fn spans_arrive_at_the_collector() {
        let (exporter, request) = start(&["200 OK"]);
        exporter.spans.send(json!({ "name": "GET" })).unwrap();
        assert_eq!(exporter.finish(), 0);
        let text = request.recv().unwrap();
        assert!(text.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{text}");
        assert!(text.contains(r#""spans":[{"name":"GET"}]"#), "{text}");
    }

    #[test]
    fn a_batch_is_sent_again_when_the_collector_is_busy() {
        let answers = &["503 Busy\r\nRetry-After: 1", "429 Too many", "200 OK", "400 Bad"];
        let (exporter, request) = start(answers);
        let begun = Instant::now();
        exporter.spans.send(json!({ "name": "GET" })).unwrap();
        let first = request.recv().unwrap();
        assert_eq!([request.recv().unwrap(), request.recv().unwrap()], [first.clone(), first]);
        assert!(begun.elapsed() >= Duration::from_secs(1) + BACKOFF_MIN * 2);
        exporter.spans.send(json!({ "name": "SET" })).unwrap();
        assert_eq!(exporter.finish(), 1, "a batch that is refused for good is lost");
    }

    #[test]
    fn a_steady_stream_of_spans_does_not_delay_a_batch_for_ever() {
        let (exporter, request) = start(&["200 OK"]);
        let text = loop {
            exporter.spans.send(json!({})).unwrap();
            if let Ok(text) = request.recv_timeout(BATCH_DELAY / 10) {
                break text;
            }
        };
        assert!(text.matches("{}").count() < BATCH_MAX, "{text}");
    }

    #[test]
    fn spans_are_counted_as_lost_without_a_collector() {
        let free = test_support::ports::reserve_address();
        let exporter = Exporter::start(&format!("http://{free}")).unwrap();
        exporter.spans.send(json!({})).unwrap();
        assert_eq!(exporter.finish(), 1);
        assert!(Exporter::start("https://host:1").is_err());
    }
}
