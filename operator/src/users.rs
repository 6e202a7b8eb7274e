//! Reconciles the users in `spec.users` to the nodes.
//!
//! Each is set with one command, ACL SETUSER with `reset`, so that it never has half of its rules. The
//! cluster replicates it; nothing restarts.
//!
//! The Secret `<store>-managed-users` records which users the operator has created, since it deletes
//! only those. For each user it also has digests of what the operator sent, and of what a node said of
//! the user afterwards. If one of them differs later, the spec or a password has changed, or somebody
//! has changed the user, and it is set again. The Secret is retained as long as the volumes, since the
//! users are on them.
//!
//! Leaves out: the user `default`, whose password is in `spec.auth` (`password`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster::Address;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use resp::Value;
use resp_client::Client as Connection;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tls::Wire;

use crate::act::{OperatorError, check_ownership};
use crate::client_port::{USER, connect, is_ok, shown};
use crate::crd::{KVStore, User};
use crate::objects::{self, CLIENT_PORT};
use crate::observe::{ClusterSnapshot, address};
use crate::password::SecretError;
use crate::{certificates, password};

/// The key in the Secret that holds the record.
const RECORD: &str = "users.json";
/// After this time, no further user is changed in this round: other steps of the store must not wait
/// while each change waits for a node that hangs.
const ROUND_TIME_MAX: Duration = Duration::from_secs(10);
/// Secrets that are read at once.
const CONCURRENT_READS_MAX: usize = 16;

/// Brings the users of a running store in line with the spec, through the first of these nodes that
/// can be reached. Returns why some are not, for a person who can change that.
pub async fn reconcile(
    client: &Client,
    store: &KVStore,
    wire: &Wire,
    nodes: &[Address],
) -> Result<Vec<String>, OperatorError> {
    let namespace = store.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let mut record = Record::load(&secrets, store).await?;
    if store.spec.users.is_empty() && record.users.is_empty() {
        return Ok(Vec::new());
    }
    let (wanted, mut problems) = wanted(&secrets, store).await?;
    if nodes.is_empty() {
        return Ok(problems);
    }
    let password = password::in_force(&secrets, store).await?;
    let mut node = log_in(wire, nodes, password.as_deref()).await?;
    delete_removed(&mut node, &mut record).await?;
    let outdated = outdated(&mut node, &wanted, &mut record).await?;
    // Before they are created: a user that is missing in the record would never be deleted.
    record.save().await?;
    let outcome = set(&mut node, &outdated, &mut record, &mut problems).await;
    record.save().await?;
    outcome.map(|()| problems)
}

/// The client ports of the nodes that serve.
pub fn nodes(snapshot: &ClusterSnapshot) -> Vec<Address> {
    let ready = snapshot.statuses().filter(|(_, status)| status.ready);
    let addresses = ready.filter_map(|(pod_id, _)| address(snapshot.pods.get(&pod_id)?));
    addresses.map(|peer| Address { port: CLIENT_PORT, ..peer }).collect()
}

/// A user, and the command that sets it.
struct WantedUser {
    name: String,
    command: Vec<String>,
}

/// The users that can be set, and why others cannot.
async fn wanted(
    secrets: &Api<Secret>,
    store: &KVStore,
) -> Result<(Vec<WantedUser>, Vec<String>), OperatorError> {
    let named = store.spec.users.iter().filter_map(|user| user.password_secret.as_ref());
    let named: BTreeSet<&str> = named.map(|secret| secret.name.as_str()).collect();
    let read = async |name| Ok::<_, kube::Error>((name, secrets.get_opt(name).await?));
    let reads: Vec<_> = named.into_iter().map(read).collect();
    let found: BTreeMap<&str, Option<Secret>> =
        futures::stream::iter(reads).buffer_unordered(CONCURRENT_READS_MAX).try_collect().await?;
    let (mut wanted, mut problems) = (Vec::new(), Vec::new());
    for user in &store.spec.users {
        match command(user, &found) {
            Ok(command) => wanted.push(WantedUser { name: user.name.clone(), command }),
            Err(error) => problems.push(error.to_string()),
        }
    }
    Ok((wanted, problems))
}

/// What has to be corrected before a user of the spec can be set.
#[derive(Debug, thiserror::Error)]
enum UserError<'a> {
    #[error(
        "user {USER} cannot be in spec.users: remove it there, and set its password with spec.auth"
    )]
    Reserved,
    #[error("user {0} was not changed: {1}: correct the Secret or passwordSecret")]
    Password(&'a str, SecretError<'a>),
}

