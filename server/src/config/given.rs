//! What the configuration file, standard input and directives say, before flags override it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use settings::Settings;
use settings::startup::{self, REDIS_DEFAULTS};

use super::cluster_section::{FileCluster, validate_cluster};
use super::reader::{Reader, read_file};
use super::{ClusterConfig, ConfigError, Mistake, RENAME_COMMAND, RedisArgs, Renamed, ServeArgs};
use crate::catalog::Catalog;
use crate::redis_conf;

/// What the configuration file, standard input and directives say.
#[derive(Default)]
pub(super) struct Given {
    /// The keys of a TOML file, and directives of the same names. Its folders are complete paths.
    pub(super) file: FileConfig,
    /// The names of the given directives about addresses, files and the process.
    pub(super) names: BTreeSet<&'static str>,
    /// What was given but has no effect, other than single settings.
    pub(super) ignored: Vec<&'static str>,
    /// The commands that have other names.
    pub(super) renamed: Renamed,
    /// Whether the node is configured as Redis is, and has Redis' defaults for addresses and clients.
    pub(super) is_redis: bool,
    pub(super) cluster: Option<ClusterConfig>,
}

impl Given {
    pub(super) fn read(
        args: &ServeArgs,
        settings: &Settings,
        catalog: &'static Catalog,
    ) -> Result<Given, ConfigError> {
        let mut given = Given::default();
        let text = args.config.as_deref().map(read_file).transpose()?;
        let mut toml = None;
        if let Some((path, text)) = args.config.as_deref().zip(text.as_deref()) {
            // Both formats have empty files. CONFIG REWRITE needs to know which one to write.
            let ends_in_toml = path.extension().is_some_and(|end| end == "toml");
            let is_toml = redis_conf::is_toml(text).unwrap_or(ends_in_toml || args.redis.is_none());
            toml = is_toml.then_some((path, text));
        }
        given.is_redis = toml.is_none() && (text.is_some() || args.redis.is_some());
        if given.is_redis {
            set_redis_defaults(settings);
        }
        let mut reader = Reader::new(settings, catalog);
        match (toml, args.config.as_deref().zip(text.as_deref())) {
            (Some((path, text)), _) => {
                (given.file, given.cluster) = read_toml(path, text, settings)?;
                let pairs = given.file.settings.get(RENAME_COMMAND).and_then(setting_text);
                reader.renamed = Renamed::of_text(catalog, &pairs.unwrap_or_default())
                    .map_err(|what| ConfigError::File { path: path.to_owned(), what })?;
            }
            (None, Some((path, text))) => reader.file(path, text)?,
            (None, None) => {}
        }
        if let Some(RedisArgs { reads_input, directives }) = &args.redis {
            if *reads_input {
                reader.input()?;
            }
            reader.arguments(directives)?;
        }
        given.file.override_with(reader.own);
        given.ignored.extend(reader.ignored);
        given.names = reader.given;
        if toml.is_some() {
            let names = startup::ROWS.iter().map(|(row, _)| row.name);
            let has_no_effect =
                |name: &&str| settings.given(name).is_some() && !given.names.contains(name);
            given.ignored.extend(names.filter(has_no_effect));
        }
        given.renamed = reader.renamed;
        Ok(given)
    }
}

fn set_redis_defaults(settings: &Settings) {
    for (name, value) in REDIS_DEFAULTS {
        settings.configure(name, value).expect("they are valid settings");
    }
}

/// The settings that a file of Redis' format gives, with what it includes.
pub(super) fn settings_of_redis_file(
    catalog: &'static Catalog,
    path: &Path,
    text: &[u8],
) -> Result<Settings, ConfigError> {
    let settings = Settings::default();
    set_redis_defaults(&settings);
    Reader::new(&settings, catalog).file(path, text)?;
    Ok(settings)
}

