//! Reads the gRPC calls on a node's peer port or a machine's own, and their messages.
//!
//! Streams of log entries last as long as their nodes, so a tracer usually starts after their headers were sent.
//! It derives what the headers said: the method from the form of the messages (`method`), the group from the
//! messages' fields, and the nodes from those, too, or from other calls on the same connection.

mod entry;
mod heartbeats;
mod message;
mod method;
mod stream;

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;

#[cfg(test)]
pub use entry::entry_with_batches;
pub use entry::{batches, commands, records_of};
pub use message::PeerMessage;
pub use method::Method;

use crate::http2::{Frame, FrameReader, Header};
use crate::tcp::Piece;
use heartbeats::Heartbeats;
use stream::Messages;

/// Open calls of a connection. Nodes allow 1,024 at once, but the end of a call may be missed.
const CALLS_MAX: usize = 4096;
/// Unanswered messages of a call.
const AWAITED_MAX: usize = 16_384;
/// Cancelled calls of a connection that are remembered. Their data stops within a round trip.
const CANCELLED_MAX: usize = 64;

/// A call, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The called method.
    pub method: Method,
    /// The calling node.
    pub from: Option<u64>,
    /// The called node.
    pub to: Option<u64>,
    /// The Raft group.
    pub group: Option<u32>,
    /// Tells it from the other calls of its connection.
    pub stream: u32,
}

/// An event between nodes.
#[allow(clippy::large_enum_variant, reason = "there is one at a time, and it is mostly a message")]
#[derive(Clone, Debug, PartialEq)]
pub enum PeerEvent {
    /// A message.
    Message {
        /// Its call.
        call: Rc<Call>,
        /// Its content.
        message: PeerMessage,
        /// Its length.
        bytes: usize,
        /// For a response, the time since its request.
        latency_ns: Option<u64>,
        /// Whether it is a heartbeat or the response to one.
        idle: bool,
    },
    /// The end of a call.
    End {
        /// The call.
        call: Rc<Call>,
        /// The gRPC status code, 0 for success; `None` if the call was cancelled, or the status was missed.
        status: Option<u32>,
        /// The server's text about the status.
        message: String,
        /// The time since the call began, if that was captured.
        latency_ns: Option<u64>,
    },
}

/// Losses of the reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unread {
    /// Messages that were not decoded: their method is not known yet, or they are too long or damaged.
    pub messages: u64,
    /// How often the reader lost its position in a connection.
    pub breaks: u64,
}

type Emit<'t> = &'t mut dyn FnMut(PeerEvent);

/// One connection between nodes.
#[derive(Debug)]
pub struct PeerLink {
    requests: FrameReader,
    responses: FrameReader,
    calls: Calls,
}

impl PeerLink {
    /// A connection that is captured from its beginning.
    pub fn from_start() -> PeerLink {
        PeerLink {
            requests: FrameReader::from_start(true),
            responses: FrameReader::from_start(false),
            calls: Calls::default(),
        }
    }

    /// A connection older than the tracer.
    pub fn mid_stream() -> PeerLink {
        PeerLink {
            requests: FrameReader::mid_stream(),
            responses: FrameReader::mid_stream(),
            calls: Calls { missed: true, ..Calls::default() },
        }
    }

    /// Takes what the calling side sent. Returns false if that is not HTTP/2.
    pub fn sent(&mut self, piece: Piece<'_>, time_ns: u64, emit: Emit<'_>) -> bool {
        let calls = &mut self.calls;
        self.requests.read(piece, &mut |frame| calls.frame(frame, true, time_ns, emit))
    }

    /// Takes what the called side sent. Returns false if that is not HTTP/2.
    pub fn received(&mut self, piece: Piece<'_>, time_ns: u64, emit: Emit<'_>) -> bool {
        let calls = &mut self.calls;
        self.responses.read(piece, &mut |frame| calls.frame(frame, false, time_ns, emit))
    }

    /// Returns the losses since the last call.
    pub fn take_unread(&mut self) -> Unread {
        std::mem::take(&mut self.calls.unread)
    }
}

