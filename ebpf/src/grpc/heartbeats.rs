//! Takes apart the heartbeats that two machines exchange in one message for all their groups.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use prost::Message;
use proto::raft::{HeartbeatAnswers, HeartbeatBatch};

use super::{AWAITED_MAX, Call, Emit, Method, PeerEvent, PeerMessage};

/// One stream of them.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// By id: the call that each would have been, and when it was sent.
    awaited: BTreeMap<u64, (Rc<Call>, u64)>,
}

impl Heartbeats {
    /// Emits what a message holds; `None`: it is damaged.
    pub(super) fn read(
        &mut self,
        request: bool,
        encoded: Bytes,
        time_ns: u64,
        emit: Emit<'_>,
    ) -> Option<()> {
        if request {
            for heartbeat in HeartbeatBatch::decode(encoded).ok()?.heartbeats {
                let (bytes, stamp) = (heartbeat.encoded_len(), heartbeat.stamp?);
                let call = Call {
                    method: Method::Heartbeat,
                    from: stamp.from,
                    to: stamp.to,
                    group: stamp.group,
                    stream: 0,
                };
                let (call, message) = (Rc::new(call), PeerMessage::Append(heartbeat.request?));
                self.awaited.insert(heartbeat.id, (Rc::clone(&call), time_ns));
                if self.awaited.len() > AWAITED_MAX {
                    self.awaited.pop_first();
                }
                emit(PeerEvent::Message { call, message, bytes, latency_ns: None, idle: true });
            }
            return Some(());
        }
        for answer in HeartbeatAnswers::decode(encoded).ok()?.answers {
            // Its heartbeat was sent before the tracer started.
            let Some((call, sent_ns)) = self.awaited.remove(&answer.id) else { continue };
            let (bytes, latency_ns) = (answer.encoded_len(), Some(time_ns.saturating_sub(sent_ns)));
            emit(match answer.reply {
                Some(reply) => PeerEvent::Message {
                    call,
                    message: PeerMessage::Appended(reply),
                    bytes,
                    latency_ns,
                    idle: true,
                },
                None => PeerEvent::End {
                    call,
                    status: answer.code.try_into().ok(),
                    message: answer.message,
                    latency_ns,
                },
            });
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use proto::raft::{
        AppendReply, AppendRequest, GroupHeartbeat, HeartbeatAnswer, Stamp, Vote, append_reply,
    };

    use super::*;

    #[test]
    fn each_heartbeat_of_a_batch_is_an_event_with_its_nodes_and_its_answer() {
        let heartbeat = |id: u64| GroupHeartbeat {
            id,
            port: 16_379,
            stamp: Some(Stamp {
                from: Some(id),
                to: Some(id + 10),
                group: Some(7),
                ..Stamp::default()
            }),
            request: Some(AppendRequest::default()),
        };
        let outcome =
            Some(append_reply::Outcome::HigherVote(Vote { term: 3, node: 2, committed: true }));
        let reply = Some(AppendReply { outcome, ..AppendReply::default() });
        let batch = Bytes::from(
            HeartbeatBatch { heartbeats: vec![heartbeat(1), heartbeat(2)] }.encode_to_vec(),
        );
        let answers = vec![HeartbeatAnswer { id: 2, reply, ..HeartbeatAnswer::default() }];
        let answers = Bytes::from(HeartbeatAnswers { answers }.encode_to_vec());
        assert_eq!(Method::of_request(&batch), Some(Method::Heartbeats));
        assert_eq!(Method::of_response(&answers), Some(Method::Heartbeats));

        let (mut stream, mut seen) = (Heartbeats::default(), Vec::new());
        for (request, encoded, time_ns) in [(true, batch, 100), (false, answers, 130)] {
            let read = stream.read(request, encoded, time_ns, &mut |event| {
                let PeerEvent::Message { call, latency_ns, .. } = event else {
                    panic!("{event:?}")
                };
                seen.push((call.to, call.group, latency_ns));
            });
            assert!(read.is_some());
        }
        assert_eq!(
            seen,
            [(Some(11), Some(7), None), (Some(12), Some(7), None), (Some(12), Some(7), Some(30))]
        );
    }
}