fn command<'a>(
    user: &'a User,
    secrets: &BTreeMap<&str, Option<Secret>>,
) -> Result<Vec<String>, UserError<'a>> {
    let name = &user.name;
    if name == USER {
        return Err(UserError::Reserved);
    }
    let rules = user.rules.split_ascii_whitespace();
    let start = ["ACL", "SETUSER", name, "reset", "on"];
    let mut command: Vec<String> = start.into_iter().chain(rules).map(str::to_owned).collect();
    if let Some(from) = &user.password_secret {
        let secret = secrets.get(from.name.as_str()).and_then(Option::as_ref);
        let password = password::text_in(secret, &from.name, &from.key).and_then(|text| {
            let empty = SecretError::Empty { name: &from.name, key: &from.key };
            if text.is_empty() { Err(empty) } else { Ok(text) }
        });
        let password = password.map_err(|error| UserError::Password(name, error))?;
        // Last, so that `nopass` does not override it. As a digest, so that no log or error has it.
        command.push(format!("#{}", sha256_hex(password.as_bytes())));
    }
    Ok(command)
}

async fn log_in(
    wire: &Wire,
    nodes: &[Address],
    password: Option<&str>,
) -> Result<Connection, OperatorError> {
    let mut last = String::new();
    for node in nodes {
        match connect(wire, node).await {
            Ok(mut node) => {
                if let Some(password) = password {
                    call(&mut node, &["AUTH", USER, password]).await?;
                }
                return Ok(node);
            }
            Err(why) => last = format!("cannot look at the users of {node}: {why}"),
        }
    }
    Err(OperatorError::Cluster(last))
}

/// The reply to a command. It is an error if the operator may not manage users.
async fn call(node: &mut Connection, arguments: &[&str]) -> Result<Value, OperatorError> {
    let reply = node.call(arguments).await;
    let reply =
        reply.map_err(|why| OperatorError::Cluster(format!("cannot change users: {why}")))?;
    if let Value::Error(why) = &reply
        && ["NOAUTH", "NOPERM", "WRONGPASS"].iter().any(|denial| why.starts_with(denial))
    {
        return Err(OperatorError::UsersUnavailable(format!(
            "the operator cannot manage users: {}: the user {USER} needs the password of spec.auth \
             and all permissions",
            why.trim_end_matches('.')
        )));
    }
    Ok(reply)
}

/// Deletes the users that the operator has created and that are no longer in the spec.
async fn delete_removed(
    node: &mut Connection,
    record: &mut Record<'_>,
) -> Result<(), OperatorError> {
    let wanted = &record.store.spec.users;
    let is_removed = |name: &&String| !wanted.iter().any(|user| user.name == **name);
    let removed: Vec<String> = record.users.keys().filter(is_removed).cloned().collect();
    for name in removed {
        if record.users.remove(&name).is_some_and(|known| known.created) {
            let reply = call(node, &["ACL", "DELUSER", &name]).await?;
            if !matches!(reply, Value::Integer(_)) {
                let why = format!("cannot delete user {name}: {}", shown(reply));
                return Err(OperatorError::Cluster(why));
            }
            tracing::info!(store = record.store.name_any(), user = name, "deleted a user");
        }
    }
    Ok(())
}

/// The users that differ from the spec.
async fn outdated<'a>(
    node: &mut Connection,
    wanted: &'a [WantedUser],
    record: &mut Record<'_>,
) -> Result<Vec<&'a WantedUser>, OperatorError> {
    let mut outdated = Vec::new();
    for user in wanted {
        let found = describe(node, &user.name).await?;
        let known = record.users.entry(user.name.clone()).or_default();
        known.created |= found.is_none();
        if found.as_ref() != Some(&known.found) || known.sent != digest_of(&user.command) {
            outdated.push(user);
        }
    }
    Ok(outdated)
}

/// A digest of what a node says of a user; `None`: there is no such user.
async fn describe(node: &mut Connection, name: &str) -> Result<Option<String>, OperatorError> {
    let reply = call(node, &["ACL", "GETUSER", name]).await?;
    match reply {
        Value::Null => Ok(None),
        Value::Array(_) => Ok(Some(sha256_hex(format!("{reply:?}").as_bytes()))),
        _ => {
            let why = format!("cannot look at user {name}: {}", shown(reply));
            Err(OperatorError::Cluster(why))
        }
    }
}

