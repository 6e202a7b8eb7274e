//! Notices that a cluster evicts keys while it is being filled.

use cluster::survey::Survey;

use crate::error::{Error, Result};

/// Fails if a node has evicted keys since a survey.
pub(crate) async fn expect_none_since(before: &Survey) -> Result<()> {
    let Some(now) = Survey::of(before.topology.clone(), &before.wire).await else { return Ok(()) };
    let has_evicted = before.nodes.iter().zip(&now.nodes).any(|(before, now)| {
        let before = before.answer.as_ref().map(|status| status.evicted_keys);
        // A node that has restarted counts anew.
        now.answer.as_ref().is_ok_and(|now| {
            now.evicted_keys > 0 && before.is_ok_and(|before| before != now.evicted_keys)
        })
    });
    match has_evicted {
        true => Err(Error::Refused(
            "the cluster has evicted keys, so some are missing: raise maxmemory or add \
            shards, and run this again"
                .into(),
        )),
        false => Ok(()),
    }
}
