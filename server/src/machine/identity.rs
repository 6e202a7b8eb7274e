//! Who this machine is: its address, its certificates and its settings, from the flags.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;

use cluster::Address;
use settings::{Id, Settings};
use tls::{Credentials, Wire};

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
    /// The cluster that its certificate names; `None` without TLS between nodes.
    pub(super) cluster_id: Option<String>,
    /// For all its replicas.
    pub(super) settings: BTreeMap<String, String>,
}

impl Identity {
    /// `earlier` is the address in its data folder.
    pub(super) fn of(args: &StartArgs, earlier: Option<Address>) -> Result<Identity, MachineError> {
        let (mut settings, checked) = read_settings(&args.set)?;
        if !args.zone.is_empty() {
            settings.entry(Id::AvailabilityZone.row().name.into()).or_insert(args.zone.clone());
        }
        let absolute = |dir| std::path::absolute(dir).map_err(MachineError::file("find", dir));
        let tls_dir = args.tls_dir.as_deref().map(absolute).transpose()?;
        let credentials = tls_dir.as_deref().map(Credentials::load).transpose()?;
        let (wire, cluster_id) = match credentials {
            _ if !checked.tls_cluster() => (Wire::Plain, None),
            Some(own) => (
                Wire::Tls(own.clone()),
                Some(own.cluster_of_any_node().ok_or_else(|| usage(NOT_FOR_MACHINES))?),
            ),
            None => return Err(usage(NO_TLS)),
        };
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let host = args.host.clone().or_else(|| {
            earlier.filter(|earlier| still_has(earlier, args, &name)).map(|it| it.host)
        });
        let host = host.map_or_else(|| find_host(args, &name), Ok)?;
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
        Ok(Identity { address, listen, name, zone, join, wire, tls_dir, cluster_id, settings })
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

/// Whether the machine keeps its name whatever DNS says: that name's last good address is still here, or it does not
/// lead to another machine now. Otherwise the machine would take its IP address for a new name.
fn still_has(earlier: &Address, args: &StartArgs, name: &str) -> bool {
    let is_here = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let was_here = || {
        let last_good = tls::Resolver::current().last_good(&earlier.host);
        last_good.into_iter().any(|ip| !ip.is_loopback() && is_here(ip))
    };
    let is_listed = args.join.contains(earlier);
    earlier.port == args.port
        && (is_listed || earlier.host == name)
        && (was_here() || ips(earlier).all(|ip| is_listed && is_here(ip)))
}

/// This machine's entry in `--join`. Otherwise the address from which it reaches the others, by name if it has one.
fn find_host(args: &StartArgs, name: &str) -> Result<String, MachineError> {
    let is_here = |address: &&Address| {
        address.port == args.port && ips(address).any(|ip| UdpSocket::bind((ip, 0)).is_ok())
    };
    match args.join.iter().filter(is_here).collect::<Vec<_>>()[..] {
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

    fn identity(flags: &str) -> Result<(String, String), String> {
        #[derive(Parser)]
        struct Start {
            #[command(flatten)]
            args: StartArgs,
        }
        let found =
            Identity::of(&Start::parse_from(format!("start {flags}").split(' ')).args, None);
        found
            .map(|it| (it.address.to_string(), it.listen.to_string()))
            .map_err(|why| why.to_string())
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
