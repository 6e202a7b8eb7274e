//! Checks the rules of STYLE.md that a program can check: file lengths, widths, leftover markers, and paths
//! of the developer's machine.

use crate::shell::{TaskResult, command, output, root};
use crate::suite;

/// Maximum number of lines in a file (STYLE.md rule 6), not counting `mod tests`.
const FILE_LINES_MAX: usize = 800;

/// Maximum width of a comment (STYLE.md rule 6). rustfmt wraps only code.
const COMMENT_COLUMNS_MAX: usize = 120;

/// Markers of unfinished work. Split in two, so that this file does not match.
const LEFTOVER_MARKERS: [(&str, &str); 5] =
    [("to", "do!("), ("unimple", "mented!("), ("db", "g!("), ("TO", "DO"), ("FIX", "ME")];

/// Comparisons of a command's name. What a command does stands in its row, so that a new one needs no other line.
const NAME_COMPARISONS: [&str; 4] =
    ["match spec.name", "match command.spec.name", "matches!(spec.name", "spec.name =="];
/// The command tables themselves, and tests that single out a command.
const MAY_COMPARE_NAMES: [&str; 3] =
    ["crates/keyspace/src/command", "server/src/commands/registry.rs", "compat-tests/fuzz/targets"];

/// Fails with a list of all files and lines that break a rule.
pub(crate) fn check() -> TaskResult {
    // Include untracked files, since this runs before a commit.
    let list = output(command("git").args(["ls-files", "-co", "--exclude-standard"]))?;
    let here = format!("{}/", root().display());
    let mut wrong = Vec::new();
    for file in list.lines() {
        let Ok(text) = std::fs::read_to_string(root().join(file)) else { continue };
        let code = is_code(file) && !file.contains("/gen/");
        if code {
            let lines = text.split("\nmod tests {").next().unwrap_or_default().lines().count();
            if lines > FILE_LINES_MAX {
                wrong.push(format!("{file}: {lines} lines, at most {FILE_LINES_MAX}"));
            }
        }
        if file.ends_with(".rs") && has_doctest(&text) {
            wrong.push(format!("{file}: doctests are not run: write a test, or fence it as text"));
        }
        for (number, line) in text.lines().enumerate() {
            let at = format!("{file}:{}", number + 1);
            if line.contains(&here) {
                wrong.push(format!("{at}: contains a path of this machine"));
            }
            if code
                && file.ends_with(".rs")
                && line.trim_start().starts_with("//")
                && line.chars().count() > COMMENT_COLUMNS_MAX
            {
                wrong.push(format!("{at}: a comment is wider than {COMMENT_COLUMNS_MAX} columns"));
            }
            if code {
                let found = LEFTOVER_MARKERS.map(|(a, b)| format!("{a}{b}"));
                if let Some(word) = found.iter().find(|word| line.contains(word.as_str())) {
                    wrong.push(format!("{at}: contains the leftover `{word}`"));
                }
                if let Some(rest) = line.trim().strip_prefix("#[ignore")
                    && !suite::is_mark(rest.trim_matches([' ', '=', '"', ']']))
                {
                    wrong.push(format!("{at}: an ignored test needs a mark; see CONTRIBUTING.md"));
                }
                let compares = NAME_COMPARISONS.iter().any(|comparison| line.contains(comparison));
                if compares
                    && !file.starts_with("xtask")
                    && !MAY_COMPARE_NAMES.iter().any(|path| file.contains(path))
                {
                    wrong.push(format!("{at}: compares a command's name; put it into the row"));
                }
            }
        }
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// rustdoc would take seconds for each crate, in every run of the tests.
fn has_doctest(code: &str) -> bool {
    let comments = code.lines().map(str::trim).filter(|line| line.starts_with("//"));
    let fences = comments.filter_map(|line| line.get(3..)?.trim().strip_prefix("```"));
    fences.step_by(2).any(|language| ["", "rust"].contains(&language))
}

fn is_code(file: &str) -> bool {
    [".rs", ".py", ".js", ".c"].iter().any(|ending| file.ends_with(ending))
}
