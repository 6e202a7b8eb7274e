//! `/metrics`, `/healthz`, `/readyz` and the dashboard over HTTP/1.1.
//!
//! hyper parses and writes the messages. A connection serves one request, and everything is bounded: concurrent
//! connections, the size of a request's head, and the time for an exchange.

mod dashboard;
mod health_metrics;
mod histograms;
mod machine;
mod memory_metrics;
mod metrics;
mod slot_ranges;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, header};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinHandle;

use self::dashboard::Dashboard;
use crate::node::starting::Starting;
use crate::node::{Host, Node};
use crate::readiness;

/// Scrapers and probes need a handful. The rest is room for clients that connect and send nothing. At the limit, a new
/// connection replaces the oldest one without a complete request, so that those cannot make a probe fail.
const CONNECTIONS_MAX: usize = 512;
/// Answers for viewers of the dashboard that are sent at the same time. The other connections stay free for probes,
/// however slowly viewers read.
const VIEWERS_MAX: usize = 256;
/// A request line and a browser's headers.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// From accept to the last byte of the answer, read barrier included.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The dashboard's page consists of the node's own files, and no other page may contain it.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     connect-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'";
/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves HTTP until it is dropped; without a socket, waits for ever.
pub(crate) async fn serve(
    node: Arc<Node>,
    socket: Option<std::net::TcpListener>,
) -> io::Result<()> {
    serve_site(Subject::Node(node), socket).await
}

/// The same for a machine with all its nodes.
pub(crate) async fn serve_machine(
    host: Arc<Host>,
    socket: std::net::TcpListener,
) -> io::Result<()> {
    serve_site(Subject::Machine(host), Some(socket)).await
}

/// The same for a node that does not serve clients yet.
pub(crate) async fn serve_starting(
    starting: Arc<Starting>,
    socket: Option<std::net::TcpListener>,
) -> io::Result<()> {
    serve_site(Subject::Starting(starting), socket).await
}

async fn serve_site(subject: Subject, socket: Option<std::net::TcpListener>) -> io::Result<()> {
    let Some(socket) = socket else { return std::future::pending().await };
    let listener = TcpListener::from_std(socket)?;
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let site = Arc::new(Site::of(subject));
    // The connections that have not completed a request, oldest first.
    let mut silent: VecDeque<(JoinHandle<()>, Arc<AtomicBool>)> = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!("cannot accept an HTTP connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        silent
            .retain(|(task, has_asked)| !task.is_finished() && !has_asked.load(Ordering::Relaxed));
        if permits.available_permits() == 0
            && let Some((oldest, _)) = silent.pop_front()
        {
            oldest.abort();
        }
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let has_asked = Arc::new(AtomicBool::new(false));
        let (site, flag) = (site.clone(), has_asked.clone());
        let task = base::spawn(async move {
            let serving = serve_connection(stream, &site, &flag);
            // A client that is too slow or disconnects gets no response.
            let _ = tokio::time::timeout(EXCHANGE_TIMEOUT, serving).await;
            drop(permit);
        });
        silent.push_back((task, has_asked));
    }
}

/// What is served.
struct Site {
    subject: Subject,
    dashboard: Arc<Dashboard>,
    viewers: Semaphore,
}

impl Site {
    fn of(subject: Subject) -> Site {
        Site { subject, dashboard: Arc::default(), viewers: Semaphore::new(VIEWERS_MAX) }
    }
}

enum Subject {
    Starting(Arc<Starting>),
    /// The node has loaded its data.
    Node(Arc<Node>),
    Machine(Arc<Host>),
}

/// Sets `has_asked` when the head of the request is complete.
async fn serve_connection(
    mut stream: TcpStream,
    site: &Site,
    has_asked: &AtomicBool,
) -> io::Result<()> {
    let served = exchange(&mut stream, site, has_asked).await;
    // Closing with unread input resets the connection, and the client could lose an error response.
    let _ = stream.try_read(&mut [0; HEAD_BYTES_MAX]);
    served
}

