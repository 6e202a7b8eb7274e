//! TCP between simulated machines: connections, their buffers, and what the network does to them.
//!
//! As with TCP, bytes arrive unchanged and in order; a lost packet only arrives later. Links can be cut in one
//! direction, and packets then wait until the link works again. A machine without power answers nothing, and
//! does not know its old connections afterwards.
//!
//! Left out: IPv6, UDP, and the kernel's own timeouts (the server's are shorter).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};

use bytes::{Buf, Bytes, BytesMut};
use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP, c_int};

use super::names::Names;
use super::trace;
use test_support::Random;

/// A simulated machine.
pub type Host = usize;

/// Limit of the bytes sent in one direction of a connection that the receiver has not read yet.
const WINDOW_BYTES: usize = 256 << 10;
/// Packets arrive at multiples of this, so that packets of about the same time are handled together.
const TICK_NS: u64 = 50_000;
/// Latency of a packet on an idle network.
const LATENCY_NS: (u64, u64) = (50_000, 400_000);
/// With one seed in this many, the machines are in different zones, so that several entries are in flight.
const ZONES_ONE_IN: u64 = 3;
/// What that adds to the latency.
const ZONES_LATENCY_NS: u64 = 1_000_000;
/// Delay before a lost packet is sent again.
const RETRANSMIT_NS: u64 = 200_000_000;
/// Longest pause between two attempts to send again into a link that was cut.
const RETRANSMIT_NS_MAX: u64 = 1_000_000_000;

/// The delay if a later packet reveals the loss, and if the lost packet was to open the connection.
const FAST_RETRANSMIT_NS: u64 = 10_000_000;
const RECONNECT_NS: u64 = 1_000_000_000;
/// Losses of one packet in a row, which then take 25 s.
const LOSSES_MAX: u32 = 7;

/// The address of a machine.
pub fn address(host: Host, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, host as u8 + 1), port)
}

fn host_of(address: SocketAddrV4) -> Host {
    usize::from(address.ip().octets()[3]) - 1
}

/// Packet loss and delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkQuality {
    /// Lost packets of a thousand.
    pub lost: u64,
    /// Most that is added to a packet's latency.
    pub delay_ns_max: u64,
}

/// The path from one machine to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    pub delay_ns: u64,
    /// Most that is added to that.
    pub jitter_ns: u64,
    /// Retransmissions are lost as often.
    pub loss_percent: u64,
}

impl Link {
    /// The time that losses cost a packet. As in TCP, the timeout doubles with each.
    fn retransmission_ns(self, packet: &Packet, random: &mut Random) -> u64 {
        let losses = (0..LOSSES_MAX).take_while(|_| random.percent(self.loss_percent)).count();
        match packet {
            Packet::Connect | Packet::Welcome => RECONNECT_NS * ((1 << losses) - 1),
            _ if losses == 1 && random.percent(50) => FAST_RETRANSMIT_NS,
            _ => RETRANSMIT_NS * ((1 << losses) - 1),
        }
    }
}

/// Writes to sockets, and their bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub messages: u64,
    pub bytes: u64,
}

/// See the module's documentation.
pub struct Net {
    now_ns: u64,
    random: Random,
    /// Added to the latency of every packet.
    distance_ns: u64,
    /// On all links.
    pub link_quality: LinkQuality,
    /// Links that are long or lossy, by sender and receiver.
    pub links: BTreeMap<(Host, Host), Link>,
    /// Links that are cut, as sender and receiver.
    cut: BTreeSet<(Host, Host)>,
    /// Where new connections arrive that are meant for a machine's peer port, as if its name had an outdated address.
    pub misdirected: BTreeMap<Host, Host>,
    /// The name servers.
    pub names: Names,
    /// What each machine has sent and received.
    pub traffic: BTreeMap<Host, Traffic>,
    /// Machines without power.
    powered_off: BTreeSet<Host>,
    sockets: BTreeMap<c_int, SocketRole>,
    listeners: BTreeMap<SocketAddrV4, Listener>,
    connections: BTreeMap<u64, Connection>,
    numbers: u64,
    /// The next packet in each direction: time and order of arrival, connection, and side that sent it.
    due: BTreeMap<(u64, u64), (u64, usize)>,
    /// The events that `epoll_wait` will return to each machine.
    ready: BTreeMap<Host, Vec<(u64, u32)>>,
}