/// Reads a TOML file and applies its settings.
fn read_toml(
    path: &Path,
    text: &[u8],
    settings: &Settings,
) -> Result<(FileConfig, Option<ClusterConfig>), ConfigError> {
    let wrong = |what| ConfigError::File { path: path.to_owned(), what };
    let text = std::str::from_utf8(redis_conf::without_mark(text));
    let text = text.map_err(|_| wrong("the file is not UTF-8 text".into()))?;
    let mut file: FileConfig =
        toml::from_str(text).map_err(|error| wrong(Mistake(describe_toml_error(text, &error))))?;
    for (name, value) in &file.settings {
        let value = setting_text(value).ok_or_else(|| {
            wrong(Mistake(format!("setting '{name}' must be a string, a number or a boolean")))
        })?;
        if name != RENAME_COMMAND {
            settings.configure(name, &value).map_err(|why| wrong(Mistake(why.to_string())))?;
        }
    }
    let folder = path.parent().unwrap_or(Path::new(""));
    for dir in [&mut file.data_dir, &mut file.tls_dir].into_iter().flatten() {
        *dir = folder.join(&*dir);
    }
    let cluster = file.cluster.take().map(validate_cluster).transpose().map_err(wrong)?;
    Ok((file, cluster))
}

/// The configuration file's format.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct FileConfig {
    pub(super) listen: Option<SocketAddr>,
    pub(super) outside_listen: Option<SocketAddr>,
    pub(super) peer_listen: Option<SocketAddr>,
    pub(super) http_listen: Option<SocketAddr>,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) tls_dir: Option<PathBuf>,
    #[serde(default)]
    settings: toml::Table,
    cluster: Option<FileCluster>,
}

impl FileConfig {
    /// Sets a key that is given as a directive; `None`: there is no such key.
    pub(super) fn set(
        &mut self,
        name: &str,
        values: &[&str],
        folder: &Path,
    ) -> Option<Result<(), Mistake>> {
        let address = match name {
            "listen" => &mut self.listen,
            "outside-listen" => &mut self.outside_listen,
            "peer-listen" => &mut self.peer_listen,
            "http-listen" => &mut self.http_listen,
            "data-dir" | "tls-dir" => {
                let dir = if name == "data-dir" { &mut self.data_dir } else { &mut self.tls_dir };
                let [value] = values else { return Some(Err("one folder is needed".into())) };
                *dir = Some(folder.join(value));
                return Some(Ok(()));
            }
            _ => return None,
        };
        let parsed =
            values.first().filter(|_| values.len() == 1).and_then(|text| text.parse().ok());
        *address = parsed;
        Some(
            parsed
                .map(|_| ())
                .ok_or_else(|| "an address is IP:PORT, such as 127.0.0.1:6379".into()),
        )
    }

    /// Replaces the keys that `other` sets.
    fn override_with(&mut self, other: FileConfig) {
        self.listen = other.listen.or(self.listen);
        self.outside_listen = other.outside_listen.or(self.outside_listen);
        self.peer_listen = other.peer_listen.or(self.peer_listen);
        self.http_listen = other.http_listen.or(self.http_listen);
        self.data_dir = other.data_dir.or(self.data_dir.take());
        self.tls_dir = other.tls_dir.or(self.tls_dir.take());
    }
}

/// toml's message with the line number, but without the quoted line, which could contain a
/// password.
pub(crate) fn describe_toml_error(text: &str, error: &toml::de::Error) -> String {
    let line = error.span().map(|span| text[..span.start].matches('\n').count() + 1);
    let line = line.map(|line| format!("line {line}")).unwrap_or("the file".into());
    match text.parse::<toml::Table>() {
        Ok(_) => format!("{line}: {}", error.message()),
        Err(_) => format!(
            "{line} is not TOML, which has lines like `listen = \"127.0.0.1:6379\"`, and Redis' \
             settings below a line `[settings]`"
        ),
    }
}

fn setting_text(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(true) => Some("yes".into()),
        toml::Value::Boolean(false) => Some("no".into()),
        _ => None,
    }
}
