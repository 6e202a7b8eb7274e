//! Commands to a node on its client port, where the operator is the user `default`.

use std::time::Duration;

use cluster::Address;
use resp::Value;
use resp_client::{Client, ClientError};
use tls::Wire;

/// The user that the operator logs in as.
pub const USER: &str = "default";
/// A node that does not accept a connection within this time counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A node answers a changed password or user when all reachable nodes apply it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest reply. All users of a cluster take at most 2 MiB.
const REPLY_BYTES_MAX: usize = 4 << 20;

/// Connects to a node.
pub async fn connect(wire: &Wire, node: &Address) -> Result<Client, ClientError> {
    let stream = wire.open(&node.to_string(), CONNECT_TIMEOUT).await?;
    Ok(Client::new(Box::new(stream), REPLY_BYTES_MAX, ANSWER_TIMEOUT))
}

/// Whether a reply is `OK`.
pub fn is_ok(reply: &Value) -> bool {
    matches!(reply, Value::Status(text) if text == "OK")
}

/// A reply other than the expected one, for a message.
pub fn shown(reply: Value) -> String {
    match reply {
        Value::Error(why) => why,
        reply => format!("it replied {reply:?}"),
    }
}
