//! gRPC transport between nodes: connects and accepts, with or without TLS.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt, stream};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

use crate::{Certificate, ClientAuth, Credentials, Hangup, PeerStream, Resolver, segments};

/// Timeout of a handshake, so that silent connections do not occupy [`HANDSHAKES_MAX`] for long. A
/// handshake takes milliseconds, and seconds on an overloaded machine.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent handshakes; more connections wait in the kernel's queue. High,
/// since anyone who reaches the port can occupy one by sending nothing.
const HANDSHAKES_MAX: usize = 1024;
/// How long a connection to one address of a name is waited for before the next is tried too, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);
/// Pause after a failed accept, such as when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The error of a connection that was only a probe. No handshake fails with it.
const PROBED: io::ErrorKind = io::ErrorKind::ConnectionAborted;
/// A handshake has to contain a server name; it is ignored.
const SERVER_NAME: &str = "ringfort";

/// How nodes connect to each other.
#[derive(Clone, Debug, Default)]
pub enum Wire {
    /// Without TLS: everybody who can reach the port is trusted.
    #[default]
    Plain,
    /// Mutual TLS: both sides present a certificate.
    Tls(Arc<Credentials>),
}

/// The peer that a TLS connection is expected to reach.
#[derive(Clone, Debug)]
pub enum ExpectedPeer {
    /// Any peer with a certificate of the authority: the caller may not know the cluster yet.
    Anyone,
    /// This node of the cluster.
    Node {
        /// The cluster's id.
        cluster: String,
        /// The node's id.
        id: u64,
    },
    /// A machine of this cluster, which may run any node. The connection is [`PeerStream::coalescing`].
    Machine(String),
}

/// How a channel gets to its endpoint.
#[derive(Clone)]
pub enum Path {
    /// By TCP, with this timeout for connecting.
    Direct(Duration),
    /// Through another process: this opens the tunnel. TLS ends at the endpoint, so that process reads nothing.
    Tunnel(Arc<dyn Fn() -> BoxFuture<'static, io::Result<DuplexStream>> + Send + Sync>),
}

/// The sender of a request, among the request's extensions.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `None`: the connection does not use TLS.
    pub certificate: Option<Certificate>,
    /// For a sender that meant to reach somebody else.
    pub hangup: Hangup,
}

impl Wire {
    /// A channel to `endpoint` that connects when it is first used, and reconnects when it breaks.
    /// The endpoint must not have a `connect_timeout`: that
    /// would include the TLS handshake, which takes longer on a busy machine and would then be
    /// restarted for ever.
    pub fn channel(&self, endpoint: &Endpoint, whom: ExpectedPeer, path: Path) -> Channel {
        endpoint.connect_with_connector_lazy(Connector { wire: self.clone(), whom, path })
    }

    /// The same, but connects before it returns.
    pub async fn connect(
        &self,
        endpoint: &Endpoint,
        whom: ExpectedPeer,
        path: Path,
    ) -> Result<Channel, tonic::transport::Error> {
        endpoint.connect_with_connector(Connector { wire: self.clone(), whom, path }).await
    }

    /// A connection to a node's client port, `host:port`. With TLS, any certificate of the authority is
    /// accepted.
    pub async fn open(&self, address: &str, tcp_timeout: Duration) -> io::Result<PeerStream> {
        let uri = format!("http://{address}").parse().map_err(io::Error::other)?;
        self.clone().connect_stream(uri, ExpectedPeer::Anyone, tcp_timeout).await
    }

