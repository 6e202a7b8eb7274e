//! A replica's answers to its shard's leader.

use keyspace::{DIGEST_VERSION, UnitId};
use tonic::{Request, Response, Status};

use super::digester::{Digests, UNITS};
use super::pin_point::PinError;
use super::proto::consistency_server::{Consistency, ConsistencyServer};
use super::proto::digest_response::Answer;
use super::proto::{
    self, AccessedRequest, AccessedResponse, DigestRequest, DigestResponse, ReportRequest,
    ReportResponse,
};
use super::{ComparedReplica, access_reports};
use crate::clock::shard_ms;

/// The service on one replica.
pub(crate) struct ConsistencyService(ComparedReplica);

impl ConsistencyService {
    /// For this replica.
    pub(crate) fn server(here: ComparedReplica) -> ConsistencyServer<ConsistencyService> {
        ConsistencyServer::new(ConsistencyService(here))
    }
}

#[tonic::async_trait]
impl Consistency for ConsistencyService {
    async fn digest(
        &self,
        request: Request<DigestRequest>,
    ) -> Result<Response<DigestResponse>, Status> {
        let here = &self.0;
        here.identity.admit(&request)?;
        let DigestRequest { shard, index } = request.into_inner();
        if shard != here.group.id() {
            return Err(other_shard(here, shard));
        }
        let answer = match here.consistency.digester.digest(&here.group, index).await {
            Ok(digests) => Answer::Digests(encode(&digests)),
            Err(PinError::Passed(last)) => Answer::Passed(proto::Passed { last }),
            Err(PinError::Replaced) => {
                Answer::Refused("the replica's data are being replaced".into())
            }
        };
        Ok(Response::new(DigestResponse { answer: Some(answer) }))
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ReportResponse>, Status> {
        let here = &self.0;
        let caller = here.identity.admit(&request)?;
        let ReportRequest { shard, difference, start_over } = request.into_inner();
        if shard != here.group.id() {
            return Err(other_shard(here, shard));
        }
        if here.group.leader() != Some(caller.node) {
            let why = format!("node {} does not lead shard {shard}", caller.node);
            return Err(Status::failed_precondition(why));
        }
        if start_over {
            let reason = format!("node {} {difference}", here.identity.node());
            let begun = here.group.start_over(&reason).await;
            begun.map_err(|trouble| Status::failed_precondition(trouble.to_string()))?;
        }
        here.consistency.note(difference);
        Ok(Response::new(ReportResponse {}))
    }

    async fn accessed(
        &self,
        request: Request<AccessedRequest>,
    ) -> Result<Response<AccessedResponse>, Status> {
        let here = &self.0;
        here.identity.admit(&request)?;
        let request = request.into_inner();
        if request.shard != here.group.id() {
            return Err(other_shard(here, request.shard));
        }
        let now_ms = shard_ms(&here.group, &here.keyspace);
        here.keyspace.add_access_reports(access_reports::reports(request), now_ms);
        Ok(Response::new(AccessedResponse {}))
    }
}

fn other_shard(here: &ComparedReplica, shard: u32) -> Status {
    Status::failed_precondition(format!("this is shard {}, not {shard}", here.group.id()))
}

fn encode(digests: &Digests) -> proto::Digests {
    let is_left_out = |unit: &usize| digests[*unit].is_none();
    proto::Digests {
        version: DIGEST_VERSION,
        units: digests.iter().map(|digest| digest.unwrap_or(0)).collect(),
        left_out: (0..digests.len()).filter(is_left_out).map(|unit| unit as UnitId).collect(),
    }
}

/// Decodes a replica's digests; `None`: they cannot be compared with this replica's.
pub(super) fn decode(digests: proto::Digests) -> Option<Digests> {
    if digests.version != DIGEST_VERSION || digests.units.len() != UNITS {
        return None;
    }
    let mut decoded: Digests = digests.units.into_iter().map(Some).collect();
    for unit in digests.left_out {
        *decoded.get_mut(unit as usize)? = None;
    }
    Some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_survive_the_wire_and_others_are_left_out() {
        let mut digests = vec![Some(3); UNITS];
        (digests[1], digests[9]) = (None, Some(0));
        let sent = encode(&digests);
        assert_eq!(decode(sent.clone()), Some(digests));
        assert_eq!(decode(proto::Digests { version: DIGEST_VERSION + 1, ..sent.clone() }), None);
        assert_eq!(decode(proto::Digests { units: vec![1], ..sent.clone() }), None);
        assert_eq!(decode(proto::Digests { left_out: vec![u32::MAX], ..sent }), None);
    }
}
