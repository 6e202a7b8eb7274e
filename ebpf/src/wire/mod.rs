//! Holds all traced connections: takes segments, and emits events. No I/O.

use std::collections::HashMap;
use std::net::SocketAddr;

use crate::client::{ClientLink, Exchange, Unpaired};
use crate::grpc::{PeerEvent, PeerLink, Unread};
use crate::tcp::{End, Piece, Role, Segment, Stream};

/// Connections traced at once: the default `maxclients` of some nodes. Beyond it, the connection that was
/// idle for longest is dropped.
const CONNECTIONS_MAX: usize = 65_536;

/// Identifies a traced connection, and the end where it is captured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ends {
    /// The cgroup of the traced socket: nodes in different network namespaces may share addresses.
    pub cgroup: u64,
    /// The address that was connected to.
    pub server: SocketAddr,
    /// The address that connected.
    pub caller: SocketAddr,
    /// The end whose socket is captured.
    pub end: End,
}

/// What happened on a connection.
#[derive(Clone, Debug)]
pub struct Event {
    /// The connection.
    pub ends: Ends,
    /// When it happened, by CLOCK_BOOTTIME.
    pub time_ns: u64,
    /// What happened.
    pub what: What,
}

/// The kinds of events.
#[allow(clippy::large_enum_variant, reason = "there is one at a time, and a box would allocate")]
#[derive(Clone, Debug)]
pub enum What {
    /// A client's command and its reply.
    Command(Exchange),
    /// A message between nodes, or the end of a call.
    Peer(PeerEvent),
    /// The connection is encrypted or uses another protocol, so it has no further events.
    Opaque,
}

/// Counts of what was traced, and of what could not be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Segments that were captured.
    pub segments: u64,
    /// Payload bytes of the segments.
    pub bytes: u64,
    /// Connections, and how many of them are older than the tracer.
    pub connections: u64,
    /// See `connections`.
    pub mid_stream: u64,
    /// Connections that are encrypted or use another protocol.
    pub opaque: u64,
    /// Bytes that crossed the wire and were not captured.
    pub missing_bytes: u64,
    /// Losses on clients' connections.
    pub unpaired: Unpaired,
    /// Losses on nodes' connections.
    pub unread: Unread,
}

/// All traced connections.
#[derive(Debug, Default)]
pub struct Wire {
    connections: HashMap<Ends, Connection>,
    tally: Tally,
}

#[derive(Debug)]
struct Connection {
    /// The direction from the caller to the server.
    requests: Stream,
    responses: Stream,
    link: Link,
    last_ns: u64,
    /// Whether the caller has closed its direction, and whether the server has.
    closed: (bool, bool),
    /// The connection counts as encrypted after this many more consecutive segments that look like TLS.
    tls_segments_missing: u8,
}

#[derive(Debug)]
enum Link {
    Client(Box<ClientLink>),
    Peer(Box<PeerLink>),
    Opaque,
}

type Emit<'t> = &'t mut dyn FnMut(Event);

impl Wire {
    /// Takes the next captured segment.
    pub fn segment(&mut self, segment: &Segment<'_>, emit: Emit<'_>) {
        self.tally.segments += 1;
        self.tally.bytes += u64::from(segment.payload_bytes);
        let (server, caller) = match segment.end {
            End::Server => (segment.local, segment.remote),
            End::Caller => (segment.remote, segment.local),
        };
        let ends = Ends { cgroup: segment.cgroup, server, caller, end: segment.end };
        let from_caller = segment.incoming == (segment.end == End::Server);
        if segment.opens() {
            return self.open(ends, segment, from_caller);
        }
        if segment.payload_bytes > 0 && !self.connections.contains_key(&ends) {
            self.tally.mid_stream += 1;
            self.insert(ends, Connection::mid_stream(segment.role));
        }
        let Some(connection) = self.connections.get_mut(&ends) else { return };
        connection.last_ns = segment.time_ns;
        connection.push(segment, from_caller, ends, &mut self.tally, emit);
        if segment.resets() || connection.closed == (true, true) {
            if let Link::Client(link) = &mut connection.link
                && !segment.resets()
            {
                // Both sides have closed, so every request has been answered.
                link.settle(u64::MAX, &mut |exchange| emit(command(ends, exchange)));
            }
            connection.end(&mut self.tally);
            self.connections.remove(&ends);
        }
    }

    /// Emits commands whose pairing can be trusted by now, and counts new losses.
    pub fn settle(&mut self, now_ns: u64, emit: Emit<'_>) {
        #[expect(clippy::iter_over_hash_type, reason = "each connection is looked at alone")]
        for (ends, connection) in &mut self.connections {
            if let Link::Client(link) = &mut connection.link {
                link.settle(now_ns, &mut |exchange| emit(command(*ends, exchange)));
            }
            connection.count(&mut self.tally);
        }
    }

    /// Returns the counts so far.
    pub fn tally(&self) -> Tally {
        self.tally
    }

    fn open(&mut self, ends: Ends, segment: &Segment<'_>, from_caller: bool) {
        let first = segment.seq.wrapping_add(1);
        if let Some(known) = self.connections.get_mut(&ends) {
            if !from_caller {
                known.responses.begin(first);
                return;
            }
            // A retransmitted SYN. One with another sequence number opens a new connection.
            if !known.requests.begin(first) {
                return;
            }
        }
        let mut connection = Connection::from_start(segment.role);
        if from_caller {
            connection.requests.begin(first);
        } else {
            connection.requests.begin(segment.ack.unwrap_or_default());
            connection.responses.begin(first);
        }
        self.insert(ends, connection);
    }

