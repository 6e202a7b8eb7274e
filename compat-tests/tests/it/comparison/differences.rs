//! The list of known differences from Redis 8.8.
//!
//! A paragraph of `differences.txt` has the reason after `#`, the command after `>` (or `bytes` and the name
//! of a case of `bad_input.rs`), and the escaped replies of both servers.

use std::cell::Cell;
use std::collections::BTreeSet;

use compat_tests::section::Section;

/// The replies of both servers to one command, escaped.
#[derive(Debug, PartialEq)]
pub(super) struct Difference {
    pub(super) command: String,
    pub(super) ours: String,
    pub(super) redis: String,
    why: String,
    occurred: Cell<bool>,
}

/// The list.
pub(super) struct Differences(Vec<Difference>);

impl Differences {
    pub(super) fn read() -> Differences {
        let paragraphs = include_str!("differences.txt").split("\n\n");
        let filled = paragraphs.filter(|text| text.lines().any(|line| line.starts_with('>')));
        Differences(filled.map(paragraph).collect())
    }

    /// Whether the list has this difference; remembers that it occurred.
    pub(super) fn allow(&self, command: &str, ours: &[u8], redis: &[u8]) -> bool {
        let (ours, redis) = (ours.escape_ascii().to_string(), redis.escape_ascii().to_string());
        let same = |d: &&Difference| d.command == command && d.ours == ours && d.redis == redis;
        let found = self.0.iter().find(same);
        if let Some(difference) = found {
            difference.occurred.set(true);
        }
        found.is_some()
    }

    /// Whether the replies to a case of `bad_input.rs` are equal or listed. They are already escaped.
    pub(super) fn is_equal_or_listed(&self, case: &str, ours: &str, redis: &str) -> bool {
        let case = format!("bytes {case}");
        let same = |d: &&Difference| d.command == case && d.ours == ours && d.redis == redis;
        ours == redis || self.0.iter().any(|difference| same(&difference))
    }

    /// Panics if a listed difference did not occur in the stories.
    pub(super) fn expect_all_occurred(&self) {
        let commands = self.0.iter().filter(|difference| !difference.command.starts_with("bytes "));
        let stale = commands.filter(|difference| !difference.occurred.get());
        let stale: Vec<&str> = stale.map(|difference| difference.command.as_str()).collect();
        assert!(stale.is_empty(), "differences.txt lists what no longer differs: {stale:?}");
    }
}

fn paragraph(text: &str) -> Difference {
    let field = |mark: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(mark));
        line.unwrap_or_else(|| panic!("no line with `{mark}` in:\n{text}")).to_owned()
    };
    assert!(text.trim_start().starts_with("# "), "a difference needs a reason:\n{text}");
    let why: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# ")).collect();
    Difference {
        why: why.join(" "),
        command: field("> "),
        ours: field("ours:  "),
        redis: field("redis: "),
        occurred: Cell::new(false),
    }
}

const BEGIN: &str = "<!-- made from compat-tests/tests/it/comparison/differences.txt: \
     RINGFORT_BLESS=1 cargo xtask test page_lists -->";

/// Longer replies are cut in the table.
const SHOWN_MAX: usize = 60;

/// Shows one difference for each reason.
#[test]
fn the_page_lists_every_difference() {
    let mut text = "| sent | Ringfort | Redis 8.8 | why |\n|---|---|---|---|\n".to_owned();
    let shown = |reply: &str| {
        let plain = reply.replace("\\r\\n", " ").replace("\\'", "'");
        let short: String = plain.trim().chars().take(SHOWN_MAX).collect();
        let is_whole = short.len() == plain.trim().len();
        format!("`{short}`{}", if is_whole { "" } else { " …" })
    };
    let Differences(differences) = Differences::read();
    let mut reasons = BTreeSet::new();
    for Difference { command, ours, redis, why, .. } in &differences {
        if !reasons.insert(why) {
            continue;
        }
        let sent = command.strip_prefix("bytes ").map_or(format!("`{command}`"), str::to_owned);
        text.push_str(&format!("| {sent} | {} | {} | {why} |\n", shown(ours), shown(redis)));
    }
    Section::after("reference/replies.md", BEGIN).expect(&text);
}
