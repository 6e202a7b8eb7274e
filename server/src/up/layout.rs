//! The folder of a local cluster. It is written when the cluster is created and at each change, and read at
//! each later start.
//!
//! ```text
//! DIR/cluster.toml        the nodes with their shards, and the port; written last at creation, so
//!                         that it exists only whole
//! DIR/node-1/node.toml    the node's configuration, with `bootstrap` until the first successful start
//! DIR/node-1/data/        the node's data
//! DIR/node-1/log          the node's output
//! DIR/tls/                the cluster's certificate, if it was created with --tls (see `tls`)
//! DIR/control             the control socket of the running `ringfort up` (`admin::control`)
//! ```
//!
//! A node listens on the first port plus its id minus one. Ids are never reused, so neither are ports, and a
//! change leaves the other nodes' ports as they are.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::atomic_file::{self, Readers};
use base::random::random_id;
use cluster::{Address, HTTP_PORT_OFFSET, PEER_PORT_OFFSET};
use serde::{Deserialize, Serialize};
use tls::{Authority, Credentials, Wire};

use super::args::{UP_PORT, UpArgs};
use super::error::{Result, UpError};
use super::ports;
use crate::config::{Config, ServeArgs, describe_toml_error};

/// The only address on which nodes listen.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Size of a new cluster by default: the number of shards, and of replicas of each.
const SHARDS: u32 = 3;
const REPLICAS: u32 = 3;

/// The setting with which a cluster answers as a single Redis.
const SINGLE_REDIS: &str = "single-redis";

/// Most existing nodes that a new node's configuration lists. It learns of the others from them.
const CONTACTS_MAX: usize = 16;

/// A local cluster's folder and shape.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    dir: PathBuf,
    shape: Shape,
    /// How the nodes connect to each other: with TLS or without.
    wire: Wire,
}

/// The content of `cluster.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Shape {
    cluster_id: String,
    shards: u32,
    replicas: u32,
    port: u16,
    /// Every node's shard, by its id; absent in a cluster that was never changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    nodes: BTreeMap<String, u32>,
}

impl Shape {
    fn nodes(&self) -> BTreeMap<u64, u32> {
        if self.nodes.is_empty() {
            let all = 0..self.shards * self.replicas;
            return all.map(|index| (u64::from(index) + 1, index / self.replicas)).collect();
        }
        let read = |(id, shard): (&String, &u32)| Some((id.parse().ok()?, *shard));
        self.nodes.iter().filter_map(read).collect()
    }
}

/// One node's id, shard, port and folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeLayout {
    pub(super) node_id: u64,
    pub(super) shard: u32,
    /// The client port. The other ports are derived from it.
    pub(super) port: u16,
    pub(super) dir: PathBuf,
}

impl NodeLayout {
    /// The node's configuration.
    pub(super) fn config(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    /// As its configuration says.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// What the node prints.
    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn address(&self, offset: u16) -> Address {
        Address { host: HOST.to_string(), port: self.port + offset }
    }

    /// Where clients connect.
    pub(super) fn client(&self) -> Address {
        self.address(0)
    }

    /// Where peers connect.
    pub(super) fn peer(&self) -> Address {
        self.address(PEER_PORT_OFFSET)
    }

    /// Where HTTP is served.
    pub(super) fn http(&self) -> Address {
        self.address(HTTP_PORT_OFFSET)
    }
}

impl Layout {
    /// Reads the folder, or creates the cluster in it.
    pub(super) fn open(args: &UpArgs) -> Result<Layout> {
        let layout = Layout::planned(args)?;
        if layout.exists() { Ok(layout) } else { layout.create(args) }
    }

    /// The same as [`Layout::open`], without writing anything.
    pub(super) fn planned(args: &UpArgs) -> Result<Layout> {
        if let Some(layout) = Layout::find(args)? {
            return Ok(layout);
        }
        let settings = new_settings(args)?;
        let is_single_redis = has_single_redis(&settings);
        let shape = Shape {
            cluster_id: random_id(),
            shards: args.shards.unwrap_or(if is_single_redis { 1 } else { SHARDS }),
            replicas: args.replicas.unwrap_or(REPLICAS),
            port: args.port.unwrap_or(UP_PORT),
            nodes: BTreeMap::new(),
        };
        check_shape(&shape)?;
        Ok(Layout { dir: absolute(&args.dir)?, shape, wire: Wire::Plain })
    }

