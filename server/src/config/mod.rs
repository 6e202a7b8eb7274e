//! A node's startup configuration: the configuration file, overridden by the command line.
//!
//! The file is TOML, or has Redis' format (`reader`): its content tells which. Unknown keys are errors that
//! name the file and the key: a misspelt limit must not silently keep its default. Relative folders in a
//! file are relative to the file, so that a cluster's folder can be moved.
//!
//! Leaves out: settings (`settings`), and whether the addresses can be bound.

mod args;
mod cluster_section;
mod defaults;
mod given;
mod reader;
pub(crate) mod redis_data;
mod renamed;
mod rewrite;
pub mod startup;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::topology::{Replica, Shard, Topology};
use cluster::{
    Address, HTTP_PORT_OFFSET, PEER_PORT_OFFSET, STANDALONE_CLUSTER_ID, STANDALONE_NODE_ID,
};
use settings::Settings;
use tls::{Credentials, Wire};

pub(crate) use self::args::{RedisArgs, ServeArgs};
pub(crate) use self::cluster_section::{
    FileCluster, FileReplica, FileSeedNode, FileShard, validate_cluster,
};
use self::given::Given;
pub(crate) use self::given::describe_toml_error;
pub(crate) use self::renamed::{Meaning, RENAME_COMMAND, Renamed};
pub(crate) use self::rewrite::rewrite;
use self::startup::{ClientAddress, Startup, certificates, client_addresses};
use crate::catalog::Catalog;

/// Default address for clients.
pub(crate) const DEFAULT_LISTEN: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6379);
/// Default data folder.
pub(crate) const DEFAULT_DATA_DIR: &str = "ringfort-data";
/// Most shards of a cluster: each owns tens of slot ranges, and every client reads them all.
pub(crate) const SHARDS_MAX: usize = 1_000;
/// Most replicas of a shard. More than seven voters only slow the quorum down.
pub(crate) const REPLICAS_MAX: usize = 15;

/// The complete startup configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The configuration file, if there is one.
    pub file: Option<PathBuf>,
    /// Address for clients; port 0 means any free port.
    pub listen: SocketAddr,
    /// Address for clients that reach the nodes by announced addresses, if any.
    pub outside_listen: Option<SocketAddr>,
    /// Address for peers and `ringfort admin`; `None`: no peer port.
    pub peer_listen: Option<SocketAddr>,
    /// Address for `/metrics`, `/healthz` and `/readyz`; `None`: no HTTP port.
    pub http_listen: Option<SocketAddr>,
    /// Folder for the log and checkpoints.
    pub data_dir: PathBuf,
    /// Certificates for encrypted connections; `None`: no encryption.
    pub tls: Option<Arc<Credentials>>,
    /// The settings.
    pub settings: Arc<Settings>,
    /// The node's cluster, shard and id; `None`: a standalone node.
    pub cluster: Option<ClusterConfig>,
    /// The node's assignment to a cluster is not known yet: it is read from the data folder, or awaited
    /// (`serve::assignment`).
    pub awaits_assignment: bool,
    /// What a file of Redis' format says about addresses, files and the process.
    pub startup: Startup,
}

/// The addresses a node listens on, with the actual ports where port 0 was configured.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// RESP.
    pub client: SocketAddr,
    /// gRPC between nodes and for `ringfort admin`.
    pub peer: Option<SocketAddr>,
    /// HTTP.
    pub http: Option<SocketAddr>,
}

/// A node's configured view of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Identifies the cluster: the same on all its nodes, and different from every other cluster's.
    pub cluster_id: String,
    /// This node; listed in exactly one shard.
    pub node_id: u64,
    /// Whether this node initializes its shard's Raft group if its disk is empty.
    pub bootstrap: bool,
    /// All shards, sorted by id. With `join` only this node's own.
    pub shards: Vec<ShardConfig>,
    /// Seed nodes of an existing cluster that this node's shard joins; empty: the shard is part of
    /// the cluster from the start.
    pub join: Vec<SeedNode>,
    /// What only an assignment can say.
    pub origin: Origin,
}

