//! Commands on geographic positions, which are the scores of sorted sets.

mod add;
mod argument;
mod cell;
mod options;
mod partial_sort;
mod positions;
mod search;
mod shape;
mod trigonometry;

use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    add::GEOADD,
    positions::GEODIST,
    positions::GEOHASH,
    positions::GEOPOS,
    search::GEOSEARCH,
    search::GEOSEARCHSTORE,
    search::GEORADIUS,
    search::GEORADIUS_RO,
    search::GEORADIUSBYMEMBER,
    search::GEORADIUSBYMEMBER_RO,
];
