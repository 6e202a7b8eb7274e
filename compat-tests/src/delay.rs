//! A long link between two hosts of a [`crate::network::Network`].
//!
//! Not every kernel has netem. So each host routes its packets for the other into a tun device, and threads pass them
//! on later, in their order. Unlike with a proxy, TCP itself sees the round trip.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::network::{run, succeeds};
use crate::random::{self, Random};

/// Packets under way in one direction: more than TCP's largest window.
const IN_FLIGHT_MAX: usize = 16_384;
/// More than the devices' MTU.
const PACKET_BYTES_MAX: usize = 2_048;

/// On drop, packets take the bridge again. Those under way are lost.
pub struct DelayedLink {
    /// The namespace and the device of each end.
    devices: [(String, String); 2],
}

impl DelayedLink {
    /// Each end is a namespace and its address.
    pub(crate) fn create(
        ends: &[(String, Ipv4Addr); 2],
        one_way: Duration,
        jitter: Duration,
    ) -> DelayedLink {
        let devices =
            [0, 1].map(|end| (ends[end].0.clone(), format!("to{}", ends[1 - end].1.octets()[3])));
        let files = devices.each_ref().map(|(host, device)| Arc::new(open_in(host, device)));
        for (end, (host, device)) in devices.iter().enumerate() {
            let (own, queue) = (ends[end].1.to_string(), IN_FLIGHT_MAX.to_string());
            run(&["ip", "-n", host, "address", "add", &own, "dev", device]);
            run(&["ip", "-n", host, "link", "set", device, "txqueuelen", &queue, "up"]);
            carry(files[end].clone(), files[1 - end].clone(), one_way, jitter);
        }
        for (end, (host, device)) in devices.iter().enumerate() {
            run(&["ip", "-n", host, "route", "add", &ends[1 - end].1.to_string(), "dev", device]);
        }
        DelayedLink { devices }
    }
}

impl Drop for DelayedLink {
    fn drop(&mut self) {
        for (host, device) in &self.devices {
            succeeds(&["ip", "-n", host, "link", "delete", device]);
        }
    }
}

/// Starts the threads of one direction, which end when the device is deleted.
fn carry(from: Arc<File>, to: Arc<File>, one_way: Duration, jitter: Duration) {
    let (sender, in_flight) = mpsc::sync_channel(IN_FLIGHT_MAX);
    std::thread::spawn(move || {
        let (mut packet, mut random) = ([0; PACKET_BYTES_MAX], Random::new(random::seed()));
        while let Ok(length) = (&*from).read(&mut packet) {
            let extra = Duration::from_micros(random.below(jitter.as_micros() as u64 + 1));
            // A full queue drops packets, like a router's.
            let _ = sender.try_send((Instant::now() + one_way + extra, packet[..length].to_vec()));
        }
    });
    std::thread::spawn(move || {
        for (due, packet) in in_flight {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // The other device may be down, or deleted.
            let _ = (&*to).write_all(&packet);
        }
    });
}

/// A device belongs to the namespace of the thread that creates it.
fn open_in(host: &str, device: &str) -> File {
    let open = || {
        let namespace = File::open(format!("/run/netns/{host}"))?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        create_tun(device)
    };
    let opened = std::thread::scope(|scope| scope.spawn(open).join().expect("it does not panic"));
    opened.expect("delays need root and /dev/net/tun")
}

#[expect(unsafe_code, reason = "no safe library in the tree has this call")]
fn create_tun(name: &str) -> io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    let ifr_name = std::array::from_fn(|at| *name.as_bytes().get(at).unwrap_or(&0) as libc::c_char);
    let ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    let mut request =
        libc::ifreq { ifr_name, ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_flags } };
    // SAFETY: the kernel reads and writes one `ifreq` at this address, and keeps no reference to it.
    match unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &mut request) } {
        0 => Ok(file),
        _ => Err(io::Error::last_os_error()),
    }
}
