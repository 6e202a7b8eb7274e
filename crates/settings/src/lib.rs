//! A node's settings: a table that describes them, and their values.
//!
//! The configuration file, `--set` and CONFIG all take names, defaults and checks from the same
//! table. Numbers are atomics, because connections read some of them for every batch of requests.
//!
//! Invariants: a stored value has passed its row's check. Passwords never appear in `Debug` output
//! or in errors.
//!
//! Leaves out: addresses and folders, which are fixed when the node starts (`config`); writing
//! changed values back to the file (`rewrite`).

mod error;
pub mod files;
mod getters;
pub mod inert;
pub mod limits;
mod mode;
#[cfg(test)]
mod page;
mod row;
pub mod shared;
mod single_redis;
pub mod startup;
mod suggestion;
mod table;
#[cfg(test)]
mod tests;
pub mod text_row;
mod value;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keyspace::glob;
use keyspace::limits::Limit;
use parking_lot::RwLock;
use tokio::sync::watch;

pub use error::{ConfigureError, InvalidValue, SetError};
pub use mode::Mode;
pub use row::{Change, Kind, Row, Scope};
pub use suggestion::did_you_mean;
pub use table::{Id, ROWS, find};
pub use value::{OutputClass, OutputLimit, parse_bool};

use text_row::TextRow;
use value::Value;

/// When writes are synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// About once a second.
    Everysec,
    /// Before it is answered.
    Always,
    /// Whenever the kernel writes it.
    No,
}

/// By the index of its word.
const FSYNC_ORDER: [Fsync; 3] = [Fsync::Everysec, Fsync::Always, Fsync::No];

impl Fsync {
    /// Whether `other` loses no more than this one in a power failure.
    fn is_no_safer_than(self, other: Fsync) -> bool {
        self == other || self == Fsync::No || other == Fsync::Always
    }
}

/// How a leader confirms before a read that it still leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// By its lease: a quorum has promised not to elect another leader for some time.
    Lease,
    /// By asking a quorum for each batch of reads.
    ReadIndex,
}

/// The values of `redirect`, in the order of its words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Redirect {
    Moved,
    Forward,
}

/// Who may use DEBUG.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DebugAccess {
    /// No one.
    No,
    /// Everyone.
    Yes,
    /// Clients on the same machine.
    Local,
}

/// The values of all settings, shared by all parts of the node.
pub struct Settings {
    /// By `Id`; unused for texts and output limits.
    numbers: [AtomicU64; table::COUNT],
    /// See [`Settings::mode`].
    has_peers: AtomicBool,
    /// See [`Settings::forward_anyway`].
    forwards_anyway: AtomicBool,
    /// The rows that the configuration names.
    configured: RwLock<Vec<Id>>,
    /// By `OutputClass`.
    output_limits: RwLock<[OutputLimit; 3]>,
    /// `requirepass` as it was last set on this node; empty: none. Authentication uses the default
    /// user's passwords (`acl`), not this value.
    password: RwLock<String>,
    /// `aclfile`; empty: none.
    aclfile: RwLock<String>,
    /// The keyspace's limits that the configuration asks for.
    limits: RwLock<Vec<(Limit, i64)>>,
    /// `latency-tracking-info-percentiles`, as it was written.
    percentiles: RwLock<String>,
    /// The words of each `user` line in the configuration file.
    users: RwLock<Vec<Vec<Vec<u8>>>>,
    /// The given values of [`TextRow`]s, by name.
    texts: RwLock<BTreeMap<&'static str, String>>,
    /// `sentinel-master-names`, with one space between two names.
    master_names: RwLock<String>,
    /// `availability-zone`. The other nodes are told of every change.
    zone: watch::Sender<String>,
}

