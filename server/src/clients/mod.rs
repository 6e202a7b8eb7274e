//! The connected clients as every thread sees them (CLIENT LIST, CLIENT KILL), and what is sent to them unasked.
//!
//! Leaves out the state that only a connection's own task uses (`session`).

mod buffers;
mod describe;
mod ids;
mod mailbox;
mod pause;
mod replica_wait;
mod totals;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use cluster::topology::Side;
use futures::FutureExt;
use keyspace::Spec;
use memory::Memory;
use parking_lot::Mutex;
use resp::Protocol;
use settings::Settings;
use shard::{Ticket, UserName};
use tokio::io::Interest;
use tokio::net::TcpStream;

pub use self::buffers::{Buffer, Buffers, name_bytes};
pub use self::ids::ClientIds;
pub use self::mailbox::{INVALIDATE, Mailbox, Message};
pub use self::pause::{Pause, Paused};
pub use self::replica_wait::ReplicaWait;
use self::totals::{Counted, Totals};

/// The tracking flags that CLIENT LIST shows, as bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrackingFlag {
    /// Tracking is on.
    On = 1,
    /// The client that received its invalidations is gone.
    BrokenRedirect = 2,
    /// It is notified of all keys with its prefixes.
    Bcast = 4,
}

/// What a client says about itself. Changes rarely, hence one lock.
#[derive(Clone, Debug, Default)]
pub struct ClientNames {
    /// CLIENT SETNAME.
    pub name: Vec<u8>,
    /// CLIENT SETINFO lib-name.
    pub lib_name: Vec<u8>,
    /// CLIENT SETINFO lib-ver.
    pub lib_ver: Vec<u8>,
}

/// The options of the listener that accepted a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerOptions {
    /// Whether clients connect from inside or outside the cluster's network.
    pub side: Side,
    /// Whether the client must use TLS.
    pub tls: TlsNeed,
}

impl ListenerOptions {
    /// The ordinary port.
    pub const MAIN: ListenerOptions = ListenerOptions { side: Side::Inside, tls: TlsNeed::AsSet };
}

/// Whether a client must use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsNeed {
    /// As the setting `tls-required` says.
    AsSet,
    /// Always: it uses `tls-port`.
    Always,
    /// Never: it uses the Unix socket.
    Never,
}

/// The part of a session that other threads see. The counters are only statistics, hence relaxed
/// atomics.
pub struct Client {
    /// Never reused in this process, and at a single Redis not in any other.
    pub id: u64,
    /// The client's address.
    pub addr: SocketAddr,
    /// The local address.
    pub laddr: SocketAddr,
    /// Of the listener that accepted it.
    pub listener: ListenerOptions,
    /// Unix time in milliseconds of the connection's start.
    pub connected_at_ms: u64,
    /// Unix time in milliseconds of the last request.
    pub last_active_ms: AtomicU64,
    /// The selected database.
    pub db: AtomicU8,
    /// RESP version.
    pub resp: AtomicU8,
    /// Commands queued by MULTI; -1 outside.
    pub multi_len: AtomicI32,
    /// Watched keys.
    watch_len: AtomicU32,
    /// Number of subscriptions, by `pubsub::Kind`.
    subscriptions: [AtomicU32; 3],
    /// [`TrackingFlag`]s.
    tracking: AtomicU8,
    /// The client that receives its invalidations; 0: itself.
    pub redirect: AtomicU64,
    /// Whether it waits for the end of CLIENT PAUSE, or for replicas.
    paused: AtomicBool,
    replica_wait: Mutex<replica_wait::State>,
    /// Whether a client of another node sends its invalidations to it.
    pub is_redirect_target: AtomicBool,
    /// Whether it sent MONITOR.
    pub monitors: AtomicBool,
    /// Its queue of messages, once it may receive any.
    mailbox: OnceLock<Arc<Mailbox>>,
    /// Whether this node has closed it. Its task may notice that much later, if it waits to write.
    is_closed: AtomicBool,
    /// It was asked to move to another node of its machine, and has not looked at that yet.
    is_asked_to_move: AtomicBool,
    /// It has something that only this node can keep.
    pub cannot_move: AtomicBool,
    /// Wakes its connection's task.
    waker: OnceLock<Waker>,
    /// Whether it sent READONLY.
    pub readonly: AtomicBool,
    /// CLIENT NO-EVICT.
    pub no_evict: AtomicBool,
    /// CLIENT NO-TOUCH.
    pub no_touch: AtomicBool,
    /// What its connection holds.
    pub buffers: Buffers,
    memory: Arc<Memory>,
    names: Mutex<ClientNames>,
    user: Mutex<UserName>,
    last_command: Mutex<Option<&'static Spec>>,
    /// Unix time in milliseconds of its last data command, recorded while the node drains.
    data_used_at_ms: AtomicU64,
    /// Whether it has sent requests that are not all answered yet.
    in_turn: AtomicBool,
    /// Set while a command that may block is in flight.
    ticket: Mutex<Option<Arc<Ticket>>>,
    totals: Arc<Totals>,
    /// Which of them include it; `None` once it was removed.
    counted: Mutex<Option<Counted>>,
    stream: Arc<TcpStream>,
}