/// What a node with an assignment brings to the cluster that it forms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The first topology, encoded; empty: it follows from the shards.
    pub topology: bytes::Bytes,
    /// The data folder began as that of a standalone node, which its files go on saying.
    pub was_standalone: bool,
    /// The node forms a shard again whose data were all lost.
    pub awaits_restore: bool,
}

impl ClusterConfig {
    /// The shard that lists this node.
    pub(crate) fn own_shard(&self) -> &ShardConfig {
        let lists_us =
            |shard: &&ShardConfig| shard.replicas.iter().any(|r| r.node_id == self.node_id);
        let own = self.shards.iter().find(lists_us);
        own.expect("the configuration was checked to list its own node")
    }
}

/// A seed node: a member of an existing cluster, through which a new shard joins it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedNode {
    /// Its id.
    pub node_id: u64,
    /// Where peers connect.
    pub peer: Address,
}

/// One shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardConfig {
    /// Its number, which is also the id of its Raft group.
    pub id: u32,
    /// Its share of the slots, relative to the others' weights.
    pub weight: u32,
    /// Its replicas.
    pub replicas: Vec<ReplicaConfig>,
}

/// One replica: a node and its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// Its id. Never reused after its disk was lost.
    pub node_id: u64,
    /// Where clients connect.
    pub client: Address,
    /// Where peers connect.
    pub peer: Address,
    /// Where HTTP is served.
    pub http: Address,
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: std::io::Error,
    },
    /// The file's content is invalid.
    #[error("configuration file {}: {what}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong, with the key's name.
        what: Mistake,
    },
    /// A line in Redis' format is invalid.
    #[error("{0}")]
    Line(String),
    /// A flag is invalid.
    #[error("command line: {0}")]
    Flag(String),
    /// Flags and file together make no sense.
    #[error("{0}")]
    Combination(String),
}

/// What the operator has to correct in one directive or section. The caller adds where it stands.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Mistake(String);

impl From<&str> for Mistake {
    fn from(what: &str) -> Mistake {
        Mistake(what.to_owned())
    }
}

/// Why `tls-required` is refused.
pub(crate) const NO_CERTIFICATES: &str = "there are no certificates for TLS: start with --tls-dir";

const AWAIT_PLACE_IN_CLUSTER: &str =
    "--await-place cannot be used with a [cluster] section in the configuration file";

const INPUT_IN_BACKGROUND: &str = "daemonize yes needs a configuration file, since a node in the background cannot \
     read standard input";

impl Config {
    /// Loads the configuration: defaults, overridden by the file, overridden by flags.
    pub(crate) fn load(args: &ServeArgs, catalog: &'static Catalog) -> Result<Config, ConfigError> {
        let settings = Settings::default();
        let Given { file, names, ignored, renamed, is_redis, cluster } =
            Given::read(args, &settings, catalog)?;
        for assignment in &args.set {
            let (name, value) = assignment.split_once('=').ok_or_else(|| {
                ConfigError::Flag("--set takes name=value, as in --set maxmemory=1gb".into())
            })?;
            settings.configure(name, value).map_err(|why| ConfigError::Flag(why.to_string()))?;
        }
        check_timing(&settings)?;
        if args.await_place && cluster.is_some() {
            return Err(ConfigError::Flag(AWAIT_PLACE_IN_CLUSTER.into()));
        }

        let clustered = cluster.is_some() || args.await_place;
        settings.complete(clustered).map_err(|why| ConfigError::Combination(why.to_string()))?;
        let mut startup = Startup::of(&settings, &names, is_redis);
        (startup.ignored, startup.renamed) = (ignored, renamed);
        startup.overridden = args.setting_names();
        if startup.daemonize && args.redis.as_ref().is_some_and(|redis| redis.reads_input) {
            return Err(ConfigError::Flag(INPUT_IN_BACKGROUND.into()));
        }
        let has_directive = ["bind", "port", "tls-port"].iter().any(|name| names.contains(name));
        let preset = defaults::listen()?;
        let listen = match args.listen {
            Some(listen) => listen,
            None if is_redis || has_directive => {
                let default = preset.or((!is_redis).then_some(DEFAULT_LISTEN));
                let addresses = client_addresses(&settings, file.listen.or(default));
                first_address(addresses?, &mut startup)?
            }
            None => file.listen.or(preset).unwrap_or(DEFAULT_LISTEN),
        };
        let tls = load_credentials(args.tls_dir.clone().or(file.tls_dir), &settings)?;
        let encrypted = tls.is_some() && settings.tls_cluster();
        let (peer, http) = derived_addresses(listen, clustered || encrypted, &startup);
        let peer_listen = args.peer_listen.or(file.peer_listen).or(peer);
        if clustered && peer_listen.is_none() {
            return Err(ConfigError::Combination(format!(
                "a node of a cluster needs a peer port, but {} + {PEER_PORT_OFFSET} exceeds 65535: \
                 set --peer-listen",
                listen.port()
            )));
        }
        if clustered && tls.is_none() && settings.tls_cluster() {
            let why = "the nodes of a cluster use TLS between each other: set --tls-dir, or --set \
                       tls-cluster=no if everyone on the network is trusted";
            return Err(ConfigError::Combination(why.into()));
        }
        let data_dir = args.data_dir.clone().or(file.data_dir);
        Ok(Config {
            file: args.config.clone(),
            listen,
            outside_listen: args.outside_listen.or(file.outside_listen),
            peer_listen,
            http_listen: args.http_listen.or(file.http_listen).or(http),
            data_dir: data_dir.unwrap_or_else(|| default_data_dir(&settings.folder())),
            tls,
            settings: Arc::new(settings),
            cluster,
            awaits_assignment: args.await_place,
            startup,
        })
    }
}

