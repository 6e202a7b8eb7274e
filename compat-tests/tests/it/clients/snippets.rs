//! The connection examples of docs/develop/connect.md are copied from the programs that the tests run.

use std::path::PathBuf;

use compat_tests::clients::programs::CLIENTS;
use compat_tests::clients::source;

const BEGIN: &str =
    "<!-- cut out of compat-tests/clients: RINGFORT_BLESS=1 cargo test snippets -->\n";

/// Each client with the file that has its example, and the language name for the code fence.
const FILES: [(&str, &str, &str); 10] = [
    ("redis-py", "python/connect.py", "python"),
    ("redis-py asyncio", "python/connect.py", "python"),
    ("ioredis", "node/ioredis.js", "js"),
    ("node-redis", "node/node-redis.js", "js"),
    ("go-redis", "go/connect.go", "go"),
    ("Jedis", "java/src/JedisChecks.java", "java"),
    ("Lettuce", "java/src/LettuceChecks.java", "java"),
    ("redis-rs", "rust/src/redis_rs/mod.rs", "rust"),
    ("fred", "rust/src/fred/mod.rs", "rust"),
    ("hiredis", "c/hiredis.c", "c"),
];

#[test]
fn the_documented_examples_match_the_tested_programs() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/develop/connect.md");
    let page = std::fs::read_to_string(&path).expect("docs/develop/connect.md");
    let (before, kept) = page.split_once(BEGIN).expect("the page has the marker");
    let mut text = String::new();
    for (name, file, fence) in FILES {
        let client = CLIENTS.iter().find(|client| client.name == name).expect("a client");
        let program = std::fs::read_to_string(source(file)).expect("a program");
        let snippet = snippet(&program, name);
        assert!(!snippet.is_empty(), "{file} has no `docs: {name}` comment");
        text.push_str(&format!("\n## {}: {name}\n\n```{fence}\n{snippet}```\n", client.language));
    }
    if std::env::var_os("RINGFORT_BLESS").is_some() {
        return std::fs::write(&path, format!("{before}{BEGIN}{text}")).expect("it is writable");
    }
    assert_eq!(kept, text, "docs/develop/connect.md is out of date: RINGFORT_BLESS=1 updates it");
}

/// The lines from each `docs: NAME` comment to the next `docs: ` or `end`, without common indentation.
fn snippet(program: &str, name: &str) -> String {
    let mut blocks: Vec<Vec<&str>> = Vec::new();
    let mut wanted = false;
    for line in program.lines() {
        let comment =
            line.trim_start_matches([' ', '/', '#', '*']).trim_end_matches([' ', '/', '*']);
        let is_comment = comment.len() < line.trim().len();
        if is_comment && (comment.starts_with("docs: ") || comment == "end") {
            wanted = comment.strip_prefix("docs: ") == Some(name);
            if wanted {
                blocks.push(Vec::new());
            }
        } else if wanted {
            blocks.last_mut().expect("`wanted` is set after a push").push(line);
        }
    }
    let texts = blocks.into_iter().map(|lines| {
        let indent = |line: &&&str| line.len() - line.trim_start().len();
        let left = lines.iter().filter(|line| !line.trim().is_empty()).min_by_key(indent);
        let left = left.map_or(0, |line| indent(&line));
        let moved = lines.iter().map(|line| line.get(left..).unwrap_or(""));
        moved.collect::<Vec<_>>().join("\n").trim().to_owned() + "\n"
    });
    texts.collect::<Vec<_>>().join("\n")
}
