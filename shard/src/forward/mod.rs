//! Forwards segments from the node that a client is connected to, to the node that leads the shard.
//!
//! One long-lived stream per pair of nodes and direction carries all requests. Each request has an
//! id. A connection has at most one request in flight, so its replies keep their order.

mod configuring;
pub mod link;
pub use ::proto::forward as proto;
mod report;
pub mod service;
mod silence;

use keyspace::entry::RequestId;
use raft::{Identity, NodeId};
use resp::Protocol;
use tonic::Request;

pub use self::configuring::configure_others;
use crate::receipts::Receipt;
use crate::segment::{Op, OpKind};

/// Requests in flight on one stream. Further ones are refused as not executed, and retried.
pub const REQUESTS_MAX: usize = 4096;

/// Largest message either way: an entry's worth of commands, or one command with the largest
/// arguments (`proto-max-bulk-len`), plus room for the frame.
pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Longest replies in one response. The rest of the message holds the positions at which they end:
/// a transaction may have a million replies, and each position takes five bytes.
pub const RESPONSE_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 16 * 1024 * 1024;

/// A call's message with the caller's identity and the callee's id.
pub fn stamped<T>(identity: &Identity, to: NodeId, message: T) -> Request<T> {
    let mut request = Request::new(message);
    identity.stamp(request.metadata_mut(), to, None);
    request
}

fn resp_version(protocol: Protocol) -> u32 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}

fn protocol(resp: u32) -> Option<Protocol> {
    match resp {
        2 => Some(Protocol::Resp2),
        3 => Some(Protocol::Resp3),
        _ => None,
    }
}

fn receipt_message(Receipt { id, term }: Receipt) -> proto::Receipt {
    proto::Receipt { boot: id.boot, number: id.number, term }
}

fn receipt(proto::Receipt { boot, number, term }: proto::Receipt) -> Receipt {
    Receipt { id: RequestId { boot, number }, term }
}

/// The outcome of a response. The generated getter would read an unknown outcome from a newer
/// version as 0, and a command that was executed would be sent again.
fn outcome(response: &proto::ExecuteResponse) -> proto::Outcome {
    proto::Outcome::try_from(response.outcome).unwrap_or(proto::Outcome::Unknown)
}

/// Operations as numbers: the kind in the lowest two bits, `silent` in the third; then the count.
fn encode_ops(ops: &[Op]) -> Vec<u32> {
    let kind = |kind| match kind {
        OpKind::Write => 0,
        OpKind::Read => 1,
        OpKind::Literal => 2,
    };
    ops.iter().flat_map(|op| [kind(op.kind) | u32::from(op.silent) << 2, op.count]).collect()
}

fn decode_ops(numbers: &[u32]) -> Option<Vec<Op>> {
    let (pairs, rest) = numbers.as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    let decode = |&[kind, count]: &[u32; 2]| {
        let silent = kind & 4 != 0;
        let kind = match kind & !4 {
            0 => OpKind::Write,
            1 => OpKind::Read,
            2 => OpKind::Literal,
            _ => return None,
        };
        Some(Op { kind, count, silent })
    };
    pairs.iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn operations_survive_the_wire() {
        let ops = [
            Op { kind: OpKind::Write, count: 3, silent: false },
            Op { kind: OpKind::Literal, count: 5, silent: false },
            Op { kind: OpKind::Read, count: u32::MAX, silent: true },
        ];
        assert_eq!(decode_ops(&encode_ops(&ops)).as_deref(), Some(&ops[..]));
    }

    #[test]
    fn an_outcome_of_a_newer_version_is_not_taken_for_not_executed() {
        let said = |bytes: &[u8]| outcome(&proto::ExecuteResponse::decode(bytes).unwrap());
        // Field 1 is the request's id, field 2 the outcome. Version 0.1.0 omits a 0.
        assert_eq!(said(b"\x08\x07"), proto::Outcome::NotLeader);
        assert_eq!(said(b"\x08\x07\x10\x05"), proto::Outcome::NotExecuted);
        assert_eq!(said(b"\x08\x07\x10\x06"), proto::Outcome::Unknown);
        let not_executed = proto::ExecuteResponse {
            id: 7,
            outcome: proto::Outcome::NotExecuted.into(),
            ..proto::ExecuteResponse::default()
        };
        assert_eq!(not_executed.encode_to_vec(), b"\x08\x07\x10\x05");
    }

    #[test]
    fn malformed_operations_are_refused() {
        assert_eq!(decode_ops(&[0]), None);
        assert_eq!(decode_ops(&[3, 1]), None);
        assert_eq!(decode_ops(&[8, 1]), None);
    }
}
