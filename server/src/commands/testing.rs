//! Helpers for tests: sessions on real sockets, and replies as text.

use std::sync::Arc;

use bytes::BytesMut;
use resp::{Protocol, Reply};
use tokio::net::{TcpListener, TcpStream};

use crate::acl::User;
use crate::clients::{Clients, ListenerOptions};
use crate::session::Session;

/// The session of a newly connected client, at second 1000.
pub(crate) async fn session(clients: &Clients, authenticated: bool) -> Session {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (addr, laddr) = (stream.peer_addr().unwrap(), stream.local_addr().unwrap());
    let user =
        User::default_user(crate::commands::catalog(), if authenticated { "" } else { "secret" });
    Session::new(
        clients.add(Arc::new(stream), addr, (laddr, ListenerOptions::MAIN), 1_000_000),
        Arc::new(user),
    )
}

/// A reply's encoded bytes, as text.
pub(super) fn encoded(reply: &Reply<'_>, protocol: Protocol) -> String {
    let mut out = BytesMut::new();
    reply.encode(protocol, &mut out);
    String::from_utf8(out.to_vec()).unwrap()
}

/// The text of an error reply.
pub(super) fn error_text<T: std::fmt::Debug>(result: Result<T, Reply<'static>>) -> String {
    match result {
        Err(Reply::Error(text)) => text.into_owned(),
        other => panic!("{other:?}"),
    }
}
