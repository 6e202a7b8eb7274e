//! Writes `docs/reference/settings.md` from the tables.

use super::{Change, Kind, ROWS, Row, Scope, TextRow, inert, startup};

/// Begins the section about files in Redis' format.
const STARTUP: &str = "
## Files in Redis' format

`ringfort redis.conf --port 6380` reads the configuration of Redis and Valkey: every setting on this page as a line
`name value`, and these. Where a TOML file has its own keys for addresses and folders, these are Redis' names for them.

| name | default | scope | |
|---|---|---|---|
";

/// Ends that section: lines that are no settings.
const LINES: &str = "\n| line | |\n|---|---|
| `include FILE` | Reads another file in this place. Wildcards match any number of files, in alphabetical order. |
| `user NAME RULE ...` | Adds a user, as a line of an `aclfile` does. |
| `rename-command NAME NEW` | Gives a command another name for clients, and hides it from scripts; with `\"\"` nobody can call it. |
| `loadmodule FILE` | Without effect, like all settings of modules: the commands of RedisJSON, RedisBloom and RediSearch are built in. |
| `cluster-enabled yes` | An error that says how a cluster is formed; `no` is accepted. |
| `listen`, `outside-listen`, `peer-listen`, `http-listen`, `data-dir`, `tls-dir` | As the flags of `ringfort serve` with these names. |
";

/// `RINGFORT_BLESS=1 cargo test` regenerates the page.
#[test]
fn the_settings_page_matches_the_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/settings.md");
    if std::env::var_os("RINGFORT_BLESS").is_some() {
        std::fs::write(path, markdown()).unwrap();
    }
    let page = std::fs::read_to_string(path).unwrap_or_default();
    assert_eq!(
        page,
        markdown(),
        "docs/reference/settings.md is stale: RINGFORT_BLESS=1 regenerates it"
    );
}

/// The values that a row takes, for the page.
fn values(row: &Row) -> String {
    match row.kind {
        Kind::Bool => "yes or no".into(),
        Kind::MasterNames => "names".into(),
        Kind::Zone => "a name".into(),
        Kind::Integer { min, max } if max >= i32::MAX as u64 => format!("a number from {min}"),
        Kind::Integer { min, max } => format!("{min} to {max}"),
        Kind::Bytes { .. } => "bytes, with kb, mb or gb".into(),
        Kind::Choice(words) => words.join(", "),
        Kind::OutputLimits => "class hard soft seconds, repeated".into(),
        Kind::Events => "letters of Ag$lshzxeKEtmdnoc".into(),
        Kind::Path => "a file".into(),
        Kind::Secret | Kind::Text => "any text".into(),
        Kind::Permissions => "an octal number".into(),
        Kind::SavePoints => "pairs of seconds and changes".into(),
        Kind::Percentiles => "numbers from 0 to 100".into(),
        Kind::BytesOrPercent => "a size, or a percentage of maxmemory".into(),
        Kind::OrNone { .. } => "a number, or -1 for none".into(),
        Kind::Alias(id) => format!("as {}", id.row().name),
    }
}

fn scope(scope: Scope) -> String {
    format!("{scope:?}").to_lowercase()
}

/// The expected content of `docs/reference/settings.md`.
fn markdown() -> String {
    let mut page = String::from(
        "# Settings\n\nGenerated from the table in `crates/settings/src/table.rs`; change it \
         there.\n\nA setting can be given in the configuration file under `[settings]`, on the \
         command line as `--set name=value`, and, where the table says *live*, by `CONFIG SET` \
         while the node runs. Its [scope](../operate/configure.md#scopes) says what growth, a new node \
         and a restart do with it.\n\n| name | values | default | changes | scope | \
         |\n|---|---|---|---|---|---|\n",
    );
    for row in ROWS {
        let changes = match row.change {
            Change::Live => "live",
            Change::AtStart => "at start",
            Change::Never => "never",
        };
        let default =
            if row.default.is_empty() { String::new() } else { format!("`{}`", row.default) };
        page.push_str(&format!(
            "| `{}` | {} | {} | {} | {} | {} |\n",
            row.name,
            values(row),
            default,
            changes,
            scope(row.scope),
            row.about
        ));
    }
    page.push_str(&startup_section());
    page.push_str(&inert_section());
    page.push_str(
        "\n## Sizes of encodings\n\nThese are replicated, since all replicas of a shard \
         must encode values alike: `CONFIG SET` on any node changes them for its whole shard. \
         The change survives failovers and restarts, until a node starts whose configuration \
         file has changed. A standalone node applies its file at every start.\n\n| name | \
         older name | default | |\n|---|---|---|---|\n",
    );
    for row in &keyspace::limits::LIMITS {
        let alias = row.alias.map_or(String::new(), |alias| format!("`{alias}`"));
        page.push_str(&format!(
            "| `{}` | {alias} | `{}` | {} |\n",
            row.name, row.default, row.about
        ));
    }
    page
}

/// The settings of [`startup`].
fn startup_section() -> String {
    let mut section = String::from(STARTUP);
    for (row, about) in startup::ROWS {
        let default =
            if row.default.is_empty() { String::new() } else { format!("`{}`", row.default) };
        section.push_str(&format!(
            "| `{}` | {default} | {} | {about} |\n",
            row.name,
            scope(row.scope)
        ));
    }
    section.push_str(LINES);
    section
}

/// The settings of [`inert`].
fn inert_section() -> String {
    let mut section = String::from(
        "\n## Accepted without effect\n\nThese settings of Redis and Valkey have no effect in Ringfort. They are \
         accepted, checked and shown so that existing files and tools work. A node logs at its start which of them \
         were given another value than Redis' default.\n\n| settings | why |\n|---|---|\n",
    );
    for inert::Section { why, rows } in inert::SECTIONS {
        let names = rows.iter().flat_map(TextRow::names).map(|name| format!("`{name}`"));
        section.push_str(&format!("| {} | {why} |\n", names.collect::<Vec<_>>().join(", ")));
    }
    section
}
