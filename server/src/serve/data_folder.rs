//! Opens a node's data folder, unless the node must not run on it.

use cluster::Address;
use cluster::fleet::GATEWAY_SHARD;
use raft::{LogThreads, Site, Storage};

use super::start::storage_options;
use super::{ServeError, assignment};
use crate::config::{Bound, Config};
use crate::node::Host;

/// Blocks on the disk.
pub(super) fn open(config: &Config, bound: Bound, host: &Host) -> Result<Storage, ServeError> {
    let dir = &config.data_dir;
    if let Some(why) = crate::recovery::was_given_up(dir) {
        return Err(ServeError::Stopped(why));
    }
    if !config.awaits_assignment
        && assignment::stored(dir)?.is_some_and(|it| it.origin.was_standalone)
    {
        return Err(ServeError::Assignment(format!(
            "the node in {0} has grown into a cluster: run `ringfort start --data-dir {0}` instead",
            dir.display()
        )));
    }
    let is_gateway = config.cluster.as_ref().is_some_and(|it| it.own_shard().id == GATEWAY_SHARD);
    let options = storage_options(config);
    let storage = match &host.simulation {
        Some(simulation) => simulation.open_storage(&options)?,
        // Its folder is not opened again, so the journal must not wait for it.
        None if is_gateway => Storage::open_shared(&options, &LogThreads::default())?,
        None => Storage::open_shared(&options, &host.log_threads)?,
    };
    if config.cluster.is_none() {
        // The log may refer to any database that ever existed.
        let (wanted, recorded) = (config.settings.databases(), storage.record().get().databases);
        if wanted < recorded {
            return Err(ServeError::Databases(dir.clone(), recorded));
        }
        storage.record().update(|state| state.databases = wanted)?;
    }
    let peer = host.machine.clone().zip(bound.peer);
    let peer = peer.map(|(machine, peer)| Address { port: peer.port(), ..machine }.to_string());
    Ok(storage.at(Site::of(dir, host.machine.as_ref().map(Address::to_string)), peer.as_deref()))
}
