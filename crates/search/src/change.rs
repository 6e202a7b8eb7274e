//! The commands that change definitions: decides on each, and says what all shards have to apply.

use std::sync::Arc;

use crate::arguments::{Args, Arguments, is, upper};
use crate::definitions::Definitions;
use crate::error::{Error, Result, shown};
use crate::schema::Definition;

/// FT.ALTER adds no text field beyond these in Redis, unless the index was made for more.
const NARROW_TEXT_FIELDS_MAX: usize = 32;

/// A command that changes definitions, in one database.
pub struct Change<'a> {
    /// The database.
    pub db: u8,
    /// Its arguments, the name first. The caller has checked the arity.
    pub args: Args<'a>,
    /// The definitions of each shard. They differ only after a client has flushed some shards of a cluster.
    pub shards: &'a [Definitions],
}

/// What a [`Change`] does.
#[derive(Debug)]
pub struct Plan<'a> {
    /// For [`Definitions::apply`].
    pub record: Vec<&'a [u8]>,
    /// The indexes that it concerns, for whose keys its user needs permissions.
    pub concerns: Vec<Arc<Definition>>,
    /// The index whose keys are deleted first.
    pub empties: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// Decides on the command.
    pub fn plan(&self) -> Result<Plan<'a>> {
        let (name, rest) = (self.args[1], &self.args[2..]);
        let plan = match &upper(self.args[0])[..] {
            "FT.CREATE" => self.create(name, rest)?,
            "FT.ALTER" => self.alter(name, rest)?,
            "FT.DROPINDEX" => self.drop(name, flag(rest, "DD")?)?,
            "FT.DROP" => self.drop(name, !flag(rest, "KEEPDOCS")?)?,
            "FT.ALIASADD" if self.shards.iter().all(|it| it.alias(self.db, name).is_some()) => {
                return Err("Alias already exists".into());
            }
            "FT.ALIASADD" | "FT.ALIASUPDATE"
                if self.find(name).is_some_and(|(found, _)| found == name) =>
            {
                return Err("Alias conflicts with an existing index name".into());
            }
            "FT.ALIASADD" | "FT.ALIASUPDATE" => self.alias(name, rest[0])?,
            "FT.ALIASDEL" => {
                let index = self.aliased(name).ok_or("Alias does not exist")?;
                Plan { record: vec![b"unalias", name], concerns: vec![index], empties: None }
            }
            _ => {
                Plan { record: [&[&b"config"[..]], rest].concat(), concerns: vec![], empties: None }
            }
        };
        // No shard may refuse what the others apply.
        self.shards.iter().try_for_each(|shard| shard.clone().apply(self.db, &plan.record))?;
        Ok(plan)
    }

    fn find(&self, name: &[u8]) -> Option<(&'a [u8], &'a Arc<Definition>)> {
        self.shards.iter().find_map(|shard| shard.find(self.db, name))
    }

    fn aliased(&self, alias: &[u8]) -> Option<Arc<Definition>> {
        let name = self.shards.iter().find_map(|shard| shard.alias(self.db, alias))?;
        Some(self.find(name)?.1.clone())
    }

    fn create(&self, name: &'a [u8], arguments: Args<'a>) -> Result<Plan<'a>> {
        if self.shards.iter().all(|shard| shard.find(self.db, name).is_some()) {
            return Err("Index already exists".into());
        }
        let mut concerns = vec![Arc::new(Definition::parse(arguments)?)];
        concerns.extend(self.find(name).map(|(_, replaced)| replaced.clone()));
        Ok(Plan { record: [&[b"put", name], arguments].concat(), concerns, empties: None })
    }

    fn alter(&self, name: &[u8], rest: Args<'a>) -> Result<Plan<'a>> {
        let (name, before) = self.find(name).ok_or("Unknown index name")?;
        let mut rest = Arguments(rest);
        rest.takes("SKIPINITIALSCAN");
        if !(rest.takes("SCHEMA") && rest.takes("ADD")) {
            return Err("ALTER must be followed by SCHEMA ADD".into());
        }
        let mut record: Vec<&[u8]> = vec![b"put", name];
        record.extend(before.arguments().chain(rest.0.iter().copied()));
        let after = Definition::parse(&record[2..])?;
        // The first new word must not be an option of the last old field.
        let added = Definition::parse(&[&[&b"SCHEMA"[..]], rest.0].concat())?.fields.len();
        if after.fields.len() != before.fields.len() + added {
            return Err(
                "ERR the name of the new field is a keyword: put another field first".into()
            );
        }
        let is_wide = before.options.contains(&"MAXTEXTFIELDS")
            || before.text_fields().count() > NARROW_TEXT_FIELDS_MAX;
        if !is_wide && after.text_fields().count() > NARROW_TEXT_FIELDS_MAX {
            return Err("Cannot add more fields. Declare index with wide fields to allow adding unlimited fields".into());
        }
        Ok(Plan { record, concerns: vec![Arc::new(after)], empties: None })
    }

    fn drop(&self, name: &[u8], deletes_keys: bool) -> Result<Plan<'a>> {
        let (name, _) = self.find(name).ok_or("Unknown Index name")?;
        let found = self.shards.iter().filter_map(|shard| shard.find(self.db, name));
        let concerns: Vec<_> = found.map(|(_, definition)| definition.clone()).collect();
        // Which keys such an index has is not replicated.
        if deletes_keys && concerns.iter().any(|definition| definition.skips_initial_scan) {
            return Err("ERR this would also delete the keys that SKIPINITIALSCAN has left out: use FT.DROPINDEX without DD".into());
        }
        Ok(Plan { record: vec![b"drop", name], concerns, empties: deletes_keys.then_some(name) })
    }

    fn alias(&self, alias: &'a [u8], index: &'a [u8]) -> Result<Plan<'a>> {
        let found = self.find(index).filter(|(name, _)| *name == index);
        let (_, definition) = found.ok_or("Unknown index name (or name is an alias itself)")?;
        let concerns = self.aliased(alias).into_iter().chain([definition.clone()]).collect();
        Ok(Plan { record: vec![b"alias", alias, index], concerns, empties: None })
    }
}

/// Whether the arguments are this keyword. Clients send an empty one for no keyword.
fn flag(rest: Args<'_>, keyword: &str) -> Result<bool> {
    match rest {
        [] | [b""] => Ok(false),
        [word] if is(word, keyword) => Ok(true),
        [.., word] => Err(Error::Refused(format!("Unknown argument `{}`", shown(word)))),
    }
}
