//! Commands on t-digests, which estimate quantiles and ranks of many observations, most exactly near the extremes.
//!
//! [`digest`] collects observations and merges near ones, [`estimate`] computes with the result. Both follow Dunning
//! and Ertl, "Computing Extremely Accurate Quantiles Using t-Digests" (2019), step by step as in Redis, so that
//! estimates are the same.
//!
//! In Redis, a read first merges the observations that were added since the last merge. Here, reads change nothing:
//! they merge a copy. So TDIGEST.INFO still counts them as unmerged, and estimates may later differ a little. For
//! the same reason a Redis that follows by PSYNC would merge at other times, so after new observations it gets
//! the value.

mod change;
mod digest;
mod estimate;
mod merge;
mod read;
mod sort;

use resp::Reply;

pub(crate) use self::digest::{Centroid, Parts, Tdigest};
use crate::command::Command;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    change::TDIGEST_ADD,
    read::TDIGEST_BYRANK,
    read::TDIGEST_BYREVRANK,
    read::TDIGEST_CDF,
    change::TDIGEST_CREATE,
    read::TDIGEST_INFO,
    read::TDIGEST_MAX,
    merge::TDIGEST_MERGE,
    read::TDIGEST_MIN,
    read::TDIGEST_QUANTILE,
    read::TDIGEST_RANK,
    change::TDIGEST_RESET,
    read::TDIGEST_REVRANK,
    read::TDIGEST_TRIMMED_MEAN,
];

const NO_KEY: Reply<'static> = Reply::error("ERR T-Digest: key does not exist");