/// What a socket is.
#[derive(Clone, Copy)]
enum SocketRole {
    Bound(SocketAddrV4),
    Listener(SocketAddrV4),
    Endpoint(u64, usize),
}

struct Listener {
    host: Host,
    /// By descriptor: it may have been duplicated.
    tokens: BTreeMap<c_int, Option<u64>>,
    /// Connections that were not accepted yet.
    queue: VecDeque<u64>,
}

/// The side that connects is 0, the one that accepts 1.
struct Connection {
    ends: [Endpoint; 2],
    /// By the side that sends.
    directions: [Direction; 2],
}

/// What holds an endpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// A listener, until it is accepted.
    Queue,
    Socket,
    Nobody,
}

struct Endpoint {
    host: Host,
    address: SocketAddrV4,
    owner: Owner,
    token: Option<u64>,
    is_open: bool,
    arrived: VecDeque<Bytes>,
    /// The peer will send nothing more.
    has_ended: bool,
    /// It has told the peer that it will send nothing more.
    has_shut: bool,
    error: c_int,
    /// A write found the window full.
    wants_room: bool,
}

#[derive(Default)]
struct Direction {
    packets: VecDeque<(u64, Packet)>,
    /// Bytes sent and not read yet.
    unread: usize,
    /// When the last packet arrives.
    last_ns: u64,
    /// Since when it waits for the link.
    held_since: Option<u64>,
}

enum Packet {
    Connect,
    Welcome,
    Refusal,
    Data(Bytes),
    Finish,
    Reset,
}

impl Net {
    /// A network without sockets.
    pub fn new(seed: u64) -> Net {
        Net {
            distance_ns: if seed.is_multiple_of(ZONES_ONE_IN) { ZONES_LATENCY_NS } else { 0 },
            now_ns: 0,
            random: Random::new(seed ^ 0x6e65_7477_6f72_6b00),
            link_quality: LinkQuality::default(),
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            misdirected: BTreeMap::new(),
            names: Names::default(),
            traffic: BTreeMap::new(),
            powered_off: BTreeSet::new(),
            sockets: BTreeMap::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            numbers: 0,
            due: BTreeMap::new(),
            ready: BTreeMap::new(),
        }
    }

    /// When the next packet arrives.
    pub fn next_ns(&self) -> Option<u64> {
        self.due.first_key_value().map(|((at, _), _)| *at)
    }

    /// Delivers all packets that arrive until then.
    pub fn advance(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        while let Some(entry) = self.due.first_entry()
            && entry.key().0 <= now_ns
        {
            let (connection, side) = entry.remove();
            self.arrive(connection, side);
        }
    }

    /// Whether there are events for a machine.
    pub fn has_news(&self, host: Host) -> bool {
        self.ready.get(&host).is_some_and(|ready| !ready.is_empty())
    }

    /// Cuts or restores the link from one machine to another.
    pub fn set_cut(&mut self, from: Host, to: Host, cut: bool) {
        if cut {
            self.cut.insert((from, to));
        } else if self.cut.remove(&(from, to)) {
            self.resend_held();
        }
    }

    /// Restores all links.
    pub fn restore_links(&mut self) {
        self.cut.clear();
        self.resend_held();
    }

    /// A machine loses its power. Its peers are not notified.
    pub fn power_off(&mut self, host: Host) {
        self.powered_off.insert(host);
        self.listeners.retain(|_, listener| listener.host != host);
        for connection in self.connections.values_mut() {
            for side in 0..2 {
                if connection.ends[side].host == host {
                    connection.ends[side].owner = Owner::Nobody;
                    connection.directions[side].packets.clear();
                }
            }
        }
        let Net { sockets, connections, listeners, .. } = self;
        sockets.retain(|_, role| match role {
            SocketRole::Endpoint(connection, side) => {
                connections.get(connection).is_some_and(|c| c.ends[*side].host != host)
            }
            SocketRole::Bound(address) => host_of(*address) != host,
            SocketRole::Listener(address) => listeners.contains_key(address),
        });
        self.ready.remove(&host);
    }

    /// Resets the connections that one machine has opened to another, as a firewall may. Their other side learns of
    /// it later.
    pub fn reset_connections(&mut self, from: Host, to: Host) {
        let is_between = |ends: &[Endpoint; 2]| (ends[0].host, ends[1].host) == (from, to);
        let found = self.connections.iter().filter(|(_, connection)| is_between(&connection.ends));
        for number in found.map(|(number, _)| *number).collect::<Vec<u64>>() {
            self.connections.get_mut(&number).expect("it was found").directions[1].packets.clear();
            self.deliver(number, 0, Packet::Reset);
        }
    }

