//! The names, descriptions and ACL categories of all commands, without their handlers.
//!
//! `commands` builds the catalog, and passes it to what lies below the handlers: users' rules and `rename-command`.
//!
//! Invariant: names are unique, which is checked when the catalog is built.

mod key_access;

use std::ops::Range;

use keyspace::Spec;
use keyspace::command::NameIndex;

pub use self::key_access::{Access, accesses};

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
    /// Its description.
    pub spec: &'static Spec,
    /// The full name, as in COMMAND, errors and ACL rules: `get`, `client|list`.
    pub name: String,
    /// Bit mask over [`Catalog::categories`].
    pub categories: u32,
    /// The positions of its subcommands.
    pub subcommands: Range<usize>,
    /// Whether it is a subcommand itself.
    pub is_subcommand: bool,
}

/// See the module's documentation.
pub struct Catalog {
    /// Subcommands follow their container. Users' permissions are bits at these positions.
    pub entries: Vec<Entry>,
    /// ACL categories, in the order of ACL CAT.
    pub categories: Vec<&'static str>,
    /// Positions of the commands that are not subcommands.
    top_level: Vec<usize>,
    names: NameIndex,
    /// Positions by the id in a command's description.
    by_id: Vec<Option<usize>>,
}

impl Catalog {
    /// Indexes entries whose ids are below `ids`. `categories_of` names the categories of the entry at a position.
    pub fn new(
        mut entries: Vec<Entry>,
        ids: usize,
        categories_of: impl Fn(usize) -> Vec<&'static str>,
    ) -> Catalog {
        let (mut categories, mut by_id) = (CATEGORIES.to_vec(), vec![None; ids]);
        for (position, entry) in entries.iter_mut().enumerate() {
            let named = categories_of(position).into_iter();
            entry.categories = named.map(|category| bit(&mut categories, category)).sum();
            by_id[usize::from(entry.spec.id.0)] = Some(position);
        }
        let top_level: Vec<usize> =
            (0..entries.len()).filter(|at| !entries[*at].is_subcommand).collect();
        let names: Vec<&str> = top_level.iter().map(|at| &*entries[*at].name).collect();
        let names = NameIndex::new(&names);
        Catalog { entries, categories, top_level, names, by_id }
    }

    /// A command's full name, as COMMAND and errors print it: for a subcommand `container|subcommand`.
    pub fn full_name(&self, spec: &Spec) -> &str {
        self.position(spec).map_or(spec.name, |position| &self.entries[position].name)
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

    /// The position of a command that is no subcommand; case is ignored.
    #[inline]
    pub fn top_level(&self, name: &[u8]) -> Option<usize> {
        let found = self.names.find(name, |index| &self.entries[self.top_level[index]].name);
        found.map(|index| self.top_level[index])
    }

    /// The position of a container's subcommand; case is ignored.
    pub fn subcommand(&self, container: usize, name: &[u8]) -> Option<usize> {
        let is_wanted = |position: &usize| {
            self.entries[*position].spec.name.as_bytes().eq_ignore_ascii_case(name)
        };
        self.entries[container].subcommands.clone().find(is_wanted)
    }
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
