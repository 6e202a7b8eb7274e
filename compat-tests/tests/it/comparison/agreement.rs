//! Decides whether two servers' replies to the same commands are equivalent.
//!
//! Usually the bytes must be equal. Unordered replies are compared by their items, random ones as far as
//! they are determined, and times with a tolerance.

use compat_tests::resp::{self, Value};

use super::{Words, errors};

/// Tolerance for times: the second server executes the commands later.
const TIME_TOLERANCE_MS: i64 = 60_000;
/// Only larger integers are taken for Unix times in milliseconds. A lower bound would hide other differences.
const UNIX_TIME_MIN_MS: i64 = 100_000_000_000;
/// No collection here is so large: a random selection of this many returns every element.
const SELECTS_ALL: i64 = 1 << 31;

/// The index of the first command that the two servers answered differently.
pub(super) fn first_difference(
    commands: &[&Words],
    ours: &[Vec<u8>],
    redis: &[Vec<u8>],
) -> Option<usize> {
    let mut queued: Vec<usize> = Vec::new();
    let mut kind = String::new();
    for (at, words) in commands.iter().enumerate() {
        let (ours, redis) = (&ours[at], &redis[at]);
        let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
        if redis == b"+QUEUED\r\n" && ours == redis {
            queued.push(at);
            continue;
        }
        let before = if is("exec") { std::mem::take(&mut queued) } else { Vec::new() };
        if is("discard") {
            queued.clear();
        }
        if ours != redis {
            let (ours, redis) = (decoded(ours), decoded(redis));
            let before: Vec<&Words> = before.iter().map(|index| commands[*index]).collect();
            if !agree(words, &kind, &before, &ours, &redis) {
                return Some(at);
            }
            if stored_in_ours_only(words, &before, &ours.0, &redis.0) {
                // The servers have different keys from here on.
                return None;
            }
        }
        kind = kind_after(redis);
    }
    None
}

fn decoded(bytes: &[u8]) -> (Value, u8) {
    (resp::decode(bytes).expect("a whole reply").0, bytes[0])
}

/// The key's type, if this is a reply to TYPE.
fn kind_after(reply: &[u8]) -> String {
    let text = reply.strip_prefix(b"+").and_then(|text| text.strip_suffix(b"\r\n"));
    String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
}

/// `kind` is the type of the command's key, if the generator sent TYPE just before. `queued` are the
/// commands that EXEC executes.
fn agree(
    words: &Words,
    kind: &str,
    queued: &[&Words],
    ours: &(Value, u8),
    redis: &(Value, u8),
) -> bool {
    let ((ours, our_mark), (redis, mark)) = (ours, redis);
    match (ours, redis) {
        (_, Value::Error(_)) => equivalent(words, kind, ours, redis),
        _ if our_mark != mark => false,
        (Value::Array(ours), Value::Array(redis)) if !queued.is_empty() => {
            let mut kind = String::new();
            ours.len() == redis.len()
                && redis.len() == queued.len()
                && ours.iter().zip(redis).zip(queued).all(|((ours, redis), words)| {
                    let same = ours == redis || equivalent(words, &kind, ours, redis);
                    kind =
                        if let Value::Status(kind) = redis { kind.clone() } else { String::new() };
                    same
                })
        }
        _ => equivalent(words, kind, ours, redis),
    }
}

/// Whether only Redis refused SORT: for Redis 8.8, empty strings and those that start with a space are no numbers.
fn is_sorted_by_ours_only(words: &Words, ours: &Value, redis: &Value) -> bool {
    let sorts = [&b"sort"[..], b"sort_ro"].iter().any(|name| words[0].eq_ignore_ascii_case(name));
    let refusal = Value::Error("ERR One or more scores can't be converted into double".to_owned());
    sorts && !ours.is_error() && *redis == refusal
}

/// Whether such a SORT had STORE. `queued` are the commands that EXEC executes.
fn stored_in_ours_only(words: &Words, queued: &[&Words], ours: &Value, redis: &Value) -> bool {
    if let (Some(ours), Some(redis), false) = (list(ours), list(redis), queued.is_empty()) {
        let mut replies = queued.iter().zip(ours).zip(redis);
        return replies.any(|((words, ours), redis)| stored_in_ours_only(words, &[], ours, redis));
    }
    is_sorted_by_ours_only(words, ours, redis) && matches!(ours, Value::Integer(_))
}