    /// A machine has power again.
    pub fn power_on(&mut self, host: Host) {
        if self.powered_off.remove(&host) {
            self.resend_held();
        }
    }

    /// A process has ended: the kernel closes what is left of its sockets.
    pub fn end_process(&mut self, host: Host) {
        let of_host = |(socket, role): (&c_int, &SocketRole)| {
            let owner = match role {
                SocketRole::Endpoint(connection, side) => {
                    self.connections[connection].ends[*side].host
                }
                SocketRole::Bound(address) | SocketRole::Listener(address) => host_of(*address),
            };
            (owner == host).then_some(*socket)
        };
        let left: Vec<c_int> = self.sockets.iter().filter_map(of_host).collect();
        for socket in left {
            self.close(socket);
        }
        self.ready.remove(&host);
    }

    fn is_cut(&self, from: Host, to: Host) -> bool {
        self.cut.contains(&(from, to)) || self.powered_off.contains(&to)
    }

    /// Sends the packets again that waited for links which now work.
    fn resend_held(&mut self) {
        let held: Vec<(u64, usize)> = self
            .connections
            .iter()
            .flat_map(|(number, connection)| {
                let held = |side: &usize| connection.directions[*side].held_since.is_some();
                (0..2).filter(held).map(|side| (*number, side))
            })
            .collect();
        for (number, side) in held {
            let connection = &self.connections[&number];
            let (from, to) = (connection.ends[side].host, connection.ends[1 - side].host);
            if self.is_cut(from, to) {
                continue;
            }
            let direction =
                &mut self.connections.get_mut(&number).expect("it was there").directions[side];
            let since = direction.held_since.take().expect("it was held");
            // The longer a link was cut, the rarer the sender tries again.
            let pause = (self.now_ns - since).clamp(TICK_NS, RETRANSMIT_NS_MAX);
            let mut at = self.now_ns + self.random.below(pause);
            for (arrives, _) in &mut direction.packets {
                *arrives = at.max(*arrives).next_multiple_of(TICK_NS);
                at = *arrives;
            }
            direction.last_ns = at;
            self.schedule(number, side);
        }
    }

    fn send_packet(&mut self, number: u64, side: usize, packet: Packet) {
        let mut latency = self.random.between(LATENCY_NS.0, LATENCY_NS.1) + self.distance_ns;
        if self.link_quality.delay_ns_max > 0 {
            latency += self.random.below(self.link_quality.delay_ns_max);
        }
        if self.random.below(1_000) < self.link_quality.lost {
            latency += RETRANSMIT_NS;
        }
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let direction = &mut connection.directions[side];
        if let Some(link) =
            self.links.get(&(connection.ends[side].host, connection.ends[1 - side].host))
        {
            latency += link.delay_ns + self.random.between(0, link.jitter_ns);
            // Behind a packet that is still on its way, TCP sends both in one segment.
            if direction.packets.is_empty() {
                latency += link.retransmission_ns(&packet, &mut self.random);
            }
        }
        let at = (self.now_ns + latency).max(direction.last_ns).next_multiple_of(TICK_NS);
        direction.last_ns = at;
        direction.packets.push_back((at, packet));
        if direction.packets.len() == 1 {
            self.schedule(number, side);
        }
    }

    fn schedule(&mut self, number: u64, side: usize) {
        if let Some((at, _)) = self.connections[&number].directions[side].packets.front() {
            self.numbers += 1;
            self.due.insert((*at, self.numbers), (number, side));
        }
    }

    fn arrive(&mut self, number: u64, side: usize) {
        while let Some(connection) = self.connections.get(&number)
            && let Some((at, _)) = connection.directions[side].packets.front()
        {
            if *at > self.now_ns {
                return self.schedule(number, side);
            }
            let (from, to) = (connection.ends[side].host, connection.ends[1 - side].host);
            let cut = self.is_cut(from, to);
            let connection = self.connections.get_mut(&number).expect("just seen");
            let direction = &mut connection.directions[side];
            if cut {
                direction.held_since = Some(self.now_ns);
                return;
            }
            let (_, packet) = direction.packets.pop_front().expect("just seen");
            self.deliver(number, 1 - side, packet);
        }
        self.remove_if_closed(number);
    }

