//! Every command and subcommand of the server, found by name or by the id of its row.
//!
//! Invariant: a lookup does not allocate.
//!
//! Leaves out rows flagged [`Flags::INTERNAL`]: clients cannot call them.

use std::sync::LazyLock;

use keyspace::command::{self, CommandId, Flags};
use keyspace::{Args, Run, Spec};
use metrics::table::{COMMANDS_MAX, Total};

use super::{Row, SUBCOMMANDS_OF_DATA_CONTAINERS, ServerCommand, ServerRun, describe, families};
use crate::catalog::{Catalog, Entry};
use crate::node::Node;

/// How the command at a position of the catalog runs.
struct Rows {
    /// The row of a container is not executed, but groups its subcommands.
    row: Row,
    /// The row if no subcommand is given, for a container that is a command itself (COMMAND).
    alone: Option<Row>,
    /// As in the catalog; repeated so that a lookup reads one table.
    has_subcommands: bool,
}

struct Registry {
    catalog: Catalog,
    rows: Vec<Rows>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::new);

/// The commands of this server, without their handlers.
pub fn catalog() -> &'static Catalog {
    &REGISTRY.catalog
}

impl Registry {
    fn new() -> Registry {
        let (mut listed, mut next_id) = (Vec::new(), command::count());
        let is_public = |row: &Row| !row.spec().flags.has(Flags::INTERNAL);
        let data = command::all().map(Row::Data).filter(is_public);
        for row in data.chain(families().map(Row::Server)) {
            add(row, &mut next_id, &mut listed);
        }
        assert!(usize::from(next_id) <= COMMANDS_MAX, "the counters have room for all commands");
        let (entries, rows): (Vec<Entry>, Vec<Rows>) = listed.into_iter().unzip();
        let catalog =
            Catalog::new(entries, next_id.into(), |at| describe::categories(rows[at].row));
        Registry { catalog, rows }
    }
}

/// Adds a command and its subcommands. Rows of the server get the next ids; rows of the keyspace already have one.
fn add(row: Row, next_id: &mut u16, entries: &mut Vec<(Entry, Rows)>) {
    let (container, at) = (row.spec().name, entries.len());
    let mut numbered = |row: &ServerCommand| -> Row {
        let spec = Spec { id: CommandId(*next_id), ..row.spec };
        *next_id += 1;
        Row::Server(Box::leak(Box::new(ServerCommand { spec, run: row.run })))
    };
    let (row, subcommands): (Row, Vec<Row>) = match row {
        Row::Data(command) => {
            let Run::Container(rows) = command.run else { return push(entries, row, None, None) };
            let more = SUBCOMMANDS_OF_DATA_CONTAINERS.iter().filter(|(name, _)| *name == container);
            let more = more.flat_map(|(_, rows)| *rows).map(&mut numbered);
            (row, rows.iter().map(Row::Data).chain(more).collect())
        }
        Row::Server(command) => {
            let row = numbered(command);
            let rows = command.run.subcommands().iter().map(&mut numbered).collect();
            (row, rows)
        }
    };
    let alone = match row {
        Row::Server(ServerCommand { spec, run: ServerRun::CommandContainer(_, run) }) => {
            let alone = ServerCommand { spec: *spec, run: ServerRun::Node(*run) };
            Some(Row::Server(Box::leak(Box::new(alone))))
        }
        _ => None,
    };
    push(entries, row, alone, None);
    entries[at].0.subcommands = at + 1..at + 1 + subcommands.len();
    entries[at].1.has_subcommands = !subcommands.is_empty();
    for row in subcommands {
        push(entries, row, None, Some(container));
    }
}

fn push(entries: &mut Vec<(Entry, Rows)>, row: Row, alone: Option<Row>, container: Option<&str>) {
    let name = match container {
        None => row.spec().name.to_owned(),
        Some(container) => format!("{container}|{}", row.spec().name),
    };
    let is_subcommand = container.is_some();
    let entry = Entry { spec: row.spec(), name, categories: 0, subcommands: 0..0, is_subcommand };
    entries.push((entry, Rows { row, alone, has_subcommands: false }));
}

