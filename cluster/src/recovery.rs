//! Decides whether a shard has lost its majority, and which replica it continues with. No I/O. Decision 0042.

use crate::admin::proto::{self, Group, StatusResponse};
use crate::migration::SlotSet;

/// What a shard's replicas allow.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict<'a> {
    /// It has a leader, or enough replicas to elect one.
    HasMajority,
    /// No replica that answers has data.
    NoSurvivor,
    /// It can continue with one replica.
    Survives(Survival<'a>),
}

/// How a shard continues.
#[derive(Clone, Debug, PartialEq)]
pub struct Survival<'a> {
    /// The replica that has the most.
    pub survivor: &'a StatusResponse,
    /// The others that answer. They copy the survivor, and vote again.
    pub kept: Vec<u64>,
    /// The rest.
    pub given_up: Vec<u64>,
    /// The slots that moved to the shard after the survivor's last entry. Their keys are lost, however old they are.
    pub missed_slots: SlotSet,
}

/// Judges a shard. `status` returns the answer of a node.
pub fn judge<'a>(
    shard: &proto::Shard,
    status: impl Fn(u64) -> Option<&'a StatusResponse>,
) -> Verdict<'a> {
    let ids = shard.replicas.iter().map(|replica| replica.node_id);
    let answers: Vec<&StatusResponse> = ids.clone().filter_map(status).collect();
    let has_meta_majority = answers.iter().all(|answer| answer.meta_group.is_none())
        || has_majority(&answers, |answer| answer.meta_group.as_ref());
    if has_meta_majority && has_majority(&answers, |answer| answer.group.as_ref()) {
        return Verdict::HasMajority;
    }
    let ends = |answer: &StatusResponse| {
        (log_end(answer.group.as_ref()), log_end(answer.meta_group.as_ref()))
    };
    let best = answers.iter().max_by_key(|answer| (ends(answer), !answer.lacks_data));
    let Some(survivor) = best.filter(|best| ends(best).0.1 > 0) else { return Verdict::NoSurvivor };
    // One that is ahead in the meta group would contradict the survivor.
    let can_copy =
        |id: &u64| answers.iter().any(|one| one.node_id == *id && ends(one).1 <= ends(survivor).1);
    let (kept, given_up) = ids.filter(|id| *id != survivor.node_id).partition(can_copy);
    let mut missed_slots = SlotSet::of_ranges(&shard.slots);
    missed_slots.remove(&SlotSet::of_ranges(&survivor.held_slots));
    Verdict::Survives(Survival { survivor, kept, given_up, missed_slots })
}

/// Term and index of a log's last entry, in the order in which Raft compares logs.
fn log_end(group: Option<&Group>) -> (u64, u64) {
    group.map_or((0, 0), |group| (group.last_log_term, group.last_log))
}

fn has_majority(answers: &[&StatusResponse], group: fn(&StatusResponse) -> Option<&Group>) -> bool {
    let groups = || answers.iter().filter_map(|answer| group(answer));
    if groups().any(|group| group.leader.is_some()) {
        return true;
    }
    let Some(newest) = groups().max_by_key(|group| log_end(Some(group))) else { return false };
    let may_vote = |id: &&u64| {
        answers
            .iter()
            .any(|one| one.node_id == **id && !one.lacks_data && log_end(group(one)).1 > 0)
    };
    let is_majority = |voters: &[u64]| voters.iter().filter(may_vote).count() * 2 > voters.len();
    is_majority(&newest.voters)
        && (newest.fewer_voters.is_empty() || is_majority(&newest.fewer_voters))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(node_id: u64, (last_log_term, last_log): (u64, u64)) -> StatusResponse {
        let group =
            Group { last_log_term, last_log, voters: vec![1, 2, 3, 4, 5], ..Group::default() };
        StatusResponse { node_id, group: Some(group), ..StatusResponse::default() }
    }

    /// The survivor, the kept and the given up; `Err`: whether there is a majority.
    fn judged(answers: &[StatusResponse]) -> Result<(u64, Vec<u64>, Vec<u64>), bool> {
        let replicas = (1..=5).map(|node_id| proto::Replica { node_id, ..Default::default() });
        let shard = proto::Shard { replicas: replicas.collect(), ..Default::default() };
        match judge(&shard, |id| answers.iter().find(|answer| answer.node_id == id)) {
            Verdict::Survives(it) => Ok((it.survivor.node_id, it.kept, it.given_up)),
            verdict => Err(verdict == Verdict::HasMajority),
        }
    }

    #[test]
    fn the_later_term_has_more_than_the_longer_log() {
        let answers = [answer(1, (3, 90)), answer(2, (4, 80)), answer(5, (0, 0))];
        assert_eq!(judged(&answers), Ok((2, vec![1, 5], vec![3, 4])));
        assert_eq!(judged(&answers[2..]), Err(false));
    }

    #[test]
    fn slots_that_arrived_without_the_survivor_are_named() {
        let range = |first, last| vec![proto::SlotRange { first, last }];
        let survivor = StatusResponse { held_slots: range(0, 6), ..answer(1, (1, 9)) };
        let replicas = vec![proto::Replica { node_id: 1, ..Default::default() }];
        let shard = proto::Shard { replicas, slots: range(3, 9), ..Default::default() };
        let Verdict::Survives(survival) = judge(&shard, |_| Some(&survivor)) else { panic!() };
        assert_eq!(survival.missed_slots.to_ranges(), range(7, 9));
    }

    #[test]
    fn only_replicas_with_all_their_data_count_for_the_majority() {
        let mut answers = [1, 2, 3].map(|id| answer(id, (1, 10 - id)));
        assert_eq!(judged(&answers), Err(true));
        answers[2].lacks_data = true;
        assert_eq!(judged(&answers), Ok((1, vec![2, 3], vec![4, 5])));
        answers[0].group.as_mut().unwrap().leader = Some(4);
        assert_eq!(judged(&answers), Err(true), "it hears a leader that the caller does not reach");
    }

    #[test]
    fn a_replica_that_is_ahead_in_the_meta_group_is_not_kept() {
        let with_meta = |id, data, meta| StatusResponse {
            meta_group: answer(id, meta).group,
            ..answer(id, data)
        };
        let answers = [with_meta(1, (1, 9), (1, 4)), with_meta(2, (1, 8), (1, 5))];
        assert_eq!(judged(&answers), Ok((1, vec![], vec![2, 3, 4, 5])));
    }
}