/// The open calls of a connection.
#[derive(Debug, Default)]
struct Calls {
    open: HashMap<u32, OpenCall>,
    /// Calls may be open whose beginning was not captured.
    missed: bool,
    /// The streams of the latest cancelled calls, whose data in flight must not be taken for a missed call.
    cancelled: VecDeque<u32>,
    /// The calling and the called node, from the last headers that named them; all calls to a node's own port
    /// share them.
    nodes: (Option<u64>, Option<u64>),
    unread: Unread,
}

#[derive(Debug)]
struct OpenCall {
    /// `None` if the headers were missed, and no message has identified the call yet.
    call: Option<Rc<Call>>,
    started_ns: Option<u64>,
    requests: Messages,
    responses: Messages,
    /// Unanswered messages, oldest first.
    awaited: VecDeque<Awaited>,
    heartbeats: Heartbeats,
}

#[derive(Debug)]
struct Awaited {
    /// The index or id that the response will name.
    key: u64,
    sent_ns: u64,
    idle: bool,
}

impl Calls {
    fn frame(&mut self, frame: Frame<'_>, request: bool, time_ns: u64, emit: Emit<'_>) {
        match frame {
            Frame::Headers { stream, headers, last } => {
                if request && text(&headers, ":path").is_some() {
                    self.begin(stream, &headers, time_ns);
                } else if !request && last {
                    let status = text(&headers, "grpc-status").and_then(|code| code.parse().ok());
                    let message =
                        percent_decoded(text(&headers, "grpc-message").unwrap_or_default());
                    self.end(stream, status, message, time_ns, emit);
                }
            }
            Frame::Data { stream, begins, bytes, last } => {
                self.data(stream, request, begins, bytes, time_ns, emit);
                if last && !request {
                    self.end(stream, None, String::new(), time_ns, emit);
                }
            }
            Frame::DataMissing(stream) => {
                self.unread.messages += 1;
                if let Some(open) = self.open.get_mut(&stream) {
                    open.messages(request).lose_sync();
                }
            }
            Frame::Reset(stream, code) => {
                self.cancelled.truncate(CANCELLED_MAX - 1);
                self.cancelled.push_front(stream);
                let message = format!("cancelled, code {code}");
                self.end(stream, None, message, time_ns, emit);
            }
            Frame::Lost => {
                self.missed = true;
                self.unread.breaks += 1;
                #[expect(clippy::iter_over_hash_type, reason = "each is changed alone")]
                for open in self.open.values_mut() {
                    open.messages(request).lose_sync();
                }
            }
        }
    }

    fn begin(&mut self, stream: u32, headers: &[Header], time_ns: u64) {
        let number = |name| text(headers, name).and_then(|value| value.parse().ok());
        let from: Option<u64> = number("ringfort-from");
        let to: Option<u64> = number("ringfort-to");
        if from.is_some() && text(headers, "ringfort-port").is_none() {
            self.nodes = (from, to);
        }
        let call = Call {
            method: Method::of_path(text(headers, ":path").unwrap_or_default()),
            from,
            to,
            group: number("ringfort-group").and_then(|group| group.try_into().ok()),
            stream,
        };
        self.make_room();
        let open = OpenCall {
            call: Some(Rc::new(call)),
            started_ns: Some(time_ns),
            requests: Messages::default(),
            responses: Messages::default(),
            awaited: VecDeque::new(),
            heartbeats: Heartbeats::default(),
        };
        self.open.insert(stream, open);
    }

    fn make_room(&mut self) {
        if self.open.len() >= CALLS_MAX {
            self.open.clear();
            self.missed = true;
            self.unread.breaks += 1;
        }
    }

