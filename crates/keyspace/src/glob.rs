//! Glob patterns as `KEYS` and `SCAN MATCH` understand them: `*`, `?`, `[a-z]`, `[^a-z]`, `\x`.
//!
//! Everything but a star consumes exactly one byte, so after a mismatch it is enough to let the
//! *last* star consume one byte more. That needs no recursion, and at most pattern times text
//! steps; a matcher that retries every star takes exponential time for `a*a*a*a*b`. The usual patterns
//! take far fewer: what follows the last star is compared only with the end of the text, and a
//! plain byte after another star is searched for.
//!
//! Two quirks of Redis are kept, since clients can see them: an unclosed class extends to the end
//! of the pattern, and only the empty pattern matches the empty text (callers handle a single `*`
//! before, see [`is_everything`]).

use std::convert::Infallible;

use crate::budget::{Budget, BudgetExceeded};

/// Steps for each byte of the text that count as linear work: those of any pattern of this length. Chosen by eye.
const STEPS_FREE_PER_BYTE: usize = 32;

/// A search for one byte passes so many in the time of a step. It is not worth beginning for fewer.
const SEARCHED_BYTES_PER_STEP: usize = 16;

/// One search passes no more, so that a caller's limit can stop it.
const SEARCHED_BYTES_MAX: usize = 4096;

/// Whether `pattern` matches the whole of `text`.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let Ok(is_match) = matches_counted(pattern, text, |_| Ok::<(), Infallible>(()));
    is_match
}

/// The same for a command, which spends the steps of a long pattern.
pub(crate) fn matches_within(
    pattern: &[u8],
    text: &[u8],
    budget: &Budget,
) -> Result<bool, BudgetExceeded> {
    if pattern.len() <= STEPS_FREE_PER_BYTE {
        return Ok(matches(pattern, text));
    }
    let mut free = text.len().saturating_mul(STEPS_FREE_PER_BYTE);
    matches_counted(pattern, text, |steps| {
        let excess = steps.saturating_sub(free);
        free = free.saturating_sub(steps);
        if excess > 0 { budget.spend_work(excess as u64) } else { Ok(()) }
    })
}

/// The same for a caller with a limit of its own. Calls `count` again and again with its steps, each about a byte of
/// the pattern that it has read, and stops if that fails.
pub fn matches_counted<E>(
    pattern: &[u8],
    text: &[u8],
    mut count: impl FnMut(usize) -> Result<(), E>,
) -> Result<bool, E> {
    if text.is_empty() {
        return Ok(pattern.is_empty());
    }
    let (mut p, mut t) = (0, 0);
    // Where to resume after a mismatch: after the last star, with it consuming one byte more.
    let mut retry: Option<(usize, usize)> = None;
    while t < text.len() {
        if pattern.get(p) == Some(&b'*') {
            count(1)?;
            p += 1;
            if p == pattern.len() {
                return Ok(true);
            }
            let (elements, end) = until_star(pattern, p, text.len() - t);
            count(end - p)?;
            if elements > text.len() - t {
                return Ok(false);
            } else if end == pattern.len() {
                (t, retry) = (text.len() - elements, None);
            } else {
                retry = Some((p, t));
            }
            continue;
        }
        let (is_match, next) = step(pattern, p, text[t]);
        count(next - p)?;
        if is_match {
            p = next;
            t += 1;
            continue;
        }
        let Some((after_star, taken)) = retry else { return Ok(false) };
        (p, t) = (after_star, taken + 1);
        let (first, rest) = (pattern[p], &text[t..text.len().min(t + SEARCHED_BYTES_MAX)]);
        if rest.len() > SEARCHED_BYTES_PER_STEP && first != rest[0] && !b"?[\\".contains(&first) {
            let passed = memchr::memchr(first, rest).unwrap_or(rest.len());
            count(1 + passed / SEARCHED_BYTES_PER_STEP)?;
            t += passed;
        }
        retry = Some((p, t));
    }
    let stars = pattern[p..].iter().take_while(|&&byte| byte == b'*').count();
    count(stars)?;
    Ok(p + stars == pattern.len())
}

/// The number of elements from `p` to the next star or the end, and that position. It stops at one more than `max`.
fn until_star(pattern: &[u8], mut p: usize, max: usize) -> (usize, usize) {
    let mut elements = 0;
    while elements <= max && pattern.get(p).is_some_and(|byte| *byte != b'*') {
        (elements, p) = (elements + 1, step(pattern, p, 0).1);
    }
    (elements, p)
}

/// Whether the pattern is a single `*`, which matches every key, even the empty one.
pub fn is_everything(pattern: &[u8]) -> bool {
    pattern == b"*"
}

