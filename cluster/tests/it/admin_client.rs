//! The admin client against a server in this process.

use cluster::Address;
use cluster::admin::proto::admin_server::{Admin as AdminService, AdminServer};
use cluster::admin::proto::{
    AcceptDataRequest, AcceptDataResponse, AddReplicaRequest, AddReplicaResponse, AnnounceResponse,
    Announced, ArchiveCheckpointRequest, ArchiveLogRequest, ArchivePiece, ArchivedHash,
    BackupPiece, BackupRequest, CancelScaleRequest, CancelScaleResponse, ChangeMemberRequest,
    ChangeMemberResponse, CheckpointRequest, CheckpointResponse, Configuration, DigestRequest,
    DigestResponse, FinishUpgradeRequest, FinishUpgradeResponse, GetConfigurationRequest,
    HistoryRequest, HistoryResponse, HistoryStep, HoldWritesRequest, ImportRequest, ImportResponse,
    KeepLogRequest, KeepLogResponse, MeasurementsRequest, MeasurementsResponse,
    RemoveReplicaRequest, RemoveReplicaResponse, Replica, ReserveReplicaRequest,
    ReserveReplicaResponse, RestoreRequest, RestoreResponse, ScaleRequest, ScaleResponse,
    SetConfigurationResponse, StatusRequest, StatusResponse, TransferLeaderRequest,
    TransferLeaderResponse, WritesHeld,
};
use cluster::admin::{Admin, AdminError};
use tonic::codegen::{BoxStream, tokio_stream};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

/// A server whose answers repeat the requests.
struct Echo;