/// Why a value cannot be configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// There is no such setting.
    Unknown,
    /// The setting with this name only reports a state of the node.
    ReadOnly(&'static str),
    /// The value does not fit the setting with this name: Redis' reason, without the value.
    Value(&'static str, InvalidValue),
}

/// New values that have passed all checks and can be applied.
#[derive(Default)]
pub struct CheckedValues {
    values: Vec<(&'static Row, Value)>,
    texts: Vec<(&'static TextRow, String)>,
    /// Settings that keep their values until the next start.
    kept: Vec<&'static Row>,
}

impl CheckedValues {
    /// The new value of a [`TextRow`], if it is among the values.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.texts.iter().find(|(row, _)| row.name == name).map(|(_, text)| text.as_str())
    }

    /// Whether a setting becomes `yes`.
    pub fn turns_on(&self, id: Id) -> bool {
        self.values.iter().any(|(row, value)| row.id == id && *value == Value::Number(1))
    }

    /// The default user's new password, if `requirepass` is among the values.
    pub fn password(&self) -> Option<String> {
        self.values.iter().find_map(|(_, value)| match value {
            Value::Secret(text) => Some(text.clone()),
            _ => None,
        })
    }
}

impl Default for Settings {
    fn default() -> Settings {
        let settings = Settings {
            numbers: std::array::from_fn(|_| AtomicU64::new(0)),
            has_peers: AtomicBool::new(false),
            forwards_anyway: AtomicBool::new(false),
            configured: RwLock::default(),
            output_limits: RwLock::default(),
            password: RwLock::default(),
            aclfile: RwLock::default(),
            limits: RwLock::default(),
            percentiles: RwLock::default(),
            users: RwLock::default(),
            texts: RwLock::default(),
            master_names: RwLock::default(),
            zone: watch::Sender::default(),
        };
        for row in ROWS {
            if !matches!(row.kind, Kind::Alias(_)) {
                let value = value::parse(row.kind, row.default).expect("defaults fit; tested");
                settings.store(row, value);
            }
        }
        settings
    }
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut map = f.debug_map();
        for row in ROWS {
            let shown = if row.kind == Kind::Secret { "(hidden)".into() } else { self.text(row) };
            map.entry(&row.name, &shown);
        }
        map.finish()
    }
}

/// Changes and queries by name, for CONFIG and for the start.
impl Settings {
    /// CONFIG GET: names and values of the settings whose name matches the glob, in the table's
    /// order.
    pub fn get(&self, pattern: &[u8]) -> Vec<(&'static str, String)> {
        let pattern = pattern.to_ascii_lowercase();
        let found = ROWS.iter().filter(|row| glob::matches(&pattern, row.name.as_bytes()));
        let mut found: Vec<_> = found.map(|row| (row.name, self.text(row))).collect();
        for row in text_row::all() {
            let names = row.names().filter(|name| glob::matches(&pattern, name.as_bytes()));
            found.extend(names.map(|name| (name, self.text_of(row))));
        }
        found
    }

    /// CONFIG SET of one setting.
    pub fn set(&self, name: &str, value: &str) -> Result<(), SetError> {
        self.set_all(&[(name, value)])
    }

    /// CONFIG SET: changes all of them or none.
    pub fn set_all(&self, pairs: &[(&str, &str)]) -> Result<(), SetError> {
        self.apply(self.check(pairs)?);
        Ok(())
    }

    /// The first half of CONFIG SET: checks all values.
    pub fn check(&self, pairs: &[(&str, &str)]) -> Result<CheckedValues, SetError> {
        let mut checked = Vec::with_capacity(pairs.len());
        let (mut texts, mut kept) = (Vec::new(), Vec::new());
        for (index, (name, text)) in pairs.iter().enumerate() {
            let repeated = pairs[..index].iter().any(|(other, _)| other.eq_ignore_ascii_case(name));
            let Some(row) = find(name) else {
                texts.push((check_text(name, text, repeated)?, (*text).to_owned()));
                continue;
            };
            let value = match row.change {
                _ if repeated => Err("duplicate parameter".into()),
                Change::Live => value::parse(row.kind, text)
                    .and_then(|value| files::check_open_files(row.id, value))
                    .and_then(|value| self.check_single_redis(row.id, value)),
                Change::Never if self.text(row).eq_ignore_ascii_case(text) => continue,
                Change::AtStart
                    if value::parse(row.kind, text).is_ok_and(|v| self.may_keep(row, v)) =>
                {
                    kept.push(row);
                    continue;
                }
                Change::AtStart | Change::Never => Err("can't set immutable config".into()),
            };
            checked.push((row, value));
        }
        // Redis checks all names before it parses any value, but reports the first error in the
        // order of the arguments. Checking in that order here gives the same result, since nothing
        // is stored before everything is checked.
        let mut accepted = Vec::with_capacity(checked.len());
        for (row, value) in checked {
            let value = value.map_err(|reason| SetError::Invalid(row.name.into(), reason))?;
            accepted.push((row, value));
        }
        Ok(CheckedValues { values: accepted, texts, kept })
    }

    /// Whether CONFIG SET of a setting that is fixed at the start succeeds nevertheless, since Redis
    /// can change it at any time, and setup scripts do. The running node must not do less than was
    /// asked for.
    fn may_keep(&self, row: &Row, wanted: Value) -> bool {
        let Value::Number(wanted) = wanted else { return false };
        match row.kind {
            Kind::Alias(Id::Fsync) => {
                let words =
                    [wanted, self.number(Id::Fsync)].map(|index| FSYNC_ORDER[index as usize]);
                words[0].is_no_safer_than(words[1])
            }
            // How soon a failure is noticed is no promise to a client.
            Kind::Alias(Id::RaftElectionMs) => true,
            _ => row.id == Id::TlsCluster && wanted == self.number(Id::TlsCluster),
        }
    }

    /// The second half of CONFIG SET: stores the checked values.
    pub fn apply(&self, CheckedValues { values, texts, kept }: CheckedValues) {
        for row in kept {
            let (name, value) = (row.name, self.text(row));
            tracing::warn!("the setting '{name}' stays {value}: it can change only at the start");
        }
        for (row, value) in values {
            self.store(row, value);
        }
        for (row, text) in texts {
            if inert::reason(row).is_some() {
                tracing::warn!(
                    "the setting '{}' is accepted but has no effect in ringfort",
                    row.name
                );
            }
            self.store_text(row, &text);
        }
    }

    /// Stores the checked value of a [`TextRow`].
    fn store_text(&self, row: &'static TextRow, text: &str) {
        self.texts.write().insert(row.name, row.normalized(text));
    }

    /// The value of a [`TextRow`]: as given, or else its default.
    fn text_of(&self, row: &TextRow) -> String {
        let given = self.texts.read().get(row.name).cloned();
        given.unwrap_or_else(|| row.normalized(row.default))
    }

    /// The keyspace's limits that the configuration asks for.
    pub fn limits(&self) -> Vec<(Limit, i64)> {
        self.limits.read().clone()
    }

    /// Sets a value from a TOML file or `--set`, before the node starts. The error names the setting but
    /// never the value, which may be a secret.
    pub fn configure(&self, name: &str, text: &str) -> Result<(), ConfigureError> {
        if startup::is_only_for_redis_format(name) {
            let name = printable(name);
            return Err(ConfigureError(format!(
                "'{name}' is no setting here, but a line of a file in Redis' format: see `ringfort serve --help` for \
                 the flag and the key that replace it"
            )));
        }
        self.configure_any(name, text)
            .map_err(|unfit| match unfit {
                Unfit::Unknown => {
                    format!("there is no setting '{}'{}", printable(name), did_you_mean(name))
                }
                Unfit::ReadOnly(name) => format!("setting '{name}' is read-only: remove it"),
                Unfit::Value(name, reason) if reason.0.ends_with("memory value") => {
                    format!("setting '{name}': {reason}{}", value::MEMORY_EXAMPLE)
                }
                Unfit::Value(name, reason) => format!("setting '{name}': {reason}"),
            })
            .map_err(ConfigureError)
    }

    /// Sets a value from a file of Redis' format, before the node starts.
    pub fn configure_any(&self, name: &str, text: &str) -> Result<(), Unfit> {
        if let Some(row) = limits::find(name) {
            let value =
                limits::parse(row, text).map_err(|reason| Unfit::Value(row.name, reason))?;
            let mut limits = self.limits.write();
            // The last value given overrides earlier ones.
            limits.retain(|(limit, _)| *limit != row.limit);
            limits.push((row.limit, value));
            return Ok(());
        }
        let Some(row) = find(name) else {
            let row = text_row::find(name).ok_or(Unfit::Unknown)?;
            value::parse(row.kind, text).map_err(|reason| Unfit::Value(row.name, reason))?;
            self.store_text(row, text);
            return Ok(());
        };
        if row.change == Change::Never {
            return Err(Unfit::ReadOnly(row.name));
        }
        let value =
            value::parse(row.kind, text).map_err(|reason| Unfit::Value(row.name, reason))?;
        self.store(row, value);
        self.configured.write().push(row.id);
        Ok(())
    }

    /// Logs which of the given settings have no effect, once for each reason. Called when the node starts.
    /// A value that is the default asks for nothing, so it is not worth a line.
    pub fn log_settings_without_effect(&self) {
        let given = self.texts.read();
        let asks = |row: &&TextRow| {
            given.get(row.name).is_some_and(|value| *value != row.normalized(row.default))
        };
        for section in inert::SECTIONS {
            let names: Vec<&str> = section.rows.iter().filter(asks).map(|row| row.name).collect();
            if !names.is_empty() {
                tracing::warn!("without effect: {}. {}", names.join(", "), section.why);
            }
        }
    }

    /// All settings that a configuration file can contain: name, value and default.
    pub fn to_keep(&self) -> Vec<(&'static str, String, String)> {
        let is_configurable =
            |row: &&Row| row.change != Change::Never && !matches!(row.kind, Kind::Alias(_));
        let rows = ROWS.iter().filter(is_configurable);
        let mut all: Vec<_> =
            rows.map(|row| (row.name, self.text(row), self.default_of(row))).collect();
        let texts = self.texts.read();
        let given = text_row::all().filter_map(|row| Some((row, texts.get(row.name)?)));
        all.extend(given.map(|(row, value)| (row.name, value.clone(), row.default.to_owned())));
        all
    }

    /// All names of a setting, aliases included, by any of them.
    pub fn names_of(name: &str) -> impl Iterator<Item = &'static str> {
        let limit = limits::find(name).into_iter().flat_map(limits::names);
        let text = text_row::find(name).into_iter().flat_map(TextRow::names);
        let own = find(name).map(|row| row.id);
        let is_alias = move |row: &&Row| matches!(row.kind, Kind::Alias(id) if Some(id) == own);
        let aliases = ROWS.iter().filter(is_alias).map(|row| row.name);
        limit.chain(text).chain(aliases).chain(find(name).map(|row| row.name))
    }

    /// Whether two texts mean the same value of a setting (`1gb` and `1073741824`).
    pub fn means_the_same(name: &str, one: &str, other: &str) -> bool {
        let text = || text_row::find(name).map(|row| row.kind);
        let kind = find(name).map(|row| row.kind).or_else(text);
        let is_same = |kind| {
            let (one, other) = (value::parse(kind, one), value::parse(kind, other));
            one.is_ok() && one == other
        };
        one == other || kind.is_some_and(is_same)
    }

    fn store(&self, row: &Row, value: Value) {
        let id = if let Kind::Alias(id) = row.kind { id } else { row.id };
        match value {
            Value::Number(number) => self.numbers[id as usize].store(number, Ordering::Relaxed),
            Value::OutputLimits(changes) => {
                let mut limits = self.output_limits.write();
                for (class, limit) in changes {
                    limits[class as usize] = limit;
                }
            }
            Value::Secret(text) => *self.password.write() = text,
            Value::Path(text) => *self.aclfile.write() = text,
            Value::Text(text) => *self.percentiles.write() = text,
            Value::MasterNames(names) => *self.master_names.write() = names,
            Value::Zone(name) => {
                self.zone.send_replace(name);
            }
        }
    }

    fn text(&self, row: &Row) -> String {
        match row.kind {
            Kind::Bool => if self.number(row.id) == 1 { "yes" } else { "no" }.into(),
            Kind::Integer { .. } | Kind::Bytes { .. } => self.number(row.id).to_string(),
            Kind::BytesOrPercent => match self.number(row.id) {
                bytes @ ..value::PERCENT => bytes.to_string(),
                percent => format!("{}%", percent - value::PERCENT),
            },
            Kind::Choice(words) => words[self.number(row.id) as usize].into(),
            Kind::Events => self.events().to_string(),
            Kind::OutputLimits => {
                let limits = *self.output_limits.read();
                let parts = OutputClass::ALL.map(|(class, name)| {
                    let OutputLimit { hard_bytes, soft_bytes, soft_seconds } =
                        limits[class as usize];
                    format!("{name} {hard_bytes} {soft_bytes} {soft_seconds}")
                });
                parts.join(" ")
            }
            Kind::Secret => self.password.read().clone(),
            Kind::Path => self.aclfile.read().clone(),
            Kind::Text | Kind::Permissions | Kind::SavePoints | Kind::Percentiles => {
                self.percentiles.read().clone()
            }
            Kind::MasterNames => self.master_names.read().clone(),
            Kind::Zone => self.zone.borrow().clone(),
            Kind::OrNone { max } => match self.number(row.id) {
                number if number > max => "-1".into(),
                number => number.to_string(),
            },
            Kind::Alias(id) => self.text(id.row()),
        }
    }

    fn number(&self, id: Id) -> u64 {
        self.numbers[id as usize].load(Ordering::Relaxed)
    }
}

/// Checks CONFIG SET of a [`TextRow`].
fn check_text(name: &str, text: &str, repeated: bool) -> Result<&'static TextRow, SetError> {
    let row = text_row::find(name).ok_or_else(|| SetError::Unknown(printable(name)))?;
    let checked = match row.change {
        _ if repeated => Err("duplicate parameter".into()),
        Change::Live => value::parse(row.kind, text).map(|_| row),
        Change::AtStart | Change::Never => Err("can't set immutable config".into()),
    };
    checked.map_err(|reason| SetError::Invalid(name.into(), reason))
}

/// A client's text, made safe for an error reply: control characters would break the protocol's
/// lines, and a long name is cut.
pub fn printable(name: &str) -> String {
    const CHARS_MAX: usize = 128;
    name.chars().take(CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
