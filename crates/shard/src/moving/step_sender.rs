//! Sends steps to the target shard's leader: in order, several at once. Each step is kept until it is answered,
//! so that it can be sent again to the next leader. Repeated steps have no effect there.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use cluster::migration::{Standing, Step};
use futures::future::BoxFuture;
use raft::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::answer;
use super::proto::migrate_client::MigrateClient;
use super::proto::step_response::Answer;
use super::proto::{StepRequest, StepResponse};
use super::service::{MESSAGE_BYTES_MAX, request};
use super::{
    ANSWER_TIMEOUT, FULL, MigrationHost, MigrationShard, MoveError, STEP_BYTES_IN_FLIGHT_MAX,
    STEPS_IN_FLIGHT_MAX,
};

/// Without any answer for this long, the attempt fails. Longer than one answer may take, and than several
/// elections there.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// Delay before the next node is tried: short compared with an election.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Longest time to wait for a stream to the other node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub(super) struct StepSender<'a> {
    local: &'a MigrationShard,
    host: &'a dyn MigrationHost,
    shard: u32,
    unanswered: VecDeque<Bytes>,
    bytes: usize,
    connection: Connection,
    /// The target's leader, as named by a node that does not lead.
    hint: Option<NodeId>,
    tries: usize,
    /// When the last answer came, or the first step was sent.
    last_answer: Instant,
}

enum Connection {
    /// There is no connection; why the last one broke.
    Broken(String),
    Connecting(BoxFuture<'static, Result<Stream, Unreachable>>),
    /// The first unanswered step must be answered by this time.
    Open(Box<Stream>, Instant),
}

struct Stream {
    requests: mpsc::Sender<StepRequest>,
    answers: Streaming<StepResponse>,
}

impl<'a> StepSender<'a> {
    /// To the leader of a shard; connects when there is something to send.
    pub(super) fn new(
        local: &'a MigrationShard,
        host: &'a dyn MigrationHost,
        shard: u32,
    ) -> StepSender<'a> {
        StepSender {
            local,
            host,
            shard,
            unanswered: VecDeque::new(),
            bytes: 0,
            connection: Connection::Broken("not connected yet".into()),
            hint: None,
            tries: 0,
            last_answer: Instant::now(),
        }
    }

    /// Whether nothing waits for an answer.
    pub(super) fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Steps that wait for their answers.
    pub(super) fn len(&self) -> usize {
        self.unanswered.len()
    }

    /// Whether another step may be sent.
    pub(super) fn has_room(&self) -> bool {
        self.len() < STEPS_IN_FLIGHT_MAX && self.bytes < STEP_BYTES_IN_FLIGHT_MAX
    }

    /// Sends a step; there must be room.
    pub(super) fn send(&mut self, step: &Step) {
        assert!(self.len() < STEPS_IN_FLIGHT_MAX, "callers check for room");
        let step = Bytes::from(step.encode());
        if self.is_empty() {
            self.last_answer = Instant::now();
        }
        if let Connection::Open(stream, deadline) = &mut self.connection {
            if self.unanswered.is_empty() {
                *deadline = Instant::now() + ANSWER_TIMEOUT;
            }
            // If the stream has ended, the wait for the answer notices it.
            let _ = stream.requests.try_send(request(self.shard, step.clone()));
        }
        self.bytes += step.len();
        self.unanswered.push_back(step);
    }

    /// Sends a step, waits until it and all earlier ones are answered, and returns the attempt's state.
    pub(super) async fn ask(&mut self, step: &Step) -> Result<Standing, MoveError> {
        self.send(step);
        loop {
            let standing = self.answered().await?;
            if self.is_empty() {
                return Ok(standing);
            }
        }
    }