#[tonic::async_trait]
impl AdminService for Echo {
    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        assert!(request.metadata().contains_key("grpc-timeout"));
        Ok(Response::new(StatusResponse { node_id: 7, ..StatusResponse::default() }))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let leader = request.get_ref().to;
        let leader = leader.ok_or(Status::failed_precondition("not the leader"))?;
        Ok(Response::new(TransferLeaderResponse { leader }))
    }

    async fn digest(
        &self,
        request: Request<DigestRequest>,
    ) -> Result<Response<DigestResponse>, Status> {
        let slots = if request.get_ref().per_slot { vec![1; 16 * 16_384] } else { vec![] };
        let applied = request.get_ref().applied_min;
        Ok(Response::new(DigestResponse { applied, slots, ..DigestResponse::default() }))
    }

    async fn checkpoint(
        &self,
        _request: Request<CheckpointRequest>,
    ) -> Result<Response<CheckpointResponse>, Status> {
        Err(Status::deadline_exceeded("late"))
    }

    async fn accept_data(
        &self,
        _request: Request<AcceptDataRequest>,
    ) -> Result<Response<AcceptDataResponse>, Status> {
        Ok(Response::new(AcceptDataResponse { accepted: true }))
    }

    async fn set_fleet(
        &self,
        _request: Request<cluster::admin::proto::Fleet>,
    ) -> Result<Response<cluster::admin::proto::SetFleetResponse>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn get_topology(
        &self,
        _request: Request<cluster::admin::proto::GetTopologyRequest>,
    ) -> Result<Response<cluster::admin::proto::EncodedTopology>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn offer_topology(
        &self,
        _request: Request<cluster::admin::proto::EncodedTopology>,
    ) -> Result<Response<cluster::admin::proto::OfferTopologyResponse>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn recover(
        &self,
        _request: Request<cluster::admin::proto::RecoverRequest>,
    ) -> Result<Response<cluster::admin::proto::RecoverResponse>, Status> {
        Ok(Response::new(Default::default()))
    }

    async fn finish_upgrade(
        &self,
        _request: Request<FinishUpgradeRequest>,
    ) -> Result<Response<FinishUpgradeResponse>, Status> {
        Err(Status::failed_precondition("node 3 runs Ringfort 0.1.0: upgrade it first"))
    }

    async fn scale(
        &self,
        request: Request<ScaleRequest>,
    ) -> Result<Response<ScaleResponse>, Status> {
        let ScaleRequest { shards, epoch, .. } = request.into_inner();
        if shards == 0 {
            return Err(Status::failed_precondition("a cluster has at least one shard"));
        }
        Ok(Response::new(ScaleResponse { epoch: epoch + u64::from(shards) }))
    }

    async fn measurements(
        &self,
        request: Request<MeasurementsRequest>,
    ) -> Result<Response<MeasurementsResponse>, Status> {
        let slots = vec![1.5; usize::from(request.get_ref().per_slot)];
        Ok(Response::new(MeasurementsResponse { slots, ..MeasurementsResponse::default() }))
    }

    async fn history(
        &self,
        request: Request<HistoryRequest>,
    ) -> Result<Response<HistoryResponse>, Status> {
        let step = HistoryStep { index: request.get_ref().steps, ..HistoryStep::default() };
        Ok(Response::new(HistoryResponse { steps: vec![step] }))
    }

    async fn cancel_scale(
        &self,
        _request: Request<CancelScaleRequest>,
    ) -> Result<Response<CancelScaleResponse>, Status> {
        Ok(Response::new(CancelScaleResponse { epoch: 8 }))
    }

    async fn reserve_replica(
        &self,
        request: Request<ReserveReplicaRequest>,
    ) -> Result<Response<ReserveReplicaResponse>, Status> {
        let ReserveReplicaRequest { shard, replica } = request.into_inner();
        let node_id = u64::from(shard) + replica.unwrap().node_id;
        Ok(Response::new(ReserveReplicaResponse { node_id }))
    }

    async fn add_replica(
        &self,
        request: Request<AddReplicaRequest>,
    ) -> Result<Response<AddReplicaResponse>, Status> {
        let why = format!("node {} is a replica of no shard", request.get_ref().node_id);
        Err(Status::failed_precondition(why))
    }

    async fn remove_replica(
        &self,
        _request: Request<RemoveReplicaRequest>,
    ) -> Result<Response<RemoveReplicaResponse>, Status> {
        Ok(Response::new(RemoveReplicaResponse {}))
    }

    async fn change_member(
        &self,
        _request: Request<ChangeMemberRequest>,
    ) -> Result<Response<ChangeMemberResponse>, Status> {
        Ok(Response::new(ChangeMemberResponse { made: false, leader: Some(4) }))
    }

    async fn announce(
        &self,
        request: Request<Announced>,
    ) -> Result<Response<AnnounceResponse>, Status> {
        Err(Status::failed_precondition(format!("{:?}", request.get_ref().address)))
    }

    type BackupStream = BoxStream<BackupPiece>;

    async fn backup(
        &self,
        request: Request<BackupRequest>,
    ) -> Result<Response<BoxStream<BackupPiece>>, Status> {
        let piece = BackupPiece {
            data: vec![7; 3].into(),
            keys: request.get_ref().applied_min,
            ..BackupPiece::default()
        };
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(piece)))))
    }

    type HoldWritesStream = BoxStream<WritesHeld>;

    async fn hold_writes(
        &self,
        _: Request<tonic::Streaming<HoldWritesRequest>>,
    ) -> Result<Response<BoxStream<WritesHeld>>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    type ArchiveLogStream = BoxStream<ArchivePiece>;

    async fn archive_log(
        &self,
        request: Request<ArchiveLogRequest>,
    ) -> Result<Response<BoxStream<ArchivePiece>>, Status> {
        let complete_until_ms = request.get_ref().archived_until_ms;
        let piece = ArchivePiece { complete_until_ms, ..ArchivePiece::default() };
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(piece)))))
    }

    async fn keep_log(
        &self,
        request: Request<KeepLogRequest>,
    ) -> Result<Response<KeepLogResponse>, Status> {
        let is_known = request.get_ref().from == 7;
        if is_known { Ok(Response::new(KeepLogResponse {})) } else { Err(Status::aborted("")) }
    }

    async fn get_configuration(
        &self,
        _: Request<GetConfigurationRequest>,
    ) -> Result<Response<Configuration>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn set_configuration(
        &self,
        _: Request<Configuration>,
    ) -> Result<Response<SetConfigurationResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    type ArchiveCheckpointStream = BoxStream<ArchivePiece>;

    async fn archive_checkpoint(
        &self,
        request: Request<ArchiveCheckpointRequest>,
    ) -> Result<Response<BoxStream<ArchivePiece>>, Status> {
        let units = request.into_inner().known;
        let piece = ArchivePiece { units, ..ArchivePiece::default() };
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(piece)))))
    }

    async fn restore(
        &self,
        request: Request<RestoreRequest>,
    ) -> Result<Response<RestoreResponse>, Status> {
        Ok(Response::new(RestoreResponse { existing: request.get_ref().keys.len() as u64 }))
    }

    async fn import(&self, _: Request<ImportRequest>) -> Result<Response<ImportResponse>, Status> {
        Err(Status::unimplemented("unused"))
    }
}

