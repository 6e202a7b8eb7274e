//! Errors of Redis 8.8 in whose place Ringfort gives another error, for the random comparison.
//!
//! Both servers must still refuse the command. `differences.txt` has examples with the exact words of both.

use super::Words;

/// Commands, and how these errors of Redis begin.
const OTHER_ERRORS: [(&[&str], &[&str]); 7] = [
    // Redis 8.8 accepts options after the fields, so it finds other mistakes in the same words.
    (
        &["hexpire", "hpexpire", "hexpireat", "hpexpireat", "hgetex", "hsetex"],
        &[
            "ERR FIELDS requires at least numfields",
            "ERR invalid number of fields",
            "ERR Multiple condition flags",
            "ERR Only one of EX, PX",
            "ERR Parameter `numFields` should be greater than 0",
            "ERR unknown argument",
            "ERR wrong number of arguments",
        ],
    ),
    (&["delex"], &["ERR Key should be of string type"]),
    (
        &["increx"],
        &[
            "ERR BYFLOAT increment cannot be Infinity",
            "ERR ENX flag requires",
            "ERR Increment is not",
            "ERR LBOUND",
            "ERR UBOUND",
            "ERR value cannot be Infinity",
        ],
    ),
    (&["msetex"], &["ERR invalid numkeys value", "ERR wrong number of key-value pairs"]),
    (&["xadd"], &["ERR syntax error, IDMP"]),
    // Redis looks up the key before it reads the arguments of these two, Ringfort afterwards.
    (&["xcfgset"], &["ERR At least one parameter", "ERR IDMP-", "ERR no such key", "WRONGTYPE"]),
    (
        &["xnack"],
        &[
            "ERR Invalid RETRYCOUNT",
            "ERR mode must be",
            "ERR number of IDs",
            "ERR numids must be",
            "ERR Unrecognized XNACK option",
            "NOGROUP",
            "WRONGTYPE",
        ],
    ),
];

/// Whether Ringfort may give its error for this one of Redis.
pub(super) fn are_listed(words: &Words, ours: &str, redis: &str) -> bool {
    if words.len() == 1 && redis.starts_with("ERR unknown command") {
        return ours.strip_suffix(", with args beginning with: ") == Some(redis);
    }
    let is = |name: &&str| words[0].eq_ignore_ascii_case(name.as_bytes());
    if is(&"increx") && redis == "ERR syntax error" {
        return ours.starts_with("ERR syntax error, ENX needs");
    }
    let Some((_, listed)) = OTHER_ERRORS.iter().find(|(names, _)| names.iter().any(is)) else {
        return false;
    };
    // Not, for instance, CROSSSLOT or UNKNOWN from a follower.
    let is_clients_mistake = ours.starts_with("ERR ") || ours.starts_with("WRONGTYPE ");
    is_clients_mistake && listed.iter().any(|start| redis.starts_with(start))
}
