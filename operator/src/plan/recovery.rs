//! Brings back shards that have lost too many volumes, once the user has consented. Decision 0042.

use super::observed::{ObservedState, PodId};
use super::{DesiredState, Step};

/// What the user accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// The loss of the last writes. A shard without a survivor needs a backup.
    LoseWrites {
        /// The spec names one.
        has_backup: bool,
    },
    /// A shard without a survivor begins empty.
    StartEmpty,
}

/// A shard that has no majority, and never will.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Its number.
    pub shard: u32,
    /// The pods whose volumes are lost.
    pub pods: Vec<PodId>,
    /// What is left.
    pub remains: Remains,
}

/// What is left of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remains {
    /// This pod does not answer, and may have more than the others.
    Unknown(PodId),
    /// At least one replica with data.
    Survivor {
        /// The pod that has the most.
        pod_id: PodId,
        /// The time of its last entry in Unix milliseconds; 0: unknown.
        last_entry_ms: u64,
        /// How many slots have moved to the shard since then.
        missed_slots: usize,
        /// The node ids of the replicas that cannot stay.
        given_up: Vec<u64>,
    },
    /// No data.
    Nothing {
        /// Whether the shard can have had any.
        has_slots: bool,
    },
}

pub(super) fn steps(desired: &DesiredState, observed: &ObservedState) -> Vec<Step> {
    let Some(consent) = desired.consent else { return Vec::new() };
    let shards = observed.topology.as_ref().map_or(&[][..], |topology| &topology.shards);
    let is_led = |shard: usize| shards.get(shard).is_some_and(|shard| shard.leader.is_some());
    if observed.losses.is_empty() {
        let is_over = is_led(0) && (1..shards.len()).all(is_led) && observed.restoring.is_empty();
        return is_over.then_some(Step::EndRecovery).into_iter().collect();
    }
    // The others need shard 0 to change the topology. One at a time, since each may take the next node id.
    let mut ready = observed.losses.iter().filter(|loss| loss.shard == 0 || is_led(0));
    ready.find_map(|loss| step(loss, consent, observed)).into_iter().collect()
}

fn step(loss: &Loss, consent: Consent, observed: &ObservedState) -> Option<Step> {
    match &loss.remains {
        Remains::Unknown(_) => None,
        Remains::Survivor { pod_id, given_up, .. } => {
            Some(Step::RecoverFrom { pod_id: *pod_id, given_up: given_up.clone() })
        }
        Remains::Nothing { has_slots } => {
            let awaits_restore = match consent {
                Consent::LoseWrites { has_backup } if *has_slots => has_backup.then_some(true)?,
                Consent::LoseWrites { .. } | Consent::StartEmpty => false,
            };
            // Always the lowest pod, so that two operators cannot form the shard twice.
            let (pod_id, volume) =
                loss.pods.iter().find_map(|id| Some((*id, observed.empty_volume(*id)?.clone())))?;
            Some(Step::FormLostShard { pod_id, volume, awaits_restore })
        }
    }
}
