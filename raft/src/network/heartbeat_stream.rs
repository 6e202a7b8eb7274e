//! The heartbeats of all groups between two machines: one stream, and one message for those of one instant.
//!
//! Each heartbeat is checked and answered as if it were a call of its own, so none waits for another group.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::hub::Hub;
use super::limits::{HEARTBEAT_ANSWER_TIMEOUT, HEARTBEAT_BATCHES_MAX, HEARTBEATS_MAX};
use super::machine_link::MachineLink;
use super::port::not_running;
use super::service;
use crate::pb;

type Answer = oneshot::Sender<pb::HeartbeatAnswer>;

/// The heartbeats that wait for a link's stream.
#[derive(Default)]
pub(super) struct HeartbeatQueue(Mutex<Option<mpsc::Sender<(pb::GroupHeartbeat, Answer)>>>);

/// Sends a heartbeat, on a new stream if there is none.
pub(super) async fn send(
    link: &Arc<MachineLink>,
    heartbeat: pb::GroupHeartbeat,
) -> Result<pb::AppendReply, Status> {
    let (answer, answered) = oneshot::channel();
    {
        let mut queue = link.heartbeats.0.lock();
        queue.take_if(|queue| queue.is_closed());
        let queue = queue.get_or_insert_with(|| {
            let (queue, queued) = mpsc::channel(HEARTBEATS_MAX);
            link.runtime().spawn(run(Arc::downgrade(link), queued));
            queue
        });
        // If it is full, this heartbeat is lost.
        let _ = queue.try_send((heartbeat, answer));
    }
    let lost = |_| Status::unavailable("the stream of heartbeats has broken");
    let pb::HeartbeatAnswer { reply, code, message, .. } = answered.await.map_err(lost)?;
    reply.ok_or_else(|| Status::new(Code::from_i32(code), message))
}

/// Runs until the stream breaks, or the link is dropped.
async fn run(link: Weak<MachineLink>, mut queued: mpsc::Receiver<(pb::GroupHeartbeat, Answer)>) {
    let (batches, outgoing) = mpsc::channel(HEARTBEAT_BATCHES_MAX);
    let call = link.upgrade().map(|link| link.call_hub(ReceiverStream::new(outgoing)));
    let Some((mut client, request)) = call else { return };
    let awaited = Mutex::new(BTreeMap::<u64, Answer>::new());
    let sending = async {
        let (mut taken, mut last_id) = (Vec::new(), 0);
        while queued.recv_many(&mut taken, HEARTBEATS_MAX).await > 0 {
            // The other groups are about to send theirs.
            tokio::task::yield_now().await;
            taken.extend(std::iter::from_fn(|| queued.try_recv().ok()).take(HEARTBEATS_MAX));
            let Ok(room) = batches.reserve().await else { return };
            let mut awaited = awaited.lock();
            awaited.retain(|_, answer| !answer.is_closed());
            let heartbeats = taken.drain(..).map(|(heartbeat, answer)| {
                last_id += 1;
                awaited.insert(last_id, answer);
                pb::GroupHeartbeat { id: last_id, ..heartbeat }
            });
            room.send(pb::HeartbeatBatch { heartbeats: heartbeats.collect() });
        }
    };
    let receiving = async {
        let mut answers = client.heartbeats(request).await?.into_inner();
        while let Some(pb::HeartbeatAnswers { answers }) = answers.message().await? {
            let mut awaited = awaited.lock();
            for answer in answers {
                // Its sender may have given up.
                awaited.remove(&answer.id).and_then(|sender| sender.send(answer).ok());
            }
        }
        Ok::<(), Status>(())
    };
    tokio::select! {
        () = sending => {}
        ended = receiving => {
            link.upgrade().inspect(|link| link.hub_failed(&ended.err().unwrap_or_else(not_running)));
        }
    }
}

/// The receiving side.
pub(super) fn answer(
    hub: Hub,
    peer: Option<tls::Peer>,
    batches: Streaming<pb::HeartbeatBatch>,
) -> BoxStream<'static, Result<pb::HeartbeatAnswers, Status>> {
    let batches = batches.take_while(|batch| std::future::ready(batch.is_ok()));
    let heartbeats = batches.flat_map(|batch| stream::iter(batch.unwrap_or_default().heartbeats));
    let answers = heartbeats.map(move |pb::GroupHeartbeat { id, port, stamp, request }| {
        let port = u16::try_from(port).ok().and_then(|port| hub.port(port).0.upgrade());
        let admitted = port.ok_or_else(not_running).and_then(|port| {
            let caller =
                port.groups.identity().admit_stamp(&stamp.unwrap_or_default(), peer.as_ref())?;
            Ok((port.groups.clone(), caller))
        });
        let answering = async {
            let (groups, caller) = admitted?;
            let answering = service::heartbeat(&groups, caller, request.unwrap_or_default());
            let answered = tokio::time::timeout(HEARTBEAT_ANSWER_TIMEOUT, answering).await;
            answered.map_err(|_| Status::deadline_exceeded("the group does not answer"))?
        };
        async move {
            match answering.await {
                Ok(reply) => pb::HeartbeatAnswer { id, reply: Some(reply), ..Default::default() },
                Err(status) => {
                    let (code, message) = (status.code().into(), status.message().to_owned());
                    pb::HeartbeatAnswer { id, reply: None, code, message }
                }
            }
        }
    });
    let answers = answers.buffer_unordered(HEARTBEATS_MAX).ready_chunks(HEARTBEATS_MAX);
    answers.map(|answers| Ok(pb::HeartbeatAnswers { answers })).boxed()
}
