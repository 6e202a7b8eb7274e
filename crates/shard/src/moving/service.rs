//! The target's side: receives steps from other shards' leaders and proposes them to this group's log.
//!
//! Invariant: only valid steps for a target reach the log. Their effect then depends only on the group's state,
//! so it is the same on every replica.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use cluster::migration::{MoveId, Step};
use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};
use raft::{NodeId, PAYLOAD_BYTES_MAX, ProposeError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::answer;
use super::proto::migrate_server::{Migrate, MigrateServer};
use super::proto::step_response::Answer;
use super::proto::{self, StepRequest, StepResponse};
use super::{FULL, MigrationShard, STEP_BYTES_IN_FLIGHT_MAX, STEPS_IN_FLIGHT_MAX};
use crate::eviction::is_full;

/// Room for the largest entry and its frame.
pub(super) const MESSAGE_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + 1024;

/// The service of one replica.
pub(crate) struct MigrateService(pub MigrationShard);

impl MigrateService {
    /// The gRPC service, with the limits that callers rely on.
    pub(crate) fn server(local: MigrationShard) -> MigrateServer<MigrateService> {
        MigrateServer::new(MigrateService(local)).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Migrate for MigrateService {
    type StepsStream = Pin<Box<dyn Stream<Item = Result<StepResponse, Status>> + Send>>;

    async fn steps(
        &self,
        request: Request<Streaming<StepRequest>>,
    ) -> Result<Response<Self::StepsStream>, Status> {
        let caller = self.0.identity.admit(&request)?;
        let (responses, outgoing) = mpsc::channel(STEPS_IN_FLIGHT_MAX);
        base::spawn(serve(self.0.clone(), caller.node, request.into_inner(), responses));
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }
}

/// Serves one stream until either side ends it.
async fn serve(
    local: MigrationShard,
    caller: NodeId,
    mut requests: Streaming<StepRequest>,
    responses: mpsc::Sender<Result<StepResponse, Status>>,
) {
    let mut in_flight = FuturesOrdered::new();
    let mut sizes = VecDeque::new();
    loop {
        let bytes: usize = sizes.iter().sum();
        let room = sizes.len() < STEPS_IN_FLIGHT_MAX && bytes < STEP_BYTES_IN_FLIGHT_MAX;
        tokio::select! {
            biased;
            Some(answer) = in_flight.next() => {
                sizes.pop_front();
                let response = StepResponse { answer: Some(answer) };
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
            request = requests.message(), if room => {
                // The sender repeats unanswered steps after a stream broke.
                let Ok(Some(request)) = request else { return };
                sizes.push_back(request.step.len());
                in_flight.push_back(propose(&local, caller, request).await);
            }
            () = responses.closed() => return,
        }
    }
}

/// Proposes a step, after all earlier ones. The returned future resolves with the answer when the step is
/// applied.
async fn propose(
    local: &MigrationShard,
    caller: NodeId,
    request: StepRequest,
) -> Pin<Box<dyn Future<Output = Answer> + Send>> {
    let (id, step) = match check(local.shard, &request) {
        Ok(checked) => checked,
        Err(why) => {
            tracing::warn!(node = caller, "refused a step of a move: {why}");
            return futures::future::ready(Answer::Refused(why.to_string())).boxed();
        }
    };
    if !local.group.leads() {
        return futures::future::ready(not_leader(local.group.leader())).boxed();
    }
    // Check the memory now: every replica has to import what is in the log.
    let begins = matches!(step, Step::Open { .. });
    if begins && is_full(&local.settings, &local.keyspace, local.slots.staging_bytes()) {
        return futures::future::ready(Answer::Refused(FULL.into())).boxed();
    }
    if (begins || matches!(step, Step::Import { .. })) && local.keyspace.is_disk_full() {
        return futures::future::ready(Answer::Refused("its disks are nearly full".into())).boxed();
    }
    match local.group.submit(local.payload(request.step)).await {
        Err(why) => futures::future::ready(failed(&why)).boxed(),
        Ok(outcome) => {
            let (slots, awaited) = (local.slots.clone(), local.slots.await_step());
            async move {
                let outcome = outcome.await;
                drop(awaited);
                match outcome {
                    Ok(()) => Answer::Standing(answer::encode(slots.standing(id))),
                    Err(why) => failed(&why),
                }
            }
            .boxed()
        }
    }
}

/// Why a target refuses a step. The source gets the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum BadStep {
    #[error("it is for shard {meant}, this is shard {own}")]
    OtherShard { meant: u32, own: u32 },
    #[error("it is a step {0}")]
    Undecodable(String),
    #[error("{0}")]
    Invalid(&'static str),
}

/// Checks that a step is valid for a target. Returns it with its attempt.
fn check(shard: u32, request: &StepRequest) -> Result<(MoveId, Step), BadStep> {
    if request.shard != shard {
        return Err(BadStep::OtherShard { meant: request.shard, own: shard });
    }
    if !Step::is_step(&request.step) {
        return Err(BadStep::Invalid("it is no step"));
    }
    let step = Step::decode(&request.step).map_err(|bad| BadStep::Undecodable(bad.to_string()))?;
    match &step {
        Step::Open { from, .. } if *from == shard => {
            Err(BadStep::Invalid("a shard gives no slots to itself"))
        }
        Step::Open { slots, .. } if slots.is_empty() => Err(BadStep::Invalid("it moves no slots")),
        Step::Import { body, .. } if body.is_empty() => {
            Err(BadStep::Invalid("it is an empty chunk"))
        }
        Step::Open { id, .. }
        | Step::Import { id, .. }
        | Step::Activate { id, .. }
        | Step::Abort { id } => Ok((*id, step)),
        Step::Claim { .. }
        | Step::Reclaim { .. }
        | Step::Export { .. }
        | Step::Freeze { .. }
        | Step::Release { .. }
        | Step::Cancel { .. }
        | Step::Forget { .. }
        | Step::Bar { .. } => Err(BadStep::Invalid("it is a step that a group takes by itself")),
    }
}

fn not_leader(leader: Option<NodeId>) -> Answer {
    Answer::NotLeader(proto::NotLeader { leader: leader.unwrap_or(0) })
}

fn failed(why: &ProposeError) -> Answer {
    match why {
        ProposeError::NotLeader { leader } => not_leader(*leader),
        // The step may be in the log. The sender asks again and learns its outcome.
        ProposeError::Unknown | ProposeError::Stopped => not_leader(None),
        ProposeError::TooLarge => Answer::Refused("it is too large for the log".into()),
    }
}

/// A request for a shard's leader.
pub(super) fn request(shard: u32, step: Bytes) -> StepRequest {
    StepRequest { shard, step }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: MoveId = MoveId { migration: 1, number: 2, attempt: 3 };

    fn checked(step: &Step) -> Result<MoveId, BadStep> {
        check(4, &request(4, step.encode().into())).map(|(id, _)| id)
    }

    #[test]
    fn only_steps_of_a_target_are_taken() {
        let slots = || [7].into_iter().collect();
        assert_eq!(checked(&Step::Open { id: ID, slots: slots(), from: 1 }), Ok(ID));
        assert_eq!(checked(&Step::Import { id: ID, chunk: 0, body: vec![1] }), Ok(ID));
        assert_eq!(checked(&Step::Activate { id: ID, chunks: 1 }), Ok(ID));
        assert_eq!(checked(&Step::Abort { id: ID }), Ok(ID));
        for step in [
            Step::Claim { slots: slots() },
            Step::Export { id: ID, slots: slots(), to: 1 },
            Step::Freeze { id: ID },
            Step::Release { id: ID },
            Step::Cancel { id: ID },
            Step::Forget { upto: 9 },
            Step::Bar { upto: 9 },
            Step::Open { id: ID, slots: slots(), from: 4 },
            Step::Open { id: ID, slots: [].into_iter().collect(), from: 1 },
            Step::Import { id: ID, chunk: 0, body: vec![] },
        ] {
            assert!(checked(&step).is_err(), "{step:?}");
        }
    }

    #[test]
    fn garbage_is_refused_with_a_sentence() {
        let step = Step::Abort { id: ID }.encode();
        let refused = |shard, step: &[u8]| {
            check(4, &request(shard, Bytes::copy_from_slice(step))).unwrap_err().to_string()
        };
        assert_eq!(refused(5, &step), "it is for shard 5, this is shard 4");
        assert_eq!(refused(4, b""), "it is no step");
        assert_eq!(refused(4, b"\x01set"), "it is no step");
        assert_eq!(refused(4, &step[..4]), "it is a step cut short");
    }
}
