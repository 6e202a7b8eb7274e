//! Fault tests that need a special cluster: another `fsync` setting, real clients, large values, or replaced
//! data folders.
//!
//! `cargo xtask faults` runs them by name, like the faults in `faults`. Each panics if a guarantee was
//! violated.

mod everysec;
mod folders;
mod journal;
mod kills;
mod large;
pub mod resends;
pub mod restores;
pub mod upgrade;
mod upgrade_machines;
mod upgrade_replies;

use std::time::Duration;

const REPLICAS: usize = 3;

/// How long and how thoroughly to test.
#[derive(Clone, Copy, Debug)]
pub struct TrialOptions {
    /// Number of rounds.
    pub rounds: u64,
    /// After this time no new round begins.
    pub time: Duration,
    /// Size of the largest value.
    pub megabytes: usize,
    /// Determines the affected nodes.
    pub seed: u64,
}

/// A fault test with its own cluster.
pub struct Trial {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens.
    pub about: &'static str,
    run: fn(TrialOptions) -> String,
}

/// All trials.
pub const TRIALS: [Trial; 8] = [
    Trial {
        name: "resends",
        about: "clients that resend commands increment keys while leaders are killed and frozen",
        run: |options| resends::run(&resends::COUNTING, 2, options.rounds, options.time),
    },
    Trial {
        name: "everysec-cut",
        about: "fsync=everysec: one node is stopped while the others lose power",
        run: everysec::run,
    },
    Trial {
        name: "old-folder",
        about: "a node restarts with an older copy of its data folder while another is down",
        run: |options| folders::run(folders::Folder::Old, options),
    },
    Trial {
        name: "empty-folder",
        about: "a node restarts with an empty data folder while another is down",
        run: |options| folders::run(folders::Folder::Empty, options),
    },
    Trial {
        name: "large-values",
        about: "values of 1 MB to --megabytes N are stored while others write",
        run: large::run,
    },
    Trial {
        name: "kills",
        about: "a standalone node is killed a hundred times a round, at its start or in checkpoints",
        run: kills::run,
    },
    Trial {
        name: "restores",
        about: "a cluster is restored to moments at which nodes and its backup were killed",
        run: restores::run,
    },
    Trial {
        name: "upgrade",
        about: "a cluster of an older release is upgraded, downgraded, and upgraded again",
        run: upgrade::run,
    },
];

impl Trial {
    /// The trial of that name.
    pub fn named(name: &str) -> Option<&'static Trial> {
        TRIALS.iter().find(|trial| trial.name == name)
    }

    /// Returns why it cannot run here, if something is missing.
    pub fn missing_requirement(&self) -> Option<&'static str> {
        let needs_older = self.name == "upgrade" && upgrade::older_program().is_none();
        needs_older.then_some("`cargo xtask upgrade` builds the older release")
    }

    /// Runs it; panics if the cluster violated a guarantee. Returns a summary.
    pub fn run(&self, options: TrialOptions) -> String {
        (self.run)(options)
    }
}
