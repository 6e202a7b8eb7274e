//! Filters out commands that must not be sent, and adds commands that make others comparable.

use super::{Step, values};
use crate::comparison::Words;

/// The longest timeout that is sent: longer ones would slow down the test.
const WAIT_SECONDS_MAX: f64 = 0.01;
/// XREAD refuses longer timeouts.
const WAIT_SECONDS_REFUSED: f64 = 9.22337203685477e15;

/// Whether the command can be sent: it neither blocks for long nor needs much memory, and its reply can be
/// compared.
pub(super) fn is_harmless(words: &Words) -> bool {
    let waits = wait_seconds(words).is_none_or(|seconds| {
        seconds.is_nan()
            || seconds < 0.0
            || (seconds > 0.0 && seconds <= WAIT_SECONDS_MAX)
            || seconds > WAIT_SECONDS_REFUSED
    });
    waits
        && !fills_memory(words)
        && !repeats_much(words)
        && !is_unspecified(words)
        && !is_listed_difference(words)
}

/// Whether the command makes a string of up to 512 MB, by setting a bit far behind its end.
fn fills_memory(words: &Words) -> bool {
    let offset = words.get(2).and_then(|bit| std::str::from_utf8(bit).ok()?.parse::<u64>().ok());
    words[0].eq_ignore_ascii_case(b"setbit")
        && offset.is_some_and(|offset| (1 << 24..=u64::from(u32::MAX)).contains(&offset))
}

/// Whether the servers are known to do different things. `differences.txt` lists each case.
fn is_listed_difference(words: &Words) -> bool {
    let name = words[0].to_ascii_lowercase();
    let is = |wanted: &str| name == wanted.as_bytes();
    let has = |wanted: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(wanted));
    let index = words.get(2).and_then(|index| std::str::from_utf8(index).ok()?.parse::<i64>().ok());
    let expires_fields = ["hexpire", "hpexpire", "hexpireat", "hpexpireat"].into_iter().any(is);
    let has_condition = [&b"ifeq"[..], b"ifne", b"ifdeq", b"ifdne"].into_iter().any(has);
    (is("bitfield") && has(b"sat") && has(b"-9223372036854775808"))
        || (is("lset") && index.is_some_and(|index| i32::try_from(index).is_err()))
        || (is("set") && has(b"nx") && has_condition)
        || (is("delex") && words.len() > 2 && !(words.len() == 4 && has_condition))
        || (is("xreadgroup") && has(b"claim"))
        || (expires_fields && words.last().is_some_and(|word| word == b"nx"))
        || has_malformed_digest(words)
}

/// Redis checks a digest only if the key exists, and 8.8.0 then replies twice to SET with GET.
fn has_malformed_digest(words: &Words) -> bool {
    words.windows(2).any(|pair| {
        [b"ifdeq", b"ifdne"].iter().any(|option| pair[0].eq_ignore_ascii_case(*option))
            && pair[1].len() != 16
    })
}

/// A lexicographical range of a sorted set with different scores.
fn is_unspecified(words: &Words) -> bool {
    let name = words[0].to_ascii_lowercase();
    let lexical = name.ends_with(b"lex") || name == b"zlexcount";
    let by_lex = words.iter().any(|word| word.eq_ignore_ascii_case(b"bylex"));
    let source = words.get(if name == b"zrangestore" { 2 } else { 1 });
    (lexical || by_lex) && source.is_some_and(|key| !values::is_lex(key))
}

/// The timeout of a blocking command, if it is a number.
fn wait_seconds(words: &Words) -> Option<f64> {
    let number = |word: &Vec<u8>| std::str::from_utf8(word).ok()?.trim().parse::<f64>().ok();
    match words[0].to_ascii_lowercase().as_slice() {
        b"blpop" | b"brpop" | b"bzpopmin" | b"bzpopmax" | b"brpoplpush" | b"blmove" => {
            number(words.last()?)
        }
        b"blmpop" | b"bzmpop" => number(words.get(1)?),
        b"blmovem" => number(words.get(5)?),
        b"xread" | b"xreadgroup" => {
            let at = words.iter().position(|word| word.eq_ignore_ascii_case(b"block"))?;
            Some(number(words.get(at + 1)?)? / 1e3)
        }
        _ => None,
    }
}

/// Whether the command asks for many random members: a negative count allows repetitions.
fn repeats_much(words: &Words) -> bool {
    let draws = [&b"srandmember"[..], b"hrandfield", b"zrandmember"];
    let count = words.get(2).and_then(|count| std::str::from_utf8(count).ok()?.parse::<i64>().ok());
    let drawn = draws.iter().any(|name| words[0].eq_ignore_ascii_case(name));
    // The servers refuse the lowest integer.
    drawn && count.is_some_and(|count| (i64::MIN + 1..-1_000).contains(&count))
}

/// The command, with others before or after it that the comparison needs.
pub(super) fn step(words: Words) -> Step {
    let key = words.get(1).cloned().unwrap_or_default();
    let has = |wanted: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(wanted));
    let delete = |key: &[u8]| vec![b"DEL".to_vec(), key.to_vec()];
    let kind_of = |key: &[u8]| vec![b"TYPE".to_vec(), key.to_vec()];
    match words[0].to_ascii_lowercase().as_slice() {
        // The remaining members are random, so the key is deleted.
        b"spop" => vec![words, delete(&key)],
        // With one key, Redis caches the estimate in the key's string; we do not. So the key is given twice.
        b"pfcount" if words.len() == 2 => vec![[words, vec![key]].concat()],
        // The entry's id depends on the time, so the key is deleted.
        b"xadd" if has(b"*") => vec![words, delete(&key)],
        // Since Redis 7.2 these commands create a consumer even if it gets no entries.
        b"xclaim" | b"xautoclaim" if words.len() > 3 => {
            vec![create_consumer(&key, &words[2..4]), words]
        }
        b"xreadgroup" if words.len() > 3 => {
            let streams = words.iter().position(|word| word.eq_ignore_ascii_case(b"streams"));
            let keys_and_ids = streams.map_or(&[][..], |at| &words[at + 1..]);
            let keys = &keys_and_ids[..keys_and_ids.len().div_ceil(2)];
            let mut step: Step =
                keys.iter().map(|key| create_consumer(key, &words[2..4])).collect();
            step.push(words);
            step
        }
        // The order of equal weights may depend on the random order of a set, so the result is deleted.
        b"sort" if has(b"by") && has(b"alpha") && has(b"store") => {
            let stored: Vec<Words> = destinations(&words).map(delete).collect();
            [vec![kind_of(&key), words], stored].concat()
        }
        b"sort" | b"sort_ro" => vec![kind_of(&key), words],
        b"object" => {
            let key = words.get(2).cloned().unwrap_or_default();
            vec![kind_of(&key), words]
        }
        _ => vec![words],
    }
}

/// XGROUP CREATECONSUMER for a key; `group` has the names of the group and the consumer.
fn create_consumer(key: &[u8], group: &[Vec<u8>]) -> Words {
    let create = [b"XGROUP", &b"CREATECONSUMER"[..], key].map(<[u8]>::to_vec);
    [&create[..], group].concat()
}

/// The keys that follow STORE.
fn destinations(words: &Words) -> impl Iterator<Item = &[u8]> {
    let pairs = words.iter().zip(words.iter().skip(1));
    pairs.filter(|(word, _)| word.eq_ignore_ascii_case(b"store")).map(|(_, key)| key.as_slice())
}
