//! Sets of moments.

use serde::{Deserialize, Serialize};

/// An interval of time, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// Its first moment, in Unix milliseconds.
    pub from_ms: u64,
    /// Its last one.
    pub until_ms: u64,
}

/// Spans in order, with gaps between them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanSet(Vec<Span>);

impl Span {
    /// Whether it has a moment.
    pub fn contains(self, at_ms: u64) -> bool {
        (self.from_ms..=self.until_ms).contains(&at_ms)
    }
}

impl FromIterator<Span> for SpanSet {
    /// Takes spans in any order. One that ends before it begins is empty.
    fn from_iter<I: IntoIterator<Item = Span>>(spans: I) -> SpanSet {
        let mut spans: Vec<Span> =
            spans.into_iter().filter(|span| span.from_ms <= span.until_ms).collect();
        spans.sort_unstable();
        spans.dedup_by(|next, span| {
            let touches = next.from_ms <= span.until_ms.saturating_add(1);
            span.until_ms = span.until_ms.max(if touches { next.until_ms } else { 0 });
            touches
        });
        SpanSet(spans)
    }
}

impl SpanSet {
    /// Its spans, the oldest first.
    pub fn spans(&self) -> &[Span] {
        &self.0
    }

    /// Whether it has a moment.
    pub fn contains(&self, at_ms: u64) -> bool {
        self.0.iter().any(|span| span.contains(at_ms))
    }

    /// Its last moment.
    pub fn last_ms(&self) -> Option<u64> {
        self.0.last().map(|span| span.until_ms)
    }

    pub(crate) fn or(&self, other: &SpanSet) -> SpanSet {
        self.0.iter().chain(&other.0).copied().collect()
    }

    pub(crate) fn and(&self, other: &SpanSet) -> SpanSet {
        let (mut both, mut ours, mut theirs) = (Vec::new(), &self.0[..], &other.0[..]);
        while let ([our, ..], [their, ..]) = (ours, theirs) {
            let (from_ms, until_ms) =
                (our.from_ms.max(their.from_ms), our.until_ms.min(their.until_ms));
            both.push(Span { from_ms, until_ms });
            if our.until_ms == until_ms { ours = &ours[1..] } else { theirs = &theirs[1..] }
        }
        both.into_iter().collect()
    }

    pub(crate) fn without(&self, other: &SpanSet) -> SpanSet {
        let begins =
            [0].into_iter().chain(other.0.iter().map(|span| span.until_ms.saturating_add(1)));
        let ends = other.0.iter().map(|span| span.from_ms.checked_sub(1)).chain([Some(u64::MAX)]);
        let gaps =
            begins.zip(ends).filter_map(|(from_ms, end)| Some(Span { from_ms, until_ms: end? }));
        self.and(&gaps.collect())
    }

    /// The part from this moment on.
    pub(crate) fn since(&self, from_ms: u64) -> SpanSet {
        self.and(&SpanSet(vec![Span { from_ms, until_ms: u64::MAX }]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_those_of_sets() {
        let of = |bits: u64| -> SpanSet {
            let moments = (0..6).filter(|at| bits >> at & 1 == 1);
            moments.map(|at| Span { from_ms: at, until_ms: at }).collect()
        };
        for (one, other) in (0..64).flat_map(|one| (0..64).map(move |other| (one, other))) {
            assert_eq!(of(one).or(&of(other)), of(one | other));
            assert_eq!(of(one).and(&of(other)), of(one & other));
            assert_eq!(of(one).without(&of(other)), of(one & !other));
        }
    }
}
