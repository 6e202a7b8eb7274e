//! Simulated hosts: a network namespace for each node, connected by a bridge, with network faults between
//! them.
//!
//! Needs root, iproute2 and nftables. The bridge is in the machine's own namespace, so that clients can reach
//! every node during any fault between the nodes.

use std::process::Command;
use std::time::Duration;

use crate::delay::DelayedLink;
use crate::ports::{self, HOSTS_PER_BRIDGE};

/// A bridge and its hosts; removed on drop.
pub struct Network {
    first_port: u16,
    hosts: u16,
}

impl Network {
    /// Creates a bridge with `hosts` hosts.
    pub fn create(hosts: usize) -> Network {
        crate::expect_marked_for_root();
        assert!(hosts <= usize::from(HOSTS_PER_BRIDGE), "too many hosts for a bridge");
        let hosts = u16::try_from(hosts).expect("few hosts");
        for first_port in ports::bridges() {
            // Another test run may use this one.
            if !succeeds(&["ip", "link", "add", &bridge(first_port), "type", "bridge"]) {
                continue;
            }
            let network = Network { first_port, hosts };
            network.build();
            return network;
        }
        panic!("cannot create a network bridge: this needs root and iproute2");
    }

    fn build(&self) {
        let bridge = bridge(self.first_port);
        let address = format!("{}/{}", ports::bridge_address(self.first_port), ports::PREFIX_BITS);
        run(&["ip", "address", "add", &address, "dev", &bridge]);
        run(&["ip", "link", "set", &bridge, "up"]);
        for host in 0..self.hosts {
            let (name, cable) = (self.name(host), self.cable(host));
            let address = format!("{}/{}", ports::host(self.port(host)), ports::PREFIX_BITS);
            run(&["ip", "netns", "add", &name]);
            run(&["ip", "link", "add", &cable, "type", "veth", "peer", "eth0", "netns", &name]);
            run(&["ip", "link", "set", &cable, "master", &bridge, "up"]);
            run(&["ip", "-n", &name, "address", "add", &address, "dev", "eth0"]);
            run(&["ip", "-n", &name, "link", "set", "eth0", "up"]);
            run(&["ip", "-n", &name, "link", "set", "lo", "up"]);
            self.nft(host, "add table inet faults");
            self.nft(host, "add chain inet faults in { type filter hook input priority 0 ; }");
            self.nft(host, "add chain inet faults out { type filter hook output priority 0 ; }");
        }
    }

    /// The client port of the node on this host; hosts have consecutive ports.
    pub fn port(&self, host: u16) -> u16 {
        self.first_port + host
    }

    /// A prefix for a command, which runs it on the host.
    pub fn on(&self, host: usize) -> Vec<String> {
        let host = u16::try_from(host).expect("few hosts");
        let host = format!("--net=/run/netns/{}", self.name(host));
        // `ip netns exec` would also create a mount namespace, which keeps disks mounted that are unmounted
        // later.
        vec!["nsenter".to_owned(), host]
    }

    /// Drops all packets from one host to another.
    pub fn cut(&self, from: usize, to: usize) {
        self.drop_matching(from, to, "");
    }

    /// Sets the MTU of all hosts, for their later connections.
    pub fn set_mtu(&self, mtu: u32) {
        let mtu = mtu.to_string();
        for host in 0..self.hosts {
            run(&["ip", "link", "set", &self.cable(host), "mtu", &mtu]);
            run(&["ip", "-n", &self.name(host), "link", "set", "eth0", "mtu", &mtu]);
        }
    }

    /// Drops the packets between two hosts that are longer than `mtu`, and tells the sender nothing.
    pub fn drop_large_packets(&self, [a, b]: [usize; 2], mtu: u32) {
        for (from, to) in [(a, b), (b, a)] {
            self.drop_matching(from, to, &format!("meta length gt {mtu}"));
        }
    }