fn equivalent_errors(ours: &str, redis: &str) -> bool {
    // Redis quotes an argument up to its first NUL, and some of its error texts end there.
    let quoted = ours.split_once('\0').is_some_and(|(head, tail)| {
        redis.strip_prefix(head).is_some_and(|rest| tail.ends_with(rest))
    });
    // Redis quotes invalid UTF-8 unchanged. Our errors are text, and so are both values here.
    ours == redis || quoted
}

/// Whether replies with different bytes are equivalent for this command.
fn equivalent(words: &Words, kind: &str, ours: &Value, redis: &Value) -> bool {
    if let (Value::Error(ours), Value::Error(redis)) = (ours, redis) {
        return equivalent_errors(ours, redis) || errors::are_listed(words, ours, redis);
    }
    if redis.is_error() {
        return is_sorted_by_ours_only(words, ours, redis);
    }
    let name = String::from_utf8_lossy(&words[0]).to_ascii_lowercase();
    let second = words.get(1).map(|word| String::from_utf8_lossy(word).to_ascii_lowercase());
    let has = |wanted: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(wanted));
    match (name.as_str(), second.as_deref()) {
        ("keys" | "smembers" | "sunion" | "sinter" | "sdiff" | "hkeys" | "hvals", _) => {
            sorted(ours) == sorted(redis)
        }
        ("hgetall", _) => sorted_pairs(ours) == sorted_pairs(redis),
        ("scan" | "sscan" | "hscan" | "zscan", _) => equivalent_scans(words, ours, redis),
        ("spop" | "srandmember" | "hrandfield" | "zrandmember", _) => {
            equivalent_selections(words, ours, redis)
        }
        ("randomkey" | "dump", _) => same_kind(ours, redis),
        ("xadd", _) if has(b"*") => same_kind(ours, redis),
        ("sort" | "sort_ro", _) if has_unspecified_order(words, kind) => {
            same_size(ours, redis) && (has(b"limit") || sorted(ours) == sorted(redis))
        }
        ("sort" | "sort_ro", _) if has(b"alpha") => up_to_nul(ours) == up_to_nul(redis),
        ("ttl" | "pttl" | "expiretime" | "pexpiretime", _) => {
            far(ours) && far(redis) && near(ours, redis)
        }
        ("httl" | "hpttl" | "hexpiretime" | "hpexpiretime", _) => {
            equivalent_field_times(ours, redis)
        }
        ("object", Some("idletime")) => near(ours, redis),
        ("object", Some("encoding")) => equivalent_encodings(kind, ours, redis),
        // Redis returns the new value minus the old one as the increment, with its rounding error.
        ("increx", _) if has(b"byfloat") => {
            same_size(ours, redis) && ours.items().first() == redis.items().first()
        }
        ("xpending", _) => equivalent_pending(ours, redis),
        ("xinfo", _) => equivalent_xinfo(ours, redis),
        _ => near_scores(ours, redis),
    }
}

/// Whether the times of fields are the same, or near each other.
fn equivalent_field_times(ours: &Value, redis: &Value) -> bool {
    let same = |(ours, redis): (&Value, &Value)| {
        ours == redis || far(ours) && far(redis) && near(ours, redis)
    };
    same_size(ours, redis) && ours.items().iter().zip(redis.items()).all(same)
}

/// Whether SORT's order is unspecified. It leaves equal elements in the order in which it read them, which
/// is random for a set or a large sorted set. Strings are compared only up to their first NUL.
fn has_unspecified_order(words: &Words, kind: &str) -> bool {
    let argument_of = |wanted: &[u8]| {
        let at = words.iter().rposition(|word| word.eq_ignore_ascii_case(wanted))?;
        words.get(at + 1)
    };
    let alpha = words.iter().any(|word| word.eq_ignore_ascii_case(b"alpha"));
    let unsorted = argument_of(b"by").is_some_and(|pattern| !pattern.contains(&b'*'));
    match kind {
        "set" => unsorted || alpha,
        "zset" => !unsorted && alpha,
        // If none of the pattern's keys exists, all weights are equal.
        "list" => !unsorted && alpha && argument_of(b"by").is_some(),
        _ => false,
    }
}