fn load_credentials(
    dir: Option<PathBuf>,
    settings: &Settings,
) -> Result<Option<Arc<Credentials>>, ConfigError> {
    let loaded = match dir {
        Some(dir) => Some(Credentials::load(&dir)),
        None => certificates(settings)?.map(Credentials::load_files),
    };
    if loaded.is_none() && settings.tls_required() {
        return Err(ConfigError::Combination(format!("setting 'tls-required': {NO_CERTIFICATES}")));
    }
    loaded.transpose().map_err(|error| ConfigError::Combination(error.to_string()))
}

/// The default addresses for peers and for HTTP.
fn derived_addresses(
    listen: SocketAddr,
    open_to_others: bool,
    startup: &Startup,
) -> (Option<SocketAddr>, Option<SocketAddr>) {
    if startup.is_without_tcp {
        return (None, None);
    }
    let mut http = derived_address(listen, HTTP_PORT_OFFSET);
    if startup.is_redis {
        // A former user of Redis does not expect a second port to be open to other machines.
        http = http.map(|http| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), http.port()));
    }
    (derived_peer(listen, open_to_others), http)
}

/// The data folder in the working folder. If that was itself a node's data folder before, it stays the one:
/// the node must not start without its data.
fn default_data_dir(folder: &Path) -> PathBuf {
    let inside = folder.join(DEFAULT_DATA_DIR);
    let holds_data = raft::Storage::exists(folder)
        && ["packs", "databases"].iter().any(|name| folder.join(name).exists());
    if holds_data && !inside.exists() { folder.to_owned() } else { inside }
}

/// The first of several client addresses; the others go to `startup`. One that may be missing is not the
/// first, since the other ports derive from it.
fn first_address(
    mut addresses: Vec<ClientAddress>,
    startup: &mut Startup,
) -> Result<SocketAddr, ConfigError> {
    if addresses.is_empty() {
        startup.is_without_tcp = true;
        return match startup.unix_socket {
            Some(_) => Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0)),
            None => Err(ConfigError::Combination(
                "there is no address for clients: set bind and port, tls-port or unixsocket".into(),
            )),
        };
    }
    let first = addresses.iter().position(|address| !address.optional).unwrap_or(0);
    let first = addresses.remove(first);
    startup.more_clients = addresses;
    startup.is_encrypted = first.encrypted;
    Ok(first.address)
}

impl Config {
    /// Whether connections with peers and `ringfort admin` use TLS.
    pub(crate) fn wire(&self) -> Wire {
        match &self.tls {
            Some(credentials) if self.settings.tls_cluster() => Wire::Tls(credentials.clone()),
            _ => Wire::Plain,
        }
    }

