//! Reconciles the password of the user `default` from the store's spec to the nodes.
//!
//! Nodes read the password at startup from the Secret `<store>-node-settings`. A change is first sent to the running
//! store with CONFIG SET, and the Secret is updated afterwards, so that it keeps the old password for as long as the
//! login needs it. A change therefore needs no restart, and may be interrupted at any point.
//!
//! Leaves out: other users (`users`).

use cluster::Address;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use resp::Value;
use resp_client::ClientError;
use serde_json::json;
use tls::Wire;

use crate::act::{FIELD_MANAGER, OperatorError, check_ownership};
use crate::client_port::{USER, connect, is_ok, shown};
use crate::crd::KVStore;
use crate::objects::{self, CLIENT_PORT, PASSWORD_SETTING, SETTINGS_FILE};
use crate::observe::{ClusterSnapshot, address};

/// Brings the Secret and the running nodes in line with the spec.
pub async fn reconcile(
    client: &Client,
    store: &KVStore,
    snapshot: &ClusterSnapshot,
) -> Result<(), OperatorError> {
    if !objects::has_password(store) {
        return Ok(());
    }
    let namespace = store.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let wanted = wanted(&secrets, store).await?;
    let name = objects::settings_secret(store);
    let existing = secrets.get_opt(&name).await?;
    if let Some(existing) = &existing {
        check_ownership(store, "Secret", existing)?;
    }
    let before = existing.as_ref().and_then(password_in);
    if before.as_ref() == Some(&wanted) {
        return Ok(());
    }
    if let Some(before) = before {
        let nodes = snapshot.statuses().filter_map(|(pod_id, _)| snapshot.pods.get(&pod_id));
        let addresses = nodes.filter_map(address).map(|peer| Address { port: CLIENT_PORT, ..peer });
        change(&snapshot.wire, addresses, &before, &wanted).await?;
        tracing::info!(store = store.name_any(), "changed the password");
    }
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": objects::metadata(store, &name, None),
        "type": "Opaque",
        "stringData": { SETTINGS_FILE: settings_file(&wanted) },
    });
    let params = PatchParams::apply(FIELD_MANAGER).force();
    secrets.patch(&name, &params, &Patch::Apply(secret)).await?;
    Ok(())
}

/// The password in the spec, or in the Secret that the spec names.
async fn wanted(secrets: &Api<Secret>, store: &KVStore) -> Result<String, OperatorError> {
    let Some(auth) = &store.spec.auth else {
        let setting = store.spec.config.get(PASSWORD_SETTING);
        return Ok(setting.map(ToString::to_string).unwrap_or_default());
    };
    let (name, key) = (&auth.secret_name, &auth.key);
    let secret = secrets.get_opt(name).await?;
    text_in(secret.as_ref(), name, key)
        .map_err(|error| OperatorError::PasswordUnavailable(error.to_string()))
}

/// What the user has to correct in a Secret that the spec refers to.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError<'a> {
    #[error("Secret {name} does not exist")]
    Missing { name: &'a str },
    #[error("Secret {name} has no key {key}")]
    MissingKey { name: &'a str, key: &'a str },
    #[error("{key} in Secret {name} is not UTF-8 text")]
    NotText { name: &'a str, key: &'a str },
    #[error("{key} in Secret {name} is empty")]
    Empty { name: &'a str, key: &'a str },
}

/// The text at a key of a Secret.
pub(crate) fn text_in<'a>(
    secret: Option<&Secret>,
    name: &'a str,
    key: &'a str,
) -> Result<String, SecretError<'a>> {
    let data = secret.ok_or(SecretError::Missing { name })?.data.as_ref();
    let bytes = data.and_then(|data| data.get(key)).ok_or(SecretError::MissingKey { name, key })?;
    String::from_utf8(bytes.0.clone()).map_err(|_| SecretError::NotText { name, key })
}

/// The password that the running nodes were given; `None`: they never had one.
pub(crate) async fn in_force(
    secrets: &Api<Secret>,
    store: &KVStore,
) -> Result<Option<String>, kube::Error> {
    let secret = secrets.get_opt(&objects::settings_secret(store)).await?;
    Ok(secret.as_ref().and_then(password_in))
}

fn settings_file(password: &str) -> String {
    let settings = toml::Table::from_iter([(PASSWORD_SETTING.to_owned(), password.into())]);
    toml::Table::from_iter([("settings".to_owned(), settings.into())]).to_string()
}

