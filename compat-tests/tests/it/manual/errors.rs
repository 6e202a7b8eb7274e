//! Generates the reference of error codes from a table, and holds the table against the server's source.

use std::collections::BTreeSet;
use std::path::Path;

use compat_tests::section::Section;

use super::{read, repository};

const BEGIN: &str = "<!-- generated from compat-tests/tests/it/manual/errors.rs: \
     RINGFORT_BLESS=1 cargo xtask test manual::errors -->";

/// Each code, its cause, and what to do.
#[rustfmt::skip]
const ERRORS: [(&str, &str, &str); 24] = [
    ("UNKNOWN", "The command may or may not have been executed: the leader or its quorum was lost, only some shards answered, or the token of ONCE has expired.", "Read the data before you resend it, or resend it with its unexpired ONCE token."),
    ("CLUSTERDOWN", "The shard has no leader with a quorum, or a key is locked by a transaction that needs such a shard. The command was not executed.", "Retry. If it persists, [recover the shard](../operate/recover.md#lost-majority)."),
    ("TRYAGAIN", "The key's slot is moving to another shard, or a search's index is changing.", "Retry."),
    ("MOVED", "Another node serves the key. The command was not executed.", "Use a cluster client, or [forwarding](../concepts/redirects.md)."),
    ("CROSSSLOT", "The keys are in different hash slots.", "Use [a hash tag](../concepts/redirects.md#keys-of-several-slots), or forwarding."),
    ("BUSY", "A write, or a read of locked keys, waited too long for [a running script](../develop/transactions-and-scripts.md#slow-scripts). It was not executed.", "Retry, or send SCRIPT KILL or FUNCTION KILL."),
    ("OOM", "`maxmemory` or `once-maxmemory` is reached, or a machine [lacks the memory](../operate/capacity.md#memory) for more data, for this command or for an index.", "Delete keys, raise the limit, set an eviction policy, or ask for less at once."),
    ("MISCONF", "The shard's [disks are nearly full](../operate/capacity.md#when-a-disk-fills). The command was not executed.", "Delete keys, or free or enlarge the disks."),
    ("NOAUTH", "The client has not logged in.", "Send AUTH, or HELLO with AUTH."),
    ("WRONGPASS", "The user does not exist or is off, or the password is wrong.", "Check the [user](../operate/users.md)."),
    ("NOPERM", "The user may not use this command, key or channel.", "Look it up in ACL LOG, and add a rule."),
    ("DENIED", "Protected mode refuses other machines while `default` has no password.", "Set `requirepass`."),
    ("NOPROTO", "HELLO asked for an unknown protocol version.", "Use 2 or 3."),
    ("WRONGTYPE", "The key holds another data type.", "Use another key, or delete this one."),
    ("EXECABORT", "The transaction was discarded, usually because a queued command was refused.", "Correct that command."),
    ("NOSCRIPT", "The shard does not know the script of EVALSHA.", "Send it with EVAL or SCRIPT LOAD."),
    ("NOTBUSY", "SCRIPT KILL or FUNCTION KILL found nothing running.", "Nothing."),
    ("UNBLOCKED", "A blocking command was ended, for example by CLIENT UNBLOCK with ERROR.", "Send it again."),
    ("BUSYKEY", "The target key of RESTORE exists.", "Add REPLACE."),
    ("BUSYGROUP", "The consumer group already exists.", "Use the existing group."),
    ("NOGROUP", "The stream or its consumer group does not exist.", "Create it with XGROUP CREATE."),
    ("INVALIDOBJ", "The string is a damaged HyperLogLog.", "Delete the key."),
    ("NOQUORUM", "SENTINEL CKQUORUM found that the shard could not replace its leader now.", "Start the missing replicas."),
    ("ERR", "Any other error, such as wrong arguments, a [refused command](differences.md#refused-commands) or a [limit](limits.md).", "Read the rest of the message."),
];

/// Crates whose texts never become error replies.
const OTHER_CRATES: [&str; 6] = ["admin", "archive", "compat-tests", "ebpf", "operator", "xtask"];
/// Words that begin a text as a code would, and are neither codes nor in the reference of commands.
const NOT_CODES: [&str; 16] = [
    "ALTER",
    "DIALECT",
    "LANGUAGE",
    "LATERSEARCH",
    "MISSING",
    "OFFSET",
    "PRI",
    "PROTOCOL",
    "SCORE",
    "SLEEP",
    "STOPWORDS",
    "TAG",
    "TEXT",
    "TLS",
    "VECTOR",
    "WITHCURSOR",
];

#[test]
fn the_error_reference_matches_the_table() {
    let mut text = "| code | cause | what to do |\n|---|---|---|\n".to_owned();
    for (code, cause, action) in ERRORS {
        text.push_str(&format!("| `{code}` | {cause} | {action} |\n"));
    }
    Section::after("reference/errors.md", BEGIN).expect(&text);
}

#[test]
fn the_table_has_exactly_the_codes_of_the_source() {
    let mut found = BTreeSet::new();
    let entries = |folder| std::fs::read_dir(repository(folder)).expect("the repository").flatten();
    for entry in entries("").chain(entries("crates")) {
        if !OTHER_CRATES.iter().any(|name| entry.file_name() == *name) {
            collect(&entry.path().join("src"), &mut found);
        }
    }
    let listed = BTreeSet::from(ERRORS.map(|(code, ..)| code));
    let unused: Vec<_> = listed.iter().filter(|code| !found.contains(**code)).collect();
    assert!(unused.is_empty(), "no error begins with {unused:?}: remove it from ERRORS");

    // Many texts begin with the name of a command or an option.
    let commands = read("docs/reference/commands.md");
    let syntax = commands.lines().filter_map(|row| row.split('`').nth(1));
    let names = syntax.flat_map(|syntax| syntax.split(|c: char| !c.is_ascii_uppercase()));
    let known: BTreeSet<&str> = names.chain(listed).chain(NOT_CODES).collect();
    let new: Vec<_> = found.iter().filter(|word| !known.contains(word.as_str())).collect();
    assert!(new.is_empty(), "add {new:?} to ERRORS if it is an error code, or else to NOT_CODES");
}

/// Collects the capital words with which string literals begin, outside of tests and comments.
fn collect(path: &Path, found: &mut BTreeSet<String>) {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return;
    }
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        collect(&entry.path(), found);
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }
    let source = std::fs::read_to_string(path).expect("a source file");
    let lines = source.lines().take_while(|line| *line != "mod tests {");
    for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
        let words = line.split('"').skip(1).filter_map(|text| {
            let (word, _) = text.trim_start_matches('-').split_once(' ')?;
            (word.len() >= 3 && word.bytes().all(|byte| byte.is_ascii_uppercase())).then_some(word)
        });
        found.extend(words.map(str::to_owned));
    }
}