    /// The node's shard and its id.
    pub(crate) fn assignment(&self) -> (u32, u64) {
        match &self.cluster {
            Some(cluster) => (cluster.own_shard().id, cluster.node_id),
            None => (0, STANDALONE_NODE_ID),
        }
    }

    /// The initial topology: shards, replicas and slots. A standalone node is a cluster of one
    /// shard with one replica, at the addresses it actually listens on.
    pub(crate) fn topology(&self, bound: Bound) -> Topology {
        let (cluster_id, shards) = match &self.cluster {
            Some(ClusterConfig { origin, .. }) if !origin.topology.is_empty() => {
                return Topology::decode(&origin.topology).expect("the assignment was checked");
            }
            Some(cluster) => {
                (cluster.cluster_id.as_str(), cluster.shards.iter().map(Shard::from).collect())
            }
            None => (STANDALONE_CLUSTER_ID, vec![standalone_shard(bound)]),
        };
        Topology::new(cluster_id, FIRST_EPOCH, shards).expect("the configuration was checked")
    }
}

/// The epoch of a topology that comes from the configuration.
pub(crate) const FIRST_EPOCH: u64 = 1;

fn standalone_shard(bound: Bound) -> Shard {
    let address =
        |socket: SocketAddr| Address { host: socket.ip().to_string(), port: socket.port() };
    let client = address(bound.client);
    // A listener that is off has no address. The client address stands in, since every reader of
    // the topology can reach it.
    let or_client = |socket: Option<SocketAddr>| socket.map_or_else(|| client.clone(), address);
    let (peer, http) = (or_client(bound.peer), or_client(bound.http));
    let replica = Replica { node_id: STANDALONE_NODE_ID, client, peer, http };
    Shard { id: 0, weight: 1, replicas: vec![replica] }
}

impl From<&ShardConfig> for Shard {
    fn from(shard: &ShardConfig) -> Shard {
        let replicas = shard.replicas.iter().map(|replica| Replica {
            node_id: replica.node_id,
            client: replica.client.clone(),
            peer: replica.peer.clone(),
            http: replica.http.clone(),
        });
        Shard { id: shard.id, weight: shard.weight, replicas: replicas.collect() }
    }
}

/// An election timeout shorter than two heartbeats would depose healthy leaders.
fn check_timing(settings: &Settings) -> Result<(), ConfigError> {
    let (heartbeat, election) = (settings.raft_heartbeat_ms(), settings.raft_election_ms());
    if election < 2 * heartbeat + 2 {
        return Err(ConfigError::Combination(format!(
            "raft-election-ms ({election}) must be more than twice raft-heartbeat-ms ({heartbeat})"
        )));
    }
    Ok(())
}

/// The same host with the port `offset` higher. Port 0 stays 0, any free port. `None` if the result
/// exceeds the highest port.
fn derived_address(listen: SocketAddr, offset: u16) -> Option<SocketAddr> {
    let port = if listen.port() == 0 { 0 } else { listen.port().checked_add(offset)? };
    Some(SocketAddr::new(listen.ip(), port))
}