/// Scores may be distances that GEOSEARCHSTORE stored. Their last digits depend on the C library, and
/// Redis does not always find the shortest ones.
fn near_scores(ours: &Value, redis: &Value) -> bool {
    let number = |value: &Value| match value {
        Value::Bulk(text) => std::str::from_utf8(text).ok()?.parse::<f64>().ok(),
        Value::Double(text) => text.parse().ok(),
        _ => None,
    };
    match (ours, redis) {
        (Value::Array(ours), Value::Array(redis)) => {
            ours.len() == redis.len()
                && ours.iter().zip(redis).all(|(a, b)| a == b || near_scores(a, b))
        }
        _ => match (number(ours), number(redis)) {
            (Some(ours), Some(redis)) => (ours - redis).abs() <= 4.0 * f64::EPSILON * ours.abs(),
            _ => false,
        },
    }
}

/// The strings of a list up to their first NUL. SORT in Redis compares only these parts.
fn up_to_nul(list: &Value) -> Option<Vec<&[u8]>> {
    fn text(item: &Value) -> Option<&[u8]> {
        let Value::Bulk(bytes) = item else { return None };
        bytes.split(|byte| *byte == 0).next()
    }
    let Value::Array(items) = list else { return None };
    items.iter().map(text).collect()
}

fn same_kind(ours: &Value, redis: &Value) -> bool {
    std::mem::discriminant(ours) == std::mem::discriminant(redis)
}

fn same_size(ours: &Value, redis: &Value) -> bool {
    match (list(ours), list(redis)) {
        (Some(ours), Some(redis)) => ours.len() == redis.len(),
        _ => false,
    }
}

fn list(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Array(items) | Value::Set(items) => Some(items),
        _ => None,
    }
}

fn sorted(value: &Value) -> Option<Vec<String>> {
    let mut texts: Vec<String> = list(value)?.iter().map(ToString::to_string).collect();
    texts.sort_unstable();
    Some(texts)
}

/// The pairs of a map, of a flat list, or of a list of pairs.
fn sorted_pairs(value: &Value) -> Option<Vec<String>> {
    if list(value).is_some_and(|items| items.iter().all(|item| list(item).is_some())) {
        return sorted(value);
    }
    let pairs: Vec<(Value, Value)> = match value {
        Value::Map(pairs) => pairs.clone(),
        list if list.items().len().is_multiple_of(2) => list.pairs(),
        _ => return None,
    };
    let mut texts: Vec<String> = pairs.iter().map(|(a, b)| format!("{a}: {b}")).collect();
    texts.sort_unstable();
    Some(texts)
}

/// If both scans ended after one step, both returned everything.
fn equivalent_scans(words: &Words, ours: &Value, redis: &Value) -> bool {
    let (Some([our_cursor, our_items]), Some([cursor, items])) = (list(ours), list(redis)) else {
        return false;
    };
    let is_scan = words[0].eq_ignore_ascii_case(b"scan");
    let from = words.get(if is_scan { 1 } else { 2 }).map_or(&b""[..], |cursor| cursor);
    let done = Value::Bulk(b"0".to_vec());
    if from != b"0" || *our_cursor != done || *cursor != done {
        return same_kind(our_items, items);
    }
    match words[0].to_ascii_lowercase().as_slice() {
        b"zscan" => scores(our_items) == scores(items),
        b"hscan" if !words.iter().any(|word| word.eq_ignore_ascii_case(b"novalues")) => {
            sorted_pairs(our_items) == sorted_pairs(items)
        }
        _ => sorted(our_items) == sorted(items),
    }
}

