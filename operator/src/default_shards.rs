//! Writes the default of `spec.shards` into a store that does not name it.
//!
//! The default depends on `singleRedis`, which a CustomResourceDefinition cannot express. Yet the field has to be
//! there: autoscalers cannot read the scale subresource without it, and a change of `singleRedis` must not change the
//! number of shards.
//!
//! Like a default of the API server, the value has no field manager in the end. Otherwise a later
//! `kubectl apply --server-side` with another number would fail with a conflict.

use kube::ResourceExt;
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};

use crate::crd::KVStore;

/// The field manager that writes the default, and is removed afterwards.
const MANAGER: &str = "ringfort-operator-defaults";

/// Sends the next of the two patches, if one is missing. Returns whether the store was changed.
pub async fn fill_in(stores: &Api<KVStore>, store: &KVStore) -> Result<bool, kube::Error> {
    let Some(patch) = next_patch(store) else { return Ok(false) };
    let params = PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() };
    stores.patch(&store.name_any(), &params, &Patch::Merge(patch)).await?;
    Ok(true)
}

/// `resourceVersion` makes either patch fail if somebody has changed the store meanwhile.
fn next_patch(store: &KVStore) -> Option<Value> {
    let version = store.resource_version();
    if store.spec.shards.is_none() {
        let spec = json!({ "shards": store.spec.shards() });
        return Some(json!({ "metadata": { "resourceVersion": version }, "spec": spec }));
    }
    let managers = store.managed_fields().iter();
    let (own, others): (Vec<_>, Vec<_>) =
        managers.partition(|entry| entry.manager.as_deref() == Some(MANAGER));
    // Kubernetes ignores an empty list, so that patch would be repeated for ever.
    (!own.is_empty() && !others.is_empty())
        .then(|| json!({ "metadata": { "resourceVersion": version, "managedFields": others } }))
}
