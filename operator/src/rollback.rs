//! Rolls back a pod template that does not start.
//!
//! A new template is tried on one pod (`plan`). If that one fails, every StatefulSet gets the template back
//! that the other pods have: a pod that is recreated for another reason would fail, too. Annotations on the
//! StatefulSets record which template was taken back, and why. It is not tried again until the spec changes
//! it.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt;
use kube::api::{ListParams, PatchParams};
use serde_json::{Value, json};

use crate::act::{FIELD_MANAGER, OperatorError, StepExecutor};
use crate::crd::KVStore;
use crate::objects::{self, GROUP_LABEL, STORE_LABEL, TEMPLATE_DIGEST};
use crate::observe::ClusterSnapshot;
use crate::observed_state;
use crate::status::pod_error;

/// Annotation on a StatefulSet: the digest of the template that was taken back.
const REFUSED: &str = "ringfort.dev/refused-template";
/// Annotation on a StatefulSet: why.
const REASON: &str = "ringfort.dev/refused-because";
/// The label with which Kubernetes names the ControllerRevision that a pod was created from.
const REVISION_LABEL: &str = "controller-revision-hash";

/// Whether the StatefulSet has its previous template, instead of the one with this digest.
pub fn is_rolled_back(set: &StatefulSet, template: &str) -> bool {
    set.annotations().get(REFUSED).is_some_and(|refused| refused == template)
}

/// Why the template was taken back.
pub fn reason(snapshot: &ClusterSnapshot) -> Option<&str> {
    let mut reasons = snapshot.sets.iter().filter_map(|set| set.annotations().get(REASON));
    reasons.next().map(String::as_str)
}

/// The store with the image that its backups run with. That of the StatefulSet counts only once a pod is ready with it:
/// it may not start, and the backup would stand still until it is taken back.
pub fn with_image_of_nodes<'a>(
    store: &KVStore,
    set: Option<&StatefulSet>,
    pods: impl Iterator<Item = &'a Pod>,
) -> KVStore {
    let image = |spec: Option<&PodSpec>| spec?.containers.first()?.image.clone();
    let newest = image(set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref()));
    let proven = pods.min_by_key(|pod| {
        let is_ready = observed_state::is_ready(pod);
        (!is_ready, !(is_ready && image(pod.spec.as_ref()) == newest), pod.creation_timestamp())
    });
    let mut store = store.clone();
    store.spec.image =
        proven.and_then(|pod| image(pod.spec.as_ref())).or(newest).or(store.spec.image);
    store
}

/// Keeps a previous template in a newly generated StatefulSet.
pub(crate) fn keep(generated: &mut Value, existing: &StatefulSet, template: &str) {
    if is_rolled_back(existing, template) {
        let reason = existing.annotations().get(REASON).map_or("", String::as_str);
        generated["spec"]["template"] = json!(existing.spec.as_ref().map(|spec| &spec.template));
        annotate(generated, template, reason);
    }
}

fn annotate(set: &mut Value, template: &str, reason: &str) {
    set["metadata"]["annotations"][REFUSED] = json!(template);
    set["metadata"]["annotations"][REASON] = json!(reason);
}

impl StepExecutor<'_> {
    /// Gives a shard's StatefulSet the template that its other pods have.
    pub(crate) async fn roll_back(&self, shard: u32) -> Result<(), OperatorError> {
        let name = objects::set_name(&self.store.name_any(), shard);
        let existing = self.snapshot.sets.iter().find(|set| set.name_any() == name);
        let Some(existing) = existing else { return Err(OperatorError::StalePlan) };
        let refused = objects::template_digest(self.store, &self.defaults.image);
        let of_shard =
            format!("{STORE_LABEL}={},{GROUP_LABEL}=shard-{shard}", self.store.name_any());
        let revisions = self.api::<ControllerRevision>();
        let revisions = revisions.list(&ListParams::default().labels(&of_shard)).await?.items;
        let pods = self.snapshot.pods.iter().filter(|(pod_id, _)| pod_id.shard == shard);
        let in_use = pods.filter_map(|(_, pod)| pod.labels().get(REVISION_LABEL)).collect();

        let replicas = existing.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or_default();
        let replicas = replicas.unsigned_abs();
        let mut objects = objects::shard_manifests(self.store, shard, replicas, self.defaults);
        let mut set = objects.pop().expect("the StatefulSet comes last");
        // A shard that never had another template keeps this one.
        if let Some(previous) = previous_template(revisions, &in_use, &refused) {
            set["spec"]["template"] = previous;
        }
        let failing = self
            .snapshot
            .pods
            .iter()
            .filter(|(_, pod)| pod.annotations().get(TEMPLATE_DIGEST) == Some(&refused));
        let why = failing
            .filter_map(|(_, pod)| Some(format!("{}: {}", pod.name_any(), pod_error(pod)?.1)))
            .next();
        let why = why.as_deref().or_else(|| reason(self.snapshot)).unwrap_or_default();
        annotate(&mut set, &refused, why);
        let params = PatchParams::apply(FIELD_MANAGER).force().validation_strict();
        self.apply(&set, &params).await
    }
}

/// The last template before the one that is refused. One that pods still have is preferred, since those in
/// between may have failed too.
fn previous_template(
    revisions: Vec<ControllerRevision>,
    in_use: &BTreeSet<&String>,
    refused: &str,
) -> Option<Value> {
    let template = |revision: ControllerRevision| {
        let mut template = revision.data?.0.pointer_mut("/spec/template")?.take();
        // Instructions for a patch, and no part of the template.
        template.as_object_mut()?.remove("$patch");
        template["metadata"].as_object_mut()?.remove("creationTimestamp");
        Some(template)
    };
    let all = revisions.into_iter().filter_map(|revision| {
        let order = (in_use.contains(&revision.name_any()), revision.revision);
        Some((order, template(revision)?))
    });
    let others =
        all.filter(|(_, template)| template["metadata"]["annotations"][TEMPLATE_DIGEST] != refused);
    others.max_by_key(|(order, _)| *order).map(|(_, template)| template)
}
