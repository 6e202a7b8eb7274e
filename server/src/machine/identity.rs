//! Who this machine is: its address, its certificates and its settings, from the flags.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;

use cluster::Address;
use cluster::admin::proto::MachineRecord;
use cluster::topology::Topology;
use settings::{Id, Settings};
use tls::{Credentials, Resolver, Wire};

use super::args::StartArgs;
use super::error::MachineError;

/// What does not change while the machine runs.
pub(super) struct Identity {
    /// Its first address for clients.
    pub(super) address: Address,
    pub(super) listen: IpAddr,
    /// What its operating system calls it.
    pub(super) name: String,
    pub(super) zone: String,
    pub(super) join: Vec<Address>,
    pub(super) wire: Wire,
    pub(super) tls_dir: Option<PathBuf>,
    /// What that folder has.
    pub(super) credentials: Option<Arc<Credentials>>,
    /// The cluster that its certificate names; `None` without TLS between nodes.
    pub(super) cluster_id: Option<String>,
    /// For all its replicas.
    pub(super) settings: BTreeMap<String, String>,
    /// Threads for Raft: as many as for clients.
    pub(super) workers: usize,
}

/// What the data folder says of the machine's address.
pub(super) struct Earlier {
    address: Address,
    /// Whether the machine still has an IP address that it had under that name.
    is_in_place: bool,
    /// What the operating system called the machine.
    name: Option<String>,
    /// The addresses of the other machines.
    taken: Vec<Address>,
}

impl Earlier {
    pub(super) fn of(record: &MachineRecord, topology: Option<&Topology>) -> Option<Earlier> {
        let fleet = topology.and_then(Topology::fleet);
        let machines = fleet.into_iter().flat_map(|all| &all.machines);
        let others = machines.filter(|machine| machine.id != record.id);
        Some(Earlier {
            address: record.address.parse().ok()?,
            is_in_place: record.own_ips.iter().filter_map(|ip| ip.parse().ok()).any(is_here),
            name: fleet.and_then(|all| all.machine(&record.id)).map(|own| own.name.clone()),
            taken: others.map(|machine| machine.address.clone()).collect(),
        })
    }
}

impl Identity {
    /// The IP addresses of this machine to which its name last led, without a lookup. `None`: it leads elsewhere.
    pub(super) fn own_ips(&self) -> Option<Vec<String>> {
        let host = &self.address.host;
        let mut ips =
            host.parse().map_or_else(|_| Resolver::current().last_good(host), |ip| vec![ip]);
        let was_resolved = !ips.is_empty();
        ips.retain(|ip| is_here(*ip));
        let leads_elsewhere = was_resolved && ips.is_empty();
        ips.retain(|ip| !ip.is_loopback() && !ip.is_unspecified());
        ips.sort_unstable();
        (!leads_elsewhere).then(|| ips.iter().map(IpAddr::to_string).collect())
    }

    pub(super) fn of(args: &StartArgs, earlier: Option<Earlier>) -> Result<Identity, MachineError> {
        let (mut settings, checked) = read_settings(&args.set)?;
        if !args.zone.is_empty() {
            settings.entry(Id::AvailabilityZone.row().name.into()).or_insert(args.zone.clone());
        }
        let absolute = |dir| std::path::absolute(dir).map_err(MachineError::file("find", dir));
        let tls_dir = args.tls_dir.as_deref().map(absolute).transpose()?;
        let credentials = tls_dir.as_deref().map(Credentials::load).transpose()?;
        let (wire, cluster_id) = match &credentials {
            _ if !checked.tls_cluster() => (Wire::Plain, None),
            Some(own) => (
                Wire::Tls(own.clone()),
                Some(own.cluster_of_any_node().ok_or_else(|| usage(NOT_FOR_MACHINES))?),
            ),
            None => return Err(usage(NO_TLS)),
        };
        let name = host_name();
        let host = match (&args.host, earlier.filter(|it| it.address.port == args.port)) {
            (Some(host), _) => host.clone(),
            (None, Some(earlier)) => keep_or_find_host(earlier, args, &name)?,
            (None, None) => find_host(args, &name)?,
        };
        let address = Address { host, port: args.port };
        // Debian resolves a machine's own name to a loopback address, so only literal ones count.
        let literal = if address.host == "localhost" {
            ips(&address).next()
        } else {
            address.host.parse::<IpAddr>().ok()
        };
        if address.to_string().parse::<Address>().is_err()
            || literal.is_some_and(|ip| ip.is_unspecified())
        {
            return Err(usage(
                "--host takes the name or IP address by which others reach this machine, without a port",
            ));
        }
        let listen = args
            .listen
            .or(literal.filter(IpAddr::is_loopback))
            .unwrap_or(Ipv6Addr::UNSPECIFIED.into());
        let (zone, join) = (args.zone.clone(), args.join.clone());
        let workers = crate::listener::thread_count(&checked);
        Ok(Identity {
            address,
            listen,
            name,
            zone,
            join,
            wire,
            tls_dir,
            credentials,
            cluster_id,
            settings,
            workers,
        })
    }
}

const NO_TLS: &str = "machines use TLS between each other: add --tls-dir, with a folder from `ringfort admin certs \
    FOLDER --machine HOST`, or --set tls-cluster=no if everyone on the network is trusted";

const NOT_FOR_MACHINES: &str = "the certificate in --tls-dir is not for a machine, which may run any node: create \
    one with `ringfort admin certs FOLDER --machine HOST`";