    /// The answer to the first unanswered step, of which there must be one. May be cancelled and
    /// called again.
    pub(super) async fn answered(&mut self) -> Result<Standing, MoveError> {
        assert!(!self.is_empty(), "callers have sent a step");
        loop {
            let broken = match &mut self.connection {
                Connection::Broken(why) => {
                    if self.last_answer.elapsed() >= SILENCE_MAX {
                        return Err(MoveError::Target(std::mem::take(why)));
                    }
                    self.connection = Connection::Connecting(self.connect());
                    continue;
                }
                Connection::Connecting(connecting) => match connecting.await {
                    Ok(stream) => {
                        for step in &self.unanswered {
                            let _ = stream.requests.try_send(request(self.shard, step.clone()));
                        }
                        self.connection =
                            Connection::Open(Box::new(stream), Instant::now() + ANSWER_TIMEOUT);
                        continue;
                    }
                    Err(why) => why.to_string(),
                },
                Connection::Open(stream, deadline) => {
                    match timeout_at(*deadline, stream.answers.message()).await {
                        Ok(Ok(Some(StepResponse { answer: Some(answer) }))) => match answer {
                            Answer::Standing(standing) => {
                                *deadline = Instant::now() + ANSWER_TIMEOUT;
                                self.step_answered();
                                return answer::decode(standing);
                            }
                            Answer::Refused(why) if why == FULL => return Err(MoveError::Full),
                            Answer::Refused(why) => return Err(MoveError::Target(why)),
                            Answer::NotLeader(leads) => {
                                self.hint = (leads.leader != 0).then_some(leads.leader);
                                "it does not lead".into()
                            }
                        },
                        Ok(Ok(_)) => "it ended the stream".into(),
                        Ok(Err(status)) => status.message().into(),
                        Err(_) => "no answer in time".into(),
                    }
                }
            };
            self.tries += 1;
            self.connection = Connection::Broken(broken);
        }
    }

    fn step_answered(&mut self) {
        let step = self.unanswered.pop_front().expect("an answer belongs to a step");
        self.bytes -= step.len();
        self.last_answer = Instant::now();
        self.tries = 0;
    }

    /// The next node to try: the leader as far as known and, if that does not help, each replica in turn.
    fn candidate(&mut self) -> Option<NodeId> {
        if let Some(hint) = self.hint.take() {
            return Some(hint);
        }
        let replicas = self.host.replicas(self.shard);
        let leader = self.host.leader(self.shard).filter(|_| self.tries.is_multiple_of(2));
        leader.or_else(|| replicas.get(self.tries / 2 % replicas.len().max(1)).copied())
    }

    fn connect(&mut self) -> BoxFuture<'static, Result<Stream, Unreachable>> {
        let pause = if self.tries == 0 { Duration::ZERO } else { RETRY_DELAY };
        let (candidate, shard) = (self.candidate(), self.shard);
        let local = self.local.clone();
        Box::pin(async move {
            tokio::time::sleep(pause).await;
            let node = candidate.ok_or(Unreachable::NoNodes(shard))?;
            let opened = timeout(CONNECT_TIMEOUT, open(&local, node)).await;
            opened.map_err(|_| Unreachable::Silent(node))?
        })
    }
}

/// Why no stream was opened. The next attempt asks another node.
#[derive(Debug, thiserror::Error)]
enum Unreachable {
    #[error("shard {0} has no nodes")]
    NoNodes(u32),
    #[error("no address of node {0} is known")]
    NoAddress(NodeId),
    #[error("node {0} does not answer")]
    Silent(NodeId),
    #[error("node {0}: {1}")]
    Refused(NodeId, String),
}

async fn open(local: &MigrationShard, node: NodeId) -> Result<Stream, Unreachable> {
    let channel = local.peers.channel(node);
    let channel = channel.ok_or(Unreachable::NoAddress(node))?;
    let mut client = MigrateClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX);
    let (requests, outgoing) = mpsc::channel(STEPS_IN_FLIGHT_MAX);
    let steps = client.steps(local.identity.request(node, ReceiverStream::new(outgoing)));
    let answers =
        steps.await.map_err(|status| Unreachable::Refused(node, status.message().into()))?;
    Ok(Stream { requests, answers: answers.into_inner() })
}
