//! Reads configuration as redis-server does: files in its format with what they include, standard input, and
//! arguments, in this order. Later directives win.
//!
//! An error names the file, the line and the directive, but never a value that may be a secret.
//!
//! Leaves out what the settings mean for addresses and files (`startup`).

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};

use keyspace::glob;
use settings::{Kind, Settings, Unfit, printable, startup, text_row};

use super::given::FileConfig;
use super::{ConfigError, Mistake, Renamed};
use crate::acl;
use crate::catalog::Catalog;
use crate::redis_conf::{self, content, without_mark};

/// Bytes of a file. Redis' example, mostly comments, has a hundredth of this.
const FILE_BYTES_MAX: u64 = 10 << 20;

/// Files that include each other: one that includes itself is an error instead of an endless start.
const DEPTH_MAX: usize = 16;

/// Settings whose value may consist of several words.
const SEVERAL_WORDS: [&str; 9] = [
    "bind",
    "client-output-buffer-limit",
    "latency-tracking-info-percentiles",
    "oom-score-adj-values",
    "rdma-bind",
    "replicaof",
    "save",
    "shutdown-on-sigint",
    "shutdown-on-sigterm",
];

/// Prefixes of the settings of modules. Redis' example file with its modules has some.
const MODULES: [&str; 5] = ["bf-", "cf-", "search-", "ts-", "json-"];

const NO_CLUSTER: &str = "a Ringfort cluster is not formed by nodes with this line: `ringfort up` runs \
     one on this machine, and `ringfort start` one of several machines, as in docs/operate/cluster.md";
const NOT_A_DIRECTIVE: &str = "Bad directive or wrong number of arguments";
const NOT_TEXT: &str = "argument must be UTF-8 text";
const WRONG_NUMBER: &str = "wrong number of arguments";

/// See the module's documentation.
pub(super) struct Reader<'a> {
    settings: &'a Settings,
    catalog: &'static Catalog,
    /// Ringfort's own keys, which may stand among Redis' directives.
    pub own: FileConfig,
    /// The settings of [`startup`] that were given.
    pub given: BTreeSet<&'static str>,
    /// Directives that are deliberately ignored, as text for a warning.
    pub ignored: BTreeSet<&'static str>,
    /// The commands that have other names.
    pub renamed: Renamed,
    /// Files that are being read, each included by the one before.
    depth: usize,
}

/// Where a line stands.
enum Location<'a> {
    File(&'a Path, usize),
    Input(usize),
    Arguments,
}

