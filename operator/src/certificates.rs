//! Issues and renews a store's certificates, unless `spec.tls.secretName` names a Secret of the
//! user's.
//!
//! ```text
//! Secret <store>-tls         certificate, key and CA of the pods, also used by the operator
//! Secret <store>-authority   the CA's certificate and key; never mounted
//! ```
//!
//! Nodes reload changed files by themselves.
//!
//! The Secrets are retained as long as the volumes are. A store that is created again on retained
//! volumes finds nodes that know their cluster by the uid of the previous store, so a certificate
//! names every cluster that its Secret was ever issued for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};
use tls::{Authority, Credentials, Wire, names};

use crate::act::{FIELD_MANAGER, OperatorError, check_ownership};
use crate::crd::{KVStore, WhenDeleted};
use crate::objects;

/// Validity of a certificate; it is renewed after half of it.
const VALIDITY: Duration = Duration::from_secs(90 * 24 * 3_600);
/// A certificate covers a number of shards that is rounded up to a multiple of this, so that most
/// added shards need no new certificate.
const SHARDS_ROUNDED_TO: u32 = 16;

/// Annotation on the Secret: the ids of the clusters that the certificate names.
const CLUSTERS: &str = "ringfort.dev/clusters";
/// Annotation: the number of shards whose pods it names.
const SHARDS: &str = "ringfort.dev/shards";
/// Annotation: the names and addresses that clients outside the Kubernetes cluster use.
const OUTSIDE: &str = "ringfort.dev/outside";
/// Annotation: the Unix time in seconds after which the certificate is renewed.
const RENEW_AFTER: &str = "ringfort.dev/renew-after";

/// The transport to the store's nodes. Issues their certificate if it is missing, outdated or due
/// for renewal. `outside`: the names and addresses that clients outside the Kubernetes cluster use.
pub async fn wire(
    client: &Client,
    store: &KVStore,
    outside: &BTreeSet<String>,
) -> Result<Wire, OperatorError> {
    let namespace = store.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let name = objects::tls_secret(store);
    let existing = secrets.get_opt(&name).await?;
    let secret = match existing {
        Some(secret)
            if store.spec.tls.secret_name.is_some() || is_current(store, outside, &secret) =>
        {
            secret
        }
        None if store.spec.tls.secret_name.is_some() => {
            return Err(OperatorError::Cluster(format!("Secret {name} does not exist")));
        }
        existing => {
            if let Some(existing) = &existing {
                check_ownership(store, "Secret", existing)?;
            }
            issue_certificate(&secrets, store, outside, existing.as_ref()).await?
        }
    };
    if is_plain(store) {
        return Ok(Wire::Plain);
    }
    let data = secret.data.unwrap_or_default();
    let part = |key: &str| data.get(key).map_or(&[][..], |bytes| &bytes.0);
    let credentials = Credentials::of_pem(part("tls.crt"), part("tls.key"), part("ca.crt"));
    let credentials =
        credentials.map_err(|error| OperatorError::Cluster(format!("Secret {name}: {error}")))?;
    Ok(Wire::Tls(credentials))
}

/// Whether the nodes do not encrypt connections between each other.
pub(crate) fn is_plain(store: &KVStore) -> bool {
    let setting = store.spec.config.get("tls-cluster").map(ToString::to_string);
    setting.is_some_and(|text| ["no", "false"].contains(&text.trim().to_ascii_lowercase().as_str()))
}

/// Whether the Secret's certificate covers all names, is not due for renewal, and has the right
/// owner.
fn is_current(store: &KVStore, outside: &BTreeSet<String>, secret: &Secret) -> bool {
    let annotation = |name: &str| secret.annotations().get(name).map(String::as_str);
    let number =
        |name: &str| annotation(name).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    let own = store.uid().unwrap_or_default();
    let named: BTreeSet<&str> = annotation(OUTSIDE).unwrap_or_default().split(' ').collect();
    annotation(CLUSTERS).is_some_and(|clusters| clusters.split(' ').any(|one| one == own))
        && outside.iter().all(|name| named.contains(name.as_str()))
        && number(SHARDS) >= u64::from(store.spec.shards())
        && number(RENEW_AFTER) > now().as_secs()
        && secret.owner_references().is_empty() == is_retained(store)
}

