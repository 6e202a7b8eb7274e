//! The flags of `ringfort start`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use cluster::machine::DEFAULT_PORT;
use cluster::topology::SHARDS_MAX;
use cluster::{Address, HTTP_PORT_OFFSET};

use crate::config::DEFAULT_DATA_DIR;

/// Above it, a machine with a replica of every shard would run out of ports.
const PORT_MAX: i64 = (u16::MAX - HTTP_PORT_OFFSET) as i64 - SHARDS_MAX as i64;

/// `ringfort start`.
#[derive(Clone, Debug, Args)]
pub struct StartArgs {
    /// Machines of the cluster, as HOST or HOST:PORT; the list may include this one, and be the same on all.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', value_parser = machine_to_join)]
    pub(super) join: Vec<Address>,
    /// Folder with tls.crt, tls.key and ca.crt, as `ringfort admin certs --machine` creates it.
    #[arg(long, value_name = "DIR")]
    pub(super) tls_dir: Option<PathBuf>,
    /// Folder for the data of this machine's replicas; it may be that of a standalone node.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    pub(super) data_dir: PathBuf,
    /// Name or IP address by which other machines and clients reach this one [default: its entry in --join, or else the
    /// address from which it reaches them].
    #[arg(long)]
    pub(super) host: Option<String>,
    /// Client port of the first replica. Further replicas take the next ports.
    #[arg(long, default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..=PORT_MAX))]
    pub(super) port: u16,
    /// IP address to listen on [default: all, unless the host is a loopback address].
    #[arg(long, value_name = "IP")]
    pub(super) listen: Option<IpAddr>,
    /// The machine's zone or rack. Replicas of a shard go to different zones.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) zone: String,
    /// Change a setting of this machine's replicas; may be repeated. `ringfort serve --help` lists the settings.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(super) set: Vec<String>,
}

fn machine_to_join(text: &str) -> Result<Address, String> {
    match cluster::machine::address(text) {
        Ok(address) if i64::from(address.port) <= PORT_MAX => Ok(address),
        Ok(_) => Err(format!("a machine's port is its --port, which is at most {PORT_MAX}")),
        Err(_) => Err("write hosts with commas between them, such as a,b,10.0.0.3:7000".into()),
    }
}
