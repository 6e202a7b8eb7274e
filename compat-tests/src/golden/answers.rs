//! Commands and their replies as text: `> GET k`, and the reply on the next line.

use std::fmt::Write as _;
use std::time::SystemTime;

use super::root;
use crate::client::Client;
use crate::words;

/// Starts each command's line.
const ASKED: &str = "> ";
/// Stands for a checkpoint between two commands.
const CHECKPOINT: &str = "checkpoint";
/// Starts the line of a command that runs only once, however often it is sent.
const RESENT: &str = "resent: ";
/// Stands for the Unix time in milliseconds, with which the tokens of ONCE begin.
const NOW_MS: &str = "$NOW_MS";
/// Questions of 0.1.0 whose answers depend on how scores are printed, and what to ask instead.
const REPHRASED: [[&str; 2]; 1] = [[
    "EVAL_RO \"return redis.sha1hex(table.concat(redis.call('ZRANGE', KEYS[1], 0, -1, 'WITHSCORES'), ','))\" \
     1 zset:large",
    "EVAL_RO \"local all = redis.call('ZRANGE', KEYS[1], 0, -1, 'WITHSCORES') for i = 2, #all, 2 do \
     all[i] = string.format('%.17g', all[i]) end return redis.sha1hex(table.concat(all, ','))\" 1 zset:large",
]];
/// Parts of the questions whose answers a restore changes.
const NOT_RESTORED: [&str; 4] = [
    // Users are in no backup.
    "> ACL ",
    // As in Redis, a string is `raw` after APPEND only until it is loaded again.
    "OBJECT ENCODING string:short",
    // Keys are restored in a version of RDB without a stream's idempotent producers and their settings.
    "'idmp-duration'",
    // In that version, entries that XNACK released belong to one more consumer, without a name.
    "XINFO GROUPS stream:released",
];
/// Most differences in an assertion's message.
const SHOWN_MAX: usize = 10;

/// Sends the commands of `write.txt` for a folder. Panics if a reply is an error. Returns the commands that run only
/// once, with their replies.
pub fn write(client: &mut Client, folder: &str, mut checkpoint: impl FnMut()) -> String {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
    let mut resent = String::new();
    for line in commands("write.txt", folder) {
        if line == CHECKPOINT {
            checkpoint();
            continue;
        }
        let command =
            line.strip_prefix(RESENT).unwrap_or(&line).replace(NOW_MS, &now_ms.to_string());
        let answer = client.call(&words::split(&command).expect("quoted words"));
        assert!(!answer.is_error(), "{command}: {answer}");
        if line.starts_with(RESENT) {
            let first = format!("{ASKED}{command}\n{answer}\n");
            expect_same(client, &first, "sent again");
            resent += &first;
        }
    }
    resent
}

/// When the commands that [`write`] returned were first sent, in Unix seconds.
pub fn time_of(resent: &str) -> i64 {
    let once = resent.lines().find_map(|line| line.strip_prefix(ASKED)?.strip_prefix("ONCE "));
    let ms = once.and_then(|once| once.split(' ').nth(1)?.split_once('-')?.0.parse::<i64>().ok());
    ms.expect("ONCE key MILLISECONDS-name") / 1_000
}

/// Commands and replies without those about what a restore does not bring back.
pub fn restorable(answers: &str) -> String {
    let lines: Vec<&str> = answers.lines().collect();
    let is_restored = |pair: &&[&str]| !NOT_RESTORED.iter().any(|part| pair[0].contains(part));
    lines.chunks(2).filter(is_restored).map(|pair| pair.join("\n") + "\n").collect()
}

/// Sends the commands of `read.txt` for a folder. Returns them with their replies.
pub fn read(client: &mut Client, folder: &str) -> String {
    ask(client, commands("read.txt", folder).iter().map(String::as_str))
}

/// Sends the commands of an earlier [`read`] again. Panics if a reply differs, unless `corrected.txt` has it. The same
/// number may be written differently: 0.1.0 printed doubles with 17 digits.
pub fn expect_same(client: &mut Client, earlier: &str, when: &str) {
    let wanted: Vec<&str> = earlier.lines().collect();
    let found = ask(client, wanted.iter().filter_map(|line| line.strip_prefix(ASKED)));
    let pairs = wanted.chunks(2).zip(found.lines().skip(1).step_by(2));
    let corrected = text_of("corrected.txt");
    let corrected: Vec<&str> = corrected.lines().filter(|line| !is_comment(line)).collect();
    let is_corrected = |command: &str, found: &str| {
        corrected.chunks(2).any(|corrected| corrected == [command, found])
    };
    let differ = pairs
        .filter(|(wanted, found)| !are_same(wanted[1], found) && !is_corrected(wanted[0], found));
    let differ: Vec<String> =
        differ.map(|(wanted, found)| format!("{}\nnow {found}", wanted.join("\nwas "))).collect();
    let shown = differ[..differ.len().min(SHOWN_MAX)].join("\n");
    assert!(differ.is_empty(), "{when}: {} answers differ:\n{shown}", differ.len());
}

/// Whether two replies are the same, except for the notation of fractions.
fn are_same(wanted: &str, found: &str) -> bool {
    let fraction = |word: &str| word.parse::<f64>().ok().filter(|_| word.contains(['.', 'e']));
    let (mut wanted, mut found) = (wanted.split('"'), found.split('"'));
    loop {
        match (wanted.next(), found.next()) {
            (None, None) => return true,
            (Some(wanted), Some(found)) if wanted == found => {}
            (Some(wanted), Some(found)) => {
                let number = fraction(wanted);
                if number.is_none() || number != fraction(found) {
                    return false;
                }
            }
            _ => return false,
        }
    }
}

/// Sends commands. Returns them with their replies.
pub(super) fn ask<'a>(client: &mut Client, commands: impl Iterator<Item = &'a str>) -> String {
    let mut text = String::new();
    for command in commands {
        let rephrased = REPHRASED.iter().find(|[earlier, _]| *earlier == command);
        let asked = rephrased.map_or(command, |[_, now]| now);
        let answer = client.call(&words::split(asked).expect("quoted words"));
        writeln!(text, "{ASKED}{command}\n{answer}").expect("writing to a String");
    }
    text
}

/// The commands for a folder, without their `standalone: ` or `cluster: `, and without comments.
fn commands(file: &str, folder: &str) -> Vec<String> {
    let text = text_of(file);
    let lines = text.lines().filter(|line| !is_comment(line));
    let meant = |line: &str| match line.split_once(": ") {
        Some((name @ ("standalone" | "cluster"), command)) => {
            (name == folder).then(|| command.to_owned())
        }
        _ => Some(line.to_owned()),
    };
    lines.filter_map(meant).collect()
}

fn text_of(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).expect("it is in the repository")
}

fn is_comment(line: &str) -> bool {
    line.is_empty() || line.starts_with('#')
}

#[cfg(test)]
mod tests {
    use super::are_same;

    #[test]
    fn only_the_notation_of_a_fraction_may_change() {
        assert!(are_same(r#"["c", "1.0000000000000001e+300"]"#, r#"["c", "1e+300"]"#));
        assert!(are_same(r#"["13.36138933897018433"]"#, r#"["13.361389338970184"]"#));
        assert!(!are_same(r#"["a", "0.1"]"#, r#"["a", "0.2"]"#));
        assert!(!are_same(r#"["a"]"#, r#"["a", "0.2"]"#));
        assert!(!are_same(r#""10""#, r#""010""#));
    }
}
