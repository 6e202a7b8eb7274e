//! Checks the documentation: links and anchors, the size of pages, the index, and pages that other files name.
//!
//! Links to other sites are not followed. The tests in `compat-tests/tests/it/manual` check the content.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use crate::shell::{TaskResult, command, output, root};

/// A longer page has more than one topic. Generated text does not count.
const WRITTEN_BYTES_MAX: usize = 16_000;
/// Pages that are generated as a whole.
const GENERATED_PAGES: [&str; 2] = ["docs/reference/commands.md", "docs/reference/settings.md"];
/// The manual's table of contents.
const INDEX: &str = "docs/README.md";
/// The decisions have an index of their own.
const DECISIONS: &str = "docs/decisions/";

/// Fails with a list of all problems.
pub(crate) fn check() -> TaskResult {
    // Include untracked files, since this runs before a commit.
    let list = output(command("git").args(["ls-files", "-co", "--exclude-standard"]))?;
    // What an old release recorded names the pages of that release.
    let files = list.lines().filter(|file| !file.contains("/golden/0"));
    let texts: BTreeMap<&str, String> = files
        .filter_map(|file| Some((file, std::fs::read_to_string(root().join(file)).ok()?)))
        .collect();
    let index = texts.get(INDEX).ok_or(format!("{INDEX} is missing"))?;
    let indexed: BTreeSet<PathBuf> = links(index).iter().map(|link| resolve(INDEX, link)).collect();
    let mut problems = Vec::new();
    for (&file, text) in &texts {
        let mut report = |problem: String| problems.push(format!("{file}: {problem}"));
        for page in named_pages(text).filter(|page| !texts.contains_key(page)) {
            report(format!("names {page}, which does not exist"));
        }
        if !file.ends_with(".md") {
            continue;
        }
        links(text).iter().filter_map(|link| broken(file, link, &texts)).for_each(&mut report);
        let is_page = file.starts_with("docs/") && file != INDEX;
        if !is_page && file != "ARCHITECTURE.md" {
            continue;
        }
        if is_page && !file.starts_with(DECISIONS) && !indexed.contains(Path::new(file)) {
            report(format!("is not listed in {INDEX}"));
        }
        let bytes = written_bytes(text);
        if bytes > WRITTEN_BYTES_MAX && !GENERATED_PAGES.contains(&file) {
            report(format!("{bytes} written bytes, at most {WRITTEN_BYTES_MAX}: split the page"));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
}

/// Why a link in `file` leads nowhere, if it does.
fn broken(file: &str, link: &str, texts: &BTreeMap<&str, String>) -> Option<String> {
    let target = resolve(file, link);
    if !root().join(&target).exists() {
        return Some(format!("the link to {link} has no target"));
    }
    let (_, anchor) = link.split_once('#')?;
    let page = texts.get(target.to_str()?);
    let exists = page.is_some_and(|page| anchors(page).contains(anchor));
    (!exists).then(|| format!("the link to {link} names no heading of that page"))
}

/// The path of a link's target, from the repository's root.
fn resolve(file: &str, link: &str) -> PathBuf {
    let mut path = PathBuf::from(file);
    let target = link.split('#').next().unwrap_or_default();
    if !target.is_empty() {
        path.pop();
    }
    for component in Path::new(target).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if path.pop() => {}
            other => path.push(other),
        }
    }
    path
}

/// The targets of a page's links and images, without those of other sites.
fn links(page: &str) -> Vec<String> {
    let prose: Vec<&str> = outside_code_blocks(page).collect();
    let paragraphs = prose.split(|line| line.is_empty()).map(|lines| lines.join(" "));
    let without_code: String =
        paragraphs.map(|text| text.split('`').step_by(2).collect::<String>()).collect();
    let targets = without_code.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    targets.map(|(target, _)| target.to_owned()).filter(|target| !target.contains(':')).collect()
}

/// The anchors of a page's headings, by GitHub's rules: a repeated one gets a number.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in outside_code_blocks(page).filter(|line| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let plain = title.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "");
        let (mut anchor, mut repeats) = (plain.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{plain}-{repeats}");
        }
    }
    anchors
}

fn outside_code_blocks(page: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The pages of the manual that a text names by their paths, as comments and messages do.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("docs/").filter_map(|(at, _)| {
        let is_end = |c: char| !c.is_ascii_alphanumeric() && !"/-_.".contains(c);
        let path = text[at..].split(is_end).next()?.trim_end_matches('.');
        let is_url = text[..at].rsplit(char::is_whitespace).next()?.contains("https://");
        (path.ends_with(".md") && !is_url).then_some(path)
    })
}

/// The size of a page without its generated sections. One begins at a comment that says how to regenerate it, and
/// ends at `<!-- end -->` or with the page.
fn written_bytes(page: &str) -> usize {
    let mut is_generated = false;
    let written = page.lines().filter(|line| {
        if line.starts_with("<!--") {
            is_generated = line.contains("RINGFORT_BLESS");
        }
        !is_generated
    });
    written.map(|line| line.len() + 1).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_in_code_and_to_other_sites_are_skipped() {
        let page = "[a `b`](a.md#x) `[c](c.md)` [d](https://example.com)\n```\n[e](e.md)\n```\n![f\ng](f.svg)";
        assert_eq!(links(page), ["a.md#x", "f.svg"]);
    }

    #[test]
    fn anchors_follow_github() {
        let page =
            "# What `fsync` gives up\n```sh\n# comment\n```\n## Redis' 7.0\n## Fixed\n## Fixed\n";
        let expected = ["fixed", "fixed-1", "redis-70", "what-fsync-gives-up"];
        assert_eq!(anchors(page), expected.map(String::from).into());
    }

    #[test]
    fn a_missing_file_or_heading_is_reported() {
        let texts = BTreeMap::from([("README.md", "# Ringfort\n".to_owned())]);
        assert_eq!(broken(INDEX, "../README.md#ringfort", &texts), None);
        assert_eq!(broken("README.md", "#ringfort", &texts), None);
        assert!(broken(INDEX, "../README.md#nope", &texts).is_some());
        assert!(broken(INDEX, "nope.md", &texts).is_some());
    }

    #[test]
    fn generated_sections_do_not_count() {
        assert_eq!(written_bytes("a\n<!-- RINGFORT_BLESS=1 -->\nlong\n<!-- end -->\nb\n"), 17);
    }

    #[test]
    fn a_page_is_found_at_the_end_of_a_sentence() {
        let text = "See docs/start.md. Not docs/decisions, or https://example.com/docs/start.md";
        assert_eq!(named_pages(text).collect::<Vec<_>>(), ["docs/start.md"]);
    }
}