    /// Reads the folder, if there is a cluster in it. The number of shards and replicas comes from the folder;
    /// other arguments have to match it.
    pub(super) fn find(args: &UpArgs) -> Result<Option<Layout>> {
        let Some(layout) = Layout::read(&args.dir)? else { return Ok(None) };
        let Layout { dir, shape, wire } = &layout;
        if args.port.is_some_and(|port| port != shape.port) {
            return Err(UpError::Usage(format!(
                "the cluster in {} has --port {}, which cannot change: use that port, or \
                 another --dir",
                dir.display(),
                shape.port
            )));
        }
        if args.tls && matches!(wire, Wire::Plain) {
            return Err(UpError::Usage(format!(
                "--tls is only for new clusters, and the one in {} was created without it",
                dir.display()
            )));
        }
        if args.single_redis && !layout.is_single_redis() {
            return Err(UpError::Usage(format!(
                "the cluster in {} was created without --single-redis: use another --dir, or add \
                 `single-redis = true` to the [settings] of its nodes' node.toml files",
                layout.dir.display()
            )));
        }
        if args.config.is_some() {
            layout.expect_settings(new_settings(args)?)?;
        }
        Ok(Some(layout))
    }

    /// Fails unless the nodes have these settings, as they do when the command that created them is repeated.
    fn expect_settings(&self, mut wanted: toml::Table) -> Result<()> {
        if matches!(self.wire, Wire::Plain) {
            // `create` has replaced it.
            wanted.remove("tls-cluster");
        }
        let Some(first) = self.nodes().next() else { return Ok(()) };
        let present = node_settings(&first.config())?;
        match wanted.into_iter().find(|(name, value)| present.get(name) != Some(value)) {
            Some((setting, _)) => Err(UpError::OtherSetting { dir: self.dir.clone(), setting }),
            None => Ok(()),
        }
    }

    /// Reads the folder, if there is a cluster in it.
    pub(super) fn read(dir: &Path) -> Result<Option<Layout>> {
        let dir = absolute(dir)?;
        let record = dir.join(RECORD);
        if !record.exists() {
            return Ok(None);
        }
        let shape: Shape = toml::from_str(&read_text(&record)?)
            .map_err(|error| UpError::invalid(&record, error.message()))?;
        check_shape(&shape).map_err(|why| UpError::invalid(&record, why))?;
        let certificates = dir.join(TLS);
        let wire = if certificates.exists() { load_wire(&certificates)? } else { Wire::Plain };
        Ok(Some(Layout { dir, shape, wire }))
    }

    fn create(mut self, args: &UpArgs) -> Result<Layout> {
        let mut settings = new_settings(args)?;
        if args.tls {
            self.wire = certify(&self.dir.join(TLS), &self.shape.cluster_id)?;
        } else {
            // Only users of this machine can reach the ports.
            settings.insert("tls-cluster".into(), false.into());
        }
        let nodes: Vec<NodeLayout> = self.nodes().collect();
        for node in &nodes {
            if node.dir.join("data").exists() {
                return Err(UpError::Usage(format!(
                    "{} has data but its cluster.toml is missing: use another --dir",
                    self.dir.display()
                )));
            }
            let first = nodes.iter().find(|other| other.shard == node.shard);
            let bootstrap = first.is_some_and(|first| first.node_id == node.node_id);
            self.write_node(node, &settings, bootstrap, &nodes, &[])?;
            // Reject invalid settings before any node runs.
            let args = ServeArgs { config: Some(node.config()), ..ServeArgs::default() };
            Config::load(&args, crate::commands::catalog())?;
        }
        self.save()?;
        Ok(self)
    }

    /// Whether it was created.
    fn exists(&self) -> bool {
        self.dir.join(RECORD).exists()
    }

    fn save(&self) -> Result<()> {
        let text = toml::to_string(&self.shape).expect("the shape has only numbers and strings");
        write_atomically(&self.dir.join(RECORD), &text)
    }

    /// How the nodes connect to each other: with TLS or without.
    pub(super) fn wire(&self) -> &Wire {
        &self.wire
    }

    /// Whether the first node's configuration has the setting `single-redis`.
    pub(super) fn is_single_redis(&self) -> bool {
        let settings = self.nodes().next().and_then(|node| node_settings(&node.config()).ok());
        settings.is_some_and(|settings| has_single_redis(&settings))
    }

    /// The TLS options for `redis-cli`, with a trailing space.
    pub(super) fn tls_flags(&self) -> String {
        match &self.wire {
            Wire::Plain => String::new(),
            Wire::Tls(_) => {
                format!("--tls --cacert {} ", self.dir.join(TLS).join("ca.crt").display())
            }
        }
    }