impl Client {
    /// CLIENT GETNAME.
    pub fn name(&self) -> Vec<u8> {
        self.names.lock().name.clone()
    }

    /// The names that it set, for lists and logs, which copy them many times. Very long ones are cut.
    pub fn shown_names(&self) -> ClientNames {
        let ClientNames { name, lib_name, lib_ver } = &*self.names.lock();
        let [name, lib_name, lib_ver] =
            [name, lib_name, lib_ver].map(|it| describe::shown(it).to_vec());
        ClientNames { name, lib_name, lib_ver }
    }

    /// Whether they pass a test.
    pub fn has_names(&self, passes: impl FnOnce(&ClientNames) -> bool) -> bool {
        passes(&self.names.lock())
    }

    /// Their length together.
    pub fn names_len(&self) -> usize {
        let ClientNames { name, lib_name, lib_ver } = &*self.names.lock();
        name.len() + lib_name.len() + lib_ver.len()
    }

    /// Its user.
    pub fn user(&self) -> UserName {
        self.user.lock().clone()
    }

    /// Records the user that it has logged in as.
    pub fn set_user(&self, user: UserName) {
        *self.user.lock() = user;
    }

    /// CLIENT SETNAME.
    pub fn set_name(&self, name: Vec<u8>) {
        self.names.lock().name = name;
    }

    /// CLIENT SETINFO.
    pub fn set_library(&self, change: impl FnOnce(&mut ClientNames)) {
        change(&mut self.names.lock());
    }

