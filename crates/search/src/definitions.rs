//! The replicated state of search: the definitions of all databases, their aliases, and the settings of FT.CONFIG.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::arguments::{Args, parsed, upper};
use crate::error::{Error, Result, shown};
use crate::schema::Definition;
use crate::wire::{self, Bytes, Wire};

/// Every write to a key with a prefix looks at all definitions.
const INDEXES_MAX: usize = 1000;
const ALIASES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 1000;

/// What an argument of a definition takes beside its text, and each byte of a FILTER when it is parsed.
const ARGUMENT_BYTES: usize = 128;
const FILTER_BYTES_PER_BYTE: usize = 32;

/// A database and a name in it.
type Name = (u8, Bytes);

/// See the module's documentation. A clone shares the definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    indexes: BTreeMap<Name, Arc<Definition>>,
    aliases: BTreeMap<Name, Bytes>,
    /// `None`: 1.
    dialect: Option<u64>,
    pub(crate) timeout_ms: u64,
}

impl Definitions {
    /// Whether it is as in a new shard.
    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty() && self.dialect.is_none() && self.timeout_ms == 0
    }

    /// Database, name and definition of each index.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &[u8], &Arc<Definition>)> {
        self.indexes.iter().map(|((db, name), definition)| (*db, &name[..], definition))
    }

    /// About the memory of its definitions, which `maxmemory` does not count.
    pub fn bytes(&self) -> usize {
        let of_one = |definition: &Arc<Definition>| {
            let arguments = definition.arguments().map(|it| ARGUMENT_BYTES + 2 * it.len());
            let filter = definition.filter.as_ref().map_or(0, |(_, text)| text.len());
            arguments.sum::<usize>() + FILTER_BYTES_PER_BYTE * filter
        };
        self.indexes.values().map(of_one).sum()
    }

    /// The index of this name or alias, with its own name.
    pub fn find(&self, db: u8, name: &[u8]) -> Option<(&[u8], &Arc<Definition>)> {
        let wanted = (db, Bytes::from(name));
        let by_alias = || self.indexes.get_key_value(&(db, self.aliases.get(&wanted)?.clone()));
        let ((_, name), definition) = self.indexes.get_key_value(&wanted).or_else(by_alias)?;
        Some((name, definition))
    }

    /// Only what [`Definitions::find`] needs for this name.
    pub(crate) fn only(&self, db: u8, name: &[u8]) -> Definitions {
        let found = self.find(db, name).map(|(_, it)| ((db, Bytes::from(name)), it.clone()));
        Definitions { indexes: found.into_iter().collect(), ..Definitions::default() }
    }

    /// The index that an alias stands for.
    pub(crate) fn alias(&self, db: u8, alias: &[u8]) -> Option<&[u8]> {
        self.aliases.get(&(db, alias.into())).map(|name| &name[..])
    }

    /// The dialect of queries that name none.
    pub(crate) fn dialect(&self) -> u64 {
        self.dialect.unwrap_or(1)
    }

    /// Makes a change of [`Change::plan`](crate::Change::plan), of a restore or of an import. These arguments are in
    /// logs. A change after `new` replaces nothing.
    pub fn apply(&mut self, db: u8, args: Args<'_>) -> Result<()> {
        let named = |name: &[u8]| match name.len() <= NAME_BYTES_MAX {
            true => Ok((db, Bytes::from(name))),
            false => Err(format!("ERR the name is longer than {NAME_BYTES_MAX} bytes: shorten it")),
        };
        match args {
            [b"new", b"put" | b"alias", name, ..] if self.find(db, name).is_some() => {}
            [b"new", b"config", name, _] if self.is_configured(name) => {}
            [b"new", change @ ..] if change.first() != Some(&&b"new"[..]) => {
                self.apply(db, change)?
            }
            [b"flush", which] => self.flush((*which != b"all").then_some(db)),
            [b"put", name, definition @ ..] => {
                let name = named(name)?;
                if self
                    .indexes
                    .get(&name)
                    .is_some_and(|known| known.arguments().eq(definition.iter().copied()))
                {
                    return Ok(());
                } else if self.indexes.len() >= INDEXES_MAX && !self.indexes.contains_key(&name) {
                    return Err(
                        format!("ERR there are {INDEXES_MAX} indexes: drop one first").into()
                    );
                }
                self.indexes.insert(name, Arc::new(Definition::parse(definition)?));
            }
            [b"drop", name] => {
                self.indexes.remove(&named(name)?);
                self.aliases.retain(|(of, _), index| (*of, &index[..]) != (db, name));
            }
            [b"alias", alias, name] => {
                let alias = named(alias)?;
                if self.aliases.len() >= ALIASES_MAX && !self.aliases.contains_key(&alias) {
                    return Err(
                        format!("ERR there are {ALIASES_MAX} aliases: delete one first").into()
                    );
                }
                self.aliases.insert(alias, Bytes::from(*name));
            }
            [b"unalias", alias] => drop(self.aliases.remove(&named(alias)?)),
            [b"config", name, value] => self.configure(name, value)?,
            _ => return Err(Error::malformed()),
        }
        Ok(())
    }

    fn is_configured(&self, name: &[u8]) -> bool {
        if name == b"TIMEOUT" { self.timeout_ms > 0 } else { self.dialect.is_some() }
    }

    fn configure(&mut self, name: &[u8], value: &[u8]) -> Result<()> {
        let number = || parsed::<u64>(value).ok_or("Could not convert argument to expected type");
        match &upper(name)[..] {
            "DEFAULT_DIALECT" => match number()? {
                dialect @ 1..=4 => self.dialect = Some(dialect).filter(|dialect| *dialect > 1),
                _ => {
                    return Err(
                        "Default dialect version cannot be higher than 4 or lower than 1".into()
                    );
                }
            },
            "TIMEOUT" => self.timeout_ms = number()?,
            _ => {
                let name = shown(name);
                return Err(format!(
                    "Invalid option: {name} cannot be set, only DEFAULT_DIALECT and TIMEOUT"
                )
                .into());
            }
        }
        Ok(())
    }

    /// Drops the indexes of one database, or of all.
    pub fn flush(&mut self, db: Option<u8>) {
        let stays = |(of, _): &Name| db.is_some_and(|db| db != *of);
        self.indexes.retain(|name, _| stays(name));
        self.aliases.retain(|name, _| stays(name));
    }

    /// Lets the indexes of two databases follow their keys (SWAPDB).
    pub fn swap(&mut self, first: u8, second: u8) {
        fn swapped<T>(all: &mut BTreeMap<Name, T>, (first, second): (u8, u8)) {
            let other = |db| {
                if db == first {
                    second
                } else if db == second {
                    first
                } else {
                    db
                }
            };
            let moved =
                std::mem::take(all).into_iter().map(|((db, name), it)| ((other(db), name), it));
            *all = moved.collect();
        }
        swapped(&mut self.indexes, (first, second));
        swapped(&mut self.aliases, (first, second));
    }

    /// The changes that make it anew, for [`Definitions::apply`], each with its database.
    pub fn changes(&self) -> Vec<(u8, Vec<Vec<u8>>)> {
        let change = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
        let mut changes = Vec::new();
        for (db, name, definition) in self.iter() {
            let words: Vec<&[u8]> =
                [b"put", name].into_iter().chain(definition.arguments()).collect();
            changes.push((db, change(&words)));
        }
        for ((db, alias), name) in &self.aliases {
            changes.push((*db, change(&[b"alias", alias, name])));
        }
        let timeout_ms = Some(self.timeout_ms).filter(|timeout_ms| *timeout_ms > 0);
        for (name, value) in [("DEFAULT_DIALECT", self.dialect), ("TIMEOUT", timeout_ms)] {
            let Some(value) = value.map(|value| value.to_string()) else { continue };
            changes.push((0, change(&[b"config", name.as_bytes(), value.as_bytes()])));
        }
        changes
    }

    /// Its form in checkpoints.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Reads that.
    pub fn decode(bytes: &[u8]) -> Option<Definitions> {
        wire::decode(bytes).ok()
    }
}

impl Wire for Definitions {
    fn put(&self, out: &mut Vec<u8>) {
        let name = |(db, name): &Name| (u32::from(*db), name.clone());
        let indexes = self.indexes.iter().map(|(key, it)| (name(key), it.arguments.clone()));
        indexes.collect::<Vec<_>>().put(out);
        self.aliases.iter().map(|(key, it)| (name(key), it.clone())).collect::<Vec<_>>().put(out);
        (self.dialect, self.timeout_ms).put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Definitions> {
        let mut definitions = Definitions::default();
        for ((db, name), arguments) in Vec::<((u32, Bytes), Vec<Bytes>)>::take(bytes)? {
            let arguments: Vec<&[u8]> = arguments.iter().map(|argument| &argument[..]).collect();
            let definition = Arc::new(Definition::parse(&arguments).ok()?);
            definitions.indexes.insert((db.try_into().ok()?, name), definition);
        }
        for ((db, alias), name) in Vec::<((u32, Bytes), Bytes)>::take(bytes)? {
            definitions.aliases.insert((db.try_into().ok()?, alias), name);
        }
        (definitions.dialect, definitions.timeout_ms) = Wire::take(bytes)?;
        Some(definitions)
    }
}
