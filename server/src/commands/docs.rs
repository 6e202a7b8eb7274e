//! Generates `docs/reference/commands.md` from the tables. Only the test that checks the page uses this.

use keyspace::Spec;
use keyspace::command::{Arg, ArgKind, Group};

use super::{Row, describe, registry};

const INTRODUCTION: &str = "\
# Commands

The commands that Ringfort supports, generated from the tables in `crates/keyspace/src` and \
`server/src/commands`. Names, arguments and replies are those of Redis. All keys of a command \
must be in one slot, unless the node is standalone or forwards.
";

/// The groups with their titles, in the page's order.
const GROUPS: &[(Group, &str)] = &[
    (Group::String, "Strings"),
    (Group::List, "Lists"),
    (Group::Set, "Sets"),
    (Group::Hash, "Hashes"),
    (Group::SortedSet, "Sorted sets"),
    (Group::Stream, "Streams"),
    (Group::Bitmap, "Bitmaps"),
    (Group::HyperLogLog, "HyperLogLogs"),
    (Group::Geo, "Geographic positions"),
    (Group::Bloom, "Bloom filters"),
    (Group::CountMin, "Count-min sketches"),
    (Group::TopK, "Top-k lists"),
    (Group::Tdigest, "T-digests"),
    (Group::Cuckoo, "Cuckoo filters"),
    (Group::Generic, "Keys of any type"),
    (Group::Transactions, "Transactions"),
    (Group::PubSub, "Pub/Sub"),
    (Group::Scripting, "Functions"),
    (Group::Json, "JSON documents"),
    (Group::Search, "Search"),
    (Group::Connection, "Connection"),
    (Group::Server, "Server"),
    (Group::Cluster, "Cluster"),
    (Group::Sentinel, "Sentinel"),
];

/// The page.
fn commands_markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    let (unsupported, supported): (Vec<Row>, Vec<Row>) =
        leaves().partition(|row| is_unsupported(row.spec()));
    for (group, title) in GROUPS {
        let lines: String = supported
            .iter()
            .filter(|row| row.spec().group == *group)
            .map(|row| line(*row))
            .collect();
        if lines.is_empty() {
            continue;
        }
        page.push_str(&format!("\n## {title}\n\n"));
        page.push_str("| Command | What it does | Since | Cost | ACL |\n|---|---|---|---|---|\n");
        page.push_str(&lines);
    }
    let titled = |row: &Row| GROUPS.iter().any(|(group, _)| row.spec().group == *group);
    assert!(supported.iter().all(titled), "a group has no title");
    page.push_str("\n## Not supported\n\nThese Redis commands fail with the reason as error.\n\n");
    page.push_str("| Command | Why |\n|---|---|\n");
    for row in unsupported {
        let spec = row.spec();
        page.push_str(&format!("| `{}` | {} |\n", name(spec), spec.summary));
    }
    page
}

/// All commands that can be executed, sorted by name, with subcommands instead of their containers.
fn leaves() -> impl Iterator<Item = Row> {
    let mut rows: Vec<Row> = registry::all()
        .flat_map(|row| match registry::subcommands(row).collect::<Vec<_>>() {
            none if none.is_empty() => vec![row],
            subcommands => subcommands,
        })
        .chain(registry::lookup(&[b"command"]))
        .collect();
    rows.sort_by_key(|row| name(row.spec()));
    rows.into_iter()
}

fn is_unsupported(spec: &Spec) -> bool {
    spec.summary.starts_with("Not supported:")
}

fn line(row: Row) -> String {
    let spec = row.spec();
    let mut usage = name(spec);
    for arg in spec.args {
        usage.push(' ');
        usage.push_str(&syntax(arg));
    }
    // An unescaped bar would end the table's cell.
    let usage = usage.replace('|', "\\|");
    let categories = describe::categories(row).join(" ");
    format!(
        "| `{usage}` | {} | {} | {} | {categories} |\n",
        spec.summary, spec.since, spec.complexity
    )
}

/// The full name as users write it: `CLIENT LIST`.
fn name(spec: &Spec) -> String {
    registry::full_name(spec).replace('|', " ").to_ascii_uppercase()
}

fn syntax(arg: &Arg) -> String {
    let bare = arg.optional && arg.token.is_none() && !arg.multiple;
    let value = match arg.kind {
        ArgKind::PureToken => String::new(),
        ArgKind::OneOf(choices) => {
            let choices = choices.iter().map(syntax).collect::<Vec<_>>().join(" | ");
            // The square brackets for `optional` replace the angle brackets.
            if bare { choices } else { format!("<{choices}>") }
        }
        ArgKind::Block(parts) => parts.iter().map(syntax).collect::<Vec<_>>().join(" "),
        _ => arg.name.to_owned(),
    };
    let mut text = match arg.token {
        Some(token) if value.is_empty() => token.to_owned(),
        Some(token) => format!("{token} {value}"),
        None => value.clone(),
    };
    if arg.multiple {
        text = match arg.kind {
            ArgKind::OneOf(_) => format!("{text} ..."),
            _ if arg.multiple_token => format!("{text} [{text} ...]"),
            // Lists follow their keyword once; blocks repeat whole.
            _ => format!("{text} [{value} ...]"),
        };
    }
    if arg.optional { format!("[{text}]") } else { text }
}

#[cfg(test)]
mod tests {
    use super::commands_markdown;

    /// `RINGFORT_BLESS=1 cargo test -p ringfort commands_page` regenerates the page.
    #[test]
    fn commands_page_is_fresh() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
        if std::env::var_os("RINGFORT_BLESS").is_some() {
            std::fs::write(path, commands_markdown()).unwrap();
        }
        let page = std::fs::read_to_string(path).unwrap();
        // On Windows, Git may have changed the line endings.
        assert_eq!(
            page.replace("\r\n", "\n"),
            commands_markdown(),
            "docs/reference/commands.md is stale: RINGFORT_BLESS=1 regenerates it"
        );
    }
}
