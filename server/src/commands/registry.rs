//! Every command and subcommand of the server, found by name or by the id of its row.
//!
//! Invariants: names are unique, checked when the registry is built; a lookup does not allocate.
//!
//! Leaves out rows flagged [`Flags::INTERNAL`]: clients cannot call them.

use std::ops::Range;
use std::sync::LazyLock;

use keyspace::command::{self, CommandId, Flags, NameIndex};
use keyspace::{Args, Run, Spec};
use metrics::table::{COMMANDS_MAX, Total};

use super::{Row, SUBCOMMANDS_OF_DATA_CONTAINERS, ServerCommand, ServerRun, describe, families};
use crate::node::Node;

/// Redis' oldest ACL categories, in the order of ACL CAT. The others are found in the rows.
const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// A command or subcommand.
pub struct Entry {
    /// Its row. The row of a container is not executed, but groups its subcommands.
    pub row: Row,
    /// The row if no subcommand is given, for a container that is a command itself (COMMAND).
    alone: Option<Row>,
    /// The full name, as in COMMAND, errors and ACL rules: `get`, `client|list`.
    pub name: String,
    /// Bit mask over [`Registry::categories`].
    pub categories: u32,
    /// The positions of its subcommands.
    pub subcommands: Range<usize>,
    /// Whether it is a subcommand itself.
    pub is_subcommand: bool,
}

/// See the module's documentation.
pub struct Registry {
    /// In the order of the families; subcommands follow their container. Users' permissions are bits at these
    /// positions.
    pub entries: Vec<Entry>,
    /// ACL categories, in the order of ACL CAT.
    pub categories: Vec<&'static str>,
    /// Positions of the commands that are not subcommands.
    top_level: Vec<usize>,
    names: NameIndex,
    /// Positions by [`CommandId`].
    by_id: Vec<Option<usize>>,
}

/// The commands of this server.
pub static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::new);

impl Registry {
    fn new() -> Registry {
        let (mut entries, mut top_level) = (Vec::new(), Vec::new());
        let mut next_id = command::count();
        let mut add_all = |rows: &mut dyn Iterator<Item = Row>| {
            for row in rows {
                top_level.push(entries.len());
                add(row, &mut next_id, &mut entries);
            }
        };
        let is_public = |row: &Row| !row.spec().flags.has(Flags::INTERNAL);
        add_all(&mut command::all().map(Row::Data).filter(is_public));
        add_all(&mut families().map(Row::Server));
        let mut categories = CATEGORIES.to_vec();
        for entry in &mut entries {
            let of_row = describe::categories(entry.row).into_iter();
            entry.categories = of_row.map(|category| bit(&mut categories, category)).sum();
        }
        let names: Vec<&str> = top_level.iter().map(|at| &*entries[*at].name).collect();
        let names = NameIndex::new(&names);
        assert!(usize::from(next_id) <= COMMANDS_MAX, "the counters have room for all commands");
        let mut by_id = vec![None; usize::from(next_id)];
        for (position, entry) in entries.iter().enumerate() {
            by_id[usize::from(entry.row.spec().id.0)] = Some(position);
        }
        Registry { entries, categories, top_level, names, by_id }
    }

    /// The position of a row's entry; `None` if clients cannot call it.
    pub fn position(&self, spec: &Spec) -> Option<usize> {
        self.by_id[usize::from(spec.id.0)]
    }

    /// The position of the command with this full name; case is ignored.
    pub fn named(&self, name: &[u8]) -> Option<usize> {
        let mut parts = name.splitn(2, |byte| *byte == b'|');
        let container = self.top_level(parts.next()?)?;
        match parts.next() {
            None => Some(container),
            Some(name) => self.subcommand(container, name),
        }
    }

    /// The bit of the category with this name; case is ignored.
    pub fn category(&self, name: &[u8]) -> Option<u32> {
        let is_named = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
        self.categories.iter().position(is_named).map(|index| 1 << index)
    }

    fn top_level(&self, name: &[u8]) -> Option<usize> {
        let found = self.names.find(name, |index| &self.entries[self.top_level[index]].name);
        found.map(|index| self.top_level[index])
    }

    fn subcommand(&self, container: usize, name: &[u8]) -> Option<usize> {
        let is_wanted = |position: &usize| {
            self.entries[*position].row.spec().name.as_bytes().eq_ignore_ascii_case(name)
        };
        self.entries[container].subcommands.clone().find(is_wanted)
    }
}