    fn data(
        &mut self,
        stream: u32,
        request: bool,
        begins: bool,
        bytes: &[u8],
        time_ns: u64,
        emit: Emit<'_>,
    ) {
        if !self.open.contains_key(&stream) {
            if !self.missed || self.cancelled.contains(&stream) {
                // Data that was in flight when the call was cancelled.
                return;
            }
            self.make_room();
        }
        let open = self.open.entry(stream).or_insert_with(OpenCall::mid_stream);
        let mut messages = Vec::new();
        self.unread.messages += open.messages(request).read(begins, bytes, &mut messages);
        for encoded in messages {
            match open.decode((self.nodes, stream), request, &encoded) {
                Some((call, _)) if call.method == Method::Heartbeats => {
                    let read = open.heartbeats.read(request, encoded, time_ns, emit);
                    self.unread.messages += u64::from(read.is_none());
                }
                // They say nothing of clients or replication; the metrics have their results.
                Some((call, _)) if call.method == Method::Probe => {}
                Some((call, message)) => {
                    let (latency_ns, idle) = open.pair(&message, request, time_ns);
                    emit(PeerEvent::Message {
                        call,
                        message,
                        bytes: encoded.len(),
                        latency_ns,
                        idle,
                    });
                }
                None => {
                    self.unread.messages += 1;
                    open.messages(request).lose_sync();
                    if open.started_ns.is_none() {
                        // The call's method may have been recognised wrongly.
                        open.call = None;
                    }
                    return;
                }
            }
        }
    }

    fn end(
        &mut self,
        stream: u32,
        status: Option<u32>,
        message: String,
        time_ns: u64,
        emit: Emit<'_>,
    ) {
        let Some(open) = self.open.remove(&stream) else { return };
        if let Some(call) = open.call {
            let latency_ns = open.started_ns.map(|started| time_ns.saturating_sub(started));
            emit(PeerEvent::End { call, status, message, latency_ns });
        }
    }
}

impl OpenCall {
    fn mid_stream() -> OpenCall {
        OpenCall {
            call: None,
            started_ns: None,
            requests: Messages::mid_stream(),
            responses: Messages::mid_stream(),
            awaited: VecDeque::new(),
            heartbeats: Heartbeats::default(),
        }
    }

    fn messages(&mut self, request: bool) -> &mut Messages {
        if request { &mut self.requests } else { &mut self.responses }
    }

    /// Decodes a message. If the call's headers were missed, derives from it what they said.
    fn decode(
        &mut self,
        (nodes, stream): ((Option<u64>, Option<u64>), u32),
        request: bool,
        encoded: &Bytes,
    ) -> Option<(Rc<Call>, PeerMessage)> {
        let known = self.call.as_ref();
        let method = match known {
            Some(call) => call.method.clone(),
            None if request => Method::of_request(encoded)?,
            None => Method::of_response(encoded)?,
        };
        let message = PeerMessage::decode(&method, request, encoded)?;
        if let Some(call) = known
            && self.started_ns.is_some()
        {
            return Some((Rc::clone(call), message));
        }
        let (group, (from, to)) = match &message {
            PeerMessage::Append(append) if append.to > 0 => {
                let leader = append.vote.map(|vote| vote.node);
                (Some(append.group), (leader, Some(append.to)))
            }
            PeerMessage::Append(append) => (Some(append.group), nodes),
            PeerMessage::Execute(execute) if nodes.1.is_none() => (Some(execute.shard), nodes),
            _ => match known {
                Some(call) => (call.group, (nodes.0.or(call.from), nodes.1.or(call.to))),
                None => (None, nodes),
            },
        };
        let call = Call { method, from, to, group, stream };
        let call = match known {
            Some(known) if **known == call => Rc::clone(known),
            _ => Rc::new(call),
        };
        self.call = Some(Rc::clone(&call));
        Some((call, message))
    }