impl<'a> Reader<'a> {
    pub(super) fn new(settings: &'a Settings, catalog: &'static Catalog) -> Reader<'a> {
        Reader {
            settings,
            catalog,
            own: FileConfig::default(),
            given: BTreeSet::new(),
            ignored: BTreeSet::new(),
            renamed: Renamed::default(),
            depth: 0,
        }
    }

    /// Applies a file's text.
    pub(super) fn file(&mut self, path: &Path, text: &[u8]) -> Result<(), ConfigError> {
        self.lines(text, |number| Location::File(path, number))
    }

    /// Applies the directives on standard input.
    pub(super) fn input(&mut self) -> Result<(), ConfigError> {
        let text = read_at_most(io::stdin().lock());
        let text = text.map_err(|error| ConfigError::Flag(format!("standard input: {error}")))?;
        self.lines(&text, Location::Input)
    }

    /// Applies the directives of the command line.
    pub(super) fn arguments(&mut self, directives: &[Vec<Vec<u8>>]) -> Result<(), ConfigError> {
        directives.iter().try_for_each(|words| self.directive(words, &Location::Arguments))
    }

    fn lines<'p>(
        &mut self,
        text: &[u8],
        location: impl Fn(usize) -> Location<'p>,
    ) -> Result<(), ConfigError> {
        for (index, line) in without_mark(text).split(|byte| *byte == b'\n').enumerate() {
            let Some(line) = content(line) else { continue };
            let location = location(index + 1);
            if let Some((name, why)) = pasted(line) {
                return Err(wrong(&location, &[name.to_vec()], why));
            }
            match redis_conf::words(line) {
                Some(words) => self.directive(&words, &location)?,
                None => {
                    let name = line.split(u8::is_ascii_whitespace).next().unwrap_or_default();
                    let unread = [name.to_vec(), b"...".to_vec()];
                    return Err(wrong(
                        &location,
                        &unread,
                        "Unbalanced quotes in configuration line",
                    ));
                }
            }
        }
        Ok(())
    }

    fn directive(&mut self, words: &[Vec<u8>], location: &Location<'_>) -> Result<(), ConfigError> {
        let name = String::from_utf8_lossy(&words[0]).to_ascii_lowercase();
        if name == "include" {
            let [_, pattern] = words else { return Err(wrong(location, words, WRONG_NUMBER)) };
            return self.include(pattern, |why| wrong(location, words, &why));
        }
        self.apply(&name, &words[1..]).map_err(|why| wrong(location, words, &why.0))
    }

    /// Reads the files that match a pattern, in alphabetical order. None may match if it has wildcards.
    fn include(
        &mut self,
        pattern: &[u8],
        wrong: impl Fn(String) -> ConfigError,
    ) -> Result<(), ConfigError> {
        let pattern = std::str::from_utf8(pattern).map_err(|_| wrong(NOT_TEXT.into()))?;
        if self.depth == DEPTH_MAX {
            return Err(wrong(format!(
                "the {DEPTH_MAX}th file within another: one includes itself"
            )));
        }
        self.depth += 1;
        for path in matching_files(&self.settings.folder().join(pattern)) {
            let text = read_file(&path)?;
            self.file(&path, &text)?;
        }
        self.depth -= 1;
        Ok(())
    }

    /// Applies one directive; the error is the reason alone.
    fn apply(&mut self, name: &str, values: &[Vec<u8>]) -> Result<(), Mistake> {
        match name {
            "user" if !values.is_empty() => {
                acl::check_configured_user(self.catalog, values)
                    .map_err(|why| Mistake(why.to_string()))?;
                self.settings.add_user(values.to_vec());
                return Ok(());
            }
            "loadmodule" if !values.is_empty() => {
                self.ignored.insert("loadmodule");
                return Ok(());
            }
            "sentinel" => {
                return Err("this line is for Redis Sentinel, which Ringfort needs not".into());
            }
            "user" | "loadmodule" => return Err(WRONG_NUMBER.into()),
            _ => {}
        }
        let values: Result<Vec<&str>, _> =
            values.iter().map(|word| std::str::from_utf8(word)).collect();
        let values = values.map_err(|_| NOT_TEXT)?;
        if name == "rename-command" {
            let [old, new] = values[..] else { return Err(WRONG_NUMBER.into()) };
            return self.renamed.add(self.catalog, old, new);
        }
        if let Some(applied) = self.own.set(name, &values, &self.settings.folder()) {
            return applied;
        }
        if name.contains('.') || MODULES.iter().any(|module| name.starts_with(module)) {
            self.ignored.insert("settings of modules");
            return Ok(());
        }
        if Settings::names_of(name).next().is_none() {
            return Err(Mistake(format!("{NOT_A_DIRECTIVE}{}", settings::did_you_mean(name))));
        }
        let takes_several = Settings::names_of(name).any(|known| SEVERAL_WORDS.contains(&known));
        let value = match &values[..] {
            [value] => (*value).to_owned(),
            [_, _, ..] if takes_several => values.join(" "),
            _ => return Err(WRONG_NUMBER.into()),
        };
        self.set(name, value)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), Mistake> {
        let value = match name {
            "cluster-enabled" if settings::parse_bool(&value) == Some(false) => return Ok(()),
            "cluster-enabled" if settings::parse_bool(&value) == Some(true) => {
                return Err(NO_CLUSTER.into());
            }
            "databases" => self.at_most_all_databases(value),
            "maxmemory-policy" => self.known_policy(value),
            "notify-keyspace-events" => self.known_events(value),
            // Each line adds points.
            "save" if !value.is_empty() => {
                let before = self.settings.given("save").unwrap_or_default();
                format!("{before} {value}").trim_start().to_owned()
            }
            "dir" => {
                let dir = self.settings.folder().join(&value);
                // The error is one for a missing folder, a file and missing permissions.
                std::fs::read_dir(&dir).map_err(|error| Mistake(error.to_string()))?;
                dir.display().to_string()
            }
            _ => value,
        };
        self.settings.configure_any(name, &value).map_err(|unfit| match unfit {
            Unfit::Value(_, reason) => Mistake(reason.to_string()),
            Unfit::Unknown | Unfit::ReadOnly(_) => NOT_A_DIRECTIVE.into(),
        })?;
        let at_start = startup::ROWS.iter().find(|(row, _)| row.name == name);
        self.given.extend(at_start.map(|(row, _)| row.name));
        Ok(())
    }

    /// The time of a key's last write is not kept, so Redis' `lrm` becomes the nearest policy.
    fn known_policy(&mut self, value: String) -> String {
        let lowercase = value.to_ascii_lowercase();
        let Some(keys) = lowercase.strip_suffix("-lrm") else { return value };
        self.ignored.insert("lrm in maxmemory-policy: keys are evicted by lru, so reads count too");
        format!("{keys}-lru")
    }

    /// Leaves out Redis' letters for events that do not exist here.
    fn known_events(&mut self, mut value: String) -> String {
        const ABSENT: [char; 5] = ['a', 'S', 'T', 'I', 'V'];
        if value.contains(ABSENT) {
            self.ignored.insert("a, S, T, I and V in notify-keyspace-events: arrays and subkeys");
            value.retain(|letter| !ABSENT.contains(&letter));
        }
        value
    }

    /// Redis allows any number of databases. Most programs use the first ones only.
    fn at_most_all_databases(&mut self, value: String) -> String {
        let row = settings::find("databases").expect("the setting exists");
        match (row.kind, value.parse::<u64>()) {
            (Kind::Integer { max, .. }, Ok(number)) if number > max => {
                self.ignored.insert("databases above the most that Ringfort has");
                max.to_string()
            }
            _ => value,
        }
    }
}