    /// A packet arrives at one side of a connection.
    fn deliver(&mut self, number: u64, side: usize, packet: Packet) {
        let connection = self.connections.get_mut(&number).expect("the caller saw it");
        let end = &mut connection.ends[side];
        let read = (EPOLLIN | EPOLLRDHUP) as u32;
        let all = (EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP | EPOLLERR) as u32;
        match packet {
            Packet::Connect => {
                let address = end.address;
                let Some(listener) = self.listeners.get_mut(&address) else {
                    return self.send_packet(number, side, Packet::Refusal);
                };
                (end.owner, end.is_open) = (Owner::Queue, true);
                listener.queue.push_back(number);
                let (host, tokens) =
                    (listener.host, Vec::from_iter(listener.tokens.values().copied()));
                tokens.into_iter().for_each(|token| self.notify(host, token, EPOLLIN as u32));
                self.send_packet(number, side, Packet::Welcome);
            }
            _ if end.owner == Owner::Nobody => {
                if !matches!(packet, Packet::Reset) {
                    self.send_packet(number, side, Packet::Reset);
                }
            }
            Packet::Welcome => {
                end.is_open = true;
                self.notify_endpoint(number, side, EPOLLOUT as u32);
            }
            Packet::Refusal => {
                end.error = libc::ECONNREFUSED;
                self.notify_endpoint(number, side, all);
            }
            Packet::Data(data) => {
                end.arrived.push_back(data);
                self.notify_endpoint(number, side, EPOLLIN as u32);
            }
            Packet::Finish => {
                end.has_ended = true;
                self.notify_endpoint(number, side, read);
            }
            Packet::Reset => {
                (end.error, end.has_ended) = (libc::ECONNRESET, true);
                self.notify_endpoint(number, side, all);
            }
        }
    }

    fn notify_endpoint(&mut self, number: u64, side: usize, what: u32) {
        let end = &self.connections[&number].ends[side];
        let (host, token) = (end.host, end.token);
        self.notify(host, token, what);
    }

    fn notify(&mut self, host: Host, token: Option<u64>, what: u32) {
        let Some(token) = token else { return };
        let ready = self.ready.entry(host).or_default();
        match ready.iter_mut().find(|(known, _)| *known == token) {
            Some((_, known)) => *known |= what,
            None => ready.push((token, what)),
        }
    }

    /// Removes a connection without sockets and packets.
    fn remove_if_closed(&mut self, number: u64) {
        let over = |connection: &Connection| {
            connection.ends.iter().all(|end| end.owner == Owner::Nobody)
                && connection.directions.iter().all(|direction| direction.packets.is_empty())
        };
        if self.connections.get(&number).is_some_and(over) {
            self.connections.remove(&number);
        }
    }
}

/// The system calls on sockets. `None`: the socket is not simulated.
impl Net {
    /// See `epoll_wait`.
    pub fn take_ready(&mut self, host: Host, most: usize) -> Vec<(u64, u32)> {
        let Some(ready) = self.ready.get_mut(&host) else { return Vec::new() };
        let rest = ready.split_off(ready.len().min(most));
        std::mem::replace(ready, rest)
    }

    /// See `epoll_ctl`. Without a token, the socket is no longer watched.
    pub fn watch(&mut self, socket: c_int, token: Option<u64>) -> Option<()> {
        let (host, before, now) = match *self.sockets.get(&socket)? {
            SocketRole::Bound(_) => return None,
            SocketRole::Listener(address) => {
                let listener = self.listeners.get_mut(&address)?;
                let now = if listener.queue.is_empty() { 0 } else { EPOLLIN };
                (listener.host, listener.tokens.insert(socket, token).flatten(), now)
            }
            SocketRole::Endpoint(connection, side) => {
                let connection = self.connections.get_mut(&connection)?;
                let has_room = connection.directions[side].unread < WINDOW_BYTES;
                let end = &mut connection.ends[side];
                let read = if end.arrived.is_empty() { 0 } else { EPOLLIN };
                let ended = if end.has_ended { EPOLLIN | EPOLLRDHUP } else { 0 };
                let write = if end.is_open && has_room { EPOLLOUT } else { 0 };
                let broken = if end.error == 0 { 0 } else { EPOLLERR | EPOLLHUP };
                let now = read | ended | write | broken;
                (end.host, std::mem::replace(&mut end.token, token), now)
            }
        };
        if let (Some(before), Some(ready)) = (before, self.ready.get_mut(&host)) {
            ready.retain(|(token, _)| *token != before);
        }
        if now != 0 {
            self.notify(host, token, now as u32);
        }
        Some(())
    }

