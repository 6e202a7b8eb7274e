//! Finds the masters behind an address: one server, those of a cluster, or the one that Sentinels
//! name. Finds their successors too, after a failover.

use std::collections::BTreeMap;

use resp::Value;

use crate::connection::Connection;
use crate::{Address, SourceError, SourceUrl, info};

/// Ranges of slots, first and last, in order.
type Slots = Vec<(u16, u16)>;

/// One master of the source.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Where it was found.
    pub address: Address,
    /// Its name and version: `Redis 7.0.15`.
    pub server: String,
    /// The first and last slot of each range that it owns; `None`: it is not in a cluster.
    pub slots: Option<Vec<(u16, u16)>>,
    /// How many keys it has.
    pub keys: u64,
    pub(crate) url: SourceUrl,
    /// The version of Redis that it is compatible with: (7, 0).
    pub(crate) version: (u32, u32),
    /// The masters of its cluster, any of which may know a successor.
    peers: Vec<Address>,
}

/// Finds all masters of the source, and checks that each can be read now.
pub async fn discover(url: &SourceUrl) -> Result<Vec<Endpoint>, SourceError> {
    if let Some(name) = &url.master {
        let address = ask_sentinels(url, name).await?;
        let (_, info) = connect(&address, url).await?;
        check(&address, &info)?;
        return Ok(vec![Endpoint::new(address, url, &info)]);
    }
    let (mut connection, address, info) = find_server(url).await?;
    if info::field(&info, "cluster_enabled") != Some("1") {
        return Ok(vec![Endpoint::new(address, url, &info)]);
    }
    let masters = cluster_masters(&mut connection, &address).await?;
    let peers: Vec<Address> = masters.iter().map(|(address, _)| address.clone()).collect();
    let mut endpoints = Vec::new();
    for (address, slots) in masters {
        let (_, info) = connect(&address, url).await?;
        check(&address, &info)?;
        let endpoint = Endpoint::new(address, url, &info);
        endpoints.push(Endpoint { slots: Some(slots), peers: peers.clone(), ..endpoint });
    }
    match endpoints.is_empty() {
        true => Err(connection.protocol_error("it is in a cluster without slots")),
        false => Ok(endpoints),
    }
}

impl Endpoint {
    fn new(address: Address, url: &SourceUrl, info: &str) -> Endpoint {
        let field = |name| info::field(info, name);
        let compatible = field("redis_version").unwrap_or_default();
        let server = match field("valkey_version") {
            Some(version) => format!("Valkey {version}"),
            None => format!("Redis {compatible}"),
        };
        let mut numbers = compatible.split('.').map(|part| part.parse().unwrap_or(0));
        Endpoint {
            address,
            server,
            slots: None,
            keys: info::databases(info).map(|(_, keys)| keys).sum(),
            url: url.clone(),
            version: (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)),
            peers: Vec::new(),
        }
    }

    /// Whether retrying is useless.
    pub(crate) fn is_permanent(&self, error: &SourceError) -> bool {
        match error {
            SourceError::Unreachable { .. }
            | SourceError::Loading { .. }
            | SourceError::UnknownMaster { .. } => false,
            // After a failover, the others may need a moment to name the new master.
            SourceError::IsReplica { .. } => {
                self.url.master.is_none() && self.slots.is_none() && self.url.hosts.len() == 1
            }
            _ => true,
        }
    }

    /// Where the master is now: after a failover, that is its successor.
    pub(crate) async fn locate(&self) -> Result<Address, SourceError> {
        if let Some(name) = &self.url.master {
            return ask_sentinels(&self.url, name).await;
        }
        let Some(slots) = &self.slots else {
            return match self.url.hosts.len() {
                1 => Ok(self.address.clone()),
                _ => find_server(&self.url).await.map(|(_, address, _)| address),
            };
        };
        let mut last = None;
        for peer in self.peers.iter().chain(&self.url.hosts) {
            let masters = async {
                let mut connection = Connection::open(peer, &self.url).await?;
                cluster_masters(&mut connection, peer).await
            };
            match masters.await {
                Ok(masters) => {
                    let same = masters.into_iter().find(|(_, theirs)| theirs == slots);
                    let moved = SourceError::SlotsMoved { address: self.address.to_string() };
                    return same.map(|(address, _)| address).ok_or(moved);
                }
                Err(error) => last = Some(error),
            }
        }
        Err(last.expect("an address has at least one host"))
    }
}

/// Connects, and asks for INFO.
pub(crate) async fn connect(
    address: &Address,
    url: &SourceUrl,
) -> Result<(Connection, String), SourceError> {
    let mut connection = Connection::open(address, url).await?;
    let info = connection.text(&["INFO"]).await?;
    Ok((connection, info))
}