fn usage(text: &str) -> MachineError {
    MachineError::Usage(text.to_owned())
}

/// The settings by name, and as a node would have them.
fn read_settings(
    assignments: &[String],
) -> Result<(BTreeMap<String, String>, Settings), MachineError> {
    let (mut named, checked) = (BTreeMap::new(), Settings::default());
    for assignment in assignments {
        let (name, value) = assignment
            .split_once('=')
            .ok_or_else(|| usage("--set takes name=value, as in --set io-threads=4"))?;
        checked.configure(name, value).map_err(|why| usage(&why.to_string()))?;
        named.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    Ok((named, checked))
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// A machine that has not moved keeps its name, whatever DNS says. Otherwise it would take its IP address for a new
/// name, or the name of another machine.
fn keep_or_find_host(
    earlier: Earlier,
    args: &StartArgs,
    name: &str,
) -> Result<String, MachineError> {
    let is_same_host = earlier.name.as_deref() == Some(name);
    let Earlier { address, is_in_place, taken, .. } = earlier;
    let is_listed = args.join.contains(&address);
    // Also true of a name that does not resolve.
    let leads_here = || ips(&address).all(|ip| is_listed && is_here(ip));
    if (is_listed || address.host == name) && (is_in_place || leads_here()) {
        return Ok(address.host);
    }
    match find_host(args, name) {
        Ok(host) if !taken.contains(&Address { host: host.clone(), port: args.port }) => Ok(host),
        // Only a folder that has moved to the host of another machine takes that one's name.
        Ok(_) if is_same_host => Ok(address.host),
        _ if is_in_place => Ok(address.host),
        // No name resolves. The folder has not moved, and remembers the others' addresses.
        Err(_) if is_same_host && args.join.iter().all(|other| ips(other).next().is_none()) => {
            Ok(address.host)
        }
        found => found,
    }
}

fn is_here(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// This machine's entry in `--join`. Otherwise the address from which it reaches the others, by name if it has one.
fn find_host(args: &StartArgs, name: &str) -> Result<String, MachineError> {
    let is_own = |address: &&Address| address.port == args.port && ips(address).any(is_here);
    match args.join.iter().filter(is_own).collect::<Vec<_>>()[..] {
        [own] => return Ok(own.host.clone()),
        [] => {}
        _ => {
            return Err(usage(
                "several entries of --join are addresses of this machine: choose one with --host",
            ));
        }
    }
    let source = args.join.iter().flat_map(ips).find_map(|other| {
        let any = if other.is_ipv4() { IpAddr::from([0; 4]) } else { IpAddr::from([0; 16]) };
        // Sends nothing: the kernel only chooses the route.
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(SocketAddr::new(other, args.port)).and_then(|()| socket.local_addr()).ok()
    });
    let source = source.map(|source| source.ip()).ok_or_else(|| {
        usage("this machine's address is not known: name it in --join or with --host, and check that these names \
            resolve")
    })?;
    let has_name = ips(&Address { host: name.to_owned(), port: args.port }).any(|ip| ip == source);
    Ok(if has_name { name.to_owned() } else { source.to_string() })
}

fn ips(address: &Address) -> impl Iterator<Item = IpAddr> + use<> {
    let resolved = (address.host.as_str(), address.port).to_socket_addrs();
    let mut ips: Vec<IpAddr> = resolved.into_iter().flatten().map(|found| found.ip()).collect();
    ips.sort_unstable();
    ips.into_iter()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn args(flags: &str) -> StartArgs {
        #[derive(Parser)]
        struct Start {
            #[command(flatten)]
            args: StartArgs,
        }
        Start::parse_from(format!("start {flags}").split(' ')).args
    }

    fn identity(flags: &str) -> Result<(String, String), String> {
        Identity::of(&args(flags), None)
            .map(|it| (it.address.to_string(), it.listen.to_string()))
            .map_err(|why| why.to_string())
    }

    #[test]
    fn a_machine_with_a_new_ip_address_does_not_take_the_name_that_leads_there() {
        let args = args("--join 192.0.2.1,127.0.0.1");
        let host_at = |name: &str| {
            let earlier = Earlier {
                address: "192.0.2.1:6379".parse().unwrap(),
                is_in_place: false,
                name: Some("first".into()),
                taken: vec!["127.0.0.1:6379".parse().unwrap()],
            };
            keep_or_find_host(earlier, &args, name).unwrap()
        };
        assert_eq!([host_at("first"), host_at("second")], ["192.0.2.1", "127.0.0.1"]);
    }

    #[test]
    fn a_machine_finds_itself_in_the_list_and_stays_private_on_loopback() {
        let found = |flags: &str| identity(&format!("--set tls-cluster=no {flags}"));
        let pair = |address: &str, listen: &str| Ok((address.to_owned(), listen.to_owned()));
        assert_eq!(
            found("--join 127.0.0.1:7,127.0.0.1:8 --port 8"),
            pair("127.0.0.1:8", "127.0.0.1")
        );
        assert_eq!(found("--host 192.0.2.1"), pair("192.0.2.1:6379", "::"));
        assert!(
            found("--join 127.0.0.1,127.0.0.2").unwrap_err().contains("choose one with --host")
        );
        assert!(found("--port 1").unwrap_err().contains("name it in --join or with --host"));
        assert!(found("--host 0.0.0.0").unwrap_err().starts_with("--host takes"));
        assert_eq!(identity("--host 192.0.2.1").unwrap_err(), NO_TLS);
    }
}
