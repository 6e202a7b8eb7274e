//! Random samples of a collection: SPOP, SRANDMEMBER, HRANDFIELD, ZRANDMEMBER.
//!
//! Elements are chosen by index, from 0 to one below the collection's size, with the command's
//! random numbers. All sets of indexes of one size are equally likely.

use std::collections::BTreeSet;

use resp::Reply;

use crate::access::View;
use crate::argument::integer;

/// The most elements of a sample with repetition (negative COUNT). Redis has no limit, and fills
/// the client's output buffer until memory runs out.
const REPEATED_MAX: u64 = 1 << 20;

/// The most bytes of a sample with repetition: the limit of a string.
const REPEATED_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Steps to draw an element and to reply with it.
const DRAW_STEPS: u64 = 16;

/// What an element takes as an index, as it is drawn, and as a pair in a reply.
const DRAWN_BYTES: usize = 128;

/// If the sample has at least a quarter of the elements, deciding for each element in turn is
/// cheaper than remembering the chosen ones.
const DENSE_SHARE: usize = 4;

/// The error for replies that would be too long.
pub(crate) const TOO_MANY: Reply<'static> = Reply::error("ERR value is out of range");

/// The COUNT argument: if positive, that many distinct elements; if negative, that many elements
/// with repetition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Count(i64);

impl Count {
    /// Parses the argument.
    pub(crate) fn read(argument: &[u8]) -> Result<Count, Reply<'static>> {
        match integer(argument)? {
            i64::MIN => Err(Reply::error(
                "ERR value is out of range, value must between -9223372036854775807 and \
                 9223372036854775807",
            )),
            count => Ok(Count(count)),
        }
    }

    /// Whether Redis refuses to return so many pairs.
    pub(crate) fn is_too_many_pairs(self) -> bool {
        self.0.unsigned_abs() > i64::MAX.unsigned_abs() / 2
    }

    /// Whether elements may repeat.
    fn repeats(self) -> bool {
        self.0 < 0
    }

    /// Random elements of a collection of `len` elements, in its order unless they may repeat. `at_all` returns those
    /// at some indexes. `bytes` returns the length of one, and how much of that the reply has.
    pub(crate) fn sample<T>(
        self,
        view: &View<'_>,
        len: usize,
        at_all: impl FnOnce(&[usize]) -> Vec<T>,
        bytes: impl Fn(&T) -> (usize, usize),
    ) -> Result<Vec<T>, Reply<'static>> {
        if !self.repeats() {
            let count = usize::try_from(self.0).unwrap_or(usize::MAX);
            view.budget().take_room(count.min(len) * DRAWN_BYTES)?;
            return Ok(at_all(&distinct_indexes(view, len, count)));
        }
        let count = self.0.unsigned_abs();
        if count > REPEATED_MAX {
            return Err(TOO_MANY);
        }
        view.budget().spend_work(count.saturating_sub(len as u64) * DRAW_STEPS)?;
        view.budget().take_room(count as usize * DRAWN_BYTES)?;
        let state = view.random_state();
        let indexes: Vec<usize> = (0..count).map(|_| random_index(view, len)).collect();
        let drawn = at_all(&indexes);
        check_bytes(drawn.iter().map(|element| bytes(element).0))?;
        let returned = indexes.iter().zip(drawn.iter().map(|element| bytes(element).1));
        if let Err(exceeded) = view.budget().spend_repeats(returned) {
            // A refused command has no effect, not even on the random numbers of the next one.
            if let Some(state) = state {
                view.set_random_state(state);
            }
            return Err(exceeded.into());
        }
        Ok(drawn)
    }
}

/// A random index into a collection of `len` elements, which must not be 0.
pub(crate) fn random_index(view: &View<'_>, len: usize) -> usize {
    view.random_below(len as u64) as usize
}

/// `count` distinct indexes into a collection of `len` elements, ascending; all if there are fewer.
/// Takes time and memory in proportion to the result.
pub(crate) fn distinct_indexes(view: &View<'_>, len: usize, count: usize) -> Vec<usize> {
    if count >= len {
        return (0..len).collect();
    }
    if len / DENSE_SHARE <= count {
        let mut wanted = count;
        let is_chosen = |index: &usize| {
            // Selection sampling: take it with the probability wanted / remaining.
            let chosen = wanted > 0 && random_index(view, len - index) < wanted;
            wanted -= usize::from(chosen);
            chosen
        };
        return (0..len).filter(is_chosen).collect();
    }
    // Floyd's algorithm: the range grows by one index per step, which is taken if the random one
    // already was.
    let mut chosen = BTreeSet::new();
    for last in len - count..len {
        let drawn = random_index(view, last + 1);
        if !chosen.insert(drawn) {
            chosen.insert(last);
        }
    }
    chosen.into_iter().collect()
}

/// Fails if a sample with repetition, given by the lengths of its elements, would be too long.
fn check_bytes(lengths: impl Iterator<Item = usize>) -> Result<(), Reply<'static>> {
    let mut rest = REPEATED_BYTES_MAX;
    for length in lengths {
        rest = rest.checked_sub(length).ok_or(TOO_MANY)?;
    }
    Ok(())
}
