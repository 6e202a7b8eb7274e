//! Checks a group of keys that MSET always sets to one value: every read finds the keys equal, and the group is
//! linearizable as one register.
//!
//! Each value is written once, so no search is needed (Gibbons and Korach, 1997). A value must be current from the
//! first end to the last start of the operations that write or read it. No other value can have its turn within that
//! time.

use std::collections::BTreeMap;

use crate::{Element, Outcome, Span};

/// The value of keys that do not exist.
pub(crate) const ABSENT: Element = 0;

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) writes: BTreeMap<Element, Span>,
    /// Reads of some of the keys, with their values.
    pub(crate) reads: Vec<(Span, Vec<Element>)>,
}

/// The operations on one value.
#[derive(Clone, Copy, Debug)]
struct Zone {
    value: Element,
    first_end: u64,
    last_start: u64,
}

impl History {
    /// Describes the first anomaly, if there is one.
    pub(crate) fn check(&self) -> Result<(), String> {
        let (mut lasting, brief): (Vec<Zone>, Vec<Zone>) =
            self.zones()?.into_values().partition(|zone| zone.first_end < zone.last_start);
        lasting.sort_unstable_by_key(|zone| zone.first_end);
        let neighbours = lasting.windows(2).map(|pair| (pair[0], pair[1]));
        let enclosing = brief.iter().filter_map(|zone| {
            let count = lasting.partition_point(|other| other.first_end < zone.last_start);
            Some((*lasting[..count].last()?, *zone))
        });
        match neighbours.chain(enclosing).find(|(one, other)| other.first_end < one.last_start) {
            Some((Zone { value, first_end, last_start }, other)) => Err(format!(
                "stale read: MSET of {value} is current at {first_end} and at {last_start}, but that \
                 of {} in between",
                other.value
            )),
            None => Ok(()),
        }
    }

    fn zones(&self) -> Result<BTreeMap<Element, Zone>, String> {
        let initial = Span { started: 0, ended: 0, outcome: Outcome::Done };
        let writes = self.writes.iter().chain([(&ABSENT, &initial)]);
        let mut zones = BTreeMap::new();
        for (&value, span) in writes.filter(|(_, span)| span.outcome != Outcome::Failed) {
            zones.insert(value, Zone { value, first_end: span.latest(), last_start: span.started });
        }
        for (span, values) in &self.reads {
            let value = values[0];
            if values.iter().any(|other| *other != value) {
                return Err(format!("half of an MSET: {values:?} were read at {span:?}"));
            }
            let write = self.writes.get(&value);
            let is_early = write.is_some_and(|write| span.ended < write.started);
            let Some(zone) = zones.get_mut(&value).filter(|_| !is_early) else {
                return Err(format!("aborted read: {value} at {span:?}, of the MSET at {write:?}"));
            };
            zone.first_end = zone.first_end.min(span.ended);
            zone.last_start = zone.last_start.max(span.started);
        }
        Ok(zones)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome::{Done, Failed, Unknown};

    /// Value 1 is written from 1 to 2, and value 2 from 10 to 20. Each read takes one moment.
    fn check(second: Outcome, reads: &[(u64, &[Element])]) -> Result<(), String> {
        let span = |started, ended, outcome| Span { started, ended, outcome };
        let writes = BTreeMap::from([(1, span(1, 2, Done)), (2, span(10, 20, second))]);
        let reads = reads.iter().map(|(at, values)| (span(*at, at + 1, Done), values.to_vec()));
        History { writes, reads: reads.collect() }.check()
    }

    #[test]
    fn a_write_takes_effect_at_one_moment_for_all_keys() {
        assert_eq!(check(Done, &[(11, &[1, 1]), (13, &[2]), (30, &[2, 2])]), Ok(()));
        assert!(check(Done, &[(11, &[1, 2])]).unwrap_err().starts_with("half"));
        assert!(check(Done, &[(11, &[2]), (13, &[1])]).unwrap_err().starts_with("stale"));
        assert!(check(Done, &[(30, &[1])]).unwrap_err().starts_with("stale"));
        assert!(check(Done, &[(5, &[ABSENT])]).unwrap_err().starts_with("stale"));
        assert!(check(Done, &[(5, &[2])]).is_err(), "before it was sent");
    }

    #[test]
    fn a_write_without_a_reply_may_take_effect_late_and_a_refused_one_never() {
        assert_eq!(check(Unknown, &[(30, &[1])]), Ok(()));
        assert_eq!(check(Unknown, &[(30, &[1]), (40, &[2])]), Ok(()));
        assert!(check(Unknown, &[(30, &[2]), (40, &[1]), (50, &[2])]).is_err());
        assert!(check(Failed, &[(30, &[2])]).unwrap_err().starts_with("aborted read"));
    }
}