/// Detects leftovers of copying from a web page in a line's first word. Returns the text before them, and advice.
fn pasted(line: &[u8]) -> Option<(&[u8], &'static str)> {
    const NO_BREAK_SPACE: &[u8] = "\u{a0}".as_bytes();
    if line.starts_with(b"```") {
        return Some((&line[..3], "this line is Markdown: remove it, and the one that closes it"));
    }
    let name = line.split(u8::is_ascii_whitespace).next()?;
    let at = name.windows(NO_BREAK_SPACE.len()).position(|bytes| bytes == NO_BREAK_SPACE)?;
    Some((&name[..at], "a no-break space (U+00A0) follows: replace it by an ordinary space"))
}

/// The error for a line. It shows the whole line if that can have no secret, otherwise its first word.
fn wrong(location: &Location<'_>, words: &[Vec<u8>], why: &str) -> ConfigError {
    let text = |word: &Vec<u8>| printable(&String::from_utf8_lossy(word));
    let shown = match words {
        [name] => text(name),
        [name, ..] if may_have_a_secret(&text(name)) => text(name) + " ...",
        words => words.iter().map(text).collect::<Vec<_>>().join(" "),
    };
    let location = match location {
        Location::File(path, line) => format!("configuration file {}, line {line}", path.display()),
        Location::Input(line) => format!("standard input, line {line}"),
        Location::Arguments => "command line".to_owned(),
    };
    ConfigError::Line(format!("{location}: '{shown}': {why}"))
}

/// Whether the values of a directive must not be shown. A misspelt name could be anything.
fn may_have_a_secret(name: &str) -> bool {
    let kind = settings::find(name).map(|row| row.kind);
    let kind = kind.or_else(|| text_row::find(name).map(|row| row.kind));
    let is_plain = name.eq_ignore_ascii_case("include") || settings::limits::find(name).is_some();
    !is_plain && kind.is_none_or(|kind| kind == Kind::Secret)
}

/// Reads a configuration file.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, ConfigError> {
    let text = std::fs::File::open(path).and_then(read_at_most);
    text.map_err(|source| ConfigError::Read { path: path.to_owned(), source })
}

/// Reads everything, unless that is more than a configuration can be.
fn read_at_most(source: impl io::Read) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)?;
    match text.len() as u64 > FILE_BYTES_MAX {
        true => Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes"))),
        false => Ok(text),
    }
}

