//! Feeds captured traffic to the tracer: TCP segments, RESP, HTTP/2 with its headers, gRPC.

use std::net::SocketAddr;

use resp::{Limits, Parser};

use crate::client::RequestReader;
use crate::fingerprint::Fingerprint;
use crate::tcp::{End, Piece, Role, Segment};
use crate::wire::{Event, Tally, Wire};

/// TCP flags.
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// Runs one input; panics if it finds a bug. The first byte selects the test.
pub(crate) fn run(input: &[u8]) {
    match input.split_first() {
        Some((0..=99, input)) => arbitrary_segments(input),
        Some((100..=199, input)) => conversation_in_pieces(input),
        Some((200.., input)) => requests_like_the_server(input),
        None => {}
    }
}

/// Sends arbitrary segments, in order or not, on two connections: the tracer must not panic.
fn arbitrary_segments(input: &[u8]) {
    let mut wire = Wire::default();
    // The next sequence number by connection and direction.
    let mut next = [[1_u32; 2]; 2];
    let mut rest = input;
    while let [how, jump, length, after @ ..] = rest {
        let (payload, after) = after.split_at(after.len().min(usize::from(*length)));
        rest = after;
        let (incoming, peer) = (how & 1 != 0, how & 2 != 0);
        let [ours, theirs] = if incoming { [0, 1] } else { [1, 0] };
        let next = &mut next[usize::from(peer)];
        let flags = [0, 0, 0, SYN, FIN, RST, 0, 0][usize::from(how >> 2 & 7)];
        // Usually continue after the last segment; sometimes overlap it, or leave a gap.
        let seq = match how >> 5 {
            0..=5 => next[ours],
            6 => next[ours].wrapping_sub((*jump).into()),
            _ => next[ours].wrapping_add((*jump).into()),
        };
        let cut = if how >> 5 == 5 { *jump % 8 } else { 0 };
        let payload_bytes = payload.len() as u32 + u32::from(cut);
        next[ours] = seq.wrapping_add(payload_bytes + u32::from(flags == SYN));
        let ends = (incoming, if peer { Role::Peer } else { Role::Client });
        let segment = segment(ends, seq, flags | ACK, next[theirs], payload);
        wire.segment(&Segment { payload_bytes, ..segment }, &mut |_| {});
        if *jump == 0 {
            wire.settle(u64::from(seq) << 16, &mut |_| {});
        }
    }
}

/// A conversation must give the same events in long segments as in short ones that are duplicated
/// and reordered. Not checked if a part of it was not understood, since the point where the tracer
/// resumes then depends on the segments.
fn conversation_in_pieces(input: &[u8]) {
    let Some(([role, cut], input)) = input.split_first_chunk() else { return };
    let role = if role & 1 == 0 { Role::Client } else { Role::Peer };
    let (whole, tally) = run_conversation(role, input, usize::MAX);
    let (parts, tally_of_parts) = run_conversation(role, input, usize::from(cut % 16) + 1);
    let understood =
        |tally: &Tally| tally.unread.breaks == 0 && tally.unpaired.breaks == 0 && tally.opaque == 0;
    if understood(&tally) && understood(&tally_of_parts) {
        assert_eq!(whole, parts);
        assert_eq!(tally.unread, tally_of_parts.unread);
    }
}

/// Sends messages of both sides in segments of at most `size` bytes; returns the events.
fn run_conversation(role: Role, input: &[u8], size: usize) -> (Vec<String>, Tally) {
    let (mut wire, mut events) = (Wire::default(), Vec::new());
    let mut take = |event: Event| events.push(format!("{:?}", event.what));
    let mut next = [1_u32; 2];
    for incoming in [true, false] {
        wire.segment(&segment((incoming, role), 0, SYN | ACK, 1, &[]), &mut take);
    }
    let mut rest = input;
    while let [how, after @ ..] = rest {
        let incoming = how & 1 != 0;
        let (message, after) = after.split_at(after.len().min(usize::from(how >> 1)));
        rest = after;
        let [ours, theirs] = if incoming { [0, 1] } else { [1, 0] };
        let mut parts = Vec::new();
        for part in message.chunks(size.min(message.len().max(1))) {
            parts.push(segment((incoming, role), next[ours], ACK, next[theirs], part));
            next[ours] = next[ours].wrapping_add(part.len() as u32);
        }
        if size < message.len() {
            parts.reverse();
        }
        for part in &parts {
            wire.segment(part, &mut take);
            wire.segment(part, &mut take);
        }
    }
    wire.settle(0, &mut |_| {});
    (events, wire.tally())
}

fn segment(
    (incoming, role): (bool, Role),
    seq: u32,
    flags: u8,
    ack: u32,
    payload: &[u8],
) -> Segment<'_> {
    let port = if role == Role::Client { 6379 } else { 16379 };
    Segment {
        time_ns: 1,
        cgroup: 1,
        local: SocketAddr::from(([10, 0, 0, 1], port)),
        remote: SocketAddr::from(([10, 0, 0, 2], 5000)),
        role,
        end: End::Server,
        incoming,
        seq,
        ack: Some(ack),
        flags,
        payload_bytes: payload.len() as u32,
        payload,
    }
}

/// The tracer must find the same requests as the server's parser, or report that it lost its place.
/// Otherwise it would match replies to the wrong requests.
fn requests_like_the_server(input: &[u8]) {
    let mut read = Vec::new();
    let mut reader = RequestReader::from_start();
    let understood = reader.read(Piece::Bytes(input), &mut |request| read.push(request));
    let (mut parser, limits) = (Parser::new(), Limits::default());
    let mut served = 0;
    while let Ok(Some(args)) = parser.next(input, &limits) {
        let Some(request) = read.get(served) else {
            assert!(understood.is_err(), "the tracer missed request {served}");
            return;
        };
        let mut fingerprint = Fingerprint::default();
        for arg in &args {
            fingerprint.begin_arg(arg.len() as u64);
            fingerprint.add(arg);
        }
        assert_eq!(request.fingerprint, Some(fingerprint));
        served += 1;
    }
}