    /// Accepted connections for tonic to serve. With TLS only members of `cluster` are accepted or,
    /// if the node has no cluster yet, every peer with a certificate of the authority. The stream
    /// never ends and never fails.
    pub fn incoming(
        &self,
        listener: TcpListener,
        cluster: Option<&str>,
    ) -> impl Stream<Item = io::Result<PeerStream>> + use<> {
        let (wire, cluster) = (self.clone(), cluster.map(str::to_owned));
        let accepted = stream::unfold(listener, async |listener| {
            loop {
                match listener.accept().await {
                    Ok((stream, from)) => return Some(((stream, from), listener)),
                    Err(error) => {
                        tracing::warn!("cannot accept a connection: {error}");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        });
        let secured = accepted.map(move |(stream, from)| {
            let (wire, cluster) = (wire.clone(), cluster.clone());
            async move {
                let secured = wire.accept(stream, cluster.as_deref()).await;
                let log = |error: &io::Error| match error.kind() {
                    PROBED => tracing::debug!("probed by {from}"),
                    // Not a warning: port scanners cause this too, and a refused peer logs it itself.
                    _ => tracing::info!("refused peer {from}: {error}"),
                };
                secured.inspect_err(log).ok()
            }
        });
        secured.buffer_unordered(HANDSHAKES_MAX).filter_map(async |stream| stream.map(Ok))
    }

    async fn accept(&self, stream: TcpStream, cluster: Option<&str>) -> io::Result<PeerStream> {
        // Otherwise an answer may wait about 20 ms for the acknowledgement of the previous one.
        stream.set_nodelay(true)?;
        let Wire::Tls(credentials) = self else { return Ok(stream.into()) };
        let acceptor = TlsAcceptor::from(credentials.server(ClientAuth::Required));
        let handshake = async {
            match is_probe(&stream).await {
                true => Err(PROBED.into()),
                false => acceptor.accept(stream).await,
            }
        };
        let stream = TlsStream::from(with_handshake_timeout(handshake).await?);
        let stream = PeerStream::from(stream);
        let member = |certificate: Certificate| cluster.is_none_or(|c| certificate.is_member(c));
        match stream.certificate().is_some_and(member) {
            true => Ok(stream),
            false => Err(io::Error::other("its certificate does not name this cluster")),
        }
    }

    /// `tcp_timeout` is for each of the host's addresses, and does not include their lookup.
    async fn connect_stream(
        self,
        uri: Uri,
        whom: ExpectedPeer,
        tcp_timeout: Duration,
    ) -> io::Result<PeerStream> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().ok_or_else(|| io::Error::other("the address has no port"))?;
        let resolver = Resolver::current();
        let connect = async |ip| {
            let connected = tokio::time::timeout(tcp_timeout, TcpStream::connect((ip, port))).await;
            let without_delay = |stream: TcpStream| stream.set_nodelay(true).map(|()| stream);
            (ip, connected.map(|stream| stream.and_then(without_delay).inspect(segments::note)))
        };
        let (mut left, mut attempts) =
            (resolver.resolve(host).await?.into_iter(), FuturesUnordered::new());
        let (mut failure, mut failed_handshake) = (io::ErrorKind::TimedOut.into(), None);
        loop {
            attempts.extend(left.next().map(connect));
            let wait = if left.len() > 0 { HEAD_START } else { Duration::MAX };
            match tokio::time::timeout(wait, attempts.next()).await {
                Ok(Some((ip, Ok(Ok(stream))))) => match self.secure(stream, &whom).await {
                    Ok(stream) => {
                        resolver.note_reached(host, ip);
                        return Ok(stream);
                    }
                    Err(error) => failed_handshake = failed_handshake.or(Some(error)),
                },
                Ok(Some((_, Ok(Err(error))))) => failure = error,
                Ok(Some((_, Err(_)))) | Err(_) => {}
                Ok(None) => return Err(failed_handshake.unwrap_or(failure)),
            }
        }
    }

    async fn secure<T>(&self, stream: T, whom: &ExpectedPeer) -> io::Result<PeerStream>
    where
        T: AsyncRead + AsyncWrite + Unpin,
        PeerStream: From<T> + From<TlsStream<T>>,
    {
        let Wire::Tls(credentials) = self else { return Ok(stream.into()) };
        let connector = TlsConnector::from(credentials.client());
        let name = ServerName::try_from(SERVER_NAME).expect("is a name");
        let stream =
            TlsStream::from(with_handshake_timeout(connector.connect(name, stream)).await?);
        let stream = PeerStream::from(stream);
        let is_expected = |certificate: Certificate| match whom {
            ExpectedPeer::Anyone => true,
            ExpectedPeer::Node { cluster, id } => certificate.is_node(cluster, *id),
            // No node has this id, so only the name for all nodes matches.
            ExpectedPeer::Machine(cluster) => certificate.is_node(cluster, 0),
        };
        match stream.certificate().is_some_and(is_expected) {
            true => Ok(stream),
            false => Err(io::Error::other("its certificate is another node's")),
        }
    }
}

/// Whether the other side only tries whether it can connect, as load balancers and Kubernetes do every few seconds:
/// it closes the connection without sending anything.
async fn is_probe(stream: &TcpStream) -> bool {
    match stream.peek(&mut [0]).await {
        Ok(bytes) => bytes == 0,
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    }
}

pub(crate) async fn with_handshake_timeout<T>(
    handshake: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(done) => done,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake took too long")),
    }
}

/// A tonic connector.
struct Connector {
    wire: Wire,
    whom: ExpectedPeer,
    path: Path,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<PeerStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (wire, whom, path) = (self.wire.clone(), self.whom.clone(), self.path.clone());
        let is_shared = matches!(self.whom, ExpectedPeer::Machine(_));
        Box::pin(async move {
            let stream = match path {
                Path::Direct(tcp_timeout) => wire.connect_stream(uri, whom, tcp_timeout).await?,
                Path::Tunnel(open) => wire.secure(open().await?, &whom).await?,
            };
            Ok(TokioIo::new(if is_shared { stream.coalescing() } else { stream }))
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::{Authority, names};

    const DAY: Duration = Duration::from_secs(24 * 3_600);

    fn wire(authority: &Authority, names: &[String]) -> Wire {
        let dir = tempfile::tempdir().unwrap();
        authority.issue_to_folder(dir.path(), "a test", names, DAY).unwrap();
        Wire::Tls(Credentials::load(dir.path()).unwrap())
    }

    /// Connects two transports; returns the certificate that `server` sees, or both sides' errors.
    async fn connect_pair(
        client: &Wire,
        server: &Wire,
        whom: ExpectedPeer,
    ) -> Result<Option<Certificate>, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri: Uri = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let accepting = async {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = server.accept(stream, Some("kv")).await?;
            // With TLS 1.3 a client notices only now that its certificate was refused.
            stream.write_all(b"hello").await?;
            io::Result::Ok(stream)
        };
        let connecting = async {
            let mut stream = client.clone().connect_stream(uri, whom, DAY).await?;
            stream.read_exact(&mut [0; 5]).await?;
            io::Result::Ok(())
        };
        match tokio::join!(accepting, connecting) {
            (Ok(stream), Ok(())) => Ok(stream.certificate()),
            (accepted, connected) => {
                let word = |error: Option<io::Error>| error.map_or("-".into(), |e| e.to_string());
                Err(format!("{} | {}", word(accepted.err()), word(connected.err())))
            }
        }
    }

    fn node(id: u64) -> ExpectedPeer {
        ExpectedPeer::Node { cluster: "kv".into(), id }
    }

    #[tokio::test]
    async fn nodes_connect_only_to_the_node_that_the_certificate_names() {
        let ours = Authority::new("kv").unwrap();
        let member = names::member("kv");
        let one = wire(&ours, &[member.clone(), names::node("kv", 1)]);
        let two = wire(&ours, &[member.clone(), names::node("kv", 2)]);

        let seen = connect_pair(&one, &two, node(2)).await.unwrap().expect("it is encrypted");
        assert!(seen.is_member("kv") && seen.is_node("kv", 1));
        assert!(!seen.is_node("kv", 2) && !seen.is_member("other") && !seen.is_node("other", 1));
        assert!(connect_pair(&one, &two, ExpectedPeer::Anyone).await.is_ok());
        let error = connect_pair(&one, &two, node(3)).await.unwrap_err();
        assert!(error.ends_with("| its certificate is another node's"), "{error}");

        let shared = wire(&ours, &[member, names::any_node("kv")]);
        let seen = connect_pair(&shared, &shared, node(77)).await.unwrap().unwrap();
        assert!(seen.is_node("kv", 5) && !seen.is_node("other", 5));
    }

    #[tokio::test]
    async fn certificates_of_other_authorities_and_clusters_are_refused() {
        let ours = Authority::new("kv").unwrap();
        let all = [names::member("kv"), names::any_node("kv")];
        let server = wire(&ours, &all);
        // The same names, signed by another authority.
        let forged = wire(&Authority::new("kv").unwrap(), &all);
        assert!(connect_pair(&forged, &server, node(1)).await.is_err());
        // Signed by our authority, but for a client or another cluster.
        for name in ["localhost".to_owned(), names::member("other")] {
            let error = connect_pair(&wire(&ours, &[name]), &server, node(1)).await.unwrap_err();
            assert!(error.contains("its certificate does not name this cluster"), "{error}");
        }
        assert!(connect_pair(&Wire::Plain, &Wire::Plain, node(1)).await.unwrap().is_none());
    }

    /// Kubernetes' probes filled the log with refused peers.
    #[tokio::test]
    async fn a_probe_is_no_refused_peer() {
        let server = wire(&Authority::new("kv").unwrap(), &[names::member("kv")]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let refusal = async |sent: &[u8], is_reset| {
            let address = listener.local_addr().unwrap();
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(sent).await.unwrap();
            if is_reset {
                client.set_zero_linger().unwrap();
            }
            drop(client);
            let (accepted, _) = listener.accept().await.unwrap();
            server.accept(accepted, Some("kv")).await.err().unwrap().kind()
        };
        assert_eq!(refusal(b"", false).await, PROBED);
        assert_eq!(refusal(b"", true).await, PROBED);
        assert_ne!(refusal(b"GET / HTTP/1.1\r\n\r\n", false).await, PROBED);
    }

    #[tokio::test]
    async fn changed_certificates_are_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        let ours = Authority::new("kv").unwrap();
        let name = |id| [names::member("kv"), names::node("kv", id)];
        ours.issue_to_folder(dir.path(), "a test", &name(1), DAY).unwrap();
        let credentials = Credentials::load(dir.path()).unwrap();
        let node = Wire::Tls(credentials.clone());
        assert!(!credentials.reload().unwrap());
        ours.issue_to_folder(dir.path(), "a test", &name(2), DAY).unwrap();
        assert!(credentials.reload().unwrap());
        assert!(
            connect_pair(&node, &node, super::tests::node(2))
                .await
                .unwrap()
                .unwrap()
                .is_node("kv", 2)
        );
        // Key and certificate do not match: the old ones stay in use.
        std::fs::write(dir.path().join("tls.key"), ours.key()).unwrap();
        let error = credentials.reload().unwrap_err().to_string();
        assert!(error.contains("tls.crt"), "{error}");
        assert!(connect_pair(&node, &node, super::tests::node(2)).await.is_ok());
    }

    #[tokio::test]
    async fn an_authority_is_restored_from_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let all = [names::member("kv"), names::any_node("kv")];
        let before = wire(&Authority::of_folder(dir.path(), "kv").unwrap(), &all);
        let after = wire(&Authority::of_folder(dir.path(), "kv").unwrap(), &all);
        assert!(connect_pair(&before, &after, node(1)).await.is_ok());
        assert!(connect_pair(&after, &before, node(1)).await.is_ok());
    }
}
