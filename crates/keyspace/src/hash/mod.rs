//! The hash family: fields with values.

mod cost;
mod data;
mod expire;
mod field_arguments;
mod get_and_change;
mod increment;
mod random;
mod read;
pub(crate) mod repeat;
mod set;
mod set_expiring;
mod timed;
mod ttl;
mod view;

use crate::command::Command;
pub(crate) use data::Hash;
pub(crate) use expire::remove_expired;
pub(crate) use timed::{EXPIRY_MS_MAX, Field, Timed, TimedRef};
pub(crate) use view::HashRef;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    set::HDEL,
    read::HEXISTS,
    expire::HEXPIRE,
    expire::HEXPIREAT,
    ttl::HEXPIRETIME,
    read::HGET,
    read::HGETALL,
    get_and_change::HGETDEL,
    get_and_change::HGETEX,
    increment::HINCRBY,
    increment::HINCRBYFLOAT,
    read::HKEYS,
    read::HLEN,
    read::HMGET,
    set::HMSET,
    expire::HPERSIST,
    expire::HPEXPIRE,
    expire::HPEXPIREAT,
    ttl::HPEXPIRETIME,
    ttl::HPTTL,
    random::HRANDFIELD,
    read::HSCAN,
    set::HSET,
    set_expiring::HSETEX,
    set::HSETNX,
    read::HSTRLEN,
    ttl::HTTL,
    read::HVALS,
];