    fn insert(&mut self, ends: Ends, connection: Connection) {
        if self.connections.len() >= CONNECTIONS_MAX {
            let oldest = self.connections.iter().min_by_key(|(_, connection)| connection.last_ns);
            let oldest = *oldest.expect("there are many").0;
            if let Some(mut connection) = self.connections.remove(&oldest) {
                connection.end(&mut self.tally);
            }
        }
        self.tally.connections += 1;
        self.connections.insert(ends, connection);
    }
}

impl Connection {
    fn from_start(role: Role) -> Connection {
        let link = match role {
            Role::Client => Link::Client(Box::new(ClientLink::from_start())),
            Role::Peer => Link::Peer(Box::new(PeerLink::from_start())),
        };
        Connection::new(link, 1)
    }

    fn mid_stream(role: Role) -> Connection {
        let link = match role {
            Role::Client => Link::Client(Box::new(ClientLink::mid_stream())),
            Role::Peer => Link::Peer(Box::new(PeerLink::mid_stream())),
        };
        Connection::new(link, TLS_SEGMENTS_MIN)
    }

    fn new(link: Link, tls_segments: u8) -> Connection {
        Connection {
            requests: Stream::default(),
            responses: Stream::default(),
            link,
            last_ns: 0,
            closed: (false, false),
            tls_segments_missing: tls_segments,
        }
    }

    fn push(
        &mut self,
        segment: &Segment<'_>,
        from_caller: bool,
        ends: Ends,
        tally: &mut Tally,
        emit: Emit<'_>,
    ) {
        let Connection { requests, responses, link, closed, tls_segments_missing, .. } = self;
        let (ours, theirs, closes) = match from_caller {
            true => (requests, responses, &mut closed.0),
            false => (responses, requests, &mut closed.1),
        };
        let time_ns = segment.time_ns;
        let mut caught_up = false;
        if let Some(ack) = segment.ack {
            // The sender has received everything before `ack`, so what is missing of that was not captured.
            theirs.acknowledge(ack, &mut |piece| {
                link.push(piece, !from_caller, ends, time_ns, false, tally, emit);
            });
            caught_up = theirs.is_acknowledged(ack);
        }
        if from_caller && segment.payload_bytes > 0 && !matches!(link, Link::Opaque) {
            *tls_segments_missing = if begins_tls_record(segment.payload) {
                *tls_segments_missing - 1
            } else {
                TLS_SEGMENTS_MIN
            };
            if *tls_segments_missing == 0 {
                link.close(ends, time_ns, tally, emit);
            }
        }
        if segment.payload_bytes > 0 {
            ours.push(segment.seq, segment.payload, segment.payload_bytes, &mut |piece| {
                link.push(piece, from_caller, ends, time_ns, caught_up, tally, emit);
            });
        }
        if segment.closes() {
            ours.close(segment.seq, segment.payload_bytes);
            *closes = true;
        }
    }

    fn end(&mut self, tally: &mut Tally) {
        if let Link::Client(link) = &mut self.link {
            link.end();
        }
        self.count(tally);
    }

    fn count(&mut self, tally: &mut Tally) {
        match &mut self.link {
            Link::Client(link) => {
                let Unpaired { requests, breaks } = link.take_unpaired();
                tally.unpaired.requests += requests;
                tally.unpaired.breaks += breaks;
            }
            Link::Peer(link) => {
                let Unread { messages, breaks } = link.take_unread();
                tally.unread.messages += messages;
                tally.unread.breaks += breaks;
            }
            Link::Opaque => {}
        }
    }
}

impl Link {
    #[expect(clippy::too_many_arguments, reason = "one place through which every piece goes")]
    fn push(
        &mut self,
        piece: Piece<'_>,
        from_caller: bool,
        ends: Ends,
        time_ns: u64,
        caught_up: bool,
        tally: &mut Tally,
        emit: Emit<'_>,
    ) {
        if let Piece::Missing(bytes) = piece {
            tally.missing_bytes += bytes;
        }
        let opaque = match self {
            Link::Client(link) => {
                let mut emit = |exchange| emit(command(ends, exchange));
                match from_caller {
                    true => link.sent(piece, time_ns, caught_up, &mut emit),
                    false => link.received(piece, time_ns, &mut emit),
                }
                false
            }
            Link::Peer(link) => {
                let mut emit = |seen| emit(Event { ends, time_ns, what: What::Peer(seen) });
                match from_caller {
                    true => !link.sent(piece, time_ns, &mut emit),
                    false => !link.received(piece, time_ns, &mut emit),
                }
            }
            Link::Opaque => false,
        };
        if opaque {
            self.close(ends, time_ns, tally, emit);
        }
    }

    /// Stops parsing the connection.
    fn close(&mut self, ends: Ends, time_ns: u64, tally: &mut Tally, emit: Emit<'_>) {
        *self = Link::Opaque;
        tally.opaque += 1;
        emit(Event { ends, time_ns, what: What::Opaque });
    }
}

/// Consecutive segments that must look like TLS in the middle of a connection, where one of them may be part
/// of a value. At a connection's beginning, the first segment decides.
const TLS_SEGMENTS_MIN: u8 = 8;

/// Whether these bytes begin like a TLS record: a valid type, version and length.
fn begins_tls_record(bytes: &[u8]) -> bool {
    const RECORD_BYTES_MAX: u16 = 16_384 + 256;
    matches!(bytes, [20..=23, 3, 0..=4, high, low, ..]
        if u16::from_be_bytes([*high, *low]) <= RECORD_BYTES_MAX)
}

fn command(ends: Ends, exchange: Exchange) -> Event {
    Event { ends, time_ns: exchange.answered_ns, what: What::Command(exchange) }
}

#[cfg(test)]
mod tests;