    /// The command it ran last.
    pub fn last_command(&self) -> Option<&'static Spec> {
        *self.last_command.lock()
    }

    /// Notes whether its requests are being processed.
    pub fn set_in_turn(&self, in_turn: bool) {
        self.in_turn.store(in_turn, Ordering::Release);
    }

    /// Whether its requests are being processed.
    pub fn is_in_turn(&self) -> bool {
        self.in_turn.load(Ordering::Acquire)
    }

    /// Notes the time of a data command, as Unix time in milliseconds.
    pub fn note_data_use(&self, now_ms: u64) {
        self.data_used_at_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Whether it can be closed without loss: since then (Unix time in milliseconds) it has sent no
    /// data command, nothing is in flight, no transaction is open, and no key is watched.
    pub fn is_idle_since(&self, since_ms: u64) -> bool {
        self.data_used_at_ms.load(Ordering::Relaxed) < since_ms
            && !self.is_in_turn()
            && self.multi_len.load(Ordering::Relaxed) < 0
            && self.watch_len.load(Ordering::Relaxed) == 0
            && self.unread_bytes() == 0
    }

    /// The input that waits in the socket.
    pub fn unread_bytes(&self) -> usize {
        // An error means that there is no connection.
        rustix::io::ioctl_fionread(&*self.stream).map_or(0, |bytes| bytes as usize)
    }

    /// Notes the time of a turn, and its last command.
    pub fn note_turn(&self, now_ms: u64, last: Option<&'static Spec>) {
        self.last_active_ms.store(now_ms, Ordering::Relaxed);
        if last.is_some() {
            *self.last_command.lock() = last;
        }
    }

    /// Notes how many commands MULTI has queued; -1 outside.
    pub fn note_queued(&self, count: i32) {
        self.multi_len.store(count, Ordering::Relaxed);
    }

    /// Notes how many keys are watched.
    pub fn note_watched(&self, count: usize) {
        self.watch_len.store(u32::try_from(count).unwrap_or(u32::MAX), Ordering::Relaxed);
        self.recount(|counted| counted.watches = count > 0);
    }

    /// Notes how many subscriptions it has of the `pubsub::Kind` with this number.
    pub fn note_subscriptions(&self, kind: usize, count: usize) {
        self.subscriptions[kind].store(u32::try_from(count).unwrap_or(u32::MAX), Ordering::Relaxed);
        self.recount(|counted| counted.listens = self.listens());
    }

    /// Notes whether it waits for the end of CLIENT PAUSE, or for replicas.
    pub fn note_paused(&self, is_paused: bool) {
        self.paused.store(is_paused, Ordering::Relaxed);
        self.recount(|counted| counted.is_paused = is_paused);
    }

    fn recount(&self, change: impl FnOnce(&mut Counted)) {
        if let Some(counted) = &mut *self.counted.lock() {
            let before = *counted;
            change(counted);
            self.totals.update(before, *counted);
        }
    }

    /// Sets the ticket while a command that may block is in flight.
    pub fn set_ticket(&self, ticket: Option<Arc<Ticket>>) {
        let counted = self.counted.lock();
        if let Some(ticket) = &ticket {
            ticket.count_in(counted.map(|_| self.totals.blocked.clone()));
        }
        if let Some(before) = std::mem::replace(&mut *self.ticket.lock(), ticket) {
            before.count_in(None);
        }
    }

    /// Takes it out of the totals for good. Its connection may still run for a moment.
    fn uncount(&self) {
        let mut counted = self.counted.lock();
        self.totals.update(counted.take().unwrap_or_default(), Counted::default());
        if let Some(ticket) = &*self.ticket.lock() {
            ticket.count_in(None);
        }
    }

    /// The ticket of the command that it is blocked on, if any.
    pub fn blocked_on(&self) -> Option<Arc<Ticket>> {
        self.ticket.lock().clone().filter(|ticket| ticket.is_blocked())
    }

    /// Its queue of messages. Created on first use, by any thread.
    pub fn mailbox(&self, settings: &Arc<Settings>) -> &Arc<Mailbox> {
        let mut made = false;
        let mailbox = self.mailbox.get_or_init(|| {
            made = true;
            Mailbox::new(settings.clone())
        });
        if let Some(waker) = self.waker.get()
            && made
        {
            waker.wake_by_ref();
        }
        mailbox
    }

    /// Whether it has a mailbox.
    pub fn has_mailbox(&self) -> bool {
        self.mailbox.get().is_some()
    }

    /// Its mailbox, if it has one.
    pub fn existing_mailbox(&self) -> Option<&Arc<Mailbox>> {
        self.mailbox.get()
    }

    /// Sets the waker of its connection's task, which has to notice when a mailbox is created.
    pub fn set_waker(&self, waker: &Waker) {
        self.waker.get_or_init(|| waker.clone());
    }

    /// Asks its connection to move to another node of the machine.
    pub fn ask_to_move(&self) {
        self.is_asked_to_move.store(true, Ordering::Release);
        self.waker.get().inspect(|waker| waker.wake_by_ref());
    }

    /// Whether it was asked since [`Client::take_request_to_move`].
    pub fn is_asked_to_move(&self) -> bool {
        self.is_asked_to_move.load(Ordering::Acquire)
    }

    /// The same, once for each request.
    pub fn take_request_to_move(&self) -> bool {
        self.is_asked_to_move() && self.is_asked_to_move.swap(false, Ordering::AcqRel)
    }

    /// Sends it a message, and returns whether it counts as a receiver. One that was closed does not: it may have lost
    /// the permission to read it, or missed the one before.
    pub fn send(&self, message: &Message<'_>) -> bool {
        let Some(mailbox) = self.mailbox.get().filter(|_| !self.is_closed()) else { return false };
        let protocol = if self.speaks_resp3() { Protocol::Resp3 } else { Protocol::Resp2 };
        mailbox.put(self, message.encoded(protocol));
        true
    }

    /// Whether it can take messages between its replies.
    pub fn speaks_resp3(&self) -> bool {
        self.resp.load(Ordering::Relaxed) == 3
    }

    /// Whether it can take another client's invalidations. In RESP2, only a subscriber can.
    pub fn takes_redirected(&self) -> bool {
        self.speaks_resp3() || self.listens()
    }

    /// Whether this node has closed it.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Sets or clears a tracking flag.
    pub fn set_tracking(&self, flag: TrackingFlag, set: bool) {
        match set {
            true => self.tracking.fetch_or(flag as u8, Ordering::Relaxed),
            false => self.tracking.fetch_and(!(flag as u8), Ordering::Relaxed),
        };
    }

    /// Whether a tracking flag is set.
    pub fn tracking(&self, flag: TrackingFlag) -> bool {
        self.tracking.load(Ordering::Relaxed) & flag as u8 != 0
    }

    /// Whether it has subscriptions. CLIENT LIST then shows its type as pubsub.
    pub fn listens(&self) -> bool {
        self.subscriptions.iter().any(|count| count.load(Ordering::Relaxed) > 0)
    }

    /// Whether it is blocked, by a command or by CLIENT PAUSE.
    pub fn is_blocked(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
            || self.ticket.lock().as_ref().is_some_and(|ticket| ticket.is_blocked())
    }

    /// The socket's file descriptor number, as CLIENT LIST shows it.
    pub fn fd(&self) -> i64 {
        #[cfg(unix)]
        {
            use std::os::fd::AsRawFd;
            i64::from(self.stream.as_raw_fd())
        }
        #[cfg(not(unix))]
        {
            -1
        }
    }

    /// Whether the client has closed the connection, or at least its sending side.
    pub fn has_left(&self) -> bool {
        let ready = self.stream.ready(Interest::READABLE).now_or_never();
        ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_read_closed()))
    }

    /// Whether nothing can be sent to the client any more: it reset the connection, or this node
    /// killed it. A client that closed only its sending side, or has just exited without unread
    /// replies, cannot be told apart: both may still be sent to, until a write fails.
    pub fn is_unreachable(&self) -> bool {
        let ready = self.stream.ready(Interest::WRITABLE).now_or_never();
        ready.is_some_and(|ready| ready.is_ok_and(|ready| ready.is_write_closed()))
    }

    /// Stops reading from the client, and gives it no new messages. The connection closes after the pending replies
    /// and messages are written.
    pub fn close_after_replies(&self) {
        self.is_closed.store(true, Ordering::Release);
        // An error means that the socket is gone already.
        let _ = socket2::SockRef::from(&*self.stream).shutdown(std::net::Shutdown::Read);
    }

    /// Lets the client see the end of the stream after what was written.
    pub fn end_output(&self) {
        // An error means that the socket is gone already.
        let _ = socket2::SockRef::from(&*self.stream).shutdown(std::net::Shutdown::Write);
    }

    /// For a client that was closed while it sent much. The kernel reopens no window after a shutdown, so without a
    /// reset the client could wait in its write for ever.
    pub fn reset_at_close(&self) {
        // An error means that the socket is gone already.
        let _ = socket2::SockRef::from(&*self.stream).set_linger(Some(std::time::Duration::ZERO));
    }

    /// Closes the connection from any thread: its task sees the end of the stream.
    pub fn kill(&self) {
        self.is_closed.store(true, Ordering::Release);
        // An error means that the socket is gone already.
        let _ = socket2::SockRef::from(&*self.stream).shutdown(std::net::Shutdown::Both);
    }
}