/// The files that match a path with wildcards, in alphabetical order; the path itself if it has none.
fn matching_files(pattern: &Path) -> Vec<PathBuf> {
    let has_wildcard = |part: &[u8]| part.iter().any(|byte| b"*?[".contains(byte));
    let mut found = vec![PathBuf::new()];
    let mut is_sure = true;
    for part in pattern.components() {
        let name = part.as_os_str().as_encoded_bytes();
        if !matches!(part, Component::Normal(_)) || !has_wildcard(name) {
            found.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        is_sure = false;
        let matches = |entry: &std::fs::DirEntry| {
            let entry = entry.file_name();
            let entry = entry.as_encoded_bytes();
            // As in a shell, a wildcard does not match hidden files.
            glob::matches(name, entry) && (name[0] == b'.' || entry[0] != b'.')
        };
        let inside = |folder: &PathBuf| {
            let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
            std::fs::read_dir(folder)
                .into_iter()
                .flatten()
                .flatten()
                .filter(matches)
                .map(|entry| entry.path())
        };
        found = found.iter().flat_map(inside).collect();
        found.sort();
    }
    found.retain(|path| is_sure || path.exists());
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a file in a folder with others; the error has `DIR` for the folder.
    fn read(settings: &Settings, files: &[(&str, &str)]) -> Result<FileConfig, String> {
        let dir = tempfile::tempdir().unwrap();
        let shown = dir.path().display().to_string();
        for (name, text) in files {
            std::fs::create_dir_all(dir.path().join("more")).unwrap();
            std::fs::write(dir.path().join(name), text.replace("DIR", &shown)).unwrap();
        }
        let path = dir.path().join(files[0].0);
        let mut reader = Reader::new(settings, crate::commands::catalog());
        let read = read_file(&path).and_then(|text| reader.file(&path, &text));
        read.map(|()| reader.own).map_err(|error| error.to_string().replace(&shown, "DIR"))
    }

    fn value(settings: &Settings, name: &str) -> String {
        settings.get(name.as_bytes())[0].1.clone()
    }

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let settings = Settings::default();
        let text = "\u{feff}# gr\u{fc}n\r\n\r\nMaxMemory 1gb\r\n\ttimeout\t 5 \r\nsave 60 1\r\nsave 300 10 900 1\r\n\
                    client-output-buffer-limit normal 0 0 0\r\nclient-output-buffer-limit pubsub 1mb 1mb 5\r\n\
                    hash-max-ziplist-entries 7\r\nmaxclients 5\r\nmaxclients 6";
        read(&settings, &[("redis.conf", text)]).unwrap();
        assert_eq!((settings.maxmemory_bytes(), settings.timeout_seconds()), (1 << 30, 5));
        assert_eq!(value(&settings, "save"), "60 1 300 10 900 1");
        assert_eq!(settings.maxclients(), 6);
        let limits = value(&settings, "client-output-buffer-limit");
        assert!(limits.starts_with("normal 0 0 0 slave 268435456"), "{limits}");
        assert!(limits.ends_with("pubsub 1048576 1048576 5"), "{limits}");
        assert_eq!(settings.limits().len(), 1);
    }

    #[test]
    fn values_that_only_redis_8_8_has_become_the_nearest_ones() {
        let settings = Settings::default();
        let mut reader = Reader::new(&settings, crate::commands::catalog());
        let text = b"maxmemory-policy volatile-LRM\nnotify-keyspace-events KEaSTIVh\nlookahead 8";
        reader.file(Path::new("redis.conf"), text).unwrap();
        assert_eq!(reader.ignored.len(), 2);
        assert_eq!(value(&settings, "maxmemory-policy"), "volatile-lru");
        assert_eq!(value(&settings, "notify-keyspace-events"), "hKE");
    }

    #[test]
    fn included_files_are_read_in_place_and_in_order() {
        let settings = Settings::default();
        let files = [
            (
                "a.conf",
                "dir DIR\ntimeout 1\ninclude more/*.conf\ninclude none*.conf\nmaxclients 9\ndata-dir x\n",
            ),
            ("more/1.conf", "timeout 2\nmaxclients 8\n"),
            ("more/2.conf", "timeout 3\n"),
            ("more/.3.conf", "timeout 4\n"),
        ];
        let own = read(&settings, &files).unwrap();
        assert_eq!((settings.timeout_seconds(), settings.maxclients()), (3, 9));
        assert!(own.data_dir.unwrap().ends_with("x"));
        let missing = read(&Settings::default(), &[("a.conf", "include DIR/no.conf")]).unwrap_err();
        assert!(
            missing.starts_with("cannot read the configuration file DIR/no.conf: "),
            "{missing}"
        );
        let itself = read(&Settings::default(), &[("a.conf", "include DIR/a.conf")]).unwrap_err();
        assert!(itself.ends_with("one includes itself"), "{itself}");
    }

    #[test]
    fn errors_name_the_line_and_never_a_secret() {
        let cases = [
            ("maxmemory 1xb", "'maxmemory 1xb': argument must be a memory value"),
            ("port", "'port': wrong number of arguments"),
            ("timeout 1 2", "'timeout 1 2': wrong number of arguments"),
            (
                "requirepas hunter2",
                "'requirepas ...': Bad directive or wrong number of arguments: did you mean 'requirepass'?",
            ),
            ("requirepass hunter2 b", "'requirepass ...': wrong number of arguments"),
            ("requirepass \"hunter2", "'requirepass ...': Unbalanced quotes in configuration line"),
            ("user bob >hunter2 +nope", "'user ...': Error in applying operation '+nope': Unknown"),
            ("requirepass\u{a0}hunter2", "'requirepass': a no-break space (U+00A0) follows"),
            ("```toml", "'```': this line is Markdown"),
            ("dir /no/such", "'dir /no/such': No such file or directory"),
            ("cluster-enabled yes", "'cluster-enabled yes': a Ringfort cluster is not formed"),
            ("sentinel monitor a b", "'sentinel ...': this line is for Redis Sentinel"),
        ];
        for (line, wanted) in cases {
            let error = read(&Settings::default(), &[("a.conf", &format!("# x\n{line}\n"))]);
            let error = error.map(|_| ()).unwrap_err();
            let wanted = format!("configuration file DIR/a.conf, line 2: {wanted}");
            assert!(error.starts_with(&wanted) && !error.contains("hunter2"), "{error}");
        }
    }
}
