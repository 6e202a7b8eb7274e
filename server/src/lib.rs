//! `ringfort`: one program for the server, a machine, a local cluster and the admin tool.
//!
//! A library, so that it is compiled once for the program and for the simulation (`tests/sim`), which uses the public
//! modules.
//!
//! Modules import only those in later rows, or earlier in their own row.
//!
//! | modules | job |
//! |---|---|
//! | `cli`, `up`, `machine` | the command line |
//! | `callbacks`, `serve` | starts, runs and stops a node |
//! | `connection`, `listener`, `admin_service`, `post_service`, `http` | serve the ports |
//! | `commands`, `dispatch` | decide what a request does |
//! | `shared_config`, `authorize`, `redirect`, `readiness`, `recovery`, `sentinel` | need the whole node |
//! | `data_copy`, `protection` | the same |
//! | `node` | holds the state of a node, and `node::host` what those of a process share |
//! | `session`, `acl`, `tracking`, `pubsub`, `clients`, `config` | that state, and the state of one connection |
//! | `process`, `catalog`, `redis_conf`, `window` | import no other module |
//!
//! | topic | where |
//! |---|---|
//! | gates | `dispatch::admit`; `redirect` decides between `MOVED` and forwarding |
//! | requests | `connection::exchange` submits those of all ready clients together, and gets them back |
//! | transactions | `session::transaction` queues commands, and `dispatch::transaction` makes them a request |
//! | CLIENT PAUSE, MONITOR | `dispatch::hooks`, behind one flag |
//! | configuration | `config` reads TOML, or lines as Redis does; `shared_config` has the cluster's (decision 0036) |
//! | users and protection | `acl` (decision 0013); `protection` reports what is in force; `process::private` |
//! | Pub/Sub, caching | `pubsub` (decision 0047); `tracking` (decision 0014) |
//! | all nodes as one Redis | `commands::everywhere` and `commands::figures` ask the others' `post_service` |
//! | starting and stopping | `serve`: `life`; `unready` answers probes early; `hand_over` and `drain` move clients |
//! | growth, recovery | `serve::growth`; `recovery` (decision 0042) |
//! | machines | `machine` hosts their nodes (decisions 0041 and 0045), and `machine::copies` refuses a clone |
//! | metrics, dashboard | `http`; `node::history` keeps two weeks of measurements |

// In the other modules, `pub` only means that the rest of the crate uses an item.
#![allow(unreachable_pub)]
// Segments stay boxed as they pass between threads: a move copies a pointer, not 300 bytes.
#![allow(clippy::vec_box)]

mod acl;
mod admin_service;
mod authorize;
mod callbacks;
mod catalog;
mod cli;
mod clients;
mod commands;
pub mod config;
mod connection;
mod data_copy;
mod dispatch;
mod http;
pub mod listener;
pub mod machine;
pub mod node;
mod post_service;
mod process;
mod protection;
mod pubsub;
mod readiness;
mod recovery;
mod redirect;
mod redis_conf;
mod sentinel;
pub mod serve;
mod session;
mod shared_config;
mod tracking;
mod up;
mod window;

use std::error::Error;
use std::process::ExitCode;

use settings::Fsync;

use crate::cli::Command;
use crate::config::{Config, ServeArgs};
use crate::process::{allocator, daemon, log, private};

/// Small objects are often allocated on one thread and freed on another, which costs more with the
/// system's allocator.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Does what the command line asks for.
pub fn main() -> ExitCode {
    process::resident::allow_huge_pages(false);
    match run(cli::command()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log::print_error(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Every error ends the process, so its kind no longer matters here.
fn run(command: Command) -> Result<(), Box<dyn Error>> {
    if matches!(command, Command::Up(_) | Command::Start(_) | Command::Admin(_)) {
        log::start(None, None)?;
        // Folders of certificates are made to be handed on, and their files are private anyway.
        if !matches!(&command, Command::Admin(args) if args.issues_certificates()) {
            private::begin();
        }
    }
    match command {
        Command::Serve(args) => serve(&args)?,
        Command::Start(args) => {
            process::resident::keep_small()?;
            machine::run(&args)?;
        }
        Command::Up(args) => up::run(&args)?,
        Command::Admin(args) => cli::run_admin(&args)?,
        Command::Completions { shell } => cli::print_completions(shell)?,
        Command::Manpages { dir } => cli::write_manpages(&dir)?,
    }
    Ok(())
}

fn serve(args: &ServeArgs) -> Result<(), Box<dyn Error>> {
    let config = Config::load(args, commands::catalog())?;
    if config.startup.daemonize && !daemon::is_daemon() {
        return Ok(daemon::start()?);
    }
    process::resident::keep_small()?;
    private::begin();
    log::start(config.startup.logfile.as_deref(), config.startup.loglevel.as_deref())?;
    config.settings.log_settings_without_effect();
    if config.startup.is_redis && config.settings.fsync() != Fsync::Always {
        tracing::info!(
            "a power failure can lose the last writes: `appendfsync always` prevents that"
        );
    }
    for what in &config.startup.ignored {
        tracing::warn!("without effect: {what}");
    }
    if config.startup.is_redis {
        for notice in config::redis_data::notices(&config.settings, config.peer_listen) {
            tracing::warn!("{notice}");
        }
    }
    let reload = || Config::load(args, commands::catalog());
    Ok(serve::run(config, &reload)?)
}
