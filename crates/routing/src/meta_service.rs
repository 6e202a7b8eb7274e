//! The gRPC service of the topology: other nodes watch it, and request changes.

use std::pin::Pin;
use std::sync::Arc;

use cluster::meta::proto;
use cluster::meta::proto::meta_server::Meta as MetaApi;
use cluster::topology::Change;
use futures::Stream;
use tonic::{Request, Response, Status};

use crate::meta::ChangeAnswer;
use crate::router::Router;
use crate::upgrade;

/// See the module's documentation.
pub(crate) struct MetaService(pub Arc<Router>);

#[tonic::async_trait]
impl MetaApi for MetaService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<proto::Topology, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<proto::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let router = &self.0;
        router.identity().admit(&request)?;
        let known = router.meta.topology.clone();
        let mut changes = known.changes();
        changes.mark_changed();
        let is_brief = request.get_ref().is_brief;
        let stream =
            futures::stream::unfold((known, changes), move |(known, mut changes)| async move {
                known.gather_moves().await;
                loop {
                    changes.changed().await.ok()?;
                    // Send nothing before the meta group's topology is known: until then it is only configuration.
                    if known.is_confirmed() {
                        let topology = changes.borrow_and_update().clone();
                        let (cluster_id, epoch) =
                            (topology.cluster_id().to_owned(), topology.epoch());
                        let message = match is_brief {
                            true => proto::Topology { cluster_id, epoch, ..Default::default() },
                            false => topology.to_message(),
                        };
                        return Some((Ok(message), (known, changes)));
                    }
                }
            });
        Ok(Response::new(Box::pin(stream)))
    }

    async fn change(
        &self,
        request: Request<proto::Change>,
    ) -> Result<Response<proto::ChangeResponse>, Status> {
        let router = &self.0;
        router.admit_for_clients(&request)?;
        let change = Change::of_message(request.get_ref()).map_err(|malformed| {
            Status::invalid_argument(format!("the topology change is malformed: {malformed}"))
        })?;
        let answer = match router.meta.host() {
            Some(host) if host.group.leads() => {
                let admitted = match &change {
                    Change::AddShard(shard) => {
                        upgrade::admit_shard(router, shard, &host.group).await
                    }
                    _ => Ok(()),
                };
                match admitted {
                    Ok(()) => host.change(&change).await,
                    Err(why) => ChangeAnswer::Refused(why.to_string()),
                }
            }
            Some(host) => ChangeAnswer::NotLeader(
                host.group.leader().filter(|&leader| leader != router.node_id),
            ),
            None => ChangeAnswer::NotLeader(None),
        };
        Ok(Response::new(answer.into()))
    }

    async fn obey(
        &self,
        request: Request<proto::ObeyRequest>,
    ) -> Result<Response<proto::ObeyResponse>, Status> {
        let router = &self.0;
        router.identity().admit(&request)?;
        // This needs no timeout, since the caller has one.
        if let Some(clients) = router.clients.upgrade() {
            clients.users_applied(request.get_ref().epoch).await;
        }
        Ok(Response::new(proto::ObeyResponse {}))
    }
}
