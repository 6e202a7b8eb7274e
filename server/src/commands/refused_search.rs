//! The commands of Redis' query engine that Ringfort leaves out. They have rows so that clients are told so by name.

use keyspace::command::{Flags, Group};
use keyspace::{Args, Spec};
use resp::Reply;

use super::server::BASE;
use super::{Scope, ServerCommand, ServerRun};

const SUGGESTIONS: &str = "Not supported: search with a prefix, as in `wor*`.";
const SYNONYMS: &str = "Not supported: name the synonyms in the query, as alternatives.";
const SPELLING: &str = "Not supported: search for similar words, as in `%word%`.";
const PLANS: &str = "Not supported: SLOWLOG has the queries that take long.";
const DOCUMENTS: &str = "Not supported: use the commands of hashes or of JSON.";

/// The rows.
pub(super) const COMMANDS: &[ServerCommand] = &[
    row("ft.add", DOCUMENTS),
    row("ft.del", DOCUMENTS),
    row("ft.get", DOCUMENTS),
    row("ft.mget", DOCUMENTS),
    row("ft.dictadd", SPELLING),
    row("ft.dictdel", SPELLING),
    row("ft.dictdump", SPELLING),
    row("ft.spellcheck", SPELLING),
    row("ft.explain", PLANS),
    row("ft.explaincli", PLANS),
    row("ft.profile", PLANS),
    row("ft.sugadd", SUGGESTIONS),
    row("ft.sugdel", SUGGESTIONS),
    row("ft.sugget", SUGGESTIONS),
    row("ft.suglen", SUGGESTIONS),
    row("ft.syndump", SYNONYMS),
    row("ft.synupdate", SYNONYMS),
    row("ft.tagvals", "Not supported: use FT.AGGREGATE with GROUPBY."),
];

const fn row(name: &'static str, summary: &'static str) -> ServerCommand {
    let spec = Spec {
        name,
        group: Group::Search,
        since: "8.0.0",
        summary,
        arity: -1,
        flags: Flags::NONE,
        ..BASE
    };
    ServerCommand { spec, run: ServerRun::Session(refuse) }
}

fn refuse(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let is_named = |row: &&ServerCommand| args[0].eq_ignore_ascii_case(row.spec.name.as_bytes());
    let Spec { name, summary, .. } =
        COMMANDS.iter().find(is_named).expect("it has run this row").spec;
    let why = summary.trim_start_matches('N').trim_end_matches('.');
    Reply::Error(format!("ERR {} is n{why}", name.to_uppercase()).into())
}
