//! `/keys.json`: what only users of the store may see.

use cluster::overview::ClusterView;
use cluster::overview::in_doubt::{LockedKeys, locked_keys};
use cluster::overview::keys::{
    BigKey, HotKey, Index, SlowCommand, SpreadPrefix, biggest, hottest, indexes, most_spread,
    slowest,
};
use serde::Serialize;

#[derive(Serialize)]
struct Keys {
    hot: Vec<HotKey>,
    big: Vec<BigKey>,
    indexes: Vec<Index>,
    slow: Vec<SlowCommand>,
    spread: Vec<SpreadPrefix>,
    locked: Vec<LockedKeys>,
}

pub(super) fn json(view: &ClusterView) -> String {
    let locked = locked_keys(view.answers());
    let keys = Keys {
        hot: hottest(view),
        big: biggest(view),
        indexes: indexes(view),
        slow: slowest(view),
        spread: most_spread(view),
        locked,
    };
    serde_json::to_string(&keys).expect("it has only text keys")
}