/// The default peer address. Without TLS, anyone who reaches the peer port can read and change
/// everything without a password. Therefore a standalone node without TLS opens it for this machine
/// only.
fn derived_peer(listen: SocketAddr, open_to_others: bool) -> Option<SocketAddr> {
    let address = derived_address(listen, PEER_PORT_OFFSET)?;
    match open_to_others || listen.ip().is_loopback() {
        true => Some(address),
        false => Some(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), address.port())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(args: ServeArgs) -> Result<Config, String> {
        Config::load(&args, crate::commands::catalog()).map_err(|error| error.to_string())
    }

    fn load_text(text: &str) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, text).unwrap();
        let shown = dir.path().display().to_string();
        load(ServeArgs { config: Some(path), ..ServeArgs::default() })
            .map_err(|text| text.replace(&shown, "DIR"))
    }

    const TWO_SHARDS: &str = r#"
        listen = "127.0.0.1:7001"
        data-dir = "data"

        [settings]
        tls-cluster = false
        fsync = "everysec"
        maxclients = 50
        cluster-require-full-coverage = false

        [cluster]
        cluster-id = "c1"
        node-id = 2

        [[cluster.shards]]
        id = 1
        weight = 2
        replicas = [
            { node-id = 2, client = "127.0.0.1:7001", peer = "127.0.0.1:17001", http = "127.0.0.1:27001" },
        ]

        [[cluster.shards]]
        id = 0
        replicas = [
            { node-id = 1, client = "kv-0.kv:7000", peer = "kv-0.kv:17000", http = "kv-0.kv:27000" },
        ]
    "#;

    #[test]
    fn without_arguments_a_standalone_node_listens_on_redis_port() {
        let config = load(ServeArgs::default()).unwrap();
        assert_eq!(config.listen.to_string(), "127.0.0.1:6379");
        assert_eq!(config.peer_listen.unwrap().to_string(), "127.0.0.1:16379");
        assert_eq!(config.http_listen.unwrap().to_string(), "127.0.0.1:26379");
        assert_eq!(config.data_dir, Path::new("ringfort-data"));
        assert!(config.cluster.is_none() && !config.settings.cluster_enabled());
    }

    #[test]
    fn peer_and_http_ports_are_derived_from_the_client_port() {
        let at = |listen: &str| {
            let listen = Some(listen.parse().unwrap());
            load(ServeArgs { listen, ..ServeArgs::default() }).unwrap()
        };
        let any = at("0.0.0.0:0");
        assert_eq!(any.peer_listen.unwrap().to_string(), "127.0.0.1:0");
        assert_eq!(any.http_listen.unwrap().to_string(), "0.0.0.0:0");
        let high = at("[::1]:50000");
        assert_eq!(high.peer_listen.unwrap().to_string(), "[::1]:60000");
        assert_eq!(high.http_listen, None);
        assert_eq!(at("127.0.0.1:60000").peer_listen, None);
    }

    #[test]
    fn a_standalone_nodes_peer_port_is_open_to_others_only_encrypted_or_on_request() {
        let peer_of = |args: ServeArgs| {
            let listen = Some("10.0.0.1:6379".parse().unwrap());
            load(ServeArgs { listen, ..args }).unwrap().peer_listen.unwrap().to_string()
        };
        assert_eq!(peer_of(ServeArgs::default()), "127.0.0.1:16379");
        let peer_listen = Some("10.0.0.1:7".parse().unwrap());
        assert_eq!(peer_of(ServeArgs { peer_listen, ..ServeArgs::default() }), "10.0.0.1:7");
        let dir = tempfile::tempdir().unwrap();
        let authority = tls::Authority::new(STANDALONE_CLUSTER_ID).unwrap();
        let names = [tls::names::member(STANDALONE_CLUSTER_ID)];
        let day = std::time::Duration::from_secs(24 * 3_600);
        authority.issue_to_folder(dir.path(), "a test", &names, day).unwrap();
        let tls_dir = Some(dir.path().to_owned());
        let encrypted = ServeArgs { tls_dir, ..ServeArgs::default() };
        assert_eq!(peer_of(encrypted.clone()), "10.0.0.1:16379");
        let set = vec!["tls-cluster=no".into()];
        assert_eq!(peer_of(ServeArgs { set, ..encrypted }), "127.0.0.1:16379");
    }

    #[test]
    fn a_cluster_is_read_from_its_file() {
        let config = load_text(TWO_SHARDS).unwrap();
        let cluster = config.cluster.unwrap();
        assert_eq!((cluster.cluster_id.as_str(), cluster.node_id), ("c1", 2));
        assert!(!cluster.bootstrap);
        let shards: Vec<_> = cluster.shards.iter().map(|s| (s.id, s.weight)).collect();
        assert_eq!(shards, [(0, 1), (1, 2)]);
        assert_eq!(cluster.shards[0].replicas[0].client.host, "kv-0.kv");
        assert!(config.data_dir.is_absolute() && config.data_dir.ends_with("data"));
        assert_eq!(config.settings.maxclients(), 50);
        assert_eq!(config.settings.fsync(), settings::Fsync::Everysec);
        assert!(config.settings.cluster_enabled() && !config.settings.requires_full_coverage());
    }

    #[test]
    fn the_topology_is_the_configured_cluster_or_the_node_alone() {
        let bound = Bound {
            client: "127.0.0.1:40001".parse().unwrap(),
            peer: Some("127.0.0.1:40002".parse().unwrap()),
            http: None,
        };
        let alone = load(ServeArgs::default()).unwrap().topology(bound);
        let (shard, replica) = alone.replica(STANDALONE_NODE_ID).unwrap();
        assert_eq!((shard.id, alone.ranges(0).len()), (0, 1));
        assert_eq!(replica.client.to_string(), "127.0.0.1:40001");
        assert_eq!(replica.peer.to_string(), "127.0.0.1:40002");
        let both = load_text(TWO_SHARDS).unwrap().topology(bound);
        assert_eq!(both.cluster_id(), "c1");
        // Shard 1 has twice the weight of shard 0.
        assert!(both.slots().count(1) > 3 * both.slots().count(0) / 2);
    }

    #[test]
    fn flags_override_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, TWO_SHARDS).unwrap();
        let config = load(ServeArgs {
            config: Some(path),
            listen: Some("127.0.0.1:7100".parse().unwrap()),
            data_dir: Some("here".into()),
            set: vec!["maxclients=60".into()],
            ..ServeArgs::default()
        })
        .unwrap();
        assert_eq!(config.listen.port(), 7100);
        assert_eq!(config.peer_listen.unwrap().port(), 17100);
        assert_eq!(config.data_dir, Path::new("here"));
        assert_eq!(config.settings.maxclients(), 60);
    }

    #[test]
    fn errors_name_the_file_and_the_key_but_no_password() {
        let cases = [
            ("lisen = \"127.0.0.1:1\"", "line 1: unknown field `lisen`"),
            ("\n\nlisten = 5", "line 3: invalid type: integer `5`"),
            (
                "data-dir = \"a\"\nport 6379\n",
                "line 2 is not TOML, which has lines like `listen = ",
            ),
            ("[settings]\nmaxclient = 5", "there is no setting 'maxclient'"),
            ("[settings]\nmaxclients = 0", "setting 'maxclients': argument must be between 1"),
            ("[settings]\nmaxclients = []", "setting 'maxclients' must be a string"),
            ("[settings]\nrequirepass = \"hunter2\nb\"", "line "),
            ("[cluster]\ncluster-id = \"c\"\nnode-id = 1\nshards = []", "1 to 1000 shards"),
        ];
        for (text, wanted) in cases {
            let error = load_text(text).unwrap_err();
            assert!(error.starts_with("configuration file DIR/node.toml: "), "{error}");
            assert!(error.contains(wanted), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn a_cluster_that_contradicts_itself_is_refused() {
        let cases = [
            ("node-id = 2, client", "node-id = 1, client", "node 1 is listed twice"),
            ("id = 1\n", "id = 0\n", "shard 0 is listed twice"),
            ("weight = 2", "weight = 0", "shard 1: weight must be 1 to"),
            (
                "        node-id = 2\n",
                "        node-id = 7\n",
                "node-id 7 is not listed in any shard",
            ),
            ("kv-0.kv:17000", "kv-0.kv:7000", "the address kv-0.kv:7000 is listed twice"),
            ("kv-0.kv:27000", "kv-0.kv", "shard 0, node 1: http: an address is host:port"),
            ("\"c1\"", "\"c 1\"", "cluster.cluster-id must be"),
        ];
        for (from, to, wanted) in cases {
            let text = TWO_SHARDS.replace(from, to);
            assert_ne!(text, TWO_SHARDS, "{from} is in the text");
            let error = load_text(&text).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn invalid_flags_are_refused() {
        let with = |set: &str| load(ServeArgs { set: vec![set.into()], ..ServeArgs::default() });
        assert!(with("maxmemory").unwrap_err().contains("--set takes name=value"));
        let error = with("raft-election-ms=100").unwrap_err();
        assert!(error.contains("more than twice raft-heartbeat-ms (75)"), "{error}");
        let missing = ServeArgs { config: Some("no/such.toml".into()), ..ServeArgs::default() };
        assert!(
            load(missing).unwrap_err().starts_with("cannot read the configuration file no/such")
        );
    }
}