/// Checks that a server is a master that has loaded its data.
pub(crate) fn check(address: &Address, info: &str) -> Result<(), SourceError> {
    let field = |name| info::field(info, name);
    let name = address.to_string();
    if field("redis_mode") == Some("sentinel") {
        return Err(SourceError::IsSentinel { address: name });
    }
    if field("loading") == Some("1") {
        let seconds = info::number(info, "loading_eta_seconds");
        return Err(SourceError::Loading { address: name, seconds });
    }
    match (field("role"), field("master_host"), field("master_port")) {
        (Some("slave"), Some(host), Some(port)) => {
            Err(SourceError::IsReplica { address: name, master: format!("{host}:{port}") })
        }
        _ => Ok(()),
    }
}

/// The first of the address' hosts that is a master, or any node of a cluster.
async fn find_server(url: &SourceUrl) -> Result<(Connection, Address, String), SourceError> {
    let mut problem: Option<SourceError> = None;
    for address in &url.hosts {
        let found = connect(address, url).await.and_then(|(connection, info)| {
            if info::field(&info, "cluster_enabled") != Some("1") {
                check(address, &info)?;
            }
            Ok((connection, address.clone(), info))
        });
        match found {
            Ok(found) => return Ok(found),
            // Prefer a server's own error to the news that another one is down.
            Err(SourceError::Unreachable { .. }) if problem.is_some() => {}
            Err(error) => problem = Some(error),
        }
    }
    Err(problem.expect("an address has at least one host"))
}

/// Asks the Sentinels for a master's address.
async fn ask_sentinels(url: &SourceUrl, name: &str) -> Result<Address, SourceError> {
    let request = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name];
    let mut last = String::new();
    for sentinel in &url.hosts {
        let reply = async {
            let mut connection = Connection::open_anonymous(sentinel, url).await?;
            match connection.call(&request).await? {
                Value::Error(reply) if reply.starts_with("NOAUTH") => {
                    connection.login(url).await?;
                    connection.call(&request).await
                }
                reply => Ok(reply),
            }
        };
        match reply.await {
            Ok(Value::Array(parts)) => {
                if let [Value::Bulk(host), Value::Bulk(port)] = &parts[..]
                    && let Some(port) = str::from_utf8(port).ok().and_then(|port| port.parse().ok())
                {
                    return Ok(Address::Tcp(String::from_utf8_lossy(host).into_owned(), port));
                }
                last = format!("{sentinel} gives no address");
            }
            Ok(Value::Error(reply)) => last = format!("{sentinel} replies {reply}"),
            Ok(_) => last = format!("{sentinel} does not know it"),
            Err(error) => last = error.to_string(),
        }
    }
    Err(SourceError::UnknownMaster { name: name.into(), why: last })
}

/// The masters of a cluster with their slots, as the server at `asked` sees them.
async fn cluster_masters(
    connection: &mut Connection,
    asked: &Address,
) -> Result<Vec<(Address, Slots)>, SourceError> {
    let ranges = match connection.call(&["CLUSTER", "SLOTS"]).await? {
        Value::Array(ranges) => ranges,
        Value::Error(reply) => return Err(connection.refused("CLUSTER SLOTS", reply)),
        _ => return Err(connection.protocol_error("no list of slots")),
    };
    let mut masters: BTreeMap<String, (Address, Slots)> = BTreeMap::new();
    for range in &ranges {
        let (address, slots) = read_range(range, asked)
            .ok_or_else(|| connection.protocol_error("no range of slots"))?;
        masters.entry(address.to_string()).or_insert((address, Vec::new())).1.push(slots);
    }
    let mut masters: Vec<(Address, Slots)> = masters.into_values().collect();
    masters.iter_mut().for_each(|(_, slots)| slots.sort_unstable());
    Ok(masters)
}

/// A range of slots and its master: first slot, last slot, master, replicas.
fn read_range(range: &Value, asked: &Address) -> Option<(Address, (u16, u16))> {
    let Value::Array(parts) = range else { return None };
    let [Value::Integer(first), Value::Integer(last), Value::Array(master), ..] = &parts[..] else {
        return None;
    };
    let [host, Value::Integer(port), ..] = &master[..] else { return None };
    let host = match (host, asked) {
        (Value::Bulk(host), _) if !matches!(&host[..], b"" | b"?") => {
            String::from_utf8_lossy(host).into_owned()
        }
        // An empty or unknown host means the host that was asked.
        (_, Address::Tcp(host, _)) => host.clone(),
        (_, Address::Unix(_)) => return None,
    };
    let slots = (u16::try_from(*first).ok()?, u16::try_from(*last).ok()?);
    Some((Address::Tcp(host, u16::try_from(*port).ok()?), slots))
}