fn is_retained(store: &KVStore) -> bool {
    store.spec.persistent_volume_claim_retention.when_deleted == WhenDeleted::Retain
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

async fn issue_certificate(
    secrets: &Api<Secret>,
    store: &KVStore,
    outside: &BTreeSet<String>,
    before: Option<&Secret>,
) -> Result<Secret, OperatorError> {
    let failed = |error: tls::TlsError| OperatorError::Cluster(error.to_string());
    let authority = authority(secrets, store).await?;
    let own = store.uid().unwrap_or_default();
    let clusters = before.and_then(|secret| secret.annotations().get(CLUSTERS));
    let mut clusters: Vec<&str> = clusters.map_or(vec![], |text| text.split(' ').collect());
    if !clusters.contains(&own.as_str()) {
        clusters.push(&own);
    }
    let shards = store.spec.shards().next_multiple_of(SHARDS_ROUNDED_TO);
    let mut alt_names = alt_names(store, &clusters, shards);
    alt_names.extend(outside.iter().cloned());
    let issued = authority.issue(&store.name_any(), &alt_names, VALIDITY);
    let issued = issued.map_err(failed)?;
    let annotations = json!({
        CLUSTERS: clusters.join(" "),
        SHARDS: shards.to_string(),
        OUTSIDE: outside.iter().cloned().collect::<Vec<_>>().join(" "),
        RENEW_AFTER: (now() + VALIDITY / 2).as_secs().to_string(),
    });
    let files = [
        ("tls.crt", issued.certificate.as_str()),
        ("tls.key", issued.key.as_str()),
        ("ca.crt", authority.certificate()),
    ];
    let name = objects::tls_secret(store);
    let secret = secret(store, &name, "kubernetes.io/tls", annotations, files.into());
    let params = PatchParams::apply(FIELD_MANAGER).force();
    let created = secrets.patch(&name, &params, &Patch::Apply(secret)).await?;
    tracing::info!(store = store.name_any(), "issued a certificate");
    Ok(created)
}

/// The store's CA, created if it does not exist. If two operators create it at once, the first
/// one's counts.
async fn authority(secrets: &Api<Secret>, store: &KVStore) -> Result<Authority, OperatorError> {
    let failed = |error: tls::TlsError| OperatorError::Cluster(error.to_string());
    let (store_name, name) = (store.name_any(), format!("{}-authority", store.name_any()));
    let mut existing = secrets.get_opt(&name).await?;
    if let Some(before) = &existing {
        set_owners(secrets, store, before).await?;
    } else {
        let new = Authority::new(&store_name).map_err(failed)?;
        let key = new.key();
        let files = [("ca.crt", new.certificate()), ("ca.key", key.as_str())];
        let secret = secret(store, &name, "Opaque", json!({}), files.into());
        let secret: Secret = serde_json::from_value(secret).map_err(kube::Error::SerdeError)?;
        existing = match secrets.create(&PostParams::default(), &secret).await {
            Err(kube::Error::Api(status)) if status.code == 409 => secrets.get_opt(&name).await?,
            created => Some(created?),
        };
    }
    let data = existing.and_then(|secret| secret.data).unwrap_or_default();
    let text = |key: &str| {
        let bytes = data.get(key).map(|bytes| bytes.0.clone()).unwrap_or_default();
        String::from_utf8(bytes).unwrap_or_default()
    };
    Authority::from_pem(&store_name, &text("ca.crt"), &text("ca.key")).map_err(failed)
}

/// Updates the owner of the CA's Secret when `whenDeleted` has changed, so that it is deleted or
/// retained together with the certificates.
async fn set_owners(
    secrets: &Api<Secret>,
    store: &KVStore,
    authority: &Secret,
) -> Result<(), OperatorError> {
    // The owner may also be an earlier store of the same name.
    let as_wanted = json!(authority.owner_references()) == owners(store);
    // Leave a Secret alone that does not belong to the store.
    if as_wanted || check_ownership(store, "Secret", authority).is_err() {
        return Ok(());
    }
    // A merge patch: server-side apply would keep an owner that was set on creation.
    let patch = Patch::Merge(json!({ "metadata": { "ownerReferences": owners(store) } }));
    secrets.patch(&authority.name_any(), &PatchParams::default(), &patch).await?;
    Ok(())
}

/// The owner references of the store's Secrets: none while they are needed for retained volumes,
/// else the store, whose deletion deletes them.
pub(crate) fn owners(store: &KVStore) -> Value {
    let owner = store.controller_owner_ref(&()).filter(|_| !is_retained(store));
    json!(owner.as_slice())
}

fn secret(
    store: &KVStore,
    name: &str,
    kind: &str,
    annotations: Value,
    files: BTreeMap<&str, &str>,
) -> Value {
    let mut metadata = objects::metadata(store, name, None);
    metadata["annotations"] = annotations;
    metadata["ownerReferences"] = owners(store);
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata,
        "type": kind,
        "stringData": files,
    })
}