async fn exchange(stream: &mut TcpStream, site: &Site, has_asked: &AtomicBool) -> io::Result<()> {
    // hyper would wait for more after an empty line, and would not answer the preface of HTTP/2.
    let mut start = [0; 4];
    stream.peek(&mut start).await?;
    if matches!(&start, [b'\r', ..] | b"PRI ") {
        stream
            .write_all(
                b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
            )
            .await?;
        return stream.shutdown().await;
    }
    // A viewer's permit is held until the last byte is sent.
    let viewer = &OnceLock::new();
    let service = service_fn(move |request: hyper::Request<Incoming>| async move {
        has_asked.store(true, Ordering::Relaxed);
        let (head, _body) = request.into_parts();
        Ok::<_, Infallible>(answer(site, &head, viewer).await.into_response())
    });
    let mut http = http1::Builder::new();
    http.keep_alive(false).half_close(true).max_header_size(HEAD_BYTES_MAX);
    http.ignore_invalid_headers(true).title_case_headers(true).auto_date_header(false);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

async fn answer<'s>(
    site: &'s Site,
    head: &Parts,
    viewer: &OnceLock<SemaphorePermit<'s>>,
) -> Answer {
    if head.uri.authority().is_some() || !head.uri.path().starts_with('/') {
        return Answer::plain(400, "malformed request\n");
    }
    if head.method != Method::GET && head.method != Method::HEAD {
        return Answer::plain(405, "only GET and HEAD\n");
    }
    if let Some(answer) = probe(&site.subject, head.uri.path()).await {
        return answer;
    }
    let node = match &site.subject {
        Subject::Starting(starting) => Err(starting.state()),
        Subject::Node(node) => Ok(node.clone()),
        Subject::Machine(host) => machine::any_node(host),
    };
    let Ok(permit) = site.viewers.try_acquire() else {
        return Answer::plain(503, "too many viewers: try again later\n");
    };
    viewer.get_or_init(|| permit);
    match node {
        Ok(node) => site.dashboard.answer(&node, head).await,
        Err(why) => Answer::plain(503, format!("{why}\n")),
    }
}

/// Answers probes and scrapers; `None`: the path is for people.
async fn probe(subject: &Subject, path: &str) -> Option<Answer> {
    Some(match (path, subject) {
        // Liveness only says that the process runs and its runtime responds. Whether it can serve
        // is up to `/readyz`: a healthy replica must not be restarted because others are gone.
        ("/healthz", _) => Answer::plain(200, "ok\n"),
        ("/readyz", Subject::Starting(starting)) => Answer::readiness(&[starting.state()]),
        ("/readyz", Subject::Node(node)) => Answer::readiness(not_ready(node).await.as_slice()),
        ("/readyz", Subject::Machine(host)) => {
            Answer::readiness(&readiness::of_machine(host).await)
        }
        ("/metrics", Subject::Starting(starting)) => Answer::metrics(metrics::page(
            &metrics::sample_starting(starting.assignment()).with_process(),
        )),
        ("/metrics", Subject::Node(node)) => Answer::metrics(
            metrics::page(&metrics::sample(node).with_process())
                + &health_metrics::page(node)
                + &memory_metrics::page(&node.host)
                + &tables(node),
        ),
        ("/metrics", Subject::Machine(host)) => {
            Answer::metrics(machine::metrics(host, tables).await)
        }
        _ => return None,
    })
}

async fn not_ready(node: &Node) -> Option<String> {
    let why = readiness::check(node).await.err().map(|why| why.to_string());
    // A script that restarts one machine after the other may know only this port.
    let is_first = node.host.machine.as_ref().is_some_and(|it| it.port == node.bound.client.port());
    let waits = is_first && !node.host.has_started.load(Ordering::Relaxed);
    why.or_else(|| waits.then(|| "waits for the other replicas of its machine".into()))
}

/// The metrics that have several series for a node.
fn tables(node: &Node) -> String {
    histograms::page(node) + &slot_ranges::page(node)
}

/// A response before its standard headers are added.
struct Answer {
    status: u16,
    content_type: &'static str,
    body: String,
}

impl Answer {
    fn readiness(obstacles: &[String]) -> Answer {
        match obstacles {
            [] => Answer::plain(200, "ready\n"),
            lines => Answer::plain(503, lines.join("\n") + "\n"),
        }
    }

    fn metrics(page: String) -> Answer {
        // The version of Prometheus' text format, not ours.
        let content_type = "text/plain; version=0.0.4; charset=utf-8";
        Answer { content_type, ..Answer::plain(200, page) }
    }

    fn plain(status: u16, body: impl Into<String>) -> Answer {
        let content_type = "text/plain; charset=utf-8";
        Answer { status, content_type, body: body.into() }
    }

