//! Checks a ring of queues between which jobs are moved, and from which they may be popped: at every moment a job is in
//! one queue, unless one client has popped it, or a late pop is about to put it back.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Element, Outcome, Span};

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) pushes: BTreeMap<Element, Span>,
    /// Pops with the job that they returned.
    pub(crate) pops: Vec<(Span, Element)>,
    /// Pops without a reply, each of which may have taken a job.
    pub(crate) pops_unknown: Vec<Span>,
    /// Pops that answered nil so late that each may have held a job for a while. It is back before the reply.
    pub(crate) pops_late: Vec<Span>,
    /// Reads of all queues in one transaction.
    pub(crate) reads: Vec<(Span, Vec<Element>)>,
}

impl History {
    /// Describes the first anomaly, if there is one.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut popped = BTreeMap::new();
        for (span, job) in &self.pops {
            self.check_pushed(*job)?;
            if let Some(other) = popped.insert(*job, span) {
                return Err(format!("doubled job: {job} was popped at {other:?} and at {span:?}"));
            }
        }
        for (read, jobs) in &self.reads {
            let mut found = BTreeSet::new();
            for job in jobs {
                self.check_pushed(*job)?;
                let is_gone = popped.get(job).is_some_and(|pop| pop.ended < read.started);
                if !found.insert(*job) || is_gone {
                    return Err(format!("doubled job: {job} is among {jobs:?} at {read:?}"));
                }
            }
            let must_be_there = |job: &Element, push: &Span| {
                push.outcome == Outcome::Done
                    && push.ended < read.started
                    && popped.get(job).is_none_or(|pop| read.ended < pop.started)
            };
            let expected = self.pushes.iter().filter(|(job, push)| must_be_there(job, push));
            let missing: Vec<_> =
                expected.map(|(job, _)| job).filter(|job| !found.contains(job)).collect();
            let unknown = self.pops_unknown.iter().filter(|pop| pop.started < read.ended).count();
            let overlaps = |pop: &&Span| pop.started < read.ended && read.started < pop.ended;
            let late = self.pops_late.iter().filter(overlaps).count();
            if missing.len() > unknown + late {
                return Err(format!(
                    "lost job: {missing:?} are missing at {read:?}, after {unknown} pops without a reply, and \
                     during {late} late ones"
                ));
            }
        }
        Ok(())
    }

    fn check_pushed(&self, job: Element) -> Result<(), String> {
        match self.pushes.get(&job) {
            Some(push) if push.outcome != Outcome::Failed => Ok(()),
            push => Err(format!("aborted read: job {job} exists, and its push is {push:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome::{Done, Failed, Unknown};

    /// Jobs 1 and 2 were acknowledged, 3 has an unknown outcome, and 4 was refused. Pops and a read follow.
    fn is_possible(popped: &[Element], pops_unknown: usize, left: &[Element]) -> bool {
        let span = |started, outcome| Span { started, ended: started + 1, outcome };
        let history = History {
            pushes: (1..).zip([Done, Done, Unknown, Failed].map(|end| span(0, end))).collect(),
            pops: popped.iter().map(|job| (span(2, Done), *job)).collect(),
            pops_unknown: vec![span(2, Unknown); pops_unknown],
            pops_late: Vec::new(),
            reads: vec![(span(4, Done), left.to_vec())],
        };
        history.check().is_ok()
    }

    #[test]
    fn a_job_is_in_one_place() {
        assert!(is_possible(&[1], 0, &[2]));
        assert!(!is_possible(&[1, 1], 0, &[2]), "popped twice");
        assert!(!is_possible(&[1], 0, &[1, 2]), "popped, and still there");
        assert!(!is_possible(&[1], 0, &[2, 2]), "in two queues");
        assert!(!is_possible(&[1], 0, &[]), "lost");
        assert!(!is_possible(&[1], 0, &[2, 4]), "refused, and there");
    }

    #[test]
    fn an_operation_without_a_reply_may_have_added_or_taken_one_job() {
        assert!(is_possible(&[1, 3], 0, &[2]));
        assert!(is_possible(&[1], 1, &[]));
        assert!(!is_possible(&[], 1, &[]));
    }

    #[test]
    fn a_late_pop_may_hold_one_job_until_it_answers() {
        let span = |started, ended| Span { started, ended, outcome: Done };
        let is_possible = |read: Span, left: &[Element]| {
            let history = History {
                pushes: [(1, span(0, 1)), (2, span(0, 1))].into(),
                pops_late: vec![span(4, 7)],
                reads: vec![(read, left.to_vec())],
                ..History::default()
            };
            history.check().is_ok()
        };
        assert!(is_possible(span(5, 6), &[2]));
        assert!(is_possible(span(6, 8), &[1, 2]));
        assert!(!is_possible(span(5, 6), &[]), "two jobs for one pop");
        assert!(!is_possible(span(2, 3), &[2]), "missing before the pop");
        assert!(!is_possible(span(8, 9), &[2]), "never put back");
    }
}
