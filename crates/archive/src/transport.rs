//! The HTTP transport for `object_store`, on the same hyper and TLS as all other connections.
//!
//! `object_store` retries requests (`store`). This module classifies which errors are retried, and logs them.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use http::header::PROXY_AUTHORIZATION;
use http::{StatusCode, Uri};
use http_body_util::BodyExt;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector as TcpConnector};
use hyper_util::client::legacy::{Client, Error as ClientError};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioIo};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use parking_lot::Mutex;
use tls::{OutsideTrust, PeerStream, TlsError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

use crate::proxy::Proxies;

/// Names a file with private certificate authorities. It is Amazon's variable, and counts for all providers.
const AUTHORITIES_VARIABLE: &str = "AWS_CA_BUNDLE";
/// With a proxy's answer, and the handshake of TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection ends when no byte has moved in either direction for this long. Requests have no other limit, since a
/// slow line may need minutes for one. Providers need up to a minute to complete a large upload.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Attempts to reach a host that has never answered: its address is more likely wrong than the host restarting.
const FIRST_ATTEMPTS_MAX: u32 = 3;
/// Minimum interval between warnings about retries.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Makes the clients.
#[derive(Debug)]
pub(crate) struct Transport;

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let proxies = Proxies::from_env(options)
            .map_err(|why| object_store::Error::Generic { store: "proxy", source: why.into() })?;
        let routes = Arc::new(Routes { proxies, trust: OnceLock::new() });
        let client = Client::builder(TokioExecutor::new()).build(Connector(Arc::clone(&routes)));
        let (unanswered, reported) = (AtomicU32::new(0), Mutex::new(None));
        Ok(HttpClient::new(Service { client, routes, unanswered, reported }))
    }
}

#[derive(Debug)]
struct Service {
    client: Client<Connector, HttpRequestBody>,
    routes: Arc<Routes>,
    /// Attempts before the first answer; [`u32::MAX`]: there was one.
    unanswered: AtomicU32,
    /// When it was last said that requests are repeated.
    reported: Mutex<Option<Instant>>,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        // In a tunnel, the storage would get the proxy's password.
        let proxy = self.routes.proxies.proxy_for(request.uri());
        let proxy = proxy.filter(|_| !is_encrypted(request.uri()));
        if let Some(login) = proxy.as_ref().and_then(Intercept::basic_auth) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        let answer = self.client.request(request).await;
        let answer = answer.map_err(|error| self.failure(&host, error))?;
        self.unanswered.store(u32::MAX, Ordering::Relaxed);
        let (head, body) = answer.into_parts();
        if head.status.is_server_error() || head.status == StatusCode::TOO_MANY_REQUESTS {
            self.report(&format!("at {host} answers {}", head.status));
        }
        let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)))
    }
}

impl Service {
    fn failure(&self, host: &str, error: ClientError) -> HttpError {
        if !error.is_connect() {
            self.report(&format!("at {host} does not answer ({})", cause(&error)));
            return HttpError::new(HttpErrorKind::Interrupted, error);
        }
        let attempt = |count: u32| (count != u32::MAX).then_some(count + 1);
        let before = self.unanswered.fetch_update(Ordering::Relaxed, Ordering::Relaxed, attempt);
        if before.is_ok_and(|before| before + 1 >= FIRST_ATTEMPTS_MAX) {
            // The only kind that is not repeated.
            return HttpError::new(HttpErrorKind::Unknown, error);
        }
        self.report(&cause(&error));
        HttpError::new(HttpErrorKind::Connect, error)
    }

    /// Logs the reason for a retry, rate-limited.
    fn report(&self, why: &str) {
        let mut reported = self.reported.lock();
        if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            *reported = Some(Instant::now());
            tracing::warn!("the storage {why}: trying again");
        }
    }
}

/// Connects to a host, with TLS if its address says so.
#[derive(Clone, Debug)]
struct Connector(Arc<Routes>);

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let routes = Arc::clone(&self.0);
        Box::pin(async move {
            let proxy = routes.proxies.proxy_for(&to);
            let connecting = routes.connect(&to, proxy.as_ref());
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
            let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let stream = connected.map_err(|error| {
                let (host, port) = endpoint(&to);
                let through = proxy.as_ref().map(|proxy| endpoint(proxy.uri()));
                let through =
                    through.map(|(host, port)| format!(" through the proxy {host}:{port}"));
                let through = through.unwrap_or_default();
                io::Error::other(format!("cannot be reached at {host}:{port}{through} ({error})"))
            })?;
            let is_to_proxy = proxy.is_some() && !is_encrypted(&to);
            let silence = Box::pin(tokio::time::sleep(SILENCE_MAX));
            Ok(TokioIo::new(Stream { stream, is_to_proxy, silence }))
        })
    }
}

/// How hosts are reached, and which are trusted.
#[derive(Debug)]
struct Routes {
    proxies: Proxies,
    /// Loaded for the first encrypted connection: `http://` needs no authorities.
    trust: OnceLock<Result<OutsideTrust, TlsError>>,
}

impl Routes {
    async fn connect(&self, to: &Uri, proxy: Option<&Intercept>) -> io::Result<PeerStream> {
        if !is_encrypted(to) {
            return Ok(connect_directly(proxy.map_or(to, Intercept::uri)).await?.into());
        }
        let trust = self.trust.get_or_init(|| OutsideTrust::with_variable(AUTHORITIES_VARIABLE));
        let trust = trust.as_ref().map_err(|error| io::Error::other(error.to_string()))?;
        let stream = match proxy {
            Some(proxy) => tunnel(proxy, to).await?,
            None => connect_directly(to).await?,
        };
        trust.encrypt(endpoint(to).0, stream).await
    }
}

async fn connect_directly(to: &Uri) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(endpoint(to)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Asks a proxy for a connection, with CONNECT.
async fn tunnel(proxy: &Intercept, to: &Uri) -> io::Result<TcpStream> {
    let mut connector = TcpConnector::new();
    connector.set_nodelay(true);
    let mut tunnel = Tunnel::new(proxy.uri().clone(), connector);
    if let Some(login) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(login.clone());
    }
    let stream = tower_service::Service::call(&mut tunnel, to.clone()).await;
    Ok(stream.map_err(|error| io::Error::other(cause(&error)))?.into_inner())
}

/// The host and the port of an address.
fn endpoint(address: &Uri) -> (&str, u16) {
    let host = address.host().unwrap_or_default().trim_matches(['[', ']']);
    (host, address.port_u16().unwrap_or(if is_encrypted(address) { 443 } else { 80 }))
}

fn is_encrypted(address: &Uri) -> bool {
    address.scheme_str() == Some("https")
}

/// A connection, for the pool of the client.
struct Stream {
    stream: PeerStream,
    /// A proxy reads the requests, so they have to name their host.
    is_to_proxy: bool,
    silence: Pin<Box<Sleep>>,
}

impl Stream {
    /// Ends the connection if it has been silent for too long.
    fn watched<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.silence.as_mut().reset(Instant::now() + SILENCE_MAX);
            return polled;
        }
        ready!(self.silence.as_mut().poll(context));
        let silent = format!("it was silent for {} seconds", SILENCE_MAX.as_secs());
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, silent)))
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_to_proxy)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.watched(context, polled)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.watched(context, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The innermost cause, which is what a person can act on.
pub(crate) fn cause(error: &dyn Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
