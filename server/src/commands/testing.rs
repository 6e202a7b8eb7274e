//! Helpers for tests: sessions on real sockets, and writes directly to a keyspace.

use std::sync::Arc;

use bytes::BytesMut;
use keyspace::{Call, Clock, Keyspace, Observer, lookup};
use resp::{Protocol, Reply};
use tokio::net::{TcpListener, TcpStream};

use crate::acl::User;
use crate::clients::{Clients, ListenerOptions};
use crate::session::Session;

/// The clock of [`write`].
pub(crate) const NOW_MS: u64 = 1_800_000_000_000;

struct NoObserver;

impl Observer for NoObserver {
    fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}
}

/// Runs a command, given as words separated by spaces, in the first database.
pub(crate) fn write(keyspace: &Keyspace, line: &str) {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
    keyspace.write(&calls, Clock { now_ms: NOW_MS, seed: 1 }, &mut NoObserver, &mut |_| {});
}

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
