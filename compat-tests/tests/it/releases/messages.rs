//! This version decodes the gRPC messages of every release without losing a field.

use prost::Message;

use compat_tests::golden::Release;
use proto::{admin, consistency, forward, meta, migrate, post, raft};

/// Decodes the messages of a file and encodes them again. Returns their number, or an error for the first that
/// changed.
type Read = fn(&[u8]) -> Result<usize, String>;

fn read<M: Message + Default + std::fmt::Debug>(mut messages: &[u8]) -> Result<usize, String> {
    let mut count = 0;
    while !messages.is_empty() {
        let before = messages;
        let message = M::decode_length_delimited(&mut messages).map_err(|bad| bad.to_string())?;
        let same = &before[..before.len() - messages.len()];
        // The entries of a map have no order.
        let mut both = [message.encode_length_delimited_to_vec(), same.to_vec()];
        both.iter_mut().for_each(|bytes| bytes.sort_unstable());
        if both[0] != both[1] {
            return Err(format!("message {count} lacks something, and is {message:?}"));
        }
        count += 1;
    }
    Ok(count)
}

/// The requests and responses of all methods.
const KINDS: &[(&str, Read)] = &[
    ("ringfort.raft.v1.Raft.Append.request", read::<raft::AppendRequest>),
    ("ringfort.raft.v1.Raft.Append.response", read::<raft::AppendReply>),
    ("ringfort.raft.v1.Raft.Heartbeat.request", read::<raft::AppendRequest>),
    ("ringfort.raft.v1.Raft.Heartbeat.response", read::<raft::AppendReply>),
    ("ringfort.raft.v1.Raft.Vote.request", read::<raft::VoteRequest>),
    ("ringfort.raft.v1.Raft.Vote.response", read::<raft::VoteReply>),
    ("ringfort.raft.v1.Raft.PreVote.request", read::<raft::VoteRequest>),
    ("ringfort.raft.v1.Raft.PreVote.response", read::<raft::VoteReply>),
    ("ringfort.raft.v1.Raft.TransferLeader.request", read::<raft::TransferRequest>),
    ("ringfort.raft.v1.Raft.TransferLeader.response", read::<raft::TransferReply>),
    ("ringfort.raft.v1.Raft.Snapshot.request", read::<raft::SnapshotPart>),
    ("ringfort.raft.v1.Raft.Snapshot.response", read::<raft::SnapshotReply>),
    ("ringfort.raft.v1.Folders.Introduce.request", read::<raft::Introduction>),
    ("ringfort.raft.v1.Folders.Introduce.response", read::<raft::Introduction>),
    ("ringfort.raft.v1.Folders.LastEntry.request", read::<raft::LastEntryRequest>),
    ("ringfort.raft.v1.Folders.LastEntry.response", read::<raft::LastEntryReply>),
    ("ringfort.admin.v1.Admin.Status.request", read::<admin::StatusRequest>),
    ("ringfort.admin.v1.Admin.Status.response", read::<admin::StatusResponse>),
    ("ringfort.admin.v1.Admin.TransferLeader.request", read::<admin::TransferLeaderRequest>),
    ("ringfort.admin.v1.Admin.TransferLeader.response", read::<admin::TransferLeaderResponse>),
    ("ringfort.admin.v1.Admin.Digest.request", read::<admin::DigestRequest>),
    ("ringfort.admin.v1.Admin.Digest.response", read::<admin::DigestResponse>),
    ("ringfort.admin.v1.Admin.Checkpoint.request", read::<admin::CheckpointRequest>),
    ("ringfort.admin.v1.Admin.Checkpoint.response", read::<admin::CheckpointResponse>),
    ("ringfort.admin.v1.Admin.AcceptData.request", read::<admin::AcceptDataRequest>),
    ("ringfort.admin.v1.Admin.AcceptData.response", read::<admin::AcceptDataResponse>),
    ("ringfort.admin.v1.Admin.Scale.request", read::<admin::ScaleRequest>),
    ("ringfort.admin.v1.Admin.Scale.response", read::<admin::ScaleResponse>),
    ("ringfort.admin.v1.Admin.CancelScale.request", read::<admin::CancelScaleRequest>),
    ("ringfort.admin.v1.Admin.CancelScale.response", read::<admin::CancelScaleResponse>),
    ("ringfort.admin.v1.Admin.ReserveReplica.request", read::<admin::ReserveReplicaRequest>),
    ("ringfort.admin.v1.Admin.ReserveReplica.response", read::<admin::ReserveReplicaResponse>),
    ("ringfort.admin.v1.Admin.AddReplica.request", read::<admin::AddReplicaRequest>),
    ("ringfort.admin.v1.Admin.AddReplica.response", read::<admin::AddReplicaResponse>),
    ("ringfort.admin.v1.Admin.RemoveReplica.request", read::<admin::RemoveReplicaRequest>),
    ("ringfort.admin.v1.Admin.RemoveReplica.response", read::<admin::RemoveReplicaResponse>),
    ("ringfort.admin.v1.Admin.Announce.request", read::<admin::Announced>),
    ("ringfort.admin.v1.Admin.Announce.response", read::<admin::AnnounceResponse>),
    ("ringfort.admin.v1.Admin.Backup.request", read::<admin::BackupRequest>),
    ("ringfort.admin.v1.Admin.Backup.response", read::<admin::BackupPiece>),
    ("ringfort.admin.v1.Admin.ArchiveLog.request", read::<admin::ArchiveLogRequest>),
    ("ringfort.admin.v1.Admin.ArchiveLog.response", read::<admin::ArchivePiece>),
    ("ringfort.admin.v1.Admin.KeepLog.request", read::<admin::KeepLogRequest>),
    ("ringfort.admin.v1.Admin.KeepLog.response", read::<admin::KeepLogResponse>),
    ("ringfort.admin.v1.Admin.ArchiveCheckpoint.request", read::<admin::ArchiveCheckpointRequest>),
    ("ringfort.admin.v1.Admin.ArchiveCheckpoint.response", read::<admin::ArchivePiece>),
    ("ringfort.admin.v1.Admin.Import.request", read::<admin::ImportRequest>),
    ("ringfort.admin.v1.Admin.Import.response", read::<admin::ImportResponse>),
    ("ringfort.admin.v1.Admin.Measurements.request", read::<admin::MeasurementsRequest>),
    ("ringfort.admin.v1.Admin.Measurements.response", read::<admin::MeasurementsResponse>),
    ("ringfort.admin.v1.Admin.History.request", read::<admin::HistoryRequest>),
    ("ringfort.admin.v1.Admin.History.response", read::<admin::HistoryResponse>),
    ("ringfort.admin.v1.Admin.Restore.request", read::<admin::RestoreRequest>),
    ("ringfort.admin.v1.Admin.Restore.response", read::<admin::RestoreResponse>),
    ("ringfort.admin.v1.Admin.FinishUpgrade.request", read::<admin::FinishUpgradeRequest>),
    ("ringfort.admin.v1.Admin.FinishUpgrade.response", read::<admin::FinishUpgradeResponse>),
    ("ringfort.admin.v1.Admin.ChangeMember.request", read::<admin::ChangeMemberRequest>),
    ("ringfort.admin.v1.Admin.ChangeMember.response", read::<admin::ChangeMemberResponse>),
    ("ringfort.admin.v1.Unplaced.Volume.request", read::<admin::VolumeRequest>),
    ("ringfort.admin.v1.Unplaced.Volume.response", read::<admin::VolumeResponse>),
    ("ringfort.admin.v1.Unplaced.Place.request", read::<admin::PlaceRequest>),
    ("ringfort.admin.v1.Unplaced.Place.response", read::<admin::PlaceResponse>),
    ("ringfort.meta.v1.Meta.Watch.request", read::<meta::WatchRequest>),
    ("ringfort.meta.v1.Meta.Watch.response", read::<meta::Topology>),
    ("ringfort.meta.v1.Meta.Change.request", read::<meta::Change>),
    ("ringfort.meta.v1.Meta.Change.response", read::<meta::ChangeResponse>),
    ("ringfort.meta.v1.Meta.Obey.request", read::<meta::ObeyRequest>),
    ("ringfort.meta.v1.Meta.Obey.response", read::<meta::ObeyResponse>),
    ("ringfort.forward.v1.Forward.Execute.request", read::<forward::ExecuteRequest>),
    ("ringfort.forward.v1.Forward.Execute.response", read::<forward::ExecuteResponse>),
    ("ringfort.forward.v1.Forward.FollowLeader.request", read::<forward::FollowLeaderRequest>),
    ("ringfort.forward.v1.Forward.FollowLeader.response", read::<forward::Leader>),
    ("ringfort.forward.v1.Forward.Publish.request", read::<forward::PublishRequest>),
    ("ringfort.forward.v1.Forward.Publish.response", read::<forward::PublishResponse>),
    ("ringfort.migrate.v1.Migrate.Steps.request", read::<migrate::StepRequest>),
    ("ringfort.migrate.v1.Migrate.Steps.response", read::<migrate::StepResponse>),
    ("ringfort.consistency.v1.Consistency.Digest.request", read::<consistency::DigestRequest>),
    ("ringfort.consistency.v1.Consistency.Digest.response", read::<consistency::DigestResponse>),
    ("ringfort.consistency.v1.Consistency.Report.request", read::<consistency::ReportRequest>),
    ("ringfort.consistency.v1.Consistency.Report.response", read::<consistency::ReportResponse>),
    ("ringfort.admin.v1.Admin.HoldWrites.request", read::<admin::HoldWritesRequest>),
    ("ringfort.admin.v1.Admin.HoldWrites.response", read::<admin::WritesHeld>),
    ("ringfort.admin.v1.Admin.GetConfiguration.request", read::<admin::GetConfigurationRequest>),
    ("ringfort.admin.v1.Admin.GetConfiguration.response", read::<admin::Configuration>),
    ("ringfort.admin.v1.Admin.SetConfiguration.request", read::<admin::Configuration>),
    ("ringfort.admin.v1.Admin.SetConfiguration.response", read::<admin::SetConfigurationResponse>),
    ("ringfort.admin.v1.Admin.GetTopology.request", read::<admin::GetTopologyRequest>),
    ("ringfort.admin.v1.Admin.GetTopology.response", read::<admin::EncodedTopology>),
    ("ringfort.consistency.v1.Consistency.Accessed.request", read::<consistency::AccessedRequest>),
    (
        "ringfort.consistency.v1.Consistency.Accessed.response",
        read::<consistency::AccessedResponse>,
    ),
    ("ringfort.forward.v1.Forward.FollowChanges.request", read::<forward::FollowChangesRequest>),
    ("ringfort.forward.v1.Forward.FollowChanges.response", read::<forward::Changes>),
    ("ringfort.raft.v1.Raft.OfferSnapshot.request", read::<raft::SnapshotOffer>),
    ("ringfort.raft.v1.Raft.OfferSnapshot.response", read::<raft::SnapshotOfferReply>),
    ("ringfort.raft.v1.Hub.Ports.request", read::<raft::PortsRequest>),
    ("ringfort.raft.v1.Hub.Ports.response", read::<raft::PortsReply>),
    ("ringfort.raft.v1.Hub.Heartbeats.request", read::<raft::HeartbeatBatch>),
    ("ringfort.raft.v1.Hub.Heartbeats.response", read::<raft::HeartbeatAnswers>),
    ("ringfort.post.v1.Post.Deliver.request", read::<post::Parcel>),
    ("ringfort.post.v1.Post.Deliver.response", read::<post::Receipt>),
    ("ringfort.post.v1.Post.Ask.request", read::<post::Question>),
    ("ringfort.post.v1.Post.Ask.response", read::<post::Answer>),
    ("ringfort.forward.v1.Forward.Configure.request", read::<forward::ConfigureRequest>),
    ("ringfort.forward.v1.Forward.Configure.response", read::<forward::ConfigureResponse>),
    ("ringfort.forward.v1.Forward.CountKeys.request", read::<forward::CountKeysRequest>),
    ("ringfort.forward.v1.Forward.CountKeys.response", read::<forward::KeyCounts>),
    ("ringfort.forward.v1.Forward.RelayLeaders.request", read::<forward::RelayLeadersRequest>),
    ("ringfort.forward.v1.Forward.RelayLeaders.response", read::<forward::RelayedLeaders>),
    ("ringfort.forward.v1.Clients.AwaitUsers.request", read::<forward::AwaitUsersRequest>),
    ("ringfort.forward.v1.Clients.AwaitUsers.response", read::<forward::AwaitUsersResponse>),
    ("ringfort.forward.v1.Clients.Configure.request", read::<forward::ConfigureRequest>),
    ("ringfort.forward.v1.Clients.Configure.response", read::<forward::ConfigureResponse>),
    ("ringfort.admin.v1.MachineService.Describe.request", read::<admin::DescribeRequest>),
    ("ringfort.admin.v1.MachineService.Describe.response", read::<admin::DescribeResponse>),
    ("ringfort.admin.v1.MachineService.Claim.request", read::<admin::ClaimRequest>),
    ("ringfort.admin.v1.MachineService.Claim.response", read::<admin::ClaimResponse>),
    ("ringfort.admin.v1.MachineService.Found.request", read::<admin::FoundRequest>),
    ("ringfort.admin.v1.MachineService.Found.response", read::<admin::FoundResponse>),
    ("ringfort.admin.v1.Admin.SetFleet.request", read::<admin::Fleet>),
    ("ringfort.admin.v1.Admin.SetFleet.response", read::<admin::SetFleetResponse>),
    ("ringfort.admin.v1.Admin.OfferTopology.request", read::<admin::EncodedTopology>),
    ("ringfort.admin.v1.Admin.OfferTopology.response", read::<admin::OfferTopologyResponse>),
];

#[test]
fn messages_of_every_release_are_read_and_written_the_same() {
    for release in Release::all() {
        let files = std::fs::read_dir(release.file("messages")).expect("every release has them");
        let mut count = 0;
        for file in files.flatten() {
            let name = file.file_name().into_string().expect("a method's name");
            let kind = KINDS.iter().find(|(known, _)| *known == name);
            let (_, read) = kind.unwrap_or_else(|| panic!("{name} of {} is gone", release.version));
            let messages = std::fs::read(file.path()).expect("a readable file");
            count +=
                read(&messages).unwrap_or_else(|bad| panic!("{} {name}: {bad}", release.version));
        }
        assert!(count > 100, "{} sent only {count} messages", release.version);
    }
}