/// The members that ZSCAN returned, with their scores as numbers: Redis prints those of large sets with 17 digits.
fn scores(items: &Value) -> Option<Vec<(String, u64)>> {
    let pairs = list(items)?.chunks(2).map(|pair| {
        let score = pair.get(1)?.text().parse::<f64>().ok()?;
        Some((pair[0].text(), score.to_bits()))
    });
    let mut pairs = pairs.collect::<Option<Vec<_>>>()?;
    pairs.sort_unstable();
    Some(pairs)
}

/// A random selection of all elements is determined, except for its order.
fn equivalent_selections(words: &Words, ours: &Value, redis: &Value) -> bool {
    let count = words.get(2).and_then(|count| std::str::from_utf8(count).ok()?.parse::<i64>().ok());
    match count {
        None => same_kind(ours, redis),
        Some(count) if count >= SELECTS_ALL && words.len() > 3 => {
            sorted_pairs(ours) == sorted_pairs(redis)
        }
        Some(count) if count >= SELECTS_ALL => sorted(ours) == sorted(redis),
        Some(_) => same_size(ours, redis),
    }
}

/// Redis converts a set when it adds a string to many integers, so the encoding of a union depends on its
/// random order. SORT converts a sorted set that it only reads to a skiplist.
fn equivalent_encodings(kind: &str, ours: &Value, redis: &Value) -> bool {
    let bulk = |value: &Value| match value {
        Value::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    };
    matches!(
        (kind, bulk(ours).as_str(), bulk(redis).as_str()),
        ("set", "listpack", "hashtable")
            | ("set", "hashtable", "listpack")
            | ("zset", "listpack", "skiplist")
    )
}

fn far(value: &Value) -> bool {
    matches!(value, Value::Integer(number) if *number > TIME_TOLERANCE_MS)
}

fn near(ours: &Value, redis: &Value) -> bool {
    match (ours, redis) {
        (Value::Integer(ours), Value::Integer(redis)) => {
            ours.saturating_sub(*redis).abs() < TIME_TOLERANCE_MS
        }
        _ => false,
    }
}

/// Compares the entries that XPENDING lists: id, consumer, idle time, delivery count.
fn equivalent_pending(ours: &Value, redis: &Value) -> bool {
    let (Some(ours), Some(redis)) = (list(ours), list(redis)) else { return false };
    ours.len() == redis.len()
        && ours.iter().zip(redis).all(|(ours, redis)| match (list(ours), list(redis)) {
            (Some([id, consumer, idle, count]), Some([id_2, consumer_2, idle_2, count_2])) => {
                (id, consumer, count) == (id_2, consumer_2, count_2) && near(idle, idle_2)
            }
            _ => ours == redis,
        })
}

/// Fields about the radix tree, whose shape depends on the implementation.
const IMPLEMENTATION_FIELDS: [&str; 2] = ["radix-tree-keys", "radix-tree-nodes"];

/// Fields that Ringfort omits unless a stream uses idempotency or XNACK, and their values in Redis until then.
const UNUSED_FIELDS: [(&str, i64); 7] = [
    ("idmp-duration", 100),
    ("idmp-maxsize", 100),
    ("pids-tracked", 0),
    ("iids-tracked", 0),
    ("iids-added", 0),
    ("iids-duplicates", 0),
    ("nacked-count", 0),
];

/// The fields without unused ones.
fn used_fields(value: &Value) -> Option<Vec<(String, &Value)>> {
    let mut fields = fields(value)?;
    fields.retain(|(name, value)| match value {
        Value::Integer(number) => !UNUSED_FIELDS.contains(&(name.as_str(), *number)),
        _ => true,
    });
    Some(fields)
}

/// Compares replies of XINFO: nested fields and values, some of which are times.
fn equivalent_xinfo(ours: &Value, redis: &Value) -> bool {
    if let (Some(ours), Some(redis)) = (used_fields(ours), used_fields(redis)) {
        return ours.len() == redis.len()
            && ours.iter().zip(&redis).all(|((name, value), (name_2, value_2))| {
                let same = if ["idle", "inactive"].contains(&name.as_str()) {
                    near(value, value_2)
                } else {
                    IMPLEMENTATION_FIELDS.contains(&name.as_str())
                        || equivalent_xinfo(value, value_2)
                };
                name == name_2 && same
            });
    }
    match (ours, redis) {
        (Value::Integer(a), Value::Integer(b)) if a != b => {
            a.min(b) > &UNIX_TIME_MIN_MS && near(ours, redis)
        }
        _ => match (list(ours), list(redis)) {
            (Some(ours), Some(redis)) => {
                ours.len() == redis.len()
                    && ours.iter().zip(redis).all(|(ours, redis)| equivalent_xinfo(ours, redis))
            }
            _ => ours == redis,
        },
    }
}

