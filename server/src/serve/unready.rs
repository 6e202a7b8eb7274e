//! Answers probes, and disconnects peers, while the node does not serve yet: while it waits for its assignment to a
//! cluster, and while it loads its data.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::http;
use crate::listener::Sockets;
use crate::node::Host;
use crate::node::starting::Starting;

/// Most nodes have loaded their data by then, and answer the peers that wait.
const REFUSE_PEERS_AFTER: Duration = Duration::from_secs(5);
/// Interval at which waiting peers are disconnected after that. Hundreds fit into the kernel's queue. If it is full,
/// connecting fails, also for a probe.
const REFUSE_INTERVAL: Duration = Duration::from_secs(1);

/// Answers until the sender is dropped.
pub(super) fn answer(
    host: &Host,
    starting: &Arc<Starting>,
    sockets: &Sockets,
) -> io::Result<oneshot::Sender<()>> {
    let clone =
        |socket: &Option<TcpListener>| socket.as_ref().map(TcpListener::try_clone).transpose();
    let (starting, http, peers) = (starting.clone(), clone(&sockets.http)?, clone(&sockets.peer)?);
    let (leave, left) = oneshot::channel();
    let answering = async move {
        tokio::select! {
            // An error means that the sender was dropped, which requests the same.
            Ok(()) | Err(_) = left => {}
            ended = http::serve_starting(starting.clone(), http) => {
                tracing::warn!("probes are not answered until the node serves: {ended:?}");
            }
            () = refuse_peers(&starting, peers, REFUSE_PEERS_AFTER) => {}
        }
    };
    host.threads.probes()?.spawn(answering);
    Ok(leave)
}

/// Disconnects the peers that wait for a node that has loaded its data for a while.
async fn refuse_peers(starting: &Starting, peers: Option<TcpListener>, delay: Duration) {
    let Some(peers) = peers else { return std::future::pending().await };
    // Until the node is assigned, it answers them itself (`assignment`).
    while !starting.is_loading() {
        tokio::time::sleep(REFUSE_INTERVAL).await;
    }
    tokio::time::sleep(delay).await;
    loop {
        // The socket does not block: it fails when nobody waits.
        while peers.accept().is_ok() {}
        tokio::time::sleep(REFUSE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpStream;

    use super::*;
    use crate::listener;

    #[tokio::test]
    async fn peers_of_a_loading_node_do_not_fill_its_queue() {
        let socket = listener::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        let starting = Starting::default();
        starting.loads((0, 1));
        let calling = async {
            // Together more than fit into the queue.
            for _ in 0..2 {
                let peers = (0..400).map(|_| TcpStream::connect(address));
                for peer in futures::future::join_all(peers).await {
                    let read = peer.unwrap().read(&mut [0]).await;
                    assert!(matches!(read, Ok(0) | Err(_)), "{read:?}");
                }
            }
        };
        tokio::select! {
            () = refuse_peers(&starting, Some(socket), Duration::ZERO) => {}
            () = calling => {}
        }
    }
}
