//! `ringfort`: one program for the server, a local cluster and the admin tool.
//!
//! A library, so that it is compiled once for the program and for the simulation (`tests/sim`), which uses the public
//! modules.

// In the other modules, `pub` only means that the rest of the crate uses an item.
#![allow(unreachable_pub)]
// Segments stay boxed as they pass between threads: a move copies a pointer, not 300 bytes.
#![allow(clippy::vec_box)]

mod acl;
mod admin_service;
mod allocator;
mod archive_times;
mod background;
mod cli;
mod client_notifier;
mod client_stream;
mod commands;
pub mod config;
mod connection;
mod dispatch;
mod drain;
mod exchange;
mod history;
mod http;
mod keyspace_notifications;
pub mod listener;
mod log;
mod monitor;
pub mod node;
mod pause;
mod place;
mod psync;
mod pubsub;
mod redirect;
mod restart;
mod rewrite;
mod script_server;
mod sentinel;
pub mod serve;
mod session;
mod shared_settings;
mod systemd;
mod tracking;
mod transaction;
#[cfg(unix)]
mod unix_socket;
mod up;

use std::process::ExitCode;

use settings::Fsync;

use crate::cli::Command;
use crate::config::{Config, ServeArgs};

/// Small objects are often allocated on one thread and freed on another, which costs more with the
/// system's allocator.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Does what the command line asks for.
pub fn main() -> ExitCode {
    let result = match cli::command() {
        Command::Serve(args) => serve(&args),
        Command::Up(args) => log::start(None, None).and_then(|()| up::run(&args)),
        Command::Admin(args) => log::start(None, None)
            .and_then(|()| admin::run(&args).map_err(|error| error.to_string())),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            log::print_error(&message);
            ExitCode::FAILURE
        }
    }
}

fn serve(args: &ServeArgs) -> Result<(), String> {
    let config = Config::load(args).map_err(|error| error.to_string())?;
    if config.startup.daemonize && !background::is_here() {
        return background::start();
    }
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
    serve::run(config)
}