    /// See `connect`, which never completes at once.
    pub fn connect(&mut self, socket: c_int, host: Host, to: SocketAddrV4) {
        let instead = self.misdirected.get(&host_of(to)).filter(|_| to.port() == crate::PEER_PORT);
        let to = instead.map_or(to, |instead| address(*instead, to.port()));
        self.numbers += 1;
        let number = self.numbers;
        let end = |host, address, owner| Endpoint {
            host,
            address,
            owner,
            token: None,
            is_open: false,
            arrived: VecDeque::new(),
            has_ended: false,
            has_shut: false,
            error: 0,
            wants_room: false,
        };
        let from = address(host, 32_768 + (number % 28_000) as u16);
        let ends = [end(host, from, Owner::Socket), end(host_of(to), to, Owner::Nobody)];
        self.connections.insert(
            number,
            Connection { ends, directions: [Direction::default(), Direction::default()] },
        );
        self.sockets.insert(socket, SocketRole::Endpoint(number, 0));
        self.send_packet(number, 0, Packet::Connect);
    }

    /// See `bind`.
    pub fn bind(&mut self, socket: c_int, to: SocketAddrV4) -> Result<(), c_int> {
        let taken = |role: &SocketRole| matches!(role, SocketRole::Bound(a) | SocketRole::Listener(a) if *a == to);
        if self.sockets.values().any(taken) {
            return Err(libc::EADDRINUSE);
        }
        self.sockets.insert(socket, SocketRole::Bound(to));
        Ok(())
    }

    /// See `listen`.
    pub fn listen(&mut self, socket: c_int, host: Host) -> Option<()> {
        let role = self.sockets.get_mut(&socket)?;
        if let SocketRole::Bound(address) = *role {
            *role = SocketRole::Listener(address);
            let listener =
                Listener { host, tokens: [(socket, None)].into(), queue: VecDeque::new() };
            self.listeners.insert(address, listener);
        }
        Some(())
    }

    /// A listening socket has got a second descriptor.
    pub fn duplicate(&mut self, socket: c_int, copy: c_int) -> Option<()> {
        let role @ SocketRole::Listener(address) = *self.sockets.get(&socket)? else { return None };
        self.sockets.insert(copy, role);
        self.listeners.get_mut(&address)?.tokens.insert(copy, None);
        Some(())
    }

    /// See `accept`: the connection and who connected, if there is one. Then
    /// [`Net::accepted`] gives it its socket.
    pub fn accept(&mut self, socket: c_int) -> Option<Option<(u64, SocketAddrV4)>> {
        let SocketRole::Listener(address) = *self.sockets.get(&socket)? else { return None };
        let next = self.listeners.get_mut(&address)?.queue.pop_front();
        Some(next.map(|number| (number, self.connections[&number].ends[0].address)))
    }

    /// The socket of an accepted connection.
    pub fn accepted(&mut self, number: u64, socket: c_int) {
        self.sockets.insert(socket, SocketRole::Endpoint(number, 1));
        let connection = self.connections.get_mut(&number).expect("it was in a queue");
        connection.ends[1].owner = Owner::Socket;
    }

    fn end(&mut self, socket: c_int) -> Option<(u64, usize)> {
        match *self.sockets.get(&socket)? {
            SocketRole::Endpoint(number, side) => Some((number, side)),
            SocketRole::Bound(_) | SocketRole::Listener(_) => None,
        }
    }

    /// See `recv`.
    pub fn receive(
        &mut self,
        socket: c_int,
        buffer: &mut [u8],
        peeks: bool,
    ) -> Option<Result<usize, c_int>> {
        let (number, side) = self.end(socket)?;
        let connection = self.connections.get_mut(&number)?;
        let end = &mut connection.ends[side];
        let mut read = 0;
        if peeks && let Some(data) = end.arrived.front() {
            read = data.len().min(buffer.len());
            buffer[..read].copy_from_slice(&data[..read]);
            return Some(Ok(read));
        }
        while read < buffer.len()
            && let Some(data) = end.arrived.front_mut()
        {
            let some = data.len().min(buffer.len() - read);
            buffer[read..read + some].copy_from_slice(&data[..some]);
            read += some;
            data.advance(some);
            if data.is_empty() {
                end.arrived.pop_front();
            }
        }
        if read > 0 {
            connection.directions[1 - side].unread -= read;
            if std::mem::take(&mut connection.ends[1 - side].wants_room) {
                self.notify_endpoint(number, 1 - side, EPOLLOUT as u32);
            }
            return Some(Ok(read));
        }
        Some(match std::mem::take(&mut end.error) {
            0 if end.has_ended => Ok(0),
            0 => Err(libc::EAGAIN),
            error => Err(error),
        })
    }