    /// Drops this percentage of the packets between two hosts, in each direction.
    pub fn lose_between(&self, [a, b]: [usize; 2], percent: u32) {
        for (from, to) in [(a, b), (b, a)] {
            self.drop_matching(from, to, &format!("numgen random mod 100 < {percent}"));
        }
    }

    /// At the receiver: the sender's TCP would notice a drop on its own host.
    fn drop_matching(&self, from: usize, to: usize, condition: &str) {
        let from = ports::host(self.port(u16::try_from(from).expect("few hosts")));
        let to = u16::try_from(to).expect("few hosts");
        self.nft(to, &format!("add rule inet faults in ip saddr {from} {condition} drop"));
    }

    /// Drops all packets between a host and the others; clients still reach all hosts.
    pub fn isolate(&self, host: usize) {
        let clients = ports::bridge_address(self.first_port);
        // Both rules take effect at the same time, so that the fault has a definite beginning.
        let rules = format!(
            "add rule inet faults in iifname != lo ip saddr != {clients} drop; \
             add rule inet faults out oifname != lo ip daddr != {clients} drop"
        );
        self.nft(u16::try_from(host).expect("few hosts"), &rules);
    }

    /// Drops this percentage of the packets between hosts.
    pub fn lose(&self, percent: u32) {
        let clients = ports::bridge_address(self.first_port);
        let rule = format!(
            "add rule inet faults in iifname eth0 ip saddr != {clients} \
             numgen random mod 100 < {percent} drop"
        );
        (0..self.hosts).for_each(|host| self.nft(host, &rule));
    }

    /// Drops this percentage of the packets between one host and the others, in each direction.
    pub fn lose_at(&self, host: usize, percent: u32) {
        let others = (0..usize::from(self.hosts)).filter(|other| *other != host);
        others.for_each(|other| self.lose_between([host, other], percent));
    }

    /// Delays each packet between two hosts by `one_way` and up to `jitter` more, until the result is dropped.
    pub fn delay(&self, hosts: [usize; 2], one_way: Duration, jitter: Duration) -> DelayedLink {
        let hosts = hosts.map(|host| u16::try_from(host).expect("few hosts"));
        let ends = hosts.map(|host| (self.name(host), ports::host(self.port(host))));
        DelayedLink::create(&ends, one_way, jitter)
    }

    /// Limits what a host sends, and what it receives, to a rate such as `16mbit`, for good.
    pub fn throttle(&self, host: u16, rate: &str) {
        let limit = ["root", "tbf", "rate", rate, "burst", "64kb", "latency", "20ms"];
        run(&[&["tc", "qdisc", "add", "dev", &self.cable(host)][..], &limit].concat());
        run(&[&["tc", "-n", &self.name(host), "qdisc", "add", "dev", "eth0"][..], &limit].concat());
    }

    /// Ends all loss of packets.
    pub fn heal(&self) {
        (0..self.hosts).for_each(|host| self.nft(host, "flush table inet faults"));
    }

    fn nft(&self, host: u16, command: &str) {
        let name = self.name(host);
        let words = ["ip", "netns", "exec", &name, "nft", command];
        run(&words);
    }

    /// The bridge's end of the cable to a host.
    fn cable(&self, host: u16) -> String {
        format!("{}.{host}", bridge(self.first_port))
    }

    fn name(&self, host: u16) -> String {
        format!("{}-{host}", bridge(self.first_port))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in 0..self.hosts {
            // Deleting the host would delete it, too, but only a moment later.
            succeeds(&["ip", "link", "delete", &self.cable(host)]);
            succeeds(&["ip", "netns", "delete", &self.name(host)]);
        }
        succeeds(&["ip", "link", "delete", &bridge(self.first_port)]);
    }
}

fn bridge(first_port: u16) -> String {
    format!("rf{first_port}")
}

pub(crate) fn succeeds(words: &[&str]) -> bool {
    Command::new(words[0]).args(&words[1..]).output().is_ok_and(|output| output.status.success())
}

pub(crate) fn run(words: &[&str]) {
    let output = Command::new(words[0]).args(&words[1..]).output();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", words[0]));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {text}", words.join(" "));
}