    /// The first node's client port. The original first node may have been replaced.
    pub(super) fn port(&self) -> u16 {
        self.nodes().next().map_or(self.shape.port, |first| first.port)
    }

    /// The last requested number of shards, and of replicas of each.
    pub(super) fn size(&self) -> (u32, u32) {
        (self.shape.shards, self.shape.replicas)
    }

    /// The number of nodes of each shard. It differs from [`Layout::size`] after a change that failed half way.
    pub(super) fn node_counts(&self) -> Vec<u32> {
        let mut counts = BTreeMap::new();
        for node in self.nodes() {
            *counts.entry(node.shard).or_insert(0) += 1;
        }
        counts.into_values().collect()
    }

    /// What tells its nodes from those of another cluster on the same ports.
    pub(super) fn identity(&self) -> admin::Identity {
        admin::Identity { cluster_id: self.shape.cluster_id.clone(), path: self.dir.clone() }
    }

    /// The path of the running supervisor's control socket.
    pub(super) fn control(&self) -> PathBuf {
        self.dir.join("control")
    }

    /// The cluster's folder, as an absolute path.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// All nodes, in the order of their ports.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeLayout> {
        let nodes = self.shape.nodes().into_iter();
        nodes.map(|(id, shard)| self.node(id, shard).expect("the shape was checked"))
    }

    /// The layout of a node, if there are ports for it.
    fn node(&self, node_id: u64, shard: u32) -> Result<NodeLayout> {
        let port = u64::from(self.shape.port) + node_id.saturating_sub(1);
        if node_id == 0 || port + u64::from(HTTP_PORT_OFFSET) > u64::from(u16::MAX) {
            return Err(UpError::Usage(format!("there are no ports for node {node_id}")));
        }
        let port = u16::try_from(port).expect("was compared");
        Ok(NodeLayout { node_id, shard, port, dir: self.dir.join(format!("node-{node_id}")) })
    }

    /// Waits until all ports are free, so that a conflict is reported in one sentence and not in many logs.
    pub(super) fn check_ports(&self) -> Result<()> {
        // An existing cluster keeps its ports.
        let or_else = if self.exists() { "" } else { ", or choose other ports with --port" };
        Ok(ports::wait_until_free(self.nodes(), or_else)?)
    }

    /// Removes the `bootstrap` setting once the groups are formed: from then on, a node with an empty disk must
    /// not form a group alone.
    pub(super) fn finish_bootstrap(&self) -> Result<()> {
        for node in self.nodes() {
            let path = node.config();
            let text = read_text(&path)?;
            if text.contains(BOOTSTRAP) {
                write_atomically(&path, &text.replace(BOOTSTRAP, "bootstrap = false\n"))?;
            }
        }
        Ok(())
    }

    /// Creates a node, and records it. With `forms`, the shard is new and the node forms its group. Otherwise it waits
    /// until it is added to the existing group.
    pub(super) fn add(&mut self, shard: u32, id: u64, forms: bool) -> Result<NodeLayout> {
        let others: Vec<NodeLayout> = self.nodes().collect();
        let settings = others.first().map(|node| node_settings(&node.config())).transpose()?;
        let node = self.node(id, shard)?;
        ports::check(&node, "")?;
        self.write_node(
            &node,
            &settings.unwrap_or_default(),
            forms,
            std::slice::from_ref(&node),
            &others,
        )?;
        let mut nodes = self.shape.nodes();
        nodes.insert(id, shard);
        self.set_nodes(&nodes)?;
        Ok(node)
    }

    /// Removes a node from the record; its folder stays.
    pub(super) fn remove(&mut self, node_id: u64) -> Result<()> {
        let mut nodes = self.shape.nodes();
        nodes.remove(&node_id);
        self.set_nodes(&nodes)
    }

    /// Records the requested size.
    pub(super) fn resize(&mut self, shards: u32, replicas: u32) -> Result<()> {
        let nodes = self.shape.nodes();
        (self.shape.shards, self.shape.replicas) = (shards, replicas);
        self.set_nodes(&nodes)
    }

    fn set_nodes(&mut self, nodes: &BTreeMap<u64, u32>) -> Result<()> {
        self.shape.nodes = nodes.iter().map(|(id, shard)| (id.to_string(), *shard)).collect();
        self.save()
    }