    /// See `send`.
    pub fn send(&mut self, socket: c_int, parts: &[&[u8]]) -> Option<Result<usize, c_int>> {
        let (number, side) = self.end(socket)?;
        let connection = self.connections.get_mut(&number)?;
        let (end, direction) = (&mut connection.ends[side], &mut connection.directions[side]);
        if end.error != 0 || end.has_shut {
            return Some(Err(libc::EPIPE));
        }
        let room = WINDOW_BYTES.saturating_sub(direction.unread);
        if !end.is_open || room == 0 {
            end.wants_room = true;
            return Some(Err(libc::EAGAIN));
        }
        let mut data = BytesMut::new();
        for part in parts {
            data.extend_from_slice(&part[..part.len().min(room - data.len())]);
        }
        let bytes = data.len();
        // tokio takes a short write for a full socket, and waits for the event as after EAGAIN.
        end.wants_room |= bytes < parts.iter().map(|part| part.len()).sum();
        direction.unread += bytes;
        for end in &connection.ends {
            let traffic = self.traffic.entry(end.host).or_default();
            *traffic =
                Traffic { messages: traffic.messages + 1, bytes: traffic.bytes + bytes as u64 };
        }
        trace::bytes(&data);
        self.send_packet(number, side, Packet::Data(data.freeze()));
        Some(Ok(bytes))
    }

    /// Its own address and, if it is connected, its peer's.
    pub fn addresses(&mut self, socket: c_int) -> Option<(SocketAddrV4, Option<SocketAddrV4>)> {
        Some(match *self.sockets.get(&socket)? {
            SocketRole::Bound(address) | SocketRole::Listener(address) => (address, None),
            SocketRole::Endpoint(number, side) => {
                let ends = &self.connections.get(&number)?.ends;
                (ends[side].address, Some(ends[1 - side].address))
            }
        })
    }

    /// The socket's error, which is cleared.
    pub fn take_error(&mut self, socket: c_int) -> Option<c_int> {
        let (number, side) = self.end(socket)?;
        Some(std::mem::take(&mut self.connections.get_mut(&number)?.ends[side].error))
    }

    /// See `shutdown`.
    pub fn shut(&mut self, socket: c_int, reads: bool, writes: bool) -> Option<()> {
        let (number, side) = self.end(socket)?;
        let end = &mut self.connections.get_mut(&number)?.ends[side];
        let says_so = writes && !end.has_shut;
        end.has_shut |= writes;
        if reads {
            end.has_ended = true;
            self.notify_endpoint(number, side, (EPOLLIN | EPOLLRDHUP) as u32);
        }
        if says_so {
            self.send_packet(number, side, Packet::Finish);
        }
        Some(())
    }

    /// See `close`.
    pub fn close(&mut self, socket: c_int) -> Option<()> {
        self.watch(socket, None);
        match self.sockets.remove(&socket)? {
            SocketRole::Bound(_) => {}
            SocketRole::Listener(address) => {
                let is_last = self.listeners.get_mut(&address).is_some_and(|listener| {
                    listener.tokens.remove(&socket);
                    listener.tokens.is_empty()
                });
                let listener = is_last.then(|| self.listeners.remove(&address)).flatten();
                for number in listener.into_iter().flat_map(|listener| listener.queue) {
                    self.close_endpoint(number, 1);
                }
            }
            SocketRole::Endpoint(number, side) => self.close_endpoint(number, side),
        }
        Some(())
    }

    fn close_endpoint(&mut self, number: u64, side: usize) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let end = &mut connection.ends[side];
        end.owner = Owner::Nobody;
        let unread = !end.arrived.is_empty();
        end.arrived.clear();
        if unread {
            self.send_packet(number, side, Packet::Reset);
        } else if !end.has_shut {
            self.send_packet(number, side, Packet::Finish);
        }
        self.remove_if_closed(number);
    }
}
