//! CONFIG REWRITE: writes the current settings to the configuration file, in the file's format.
//!
//! Only values change: comments, order and everything else in the file stay. A TOML file whose settings are
//! an inline table cannot be edited.

mod redis;

use std::path::Path;

use base::atomic_file::{self, Readers};
use keyspace::limits::{LIMITS, Limits};
use settings::{Settings, startup};
use toml_edit::{DocumentMut, Item, Value};

use super::ConfigError;
use crate::catalog::Catalog;

/// Why the file was not rewritten.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RewriteError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file was edited since the start, and is no longer valid.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// The same for TOML.
    #[error("{0}")]
    NotToml(String),
    #[error("cannot change '{0}': write the file's settings as a [settings] table first")]
    InlineTable(String),
}

/// Name, value and default of a setting.
type Setting = (&'static str, String, String);

/// Writes the settings that differ from the file or, if the file does not have them, from the defaults.
/// `is_redis`: whether the file has Redis' format.
pub(crate) fn rewrite(
    catalog: &'static Catalog,
    path: &Path,
    settings: &Settings,
    limits: Limits,
    is_redis: bool,
) -> Result<(), RewriteError> {
    let text = std::fs::read(path)?;
    let mut wanted = wanted(settings, limits);
    if !is_redis {
        // The command line may have had them, but a TOML file must not.
        wanted.retain(|(name, ..)| !startup::is_only_for_redis_format(name));
    }
    let new = match is_redis {
        true => redis::rewritten(catalog, path, &text, &wanted)?,
        false => {
            let text = std::str::from_utf8(&text)
                .map_err(|error| RewriteError::NotToml(error.to_string()))?;
            rewritten(text, &wanted)?.into_bytes()
        }
    };
    if new == text {
        return Ok(());
    }
    // If the path is a symbolic link, replace its target, not the link.
    Ok(atomic_file::write(&path.canonicalize()?, &new, Readers::AsBefore)?)
}

/// The settings that the file has to reproduce.
fn wanted(settings: &Settings, limits: Limits) -> Vec<Setting> {
    let mut wanted = settings.to_keep();
    wanted.extend(
        LIMITS
            .iter()
            .map(|row| (row.name, limits.get(row.limit).to_string(), row.default.to_string())),
    );
    wanted
}

/// The keyspace's limits as a configuration has them.
fn limits_of(settings: &Settings) -> Limits {
    let given = settings.limits().into_iter();
    given.fold(Limits::default(), |all, (limit, value)| all.with(limit, value).unwrap_or(all))
}

/// The text with these settings (name, value, default) in force.
fn rewritten(text: &str, wanted: &[(&str, String, String)]) -> Result<String, RewriteError> {
    // Use only the message: the full error quotes the line, which may hold a password.
    let mut file: DocumentMut = text
        .parse()
        .map_err(|error: toml_edit::TomlError| RewriteError::NotToml(error.message().into()))?;
    for (name, value, default) in wanted {
        let here = |name: &str| file.get("settings").and_then(|settings| settings.get(name));
        // If the file has several aliases of a setting, the alphabetically last one takes effect.
        let written = Settings::names_of(name).filter(|name| here(name).is_some()).max();
        let written = written.unwrap_or(name);
        let known = here(written);
        let known = known.and_then(Item::as_value).map(plain);
        // Keep the file's notation if it means the same value.
        if Settings::means_the_same(name, known.as_ref().unwrap_or(default), value) {
            continue;
        }
        let settings = file.entry("settings").or_insert_with(toml_edit::table).as_table_mut();
        let settings = settings.ok_or_else(|| RewriteError::InlineTable((*name).into()))?;
        let mut new = literal(value);
        if let Some(old) = settings.get(written).and_then(Item::as_value) {
            *new.decor_mut() = old.decor().clone();
        }
        settings.insert(written, Item::Value(new));
    }
    Ok(file.to_string())
}

/// A value in the text form of a setting.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.value().clone(),
        Value::Integer(number) => number.value().to_string(),
        Value::Boolean(is_on) => is_on.value().to_string(),
        other => other.to_string().trim().to_owned(),
    }
}

/// An integer as a number, anything else as a string.
fn literal(value: &str) -> Value {
    match value.parse::<i64>() {
        Ok(number) if number.to_string() == value => number.into(),
        _ => value.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(pairs: &[(&'static str, &str, &str)]) -> Vec<(&'static str, String, String)> {
        pairs.iter().map(|(name, value, old)| (*name, (*value).into(), (*old).into())).collect()
    }

    #[test]
    fn only_what_differs_is_written_and_the_rest_stays() {
        let text = "# mine\nlisten = \"127.0.0.1:1\"\n\n[settings]\n# why\nmaxmemory = \"1gb\" # so\n\
                    timeout = 5\n\n[cluster]\ncluster-id = \"c\"\n";
        let same =
            [("maxmemory", "1073741824", "0"), ("timeout", "5", "0"), ("maxclients", "9", "9")];
        assert_eq!(rewritten(text, &wanted(&same)).unwrap(), text);
        let changed = [("timeout", "7", "0"), ("redirect", "forward", "moved")];
        let new = rewritten(text, &wanted(&changed)).unwrap();
        let expected = text.replace("timeout = 5\n", "timeout = 7\nredirect = \"forward\"\n");
        assert_eq!(new, expected);
    }

    #[test]
    fn a_setting_is_changed_under_the_name_that_the_file_has_for_it() {
        let text = "[settings]\nhash-max-ziplist-entries = 512\n";
        let new = rewritten(text, &wanted(&[("hash-max-listpack-entries", "64", "128")])).unwrap();
        assert_eq!(new, text.replace("512", "64"));
    }

    #[test]
    fn a_file_without_settings_gets_a_settings_table() {
        let new = rewritten("listen = \"127.0.0.1:1\"", &wanted(&[("masterauth", "a \"b", "")]));
        let new = new.unwrap();
        assert!(new.starts_with("listen = \"127.0.0.1:1\"\n\n[settings]\nmasterauth = "), "{new}");
        let read: toml::Table = toml::from_str(&new).unwrap();
        assert_eq!(read["settings"]["masterauth"].as_str(), Some("a \"b"));
        assert_eq!(rewritten("", &wanted(&[("timeout", "0", "0")])).unwrap(), "");
    }

    #[test]
    fn an_inline_settings_table_is_not_edited() {
        let odd = "settings = { timeout = 5 }\n";
        assert!(rewritten(odd, &wanted(&[("timeout", "7", "0")])).is_err());
        assert_eq!(rewritten(odd, &wanted(&[("timeout", "5", "0")])).unwrap(), odd);
    }

    #[test]
    fn rewrite_leaves_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ringfort.toml");
        std::fs::write(&path, "[settings]\ntimeout = 5\n").unwrap();
        let settings = Settings::default();
        settings.configure("timeout", "5").unwrap();
        settings.set("maxclients", "77").unwrap();
        settings.set("hz", "50").unwrap();
        rewrite(crate::commands::catalog(), &path, &settings, Limits::default(), false).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, "[settings]\ntimeout = 5\nmaxclients = 77\nhz = 50\n");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