/// All connected clients, by id.
#[derive(Default)]
pub struct Clients {
    ids: ClientIds,
    memory: Arc<Memory>,
    count: AtomicU64,
    totals: Arc<Totals>,
    by_id: Mutex<BTreeMap<u64, Arc<Client>>>,
}

impl Clients {
    /// Without clients, whose ids come from `ids`.
    pub fn new(ids: ClientIds, memory: Arc<Memory>) -> Clients {
        Clients { ids, memory, ..Clients::default() }
    }

    /// Registers a connection, with its remote and its local address.
    pub fn add(
        &self,
        stream: Arc<TcpStream>,
        addr: SocketAddr,
        (laddr, listener): (SocketAddr, ListenerOptions),
        now_ms: u64,
    ) -> Arc<Client> {
        let id = self.ids.next(now_ms);
        self.insert(id, stream, (addr, laddr, listener), now_ms)
    }

    /// Registers the connection of another node's client, with all that it has chosen.
    pub fn adopt(&self, old: &Client) -> Arc<Client> {
        let addresses = (old.addr, old.laddr, old.listener);
        let new = self.insert(old.id, old.stream.clone(), addresses, old.connected_at_ms);
        let names = old.names.lock().clone();
        (*new.names.lock(), *new.user.lock()) = (names, old.user());
        new.note_turn(old.last_active_ms.load(Ordering::Relaxed), old.last_command());
        new.note_queued(old.multi_len.load(Ordering::Relaxed));
        for (to, from) in [(&new.db, &old.db), (&new.resp, &old.resp)] {
            to.store(from.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        let flags = |it: &Client| {
            [&it.readonly, &it.no_evict, &it.no_touch].map(|flag| flag.load(Ordering::Relaxed))
        };
        for (to, is_set) in
            [&new.readonly, &new.no_evict, &new.no_touch].into_iter().zip(flags(old))
        {
            to.store(is_set, Ordering::Relaxed);
        }
        new
    }

    fn insert(
        &self,
        id: u64,
        stream: Arc<TcpStream>,
        (addr, laddr, listener): (SocketAddr, SocketAddr, ListenerOptions),
        now_ms: u64,
    ) -> Arc<Client> {
        let client = Arc::new(Client {
            id,
            addr,
            laddr,
            listener,
            connected_at_ms: now_ms,
            last_active_ms: AtomicU64::new(now_ms),
            db: AtomicU8::new(0),
            resp: AtomicU8::new(2),
            multi_len: AtomicI32::new(-1),
            watch_len: AtomicU32::new(0),
            subscriptions: Default::default(),
            tracking: AtomicU8::new(0),
            redirect: AtomicU64::new(0),
            paused: AtomicBool::new(false),
            replica_wait: Mutex::default(),
            is_closed: AtomicBool::new(false),
            is_asked_to_move: AtomicBool::new(false),
            cannot_move: AtomicBool::new(false),
            monitors: AtomicBool::new(false),
            is_redirect_target: AtomicBool::new(false),
            mailbox: OnceLock::new(),
            waker: OnceLock::new(),
            readonly: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            buffers: Buffers::default(),
            memory: self.memory.clone(),
            names: Mutex::default(),
            user: Mutex::default(),
            last_command: Mutex::new(None),
            data_used_at_ms: AtomicU64::new(0),
            in_turn: AtomicBool::new(false),
            ticket: Mutex::new(None),
            totals: self.totals.clone(),
            counted: Mutex::new(Some(Counted::default())),
            stream,
        });
        self.by_id.lock().insert(id, client.clone());
        self.count.fetch_add(1, Ordering::Relaxed);
        client
    }

    /// Removes a connection.
    pub fn remove(&self, id: u64) {
        let Some(client) = self.by_id.lock().remove(&id) else { return };
        client.uncount();
        self.count.fetch_sub(1, Ordering::Relaxed);
    }

    /// How many of them are blocked, subscribed or watching.
    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Number of connected clients.
    pub fn len(&self) -> usize {
        usize::try_from(self.count.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
    }

    /// The client with this id.
    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.by_id.lock().get(&id).cloned()
    }

    /// All clients, oldest first.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.by_id.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_totals_follow_a_client_until_it_is_removed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let stream = Arc::new(TcpStream::connect(addr).await.unwrap());
        let clients = Clients::default();
        let client = clients.add(stream, addr, (addr, ListenerOptions::MAIN), 0);
        let totals = clients.totals();
        let read = || [totals.blocked(), totals.listening(), totals.watching()];
        client.note_paused(true);
        client.note_subscriptions(0, 2);
        client.note_subscriptions(1, 1);
        client.note_subscriptions(0, 0);
        client.note_watched(1);
        client.note_watched(2);
        assert_eq!(read(), [1, 1, 1]);
        client.note_paused(false);
        assert_eq!(read(), [0, 1, 1]);
        clients.remove(client.id);
        client.note_subscriptions(1, 0);
        client.note_paused(true);
        assert_eq!(read(), [0, 0, 0]);
    }
}