    fn into_response(self) -> Response<String> {
        let response = Response::builder()
            .status(self.status)
            .header(header::CONTENT_TYPE, self.content_type)
            .header(header::CONTENT_LENGTH, self.body.len())
            .header(header::CACHE_CONTROL, "no-store")
            .header(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY)
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header(header::CONNECTION, "close");
        let response = match self.status {
            405 => response.header(header::ALLOW, "GET, HEAD"),
            // The page has its own form. For a scheme that they know, browsers would open a dialog.
            401 => response.header(header::WWW_AUTHENTICATE, "xBasic realm=\"ringfort\""),
            _ => response,
        };
        response.body(self.body).expect("the status and the headers are valid")
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn a_starting_node_has_metrics() {
        let waiting = metrics::page(&metrics::sample_starting(None));
        assert!(waiting.contains("\nringfort_loading{} 1\n"), "{waiting}");
        assert!(!waiting.contains("has_leader"), "it has no shard: {waiting}");
        let loading = metrics::page(&metrics::sample_starting(Some((2, 7))));
        assert!(loading.contains("\nringfort_loading{shard=\"2\",node=\"7\"} 1\n"), "{loading}");
        let without_leader = "\nringfort_raft_has_leader{shard=\"2\",node=\"7\"} 0\n";
        assert!(loading.contains(without_leader), "{loading}");
    }

    /// The response of a starting node to a request that is sent in pieces.
    async fn response(pieces: &[&[u8]]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, site) =
            (listener.accept().await.unwrap().0, Site::of(Subject::Starting(Arc::default())));
        let asking = async {
            for piece in pieces {
                client.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
            let mut text = String::new();
            client.read_to_string(&mut text).await.unwrap();
            text
        };
        let has_asked = AtomicBool::new(false);
        tokio::join!(serve_connection(stream, &site, &has_asked), asking).1
    }

    async fn status(line: &[u8]) -> u16 {
        let text = response(&[&[line, b"\r\nHost: h\r\n\r\n"].concat()]).await;
        text.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0)
    }

    #[tokio::test]
    async fn malformed_requests_and_other_methods_are_refused() {
        assert_eq!(status(b"HEAD /healthz?x=1 HTTP/1.0").await, 200);
        assert_eq!(status(b"POST /metrics HTTP/1.1").await, 405);
        for line in [
            "",
            "GET",
            "GET /",
            "GET / HTTP/2",
            "GET x HTTP/1.1",
            "GET / HTTP/1.1 x",
            "PRI * HTTP/2.0",
        ] {
            assert_eq!(status(line.as_bytes()).await, 400, "{line:?}");
        }
        assert_eq!(status(b"GET /\xff HTTP/1.1").await, 400);
    }

    #[tokio::test]
    async fn responses_have_a_length_and_close_the_connection() {
        let text = response(&[b"GET /healthz HTTP/1.1\r\n\r\n"]).await;
        assert!(text.starts_with("HTTP/1.1 200 OK\r\n"), "{text}");
        assert!(text.contains("\r\nContent-Length: 3\r\n"), "{text}");
        assert!(text.contains("\r\nConnection: close\r\n"), "{text}");
        assert!(text.ends_with("\r\n\r\nok\n"), "{text}");
        let head = response(&[b"HEAD /healthz HTTP/1.1\r\n\r\n"]).await;
        assert_eq!(Some(&*head), text.strip_suffix("ok\n"));
        let refused = response(&[b"DELETE / HTTP/1.1\r\n\r\n"]).await;
        assert!(refused.contains("\r\nAllow: GET, HEAD\r\n"), "{refused}");
    }

    #[tokio::test]
    async fn a_node_loading_its_data_is_healthy_but_not_ready() {
        for (path, expected) in [("/healthz", 200), ("/readyz", 503), ("/metrics", 200), ("/", 503)]
        {
            assert_eq!(status(format!("GET {path} HTTP/1.1").as_bytes()).await, expected, "{path}");
        }
    }

    #[tokio::test]
    async fn a_request_head_may_arrive_in_pieces_but_is_bounded() {
        assert!(response(&[b"GET /healthz HTTP/1.1\r\n", b"\r\n"]).await.ends_with("ok\n"));
        let long = format!("GET /{} HTTP/1.1", "x".repeat(HEAD_BYTES_MAX));
        assert_eq!(status(long.as_bytes()).await, 431);
    }
}