/// Adds a command and its subcommands. Rows of the server get the next ids; rows of the keyspace already have one.
fn add(row: Row, next_id: &mut u16, entries: &mut Vec<Entry>) {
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
    entries[at].subcommands = at + 1..at + 1 + subcommands.len();
    for row in subcommands {
        push(entries, row, None, Some(container));
    }
}

fn push(entries: &mut Vec<Entry>, row: Row, alone: Option<Row>, container: Option<&str>) {
    let name = match container {
        None => row.spec().name.to_owned(),
        Some(container) => format!("{container}|{}", row.spec().name),
    };
    let is_subcommand = container.is_some();
    entries.push(Entry { row, alone, name, categories: 0, subcommands: 0..0, is_subcommand });
}

/// The bit of a row's category (`@json`). Adds the category unless an earlier row has it.
fn bit(categories: &mut Vec<&'static str>, category: &'static str) -> u32 {
    let name = &category[1..];
    let index = categories.iter().position(|known| *known == name).unwrap_or_else(|| {
        categories.push(name);
        categories.len() - 1
    });
    let index = u32::try_from(index).expect("there are a few dozen categories");
    1_u32.checked_shl(index).expect("categories are bits of 32")
}

/// The row for a request; case is ignored. For a container it is the subcommand's row if the second
/// argument names one, else the container's. `None` if the command does not exist.
pub fn lookup(args: Args<'_>) -> Option<Row> {
    let position = REGISTRY.top_level(args.first()?)?;
    let entry = &REGISTRY.entries[position];
    let Some(name) = args.get(1) else { return Some(entry.alone.unwrap_or(entry.row)) };
    if entry.subcommands.is_empty() {
        return Some(entry.row);
    }
    let subcommand = REGISTRY.subcommand(position, name);
    Some(subcommand.map_or(entry.row, |position| REGISTRY.entries[position].row))
}

/// The row with a full name, such as `get` or `client|list`; case is ignored.
pub(super) fn by_full_name(name: &[u8]) -> Option<Row> {
    REGISTRY.named(name).map(|position| REGISTRY.entries[position].row)
}

/// Every command that clients can send, containers included, without subcommands.
pub(super) fn all() -> impl Iterator<Item = Row> {
    REGISTRY.entries.iter().filter(|entry| !entry.is_subcommand).map(|entry| entry.row)
}

/// The subcommands of a container; none for other commands.
pub(super) fn subcommands(row: Row) -> impl ExactSizeIterator<Item = Row> {
    let position = REGISTRY.position(row.spec());
    let subcommands =
        position.map_or(0..0, |position| REGISTRY.entries[position].subcommands.clone());
    subcommands.map(|position| REGISTRY.entries[position].row)
}

/// The counters of every command that was called since the last reset.
pub fn totals(node: &Node) -> Vec<Total> {
    node.metrics
        .commands
        .totals(REGISTRY.entries.iter().map(|entry| (&*entry.name, entry.row.spec().id)))
}

/// A command's full name, as COMMAND and errors print it: for a subcommand `container|subcommand`.
pub fn full_name(spec: &Spec) -> &'static str {
    REGISTRY.position(spec).map_or(spec.name, |position| &REGISTRY.entries[position].name)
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
            let is_for_scripts =
                matches!(row, Row::Server(command) if matches!(command.run, ServerRun::Node(_)));
            let spec = row.spec();
            assert!(!is_for_scripts || !spec.flags.has(Flags::NOSCRIPT), "{}", full_name(spec));
        }
    }

    #[test]
    fn every_command_is_found_by_request_and_by_name() {
        for (position, entry) in REGISTRY.entries.iter().enumerate() {
            let args: Vec<&[u8]> = entry.name.split('|').map(str::as_bytes).collect();
            let row = lookup(&args).unwrap();
            assert_eq!(REGISTRY.position(row.spec()), Some(position), "{}", entry.name);
            assert_eq!(REGISTRY.named(entry.name.to_uppercase().as_bytes()), Some(position));
            assert_ne!(entry.categories, 0, "{} is in no category", entry.name);
        }
        assert!(lookup(&[b"nosuch"]).is_none());
        assert_eq!(REGISTRY.named(b"client|list|x"), None);
    }
}
