//! Commands on sorted sets.

mod add;
mod bounds;
mod combine;
mod cost;
mod data;
mod large;
mod pop;
mod random;
mod range;
pub(crate) mod ranks;
mod read;
mod remove;
mod scan;
mod small;

pub(crate) use add::{Options as AddOptions, add_all};
pub(crate) use bounds::ScoreRange;
pub(crate) use cost::spend_searches;
pub(crate) use data::Zset;
pub(crate) use range::{build, store};

use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    add::ZADD,
    add::ZINCRBY,
    read::ZSCORE,
    read::ZMSCORE,
    read::ZCARD,
    read::ZCOUNT,
    read::ZLEXCOUNT,
    read::ZRANK,
    read::ZREVRANK,
    range::ZRANGE,
    range::ZREVRANGE,
    range::ZRANGEBYSCORE,
    range::ZREVRANGEBYSCORE,
    range::ZRANGEBYLEX,
    range::ZREVRANGEBYLEX,
    range::ZRANGESTORE,
    remove::ZREM,
    remove::ZREMRANGEBYRANK,
    remove::ZREMRANGEBYSCORE,
    remove::ZREMRANGEBYLEX,
    pop::ZPOPMIN,
    pop::ZPOPMAX,
    pop::ZMPOP,
    pop::BZPOPMIN,
    pop::BZPOPMAX,
    pop::BZMPOP,
    random::ZRANDMEMBER,
    scan::ZSCAN,
    combine::ZUNION,
    combine::ZINTER,
    combine::ZDIFF,
    combine::ZINTERCARD,
    combine::ZUNIONSTORE,
    combine::ZINTERSTORE,
    combine::ZDIFFSTORE,
];