/// The names in the certificate, for nodes and for clients inside the Kubernetes cluster.
fn alt_names(store: &KVStore, clusters: &[&str], shards: u32) -> Vec<String> {
    let (name, namespace) = (store.name_any(), store.namespace().unwrap_or_default());
    let mut alt_names = Vec::new();
    for cluster in clusters {
        alt_names.extend([names::member(cluster), names::any_node(cluster)]);
    }
    for domain in ["", ".svc", ".svc.cluster.local"] {
        alt_names.push(format!("{name}.{namespace}{domain}"));
    }
    alt_names.extend([name.as_str(), "localhost", "127.0.0.1", "::1"].map(str::to_owned));
    for shard in 0..shards {
        // Nodes reach each other by the short names.
        let pods = format!("*.{}.{namespace}.svc", objects::set_name(&name, shard));
        let domain = store.spec.service.cluster_domain.as_ref();
        alt_names.extend(domain.map(|domain| format!("{pods}.{domain}")));
        alt_names.push(pods);
    }
    alt_names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(shards: u32) -> KVStore {
        let mut store = KVStore::new("shop", serde_json::from_value(json!({})).unwrap());
        store.spec.shards = Some(shards);
        store.metadata.namespace = Some("default".into());
        store.metadata.uid = Some("u-2".into());
        store
    }

    #[test]
    fn a_certificate_covers_the_addresses_in_moved_replies() {
        let mut store = store(3);
        for domain in [None, Some("example.org".to_owned())] {
            store.spec.service.cluster_domain = domain;
            let alt_names = alt_names(&store, &["u-1", "u-2"], 16);
            for name in ["u-1.ringfort", "*.u-2.ringfort", "shop.default.svc"] {
                assert!(alt_names.iter().any(|one| one == name), "{name}");
            }
            let pod_id = crate::plan::PodId { shard: 15, ordinal: 2 };
            let client_host = objects::client_host(&store, pod_id);
            for host in [client_host, objects::host("shop", "default", pod_id)] {
                let (_, service) = host.split_once('.').unwrap();
                assert!(alt_names.contains(&format!("*.{service}")), "{host}");
            }
        }
    }

    #[test]
    fn a_certificate_is_reissued_when_it_is_outdated() {
        let secret = |clusters: &str, shards: u32, renew_after: u64| Secret {
            metadata: serde_json::from_value(json!({ "annotations": {
                CLUSTERS: clusters, SHARDS: shards.to_string(), OUTSIDE: "*.a.example 10.0.0.7",
                RENEW_AFTER: renew_after.to_string() } }))
            .unwrap(),
            ..Secret::default()
        };
        let later = now().as_secs() + 60;
        let reached = |name: &str| {
            let outside = BTreeSet::from([name.to_owned()]);
            super::is_current(&store(3), &outside, &secret("u-2", 16, later))
        };
        assert!(reached("10.0.0.7") && !reached("10.0.0.8"), "a new external address");
        let is_current =
            |store: &KVStore, secret: &Secret| super::is_current(store, &BTreeSet::new(), secret);
        assert!(is_current(&store(3), &secret("u-1 u-2", 16, later)));
        assert!(!is_current(&store(3), &secret("u-1", 16, later)), "a new store on old volumes");
        assert!(!is_current(&store(17), &secret("u-2", 16, later)), "more shards");
        assert!(!is_current(&store(3), &secret("u-2", 16, later - 120)), "too old");
        assert!(!is_current(&store(3), &Secret::default()));
        let mut owned = store(3);
        owned.spec.persistent_volume_claim_retention.when_deleted = WhenDeleted::Delete;
        assert!(
            !is_current(&owned, &secret("u-2", 16, later)),
            "it is to be deleted with the store"
        );
    }
}