    /// Remembers a request, or pairs a response with its request. Returns the response's latency, and whether
    /// the message is idle.
    fn pair(&mut self, message: &PeerMessage, request: bool, time_ns: u64) -> (Option<u64>, bool) {
        let (key, in_order) = match message {
            PeerMessage::Append(append) => (last_index(append), true),
            PeerMessage::Appended(reply) => match matched_index(reply) {
                Some(index) => (index, true),
                None => return (None, false),
            },
            PeerMessage::Execute(execute) => (execute.id, false),
            // A keep-alive of the node, which answers no request.
            PeerMessage::Executed(executed) if executed.id == 0 => return (None, true),
            PeerMessage::Executed(executed) => (executed.id, false),
            // Either one message each way, or messages that do not answer each other.
            _ => {
                let started_ns = self.started_ns.filter(|_| !request);
                return (started_ns.map(|started_ns| time_ns.saturating_sub(started_ns)), false);
            }
        };
        if request {
            if self.awaited.len() == AWAITED_MAX {
                self.awaited.pop_front();
            }
            let idle = matches!(message, PeerMessage::Append(append) if append.entries.is_empty());
            self.awaited.push_back(Awaited { key, sent_ns: time_ns, idle });
            return (None, idle);
        }
        let Some(index) = self.awaited.iter().position(|awaited| awaited.key == key) else {
            return (None, false);
        };
        let answered = self.awaited.remove(index).expect("the index of one of them");
        if in_order {
            // The responses to earlier ones were missed.
            self.awaited.drain(..index);
        }
        (Some(time_ns.saturating_sub(answered.sent_ns)), answered.idle)
    }
}

/// The index of the last entry that a follower has after this request.
pub fn last_index(append: &proto::raft::AppendRequest) -> u64 {
    let last = append.entries.last().and_then(|entry| entry.id).or(append.previous);
    last.map_or(0, |id| id.index)
}

/// The index up to which a follower's log matches the leader's; `None` if it refused the request.
pub fn matched_index(reply: &proto::raft::AppendReply) -> Option<u64> {
    match &reply.outcome {
        Some(proto::raft::append_reply::Outcome::Matched(matched)) => {
            Some(matched.upto.map_or(0, |id| id.index))
        }
        _ => None,
    }
}

fn text<'h>(headers: &'h [Header], name: &str) -> Option<&'h str> {
    let (_, value) = headers.iter().find(|(known, _)| known == name.as_bytes())?;
    std::str::from_utf8(value).ok()
}

/// Decodes a `grpc-message`, in which `%XX` stands for a byte that is not plain ASCII.
fn percent_decoded(message: &str) -> String {
    let mut bytes = Vec::with_capacity(message.len());
    let mut rest = message.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let digits = after.get(..2).filter(|_| first == b'%');
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(first));
        rest = if byte.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_messages_are_percent_decoded() {
        let mut calls = Calls::default();
        let mut events = Vec::new();
        let path = (b":path".to_vec(), b"/ringfort.raft.v1.Raft/Vote".to_vec());
        let words = (b"grpc-message".to_vec(), b"100% of group%203 is at caf%C3%A9".to_vec());
        for (headers, request) in [(vec![path], true), (vec![words], false)] {
            let frame = Frame::Headers { stream: 1, headers, last: !request };
            calls.frame(frame, request, 0, &mut |event| events.push(event));
        }
        let [PeerEvent::End { message, .. }] = &events[..] else { panic!("{events:?}") };
        assert_eq!(message, "100% of group 3 is at café");
    }

    #[test]
    fn data_after_a_calls_end_does_not_begin_a_call() {
        // A data frame on stream 1, with a message that no node sends.
        let frame = b"\0\0\x06\0\0\0\0\0\x01\0\0\0\0\x01\xff";
        let unread = |mut link: PeerLink| {
            assert!(link.received(Piece::Bytes(frame), 0, &mut |seen| panic!("{seen:?}")));
            link.take_unread()
        };
        assert_eq!(unread(PeerLink::from_start()), Unread::default());
        assert_eq!(unread(PeerLink::mid_stream()).messages, 1);

        let mut cancelled = PeerLink::mid_stream();
        let reset = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";
        assert!(cancelled.sent(Piece::Bytes(reset), 0, &mut |seen| panic!("{seen:?}")));
        assert_eq!(unread(cancelled), Unread::default());
    }
}
