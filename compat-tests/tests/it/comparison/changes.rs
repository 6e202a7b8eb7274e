//! The lists of replies that other servers give otherwise than Redis 8.8: `changes.txt` for older versions of
//! Redis, `valkey.txt`, and `follower.txt` and `shards.txt` for clusters with `single-redis`.
//!
//! A paragraph has the reason after `#`, followed by lines that select replies: after `>` the first words of
//! their commands, or after `other:` a part of the other server's reply. `in 8.0` names the versions of Redis that
//! reply otherwise, if it is not only 7.0.

use std::cell::Cell;

use compat_tests::section::Section;

/// Selects replies.
struct Selector {
    /// Either the first words of the command, or a part of the other server's reply.
    text: String,
    is_command: bool,
    occurred: Cell<bool>,
}

struct Change {
    why: String,
    /// The versions that reply otherwise.
    versions: String,
    selectors: Vec<Selector>,
}

/// A list.
pub(super) struct Changes {
    file: &'static str,
    changes: Vec<Change>,
}

impl Changes {
    /// What Redis has changed between this version, such as `7.0.15`, and 8.8.
    pub(super) fn since(version: &str) -> Changes {
        let mut list = Changes::read("changes.txt", include_str!("changes.txt"));
        let minor: String = version.split('.').take(2).collect::<Vec<_>>().join(".");
        list.changes.retain(|change| change.versions.contains(&minor));
        list
    }

    /// Where Valkey 9.1 differs from Redis 8.8.
    pub(super) fn of_valkey() -> Changes {
        Changes::read("valkey.txt", include_str!("valkey.txt"))
    }

    /// Where a follower differs from Redis 8.8, and a standalone node does not.
    pub(super) fn of_a_follower() -> Changes {
        Changes::read("follower.txt", include_str!("follower.txt"))
    }

    /// The same for a node of three shards.
    pub(super) fn of_three_shards() -> Changes {
        Changes::read("shards.txt", include_str!("shards.txt"))
    }

    fn read(file: &'static str, text: &str) -> Changes {
        let paragraphs = text.trim().split("\n\n").skip(1);
        Changes { file, changes: paragraphs.map(paragraph).collect() }
    }

    /// Whether the list explains the other server's reply to this command; remembers that it did.
    pub(super) fn explain(&self, command: &str, other: &[u8]) -> bool {
        let other = other.escape_ascii().to_string();
        let selects = |selector: &&Selector| match selector.is_command {
            true => command
                .strip_prefix(&selector.text)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(' ')),
            false => other.contains(&selector.text),
        };
        let found = self.selectors().find(selects);
        if let Some(selector) = found {
            selector.occurred.set(true);
        }
        found.is_some()
    }

    /// Panics if a line of the list selected nothing.
    pub(super) fn expect_all_occurred(&self) {
        let stale = self.selectors().filter(|selector| !selector.occurred.get());
        let stale: Vec<&str> = stale.map(|selector| selector.text.as_str()).collect();
        assert!(stale.is_empty(), "{} lists what does not differ: {stale:?}", self.file);
    }

    fn selectors(&self) -> impl Iterator<Item = &Selector> {
        self.changes.iter().flat_map(|change| &change.selectors)
    }

    /// The list as a table for the page. `server` is the other one.
    fn table(&self, heading: &str, server: &str) -> String {
        let mut text = format!("| {heading} | seen at |\n|---|---|\n");
        for Change { why, selectors, .. } in &self.changes {
            let shown = selectors.iter().map(|selector| match selector.is_command {
                true => format!("`{}`", selector.text),
                false => format!("\"{}\" in {server}", selector.text.replace("\\'", "'")),
            });
            let shown: Vec<String> = shown.map(|text| text.replace('|', "\\|")).collect();
            text.push_str(&format!("| {why} | {} |\n", shown.join(", ")));
        }
        text
    }
}

fn paragraph(text: &str) -> Change {
    let (why, mut selectors): (Vec<&str>, Vec<&str>) =
        text.lines().partition(|line| line.starts_with("# "));
    let versions = selectors.iter().find_map(|line| line.strip_prefix("in ")).unwrap_or("7.0");
    selectors.retain(|line| !line.starts_with("in "));
    assert!(!why.is_empty() && !selectors.is_empty(), "a reason, then what it explains:\n{text}");
    let selector = |line: &&str| {
        let (mark, text) = line.split_once(' ').unwrap_or_default();
        assert!([">", "other:"].contains(&mark), "neither `>` nor `other:`: {line}");
        Selector { text: text.to_owned(), is_command: mark == ">", occurred: Cell::new(false) }
    };
    Change {
        why: why.iter().map(|line| &line[2..]).collect::<Vec<_>>().join(" "),
        versions: versions.to_owned(),
        selectors: selectors.iter().map(selector).collect(),
    }
}

const SINCE_7_0: &str = "<!-- made from compat-tests/tests/it/comparison/changes.txt: \
     RINGFORT_BLESS=1 cargo xtask test page_lists -->";
const VALKEY: &str = "<!-- made from compat-tests/tests/it/comparison/valkey.txt: \
     RINGFORT_BLESS=1 cargo xtask test page_lists -->";
const FOLLOWER: &str = "<!-- made from compat-tests/tests/it/comparison/follower.txt: \
     RINGFORT_BLESS=1 cargo xtask test page_lists -->";

#[test]
fn the_page_lists_every_change_since_7_0() {
    let text = Changes::since("7.0").table("change", "7.0");
    Section::after("reference/replies.md", SINCE_7_0).expect(&text);
}

#[test]
fn the_page_lists_what_valkey_does_otherwise() {
    let text = Changes::of_valkey().table("difference", "Valkey");
    Section::after("reference/replies.md", VALKEY).expect(&text);
}

#[test]
fn the_page_lists_what_a_follower_does_otherwise() {
    let text = Changes::of_a_follower().table("difference", "the reply");
    Section::after("reference/replies.md", FOLLOWER).expect(&text);
}