/// The fields of a map, or of a flat list that starts with a field of XINFO.
fn fields(value: &Value) -> Option<Vec<(String, &Value)>> {
    let named = |name: &Value| match name {
        Value::Bulk(name) => Some(String::from_utf8_lossy(name).into_owned()),
        _ => None,
    };
    match value {
        Value::Map(pairs) => {
            pairs.iter().map(|(name, value)| Some((named(name)?, value))).collect()
        }
        Value::Array(items) if items.len() >= 4 && items.len().is_multiple_of(2) => {
            let first = named(&items[0])?;
            if !["name", "length", "id"].contains(&first.as_str()) {
                return None;
            }
            items.chunks(2).map(|pair| Some((named(&pair[0])?, &pair[1]))).collect()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compared(command: &str, ours: &str, redis: &str) -> bool {
        let words = compat_tests::words::split(command).unwrap();
        let bytes = |text: &str| vec![text.replace(' ', "\r\n").into_bytes()];
        first_difference(&[&words], &bytes(ours), &bytes(redis)).is_none()
    }

    #[test]
    fn unordered_replies_are_compared_by_their_items() {
        assert!(compared("SMEMBERS k", "*2 $1 a $1 b ", "*2 $1 b $1 a "));
        assert!(!compared("SMEMBERS k", "*2 $1 a $1 b ", "*2 $1 b $1 b "));
        assert!(!compared("LRANGE k 0 -1", "*2 $1 a $1 b ", "*2 $1 b $1 a "));
        assert!(!compared("SMEMBERS k", "*0 ", "~0 "));
        let pairs = "*4 $1 a $1 1 $1 b $1 2 ";
        assert!(compared("HGETALL k", pairs, "*4 $1 b $1 2 $1 a $1 1 "));
        assert!(!compared("HGETALL k", pairs, "*4 $1 b $1 1 $1 a $1 2 "));
        assert!(compared("HSCAN k 0", "*2 $1 0 *2 $1 a $1 1 ", "*2 $1 7 *0 "));
        assert!(!compared("HSCAN k 0", "*2 $1 0 *2 $1 a $1 1 ", "*2 $1 0 *0 "));
    }

    #[test]
    fn random_selections_are_compared_as_far_as_they_are_determined() {
        assert!(compared("SRANDMEMBER k", "$1 a ", "$1 b "));
        assert!(!compared("SRANDMEMBER k", "$1 a ", "$-1 "));
        assert!(compared("SRANDMEMBER k 1", "*1 $1 a ", "*1 $1 b "));
        assert!(!compared("SRANDMEMBER k 2", "*1 $1 a ", "*2 $1 b $1 c "));
        assert!(!compared("SRANDMEMBER k 4294967296", "*1 $1 a ", "*1 $1 b "));
    }

    #[test]
    fn each_reply_of_exec_is_compared_by_its_own_command() {
        let words: Vec<Words> = ["MULTI", "SMEMBERS s", "LRANGE l 0 -1", "EXEC"]
            .map(|line| compat_tests::words::split(line).unwrap())
            .into();
        let replies = |last: &str| {
            ["+OK ", "+QUEUED ", "+QUEUED ", last]
                .map(|text| text.replace(' ', "\r\n").into_bytes())
        };
        let commands: Vec<&Words> = words.iter().collect();
        let same = "*2 *2 $1 a $1 b *2 $1 a $1 b ";
        let compare = |other| first_difference(&commands, &replies(same), &replies(other));
        assert_eq!(compare("*2 *2 $1 b $1 a *2 $1 a $1 b "), None);
        assert_eq!(compare("*2 *2 $1 a $1 b *2 $1 b $1 a "), Some(3));
    }
}