    fn write_node(
        &self,
        node: &NodeLayout,
        settings: &toml::Table,
        bootstrap: bool,
        members: &[NodeLayout],
        contacts: &[NodeLayout],
    ) -> Result<()> {
        std::fs::create_dir_all(&node.dir).map_err(UpError::file("create", &node.dir))?;
        let text = self.node_toml(node, settings, bootstrap, members, contacts);
        write_atomically(&node.config(), &text)
    }

    fn node_toml(
        &self,
        node: &NodeLayout,
        settings: &toml::Table,
        bootstrap: bool,
        members: &[NodeLayout],
        contacts: &[NodeLayout],
    ) -> String {
        let mut text = format!(
            "listen = \"{}\"\npeer-listen = \"{}\"\nhttp-listen = \"{}\"\ndata-dir = \"data\"\n",
            node.client(),
            node.peer(),
            node.http()
        );
        if matches!(self.wire, Wire::Tls(_)) {
            text.push_str("tls-dir = \"../tls\"\n");
        }
        text.push('\n');
        let settings = toml::Value::Table(settings.clone());
        let settings = toml::Table::from_iter([("settings".to_owned(), settings)]);
        text.push_str(&toml::to_string(&settings).expect("was TOML before"));
        let mut line = |line: String| {
            writeln!(text, "{line}").expect("writing to a String cannot fail");
        };
        line(format!("\n[cluster]\ncluster-id = \"{}\"", self.shape.cluster_id));
        line(format!("node-id = {}", node.node_id));
        if bootstrap {
            line(BOOTSTRAP.trim_end().to_owned());
        }
        if !contacts.is_empty() {
            line("join = [".to_owned());
            for contact in contacts.iter().take(CONTACTS_MAX) {
                let (id, peer) = (contact.node_id, contact.peer());
                line(format!("    {{ node-id = {id}, peer = \"{peer}\" }},"));
            }
            line("]".to_owned());
        }
        let mut shards: Vec<u32> = members.iter().map(|member| member.shard).collect();
        shards.dedup();
        for shard in shards {
            line(format!("\n[[cluster.shards]]\nid = {shard}\nreplicas = ["));
            for member in members.iter().filter(|member| member.shard == shard) {
                line(format!(
                    "    {{ node-id = {}, client = \"{}\", peer = \"{}\", http = \"{}\" }},",
                    member.node_id,
                    member.client(),
                    member.peer(),
                    member.http()
                ));
            }
            line("]".to_owned());
        }
        text
    }
}

/// The file with the cluster's shape.
const RECORD: &str = "cluster.toml";

/// The folder with the cluster's certificate.
const TLS: &str = "tls";

/// Certificates of a local cluster are valid for longer than anyone tries it out.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Makes one certificate for all nodes, which is also valid for clients on this machine.
fn certify(dir: &Path, cluster: &str) -> Result<Wire> {
    let mut names = vec![tls::names::member(cluster), tls::names::any_node(cluster)];
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    Authority::new(cluster)?.issue_to_folder(dir, "nodes", &names, CERTIFICATE_LIFE)?;
    load_wire(dir)
}

fn load_wire(dir: &Path) -> Result<Wire> {
    Ok(Wire::Tls(Credentials::load(dir)?))
}

/// The settings in a node's configuration.
fn node_settings(path: &Path) -> Result<toml::Table> {
    let all: toml::Table = toml::from_str(&read_text(path)?)
        .map_err(|error| UpError::invalid(path, error.message()))?;
    Ok(all.get("settings").and_then(toml::Value::as_table).cloned().unwrap_or_default())
}

/// The line in a first replica's file until its group is formed.
const BOOTSTRAP: &str = "bootstrap = true\n";

fn check_shape(shape: &Shape) -> Result<()> {
    let nodes = match shape.nodes().keys().next_back() {
        Some(highest) if shape.shards > 0 && shape.replicas > 0 => *highest,
        _ => return Err(UpError::Usage("a cluster needs a shard and a replica".into())),
    };
    let last = u64::from(shape.port).saturating_add(nodes - 1 + u64::from(HTTP_PORT_OFFSET));
    if shape.port == 0 || last > u64::from(u16::MAX) {
        let first_max = u64::from(u16::MAX) - u64::from(HTTP_PORT_OFFSET) + 1;
        return Err(UpError::Usage(format!(
            "{nodes} nodes need ports up to --port + {}: choose a port from 1 to {}",
            nodes - 1 + u64::from(HTTP_PORT_OFFSET),
            first_max.saturating_sub(nodes)
        )));
    }
    Ok(())
}