async fn set(
    node: &mut Connection,
    users: &[&WantedUser],
    record: &mut Record<'_>,
    problems: &mut Vec<String>,
) -> Result<(), OperatorError> {
    let started = Instant::now();
    for (done, user) in users.iter().enumerate() {
        if started.elapsed() > ROUND_TIME_MAX {
            let left = users.len() - done;
            let why = format!("{left} users are still to be changed: the nodes answer slowly");
            return Err(OperatorError::Cluster(why));
        }
        let name = &user.name;
        let command: Vec<&str> = user.command.iter().map(String::as_str).collect();
        let reply = call(node, &command).await?;
        if let Value::Error(why) = &reply
            && let Some(why) = why.strip_prefix("ERR ")
        {
            let why = why.trim_end_matches('.');
            problems.push(format!("user {name} was not changed: {why}: correct it in spec.users"));
            // Somebody may create a user of this name until the spec is corrected.
            if record.users.get(name).is_some_and(|known| known.sent.is_empty()) {
                record.users.remove(name);
            }
            continue;
        }
        if !is_ok(&reply) {
            let why = format!("cannot change user {name}: {}", shown(reply));
            return Err(OperatorError::Cluster(why));
        }
        let found = describe(node, name).await?.unwrap_or_default();
        let known = record.users.entry(name.clone()).or_default();
        (known.sent, known.found) = (digest_of(&user.command), found);
        tracing::info!(store = record.store.name_any(), user = name, "set a user");
    }
    Ok(())
}

/// What the operator remembers of a user in the spec.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
struct KnownUser {
    /// The user did not exist before.
    created: bool,
    /// A digest of the command that set it; empty: none has succeeded yet.
    sent: String,
    /// A digest of what a node said of the user afterwards.
    found: String,
}

/// The record, and the Secret that it is from.
struct Record<'a> {
    secrets: &'a Api<Secret>,
    store: &'a KVStore,
    secret: Option<Secret>,
    users: BTreeMap<String, KnownUser>,
}

impl<'a> Record<'a> {
    async fn load(
        secrets: &'a Api<Secret>,
        store: &'a KVStore,
    ) -> Result<Record<'a>, OperatorError> {
        let secret = secrets.get_opt(&secret_name(store)).await?;
        if let Some(secret) = &secret {
            check_ownership(store, "Secret", secret)?;
        }
        let users = secret.as_ref().map(users_in).unwrap_or_default();
        Ok(Record { secrets, store, secret, users })
    }

    /// Writes the record if it has changed. Fails if another operator was faster.
    async fn save(&mut self) -> Result<(), OperatorError> {
        let owners = certificates::owners(self.store);
        let is_current = match &self.secret {
            Some(secret) => {
                users_in(secret) == self.users && json!(secret.owner_references()) == owners
            }
            None => self.users.is_empty(),
        };
        if is_current {
            return Ok(());
        }
        let name = secret_name(self.store);
        let bytes = serde_json::to_vec(&self.users).map_err(kube::Error::SerdeError)?;
        let mut secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": objects::metadata(self.store, &name, None),
            "type": "Opaque",
            "data": { RECORD: ByteString(bytes) },
        });
        secret["metadata"]["ownerReferences"] = owners;
        let saved = if let Some(before) = &self.secret {
            secret["metadata"]["resourceVersion"] = json!(before.resource_version());
            self.secrets.patch(&name, &PatchParams::default(), &Patch::Merge(secret)).await?
        } else {
            let secret = serde_json::from_value(secret).map_err(kube::Error::SerdeError)?;
            self.secrets.create(&PostParams::default(), &secret).await?
        };
        self.secret = Some(saved);
        Ok(())
    }
}

fn secret_name(store: &KVStore) -> String {
    format!("{}-managed-users", store.name_any())
}

/// Without a readable record, all users count as created by somebody else, and are not deleted.
fn users_in(secret: &Secret) -> BTreeMap<String, KnownUser> {
    let record = secret.data.as_ref().and_then(|data| data.get(RECORD));
    record.and_then(|bytes| serde_json::from_slice(&bytes.0).ok()).unwrap_or_default()
}

fn digest_of(command: &[String]) -> String {
    sha256_hex(command.join("\0").as_bytes())
}

fn sha256_hex(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
