//! Commands with other names (`rename-command`).

use std::collections::BTreeMap;

use super::Mistake;
use crate::catalog::Catalog;
use crate::redis_conf;

/// Among the settings of a TOML file it has all pairs of names, as words of one text.
pub const RENAME_COMMAND: &str = "rename-command";

/// The commands of this node that clients know by another name, or cannot call at all.
#[derive(Clone, Debug, Default)]
pub struct Renamed {
    /// For each name in lower case the command's own name; `None`: there is no such command.
    names: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The old and new names as they were given, quoted.
    words: Vec<String>,
}

/// What a name means here.
pub enum Meaning<'a> {
    /// What it always means.
    Own,
    /// The command with this name.
    Other(&'a [u8]),
    /// Nothing.
    Unknown,
}

impl Renamed {
    /// Renames a command; without a new name, it cannot be called any more.
    pub(super) fn add(&mut self, catalog: &Catalog, old: &str, new: &str) -> Result<(), Mistake> {
        self.words.extend([old, new].map(redis_conf::quoted));
        let [old, new] = [old, new].map(|name| name.to_ascii_lowercase().into_bytes());
        let own = match self.meaning(&old) {
            Meaning::Own if catalog.named(&old).is_some() && !old.contains(&b'|') => old.clone(),
            Meaning::Other(own) => own.to_vec(),
            Meaning::Own | Meaning::Unknown => {
                return Err("No such command in rename-command".into());
            }
        };
        self.names.insert(old, None);
        if new.is_empty() {
            return Ok(());
        }
        let is_taken = match self.meaning(&new) {
            Meaning::Own => catalog.named(&new).is_some(),
            Meaning::Other(_) => true,
            Meaning::Unknown => false,
        };
        if is_taken {
            return Err("Target command name already exists".into());
        }
        self.names.insert(new, Some(own));
        Ok(())
    }

    /// Reads what [`Renamed::to_text`] returns.
    pub(super) fn of_text(catalog: &Catalog, text: &str) -> Result<Renamed, Mistake> {
        let words = redis_conf::words(text.as_bytes()).filter(|words| words.len() % 2 == 0);
        let words = words.ok_or("rename-command takes pairs of an old and a new name")?;
        let mut renamed = Renamed::default();
        for pair in words.chunks_exact(2) {
            let [old, new] = [&pair[0], &pair[1]].map(|name| String::from_utf8_lossy(name));
            renamed.add(catalog, &old, &new)?;
        }
        Ok(renamed)
    }

    /// The value of [`RENAME_COMMAND`].
    pub fn to_text(&self) -> String {
        self.words.join(" ")
    }

    /// Whether every command has its own name.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// What a name means; case is ignored.
    pub fn meaning(&self, name: &[u8]) -> Meaning<'_> {
        match self.names.get(&name.to_ascii_lowercase()) {
            None => Meaning::Own,
            Some(None) => Meaning::Unknown,
            Some(Some(own)) => Meaning::Other(own),
        }
    }

    /// Whether the command with this name of its own has been renamed.
    pub fn hides(&self, name: &[u8]) -> bool {
        !self.is_empty() && !matches!(self.meaning(name), Meaning::Own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::catalog;

    #[test]
    fn a_renamed_command_has_only_its_new_name() {
        let mut renamed = Renamed::default();
        renamed.add(catalog(), "FLUSHALL", "").unwrap();
        renamed.add(catalog(), "config", "Secret").unwrap();
        renamed.add(catalog(), "secret", "other").unwrap();
        assert!(renamed.hides(b"FlushAll") && renamed.hides(b"CONFIG") && !renamed.hides(b"get"));
        assert!(matches!(renamed.meaning(b"OTHER"), Meaning::Other(b"config")));
        assert!(matches!(renamed.meaning(b"secret"), Meaning::Unknown));
        assert!(
            renamed.add(catalog(), "nosuch", "x").is_err()
                && renamed.add(catalog(), "flushall", "x").is_err()
        );
        assert!(renamed.add(catalog(), "get", "set").is_err());
    }
}
