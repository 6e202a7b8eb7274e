//! Executes the steps of a recovery.

use cluster::admin::proto;
use cluster::plan::assignment;
use cluster::topology::{Change, Recovery, Replica, Shard, Topology};
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::{ANNOTATION, newest_topology};
use crate::act::{OperatorError, StepExecutor};
use crate::crd::KVStore;
use crate::plan::PodId;

impl StepExecutor<'_> {
    /// Has the survivor restart as the only member of its shard.
    pub(crate) async fn recover_from(
        &self,
        pod_id: PodId,
        given_up: &[u64],
    ) -> Result<(), OperatorError> {
        let topology = self.whole_topology().await?.encode();
        let request = proto::RecoverRequest {
            shard: pod_id.shard,
            given_up: given_up.to_vec(),
            topology,
            replacement: None,
        };
        Ok(self.connect(pod_id).await?.recover(request).await?)
    }

    /// Gives up all replicas of a shard, and assigns an empty node in their place.
    pub(crate) async fn form_lost_shard(
        &self,
        pod_id: PodId,
        volume: &str,
        awaits_restore: bool,
    ) -> Result<(), OperatorError> {
        let (shard, before) = (pod_id.shard, self.whole_topology().await?);
        let given_up =
            before.shard(shard).into_iter().flat_map(|lost| &lost.replicas).map(|one| one.node_id);
        let given_up: Vec<u64> = given_up.collect();
        let new = self.replica(pod_id, before.next_node_id());
        let seeds =
            newest_topology(self.snapshot).map(|(_, known)| known.clone()).unwrap_or_default();
        let mut place = assignment(&seeds, (shard, new.clone()), volume, true);
        place.join.retain(|seed| !given_up.contains(&seed.node_id));
        if shard == 0 {
            // There is no meta group to change it. The new node forms one with it, and tells the others.
            let recovery = Recovery {
                shard,
                given_up,
                newest: Some(Box::new(before.clone())),
                replacement: Some(parsed(&new)?),
                at_ms: base::unix_ms(),
            };
            let after =
                Topology::after(Some(&before), &Change::Recover(recovery)).map_err(refused)?;
            (place.cluster_id, place.topology, place.join) =
                (after.cluster_id().to_owned(), after.encode(), Vec::new());
        } else {
            let request = proto::RecoverRequest {
                shard,
                given_up,
                replacement: Some(new),
                ..Default::default()
            };
            let recover = |mut node: cluster::admin::Admin| {
                let request = request.clone();
                async move { node.recover(request).await }
            };
            self.snapshot.ask(recover).await?;
        }
        Ok(self
            .connect(pod_id)
            .await?
            .place(proto::PlaceRequest { awaits_restore, ..place })
            .await?)
    }

    /// The newest topology that a node knows. If none is left: one of the spec's size, whose replicas are all lost.
    async fn whole_topology(&self) -> Result<Topology, OperatorError> {
        if let Some((pod_id, _)) = newest_topology(self.snapshot) {
            return Ok(self.connect(pod_id).await?.topology().await?);
        }
        let shard = |pod_id: PodId| {
            let replica = parsed(&self.replica(pod_id, u64::from(pod_id.shard) + 1))?;
            Ok(Shard { id: pod_id.shard, weight: 1, replicas: vec![replica] })
        };
        let shards = PodId::all(self.store.spec.shards(), 1)
            .map(shard)
            .collect::<Result<_, OperatorError>>()?;
        Topology::new(self.store.uid().unwrap_or_default(), 1, shards).map_err(refused)
    }

    /// Removes the annotation.
    pub(crate) async fn end_recovery(&self) -> Result<(), OperatorError> {
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { ANNOTATION: null } } }));
        self.api::<KVStore>()
            .patch(&self.store.name_any(), &PatchParams::default(), &patch)
            .await?;
        Ok(())
    }
}

fn parsed(replica: &proto::Replica) -> Result<Replica, OperatorError> {
    Replica::of_status(replica).map_err(refused)
}

fn refused(why: impl ToString) -> OperatorError {
    OperatorError::Cluster(why.to_string())
}