/// The row for a request; case is ignored. For a container it is the subcommand's row if the second
/// argument names one, else the container's. `None` if the command does not exist.
pub fn lookup(args: Args<'_>) -> Option<Row> {
    let Registry { catalog, rows } = &*REGISTRY;
    let position = catalog.top_level(args.first()?)?;
    let entry = &rows[position];
    let Some(name) = args.get(1) else { return Some(entry.alone.unwrap_or(entry.row)) };
    if !entry.has_subcommands {
        return Some(entry.row);
    }
    let subcommand = catalog.subcommand(position, name);
    Some(subcommand.map_or(entry.row, |position| rows[position].row))
}

/// The row with a full name, such as `get` or `client|list`; case is ignored.
pub(super) fn by_full_name(name: &[u8]) -> Option<Row> {
    catalog().named(name).map(|position| REGISTRY.rows[position].row)
}

/// Every command that clients can send, containers included, without subcommands.
pub(super) fn all() -> impl Iterator<Item = Row> {
    let listed = catalog().entries.iter().zip(&REGISTRY.rows);
    listed.filter(|(entry, _)| !entry.is_subcommand).map(|(_, rows)| rows.row)
}

/// The subcommands of a container; none for other commands.
pub(super) fn subcommands(row: Row) -> impl ExactSizeIterator<Item = Row> {
    let position = catalog().position(row.spec());
    let subcommands =
        position.map_or(0..0, |position| catalog().entries[position].subcommands.clone());
    subcommands.map(|position| REGISTRY.rows[position].row)
}

/// The counters of every command that was called since the last reset.
pub fn totals(node: &Node) -> Vec<Total> {
    node.metrics
        .commands
        .totals(catalog().entries.iter().map(|entry| (&*entry.name, entry.spec.id)))
}

/// A command's full name, as COMMAND and errors print it: for a subcommand `container|subcommand`.
pub fn full_name(spec: &Spec) -> &'static str {
    catalog().full_name(spec)
}

#[cfg(test)]
mod tests {
    use super::super::ServerRun;
    use super::*;

    fn found(line: &str) -> Option<String> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        lookup(&args).map(|row| full_name(row.spec()).to_owned())
    }

    #[test]
    fn lookups_ignore_case_and_find_subcommands() {
        assert_eq!(found("PiNg").as_deref(), Some("ping"));
        assert_eq!(found("client SETNAME x").as_deref(), Some("client|setname"));
        assert_eq!(found("CLIENT nosuch").as_deref(), Some("client"));
        assert_eq!(found("client").as_deref(), Some("client"));
        assert_eq!(found("nosuch"), None);
        assert_eq!(found("client|list"), None);
        assert_eq!(found(""), None);
        assert_eq!(found(&"x".repeat(1000)), None);
        assert!(!lookup(&[b"command"]).unwrap().is_container());
        assert!(lookup(&[b"command", b"nosuch"]).unwrap().is_container());
    }

    #[test]
    fn every_row_is_found_by_its_own_name() {
        for row in all().flat_map(|row| std::iter::once(row).chain(subcommands(row))) {
            let name = full_name(row.spec());
            let by_name = by_full_name(name.as_bytes()).unwrap();
            assert!(std::ptr::eq(by_name.spec(), row.spec()), "{name}");
        }
    }

    #[test]
    fn commands_for_scripts_are_not_flagged_noscript() {
        for row in all().flat_map(|row| std::iter::once(row).chain(subcommands(row))) {
            let Row::Server(command) = row else { continue };
            let is_for_scripts = matches!(command.run, ServerRun::Node(_) | ServerRun::Counting(_))
                || (matches!(command.run, ServerRun::Everywhere(_))
                    && !command.spec.flags.has(keyspace::command::Flags::NOSCRIPT));
            let spec = row.spec();
            assert!(!is_for_scripts || !spec.flags.has(Flags::NOSCRIPT), "{}", full_name(spec));
        }
    }

    #[test]
    fn every_command_is_found_by_request_and_by_name() {
        for (position, entry) in catalog().entries.iter().enumerate() {
            let args: Vec<&[u8]> = entry.name.split('|').map(str::as_bytes).collect();
            let row = lookup(&args).unwrap();
            assert_eq!(catalog().position(row.spec()), Some(position), "{}", entry.name);
            assert_eq!(catalog().named(entry.name.to_uppercase().as_bytes()), Some(position));
            assert_ne!(entry.categories, 0, "{} is in no category", entry.name);
        }
        assert!(lookup(&[b"nosuch"]).is_none());
        assert_eq!(catalog().named(b"client|list|x"), None);
    }
}
