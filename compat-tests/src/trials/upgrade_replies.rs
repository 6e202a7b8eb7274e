//! Until an upgrade from 0.4.0 is finished, checkpoints have no replies. Workers then wait for the only replica that
//! has not restarted since their jobs were popped.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;

use crate::gray::Testbed;
use crate::gray::stranded::{Stranded, patient_client};
use crate::machines::Machines;

const HOSTS: usize = 6;

/// Several times as long as a node takes to call another unresponsive.
const PAUSE: Duration = Duration::from_secs(4);

pub(super) fn run(older: &Path) {
    // The leader, and a follower.
    for chosen in 0..2 {
        let mut testbed = unfinished_upgrade(older);
        let (stranded, host, replicas) = Stranded::without_replica(&testbed);
        for restarted in replicas.into_iter().filter(|it| *it != replicas[chosen]) {
            stranded.restart(&mut testbed, restarted);
        }
        testbed.machines.started(replicas[chosen]).signal(Signal::STOP);
        testbed.machines.network().heal();
        assert_eq!(patient_client(&testbed, host).call(&["LLEN", &testbed.key_in(1)]).integer(), 0);
        std::thread::sleep(PAUSE);
        testbed.machines.started(replicas[chosen]).signal(Signal::CONT);
        stranded.expect_jobs();
    }
}

fn unfinished_upgrade(older: &Path) -> Testbed {
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    (0..HOSTS).for_each(|host| testbed.machines.install(host, Some(older.to_owned())));
    testbed.form_with(2, Stranded::OPTIONS);
    for host in 0..HOSTS {
        assert!(testbed.machines.process(host).terminate().success());
        testbed.machines.install(host, None);
        testbed.machines.start(host);
        testbed.machines.wait_until_ready(host);
    }
    testbed
}