/// The settings that every node of a new cluster gets.
fn new_settings(args: &UpArgs) -> Result<toml::Table> {
    let mut settings = args.config.as_deref().map(settings_of).transpose()?.unwrap_or_default();
    if args.single_redis {
        settings.insert(SINGLE_REDIS.into(), true.into());
    }
    Ok(settings)
}

fn has_single_redis(settings: &toml::Table) -> bool {
    settings.get(SINGLE_REDIS).is_some_and(|value| {
        value.as_bool() == Some(true) || value.as_str().and_then(settings::parse_bool) == Some(true)
    })
}

/// The `[settings]` of a file that may have nothing else, since `ringfort up` decides where nodes listen.
fn settings_of(path: &Path) -> Result<toml::Table> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct OnlySettings {
        #[serde(default)]
        settings: toml::Table,
    }
    let text = read_text(path)?;
    let only: OnlySettings = toml::from_str(&text)
        .map_err(|error| UpError::invalid(path, describe_toml_error(&text, &error)))?;
    Ok(only.settings)
}

fn absolute(dir: &Path) -> Result<PathBuf> {
    std::path::absolute(dir).map_err(UpError::file("find", dir))
}

fn read_text(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(UpError::file("read", path))
}

/// Replaces a file atomically: half a configuration would be worse than none.
fn write_atomically(path: &Path, text: &str) -> Result<()> {
    let written = atomic_file::write(path, text.as_bytes(), Readers::AsBefore);
    written.map_err(UpError::file("write", path))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn args(dir: &Path) -> UpArgs {
        UpArgs {
            shards: Some(2),
            replicas: Some(3),
            port: Some(7000),
            dir: dir.to_owned(),
            ..UpArgs::default()
        }
    }

    fn load(node: &NodeLayout) -> Config {
        let args = ServeArgs { config: Some(node.config()), ..ServeArgs::default() };
        Config::load(&args, crate::commands::catalog()).unwrap()
    }

    #[test]
    fn each_node_reads_the_configuration_of_the_created_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(&args(dir.path())).unwrap();
        let nodes: Vec<NodeLayout> = layout.nodes().collect();
        let ids: Vec<_> = nodes.iter().map(|p| (p.node_id, p.shard, p.port)).collect();
        let wanted =
            [(1, 0, 7000), (2, 0, 7001), (3, 0, 7002), (4, 1, 7003), (5, 1, 7004), (6, 1, 7005)];
        assert_eq!(ids, wanted);
        let first = load(&nodes[0]).cluster.unwrap();
        for node in &nodes {
            let config = load(node);
            let cluster = config.cluster.unwrap();
            assert_eq!(config.listen.port(), node.port);
            assert_eq!(config.peer_listen.unwrap().port(), node.port + 10_000);
            assert_eq!(config.http_listen.unwrap().port(), node.port + 20_000);
            assert!(config.data_dir.starts_with(&node.dir));
            assert_eq!(cluster.node_id, node.node_id);
            assert_eq!(cluster.bootstrap, [1, 4].contains(&node.node_id));
            assert_eq!((&cluster.cluster_id, &cluster.shards), (&first.cluster_id, &first.shards));
        }
        assert_eq!(first.shards[1].replicas[2].peer.to_string(), "127.0.0.1:17005");
    }

    #[test]
    fn a_later_start_finds_the_same_cluster_and_forms_no_group() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(&args(dir.path())).unwrap();
        layout.finish_bootstrap().unwrap();
        let again = Layout::open(&args(dir.path())).unwrap();
        assert_eq!(again.shape, layout.shape);
        assert!(again.nodes().all(|node| !load(&node).cluster.unwrap().bootstrap));
    }

    #[test]
    fn the_size_comes_from_the_folder_and_another_port_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        Layout::open(&args(dir.path())).unwrap();
        let other = UpArgs { shards: Some(3), port: None, ..args(dir.path()) };
        assert_eq!(Layout::open(&other).unwrap().size(), (2, 3));
        let other = UpArgs { port: Some(7001), ..args(dir.path()) };
        let error = Layout::open(&other).unwrap_err().to_string();
        assert!(error.contains("has --port 7000, which cannot change"), "{error}");
    }

    #[test]
    fn the_first_command_with_its_file_can_be_repeated_but_not_with_other_settings() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("settings.toml");
        let args = UpArgs { config: Some(config.clone()), ..args(&dir.path().join("up")) };
        std::fs::write(&config, "[settings]\nrequirepass = \"first\"\n").unwrap();
        assert_eq!(Layout::open(&args).unwrap().shape, Layout::open(&args).unwrap().shape);
        std::fs::write(&config, "[settings]\nrequirepass = \"second\"\n").unwrap();
        let error = Layout::open(&args).unwrap_err().to_string();
        assert!(error.contains("does not have the file's requirepass"), "{error}");
    }

    #[test]
    fn added_nodes_get_new_ports_and_the_others_keep_theirs() {
        let dir = tempfile::tempdir().unwrap();
        let mut layout = Layout::open(&args(dir.path())).unwrap();
        let before: Vec<NodeLayout> = layout.nodes().collect();
        let replica = layout.add(1, 7, false).unwrap();
        assert_eq!((replica.port, replica.shard), (7006, 1));
        let cluster = load(&replica).cluster.unwrap();
        assert_eq!((cluster.shards.len(), cluster.shards[0].replicas.len()), (1, 1));
        assert_eq!((cluster.join.len(), cluster.bootstrap), (6, false));
        let forming = load(&layout.add(2, 8, true).unwrap()).cluster.unwrap();
        assert_eq!((forming.bootstrap, forming.shards[0].id, forming.join.len()), (true, 2, 7));
        layout.add(2, 9, false).unwrap();
        layout.remove(2).unwrap();
        layout.resize(3, 3).unwrap();
        let again = Layout::open(&args(dir.path())).unwrap();
        let ids: Vec<_> = again.nodes().map(|p| (p.node_id, p.shard)).collect();
        assert_eq!(ids, [(1, 0), (3, 0), (4, 1), (5, 1), (6, 1), (7, 1), (8, 2), (9, 2)]);
        assert!(again.nodes().filter(|p| p.node_id < 7).all(|node| before.contains(&node)));
        layout.remove(1).unwrap();
        assert_eq!(layout.port(), 7002, "clients are not sent to a node that is gone");
    }

    #[test]
    fn a_folder_with_data_but_without_cluster_toml_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("node-5/data")).unwrap();
        let error = Layout::open(&args(dir.path())).unwrap_err().to_string();
        assert!(error.contains("cluster.toml is missing"), "{error}");
        assert!(!dir.path().join("cluster.toml").exists());
    }

    #[test]
    fn every_node_gets_the_settings_and_invalid_ones_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("settings.toml");
        let args = UpArgs { config: Some(config.clone()), ..args(&dir.path().join("up")) };
        std::fs::write(&config, "[settings]\nmaxclient = 5\n").unwrap();
        assert!(
            Layout::open(&args)
                .unwrap_err()
                .to_string()
                .contains("there is no setting 'maxclient'")
        );
        std::fs::write(&config, "listen = \"127.0.0.1:1\"\n").unwrap();
        assert!(Layout::open(&args).unwrap_err().to_string().contains("unknown field `listen`"));
        std::fs::write(&config, "[settings]\nmaxclients = 5\nfsync = \"no\"\n").unwrap();
        let layout = Layout::open(&args).unwrap();
        assert!(layout.nodes().all(|node| load(&node).settings.maxclients() == 5));
    }

    #[test]
    fn a_cluster_whose_ports_are_in_use_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let port = test_support::ports::reserve();
        let _taken = TcpListener::bind((HOST, port)).unwrap();
        let planned = Layout::planned(&args(dir.path())).unwrap();
        let shape = Shape { port, ..planned.shape.clone() };
        let error = Layout { shape, ..planned }.check_ports().unwrap_err().to_string();
        assert!(error.ends_with("or choose other ports with --port"), "{error}");
        assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none());
    }

    #[test]
    fn ports_must_be_valid_and_free() {
        let dir = tempfile::tempdir().unwrap();
        let high = UpArgs { port: Some(45_531), ..args(dir.path()) };
        let error = Layout::open(&high).unwrap_err().to_string();
        assert!(error.contains("choose a port from 1 to 45530"), "{error}");
        let layout = Layout::open(&UpArgs { port: Some(45_530), ..args(dir.path()) }).unwrap();

        let port = test_support::ports::reserve();
        let _taken = TcpListener::bind((HOST, port)).unwrap();
        let shape = Shape { port, ..layout.shape.clone() };
        let error = Layout { shape, ..layout }.check_ports().unwrap_err().to_string();
        assert!(error.contains(&format!("port {port}, which node 1 needs, is in use")), "{error}");
    }
}