/// The password in our own Secret.
fn password_in(secret: &Secret) -> Option<String> {
    let bytes = secret.data.as_ref()?.get(SETTINGS_FILE)?;
    let file: toml::Table = std::str::from_utf8(&bytes.0).ok()?.parse().ok()?;
    Some(file.get("settings")?.get(PASSWORD_SETTING)?.as_str()?.to_owned())
}

/// Changes the password of a running store, through the first node that answers. Nothing to do if no
/// node runs: they read it when they start.
async fn change(
    wire: &Wire,
    nodes: impl Iterator<Item = Address>,
    before: &str,
    wanted: &str,
) -> Result<(), OperatorError> {
    let mut last = Ok(());
    for node in nodes {
        let why = match change_at(wire, &node, before, wanted).await {
            Ok(reply) if is_ok(&reply) => return Ok(()),
            Ok(Value::Error(reply))
                if reply.starts_with("WRONGPASS") || reply.starts_with("NOPERM") =>
            {
                // This user is managed with ACL commands. The next node that starts applies the new
                // password, since the cluster has not seen it yet.
                tracing::warn!(
                    "{node} refuses to change the password until a pod restarts: {reply}"
                );
                return Ok(());
            }
            Ok(reply) => shown(reply),
            Err(error) => error.to_string(),
        };
        last = Err(OperatorError::Cluster(format!("cannot change the password at {node}: {why}")));
    }
    last
}

/// Returns the node's last reply, which is `OK` if the node now has the wanted password.
async fn change_at(
    wire: &Wire,
    node: &Address,
    before: &str,
    wanted: &str,
) -> Result<Value, ClientError> {
    let mut client = connect(wire, node).await?;
    let reply = client.call(&["AUTH", USER, wanted]).await?;
    if is_ok(&reply) {
        return Ok(reply);
    }
    let reply = client.call(&["AUTH", USER, before]).await?;
    if !is_ok(&reply) {
        return Ok(reply);
    }
    client.call(&["CONFIG", "SET", PASSWORD_SETTING, wanted]).await
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// A node whose user `default` has this password, and what it replies to CONFIG SET. Returns its
    /// address and, at the end, the passwords that it was given.
    async fn node(
        password: &'static str,
        reply: &'static str,
    ) -> (Address, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let served = tokio::spawn(async move {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut given = Vec::new();
            let mut line = String::new();
            while stream.read_line(&mut line).await.unwrap() > 0 {
                let mut words = Vec::new();
                for _ in 0..line[1..].trim().parse::<usize>().unwrap() {
                    let mut word = String::new();
                    stream.read_line(&mut word).await.unwrap();
                    word.clear();
                    stream.read_line(&mut word).await.unwrap();
                    words.push(word.trim_end().to_owned());
                }
                let word = words.pop().unwrap();
                let answer = match words[0].as_str() {
                    "AUTH" if word == password => "+OK",
                    "AUTH" => "-WRONGPASS invalid username-password pair or user is disabled.",
                    _ => {
                        given.push(word);
                        reply
                    }
                };
                stream.write_all(format!("{answer}\r\n").as_bytes()).await.unwrap();
                line.clear();
            }
            given
        });
        (Address { host: "127.0.0.1".into(), port }, served)
    }

    #[tokio::test]
    async fn a_changed_password_takes_effect_without_a_restart() {
        let cases = [
            ("old", "+OK", Ok(()), vec!["new"]),
            ("new", "+OK", Ok(()), vec![]),
            // Managed with ACL commands: the next node that starts brings the new one.
            ("another", "+OK", Ok(()), vec![]),
            ("old", "-UNKNOWN no answer in time", Err(()), vec!["new"]),
        ];
        for (password, reply, wanted, given) in cases {
            let (address, served) = node(password, reply).await;
            let changed = change(&Wire::Plain, [address].into_iter(), "old", "new").await;
            assert_eq!(changed.map_err(|_| ()), wanted, "{password}: {reply}");
            assert_eq!(served.await.unwrap(), given);
        }
        change(&Wire::Plain, std::iter::empty(), "old", "new").await.unwrap();
    }

    #[test]
    fn any_password_survives_the_settings_file() {
        for password in ["", "secret", "a \"b\" \\ 'c'\n", "ü = # [x]", "\u{7f}\t"] {
            let file = ByteString(settings_file(password).into_bytes());
            let data = Some([(SETTINGS_FILE.to_owned(), file)].into());
            let secret = Secret { data, ..Secret::default() };
            assert_eq!(password_in(&secret).as_deref(), Some(password));
        }
    }
}