/// Matches one byte against the element at `p`. Returns whether it matches, and the position after the element.
fn step(pattern: &[u8], p: usize, byte: u8) -> (bool, usize) {
    match pattern.get(p) {
        None => (false, p),
        Some(b'?') => (true, p + 1),
        Some(b'[') => class(pattern, p + 1, byte),
        Some(b'\\') if p + 1 < pattern.len() => (pattern[p + 1] == byte, p + 2),
        Some(literal) => (*literal == byte, p + 1),
    }
}

/// Matches one byte against the class whose content starts at `p`.
fn class(pattern: &[u8], mut p: usize, byte: u8) -> (bool, usize) {
    let negated = pattern.get(p) == Some(&b'^');
    if negated {
        p += 1;
    }
    let mut found = false;
    while p < pattern.len() {
        match pattern[p] {
            b'\\' if p + 1 < pattern.len() => {
                found |= pattern[p + 1] == byte;
                p += 2;
            }
            b']' => {
                p += 1;
                break;
            }
            start if p + 2 < pattern.len() && pattern[p + 1] == b'-' => {
                found |= in_range(start, pattern[p + 2], byte);
                p += 3;
            }
            literal => {
                found |= literal == byte;
                p += 1;
            }
        }
    }
    (found != negated, p)
}

/// As in Redis on x86-64, ranges compare bytes as signed and may be reversed.
fn in_range(start: u8, end: u8, byte: u8) -> bool {
    let (start, end, byte) = (start as i8, end as i8, byte as i8);
    (start.min(end)..=start.max(end)).contains(&byte)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The obvious matcher: try every length for every star.
    fn model(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern.first(), text.first()) {
            (None, None) => true,
            (Some(b'*'), None) => model(&pattern[1..], text),
            (Some(b'*'), Some(_)) => model(&pattern[1..], text) || model(pattern, &text[1..]),
            (Some(_), Some(&byte)) => {
                let (is_match, next) = step(pattern, 0, byte);
                is_match && model(&pattern[next..], &text[1..])
            }
            _ => false,
        }
    }

    #[test]
    fn redis_examples() {
        let table: &[(&str, &str, bool)] = &[
            ("h?llo", "hello", true),
            ("h*llo", "heeeello", true),
            ("h*llo", "hllo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hbllo", true),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("[\\]]", "]", true),
            ("[a", "a", true),
            ("[a-", "-", true),
            ("[a-]", "b", false),
            ("[", "[", false),
            ("[^", "x", true),
            ("\\", "\\", true),
            ("", "", true),
            ("**", "", false),
            ("a**", "a", true),
            ("", "a", false),
        ];
        for &(pattern, text, expected) in table {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_do_not_take_exponential_time() {
        let pattern = b"a*".repeat(1000);
        let text = vec![b'a'; 20_000];
        assert!(matches(&pattern, &text));
        assert!(!matches(&[pattern, b"b".to_vec()].concat(), &text));
    }

    #[test]
    fn the_usual_patterns_take_few_steps_for_a_long_text() {
        let text = vec![b'k'; 1 << 20];
        for (pattern, steps_max) in [("*:word", 20), ("k*[ab]?", 20), ("*word*", text.len() / 10)] {
            let mut steps = 0;
            let count = |more| {
                steps += more;
                if steps <= steps_max { Ok(()) } else { Err(()) }
            };
            assert_eq!(matches_counted(pattern.as_bytes(), &text, count), Ok(false), "{pattern}");
        }
    }

    #[test]
    fn a_search_is_counted_in_parts_and_finds_a_word_at_their_ends() {
        for before in SEARCHED_BYTES_MAX * 2 - 2..SEARCHED_BYTES_MAX * 2 + 5 {
            let text = [&vec![b'k'; before][..], b"word!"].concat();
            let count = |more| if more <= 300 { Ok(()) } else { Err(more) };
            assert_eq!(matches_counted(b"*word*", &text, count), Ok(true));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]
        #[test]
        fn agrees_with_the_recursive_model(
            pattern in r"[ab*?\[\]^\\-]{0,10}",
            text in r"[ab\-\]]{1,8}|([ab]{0,2}c{0,20}){1,2}[ab]{1,2}",
        ) {
            prop_assert_eq!(
                matches(pattern.as_bytes(), text.as_bytes()),
                model(pattern.as_bytes(), text.as_bytes())
            );
        }

        #[test]
        fn any_bytes_are_accepted(pattern: Vec<u8>, text: Vec<u8>) {
            matches(&pattern, &text);
        }
    }
}
