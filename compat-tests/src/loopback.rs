//! The ports from 7000 on, which the recorded clusters of the releases have in their data.
//!
//! Other tests, other test runs and a `ringfort up` of the developer's want them too. So a test runs again in a network
//! namespace of its own, which takes no root on most systems. Elsewhere the tests take turns.

use std::net::UdpSocket;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::time::Duration;

use crate::{timing, wait};

/// The client ports of all recorded nodes.
const PORTS: Range<u16> = 7_000..7_030;
/// Set in the process that has the namespace.
const INSIDE: &str = "COMPAT_OWN_LOOPBACK";
/// Longer than all tests with these ports take together.
const TURN_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Runs `body`, which is the whole test, where the ports are free.
pub fn with_recorded_ports(body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        raise_interface();
        return body();
    }
    let can_unshare = || unshare().arg("true").output().is_ok_and(|ended| ended.status.success());
    if let Some(test) = crate::test_name().filter(|_| can_unshare()) {
        return run_again(&test);
    }
    let take_turn = || UdpSocket::bind(("127.0.0.1", PORTS.start)).ok();
    let _turn = timing::until("another test to release the ports", TURN_LIMIT, take_turn);
    // The nodes of the previous test have been killed, and may not have ended yet.
    let are_free = || PORTS.into_iter().all(test_support::ports::is_free).then_some(());
    let are_free = wait::within(Duration::from_secs(10), are_free).is_some();
    assert!(
        are_free,
        "this test needs the ports {PORTS:?}: stop `ringfort up`, or what else uses them"
    );
    body();
}

fn unshare() -> Command {
    let mut unshare = Command::new("unshare");
    unshare.args(["--user", "--map-root-user", "--net"]);
    unshare
}

fn run_again(test: &str) {
    let mut again = unshare();
    again.arg(std::env::current_exe().expect("a test knows its own program")).env(INSIDE, "1");
    let ended = again.args(["--include-ignored", "--show-output", "--exact", test]).output();
    let ended = ended.expect("it has just run");
    let output = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    println!("{output}");
    assert!(output.contains("test result: ok. 1 passed;"), "it failed in its namespace");
}

/// What `ip link set lo up` does, on machines without that program too.
#[expect(unsafe_code, reason = "no safe library in the tree has this call")]
fn raise_interface() {
    let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
    let mut ifr_name = [0; libc::IFNAMSIZ];
    ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    let ifr_ifru = libc::__c_anonymous_ifr_ifru { ifru_flags: libc::IFF_UP as libc::c_short };
    let request = libc::ifreq { ifr_name, ifr_ifru };
    // SAFETY: the kernel reads an `ifreq` at this address, and uses only its name and its flags.
    let failed = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &request) } != 0;
    assert!(!failed, "the loopback interface: {}", std::io::Error::last_os_error());
}