fn bound() -> (TcpIncoming, Address) {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = incoming.local_addr().unwrap().to_string().parse().unwrap();
    (incoming, address)
}

#[tokio::test]
async fn answers_and_refusals_are_returned() {
    let (incoming, address) = bound();
    let server = tonic::transport::Server::builder().add_service(AdminServer::new(Echo));
    tokio::spawn(server.serve_with_incoming(incoming));

    let mut admin = Admin::connect(&address, &tls::Wire::Plain).await.unwrap();
    assert_eq!(admin.status().await.unwrap().node_id, 7);
    assert_eq!(admin.transfer_leader(0, Some(3)).await, Ok(3));
    assert_eq!(
        admin.transfer_leader(0, None).await,
        Err(AdminError::Refused { address: address.clone(), why: "not the leader".into() })
    );
    let to =
        |shards| cluster::admin::proto::ScaleRequest { shards, epoch: 7, ..Default::default() };
    assert_eq!(admin.scale(to(4)).await, Ok(11));
    let replica = Replica { node_id: 7, ..Replica::default() };
    assert_eq!(admin.reserve_replica(3, replica).await, Ok(10));
    assert_eq!(admin.remove_replica(3, 0).await, Ok(()));
    let refused = admin.add_replica(9).await.unwrap_err().to_string();
    assert!(refused.ends_with("node 9 is a replica of no shard"), "{refused}");
    let none = admin.scale(to(0)).await.unwrap_err().to_string();
    assert!(none.ends_with("a cluster has at least one shard"), "{none}");
    assert_eq!(admin.cancel_scale().await, Ok(8));
    assert_eq!(admin.measurements(true).await.unwrap().slots, [1.5]);
    let request = HistoryRequest { steps: 3, ..HistoryRequest::default() };
    assert_eq!(admin.history(request).await.unwrap()[0].index, 3);
    let nowhere = admin.announce(7, None).await.unwrap_err().to_string();
    assert!(nowhere.ends_with("\"\""), "{nowhere}");
    let piece = admin.backup(5, "").await.unwrap().message().await.unwrap().unwrap();
    assert_eq!((&piece.data[..], piece.keys), (&[7; 3][..], 5));
    let request = ArchiveLogRequest { archived_until_ms: 6, ..ArchiveLogRequest::default() };
    let piece = admin.archive_log(request).await.unwrap().message().await.unwrap().unwrap();
    assert_eq!(piece.complete_until_ms, 6);
    assert_eq!(admin.keep_log(7).await, Ok(()));
    let request = ArchiveCheckpointRequest { known: vec![ArchivedHash::default()] };
    let piece = admin.archive_checkpoint(request).await.unwrap().message().await.unwrap().unwrap();
    assert_eq!(piece.units.len(), 1);
    assert_eq!(admin.restore(RestoreRequest::default()).await, Ok(0));
    assert_eq!(admin.accept_data().await, Ok(true));
    let refused = admin.finish_upgrade().await.unwrap_err().to_string();
    assert!(refused.ends_with("upgrade it first"), "{refused}");
    // The largest answer exceeds gRPC's default limit for messages.
    let digest = admin.digest(true, 9).await.unwrap();
    assert_eq!((digest.applied, digest.slots.len()), (9, 16 * 16_384));
    assert_eq!(
        admin.checkpoint().await,
        Err(AdminError::Unreachable { address, why: "no answer in time".into() })
    );
}

#[tokio::test]
async fn an_unreachable_node_is_reported_with_its_address() {
    let address: Address = test_support::ports::reserve_address().to_string().parse().unwrap();
    let error = Admin::connect(&address, &tls::Wire::Plain).await.unwrap_err().to_string();
    assert!(error.starts_with(&format!("{address} is unreachable: ")), "{error}");
    assert!(error.contains("refused"), "{error}");
}
