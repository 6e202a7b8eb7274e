//! The users in a node's configuration: a file with users (`aclfile`), or lines `user NAME RULE ...` and the default
//! user's password (`requirepass`).
//!
//! They apply until users are changed for the first time. Afterwards each new configuration is
//! imported once, by the first node that starts with it (`shared_config`). So a new file takes effect
//! everywhere, and a node that returns with an old one undoes nothing.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::atomic_file::{self, Readers};
use cluster::topology::{UserList, UserRecord};
use settings::{Settings, printable};
use shard::DEFAULT_USER;

use super::sha256::sha256_u64;
use super::user::{RuleError, User, has_spaces, join_selectors, words};
use crate::catalog::Catalog;
use crate::redis_conf::{content, without_mark};

/// Why configured users cannot be loaded. No error contains what may be a password.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("there are `user` lines and an aclfile: choose one of them")]
    TwoSources,
    #[error("the user '{0}' is configured twice")]
    Twice(String),
    #[error(transparent)]
    User(#[from] UserError),
    #[error("Error loading ACLs, opening file '{path}': {1}", path = .0.display())]
    Open(PathBuf, io::Error),
    /// A sentence for each wrong line of a file.
    #[error(
        "{0}WARNING: ACL errors detected, no change to the previously active ACL rules was performed"
    )]
    Mistakes(String),
}

/// What is wrong with the line of one user, in Redis' words.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error("should start with user keyword followed by the username")]
    NoKeyword,
    #[error("the username contains invalid characters")]
    Name,
    #[error("Unmatched parenthesis in selector definition")]
    Unmatched,
    #[error("Error in applying operation '{0}': {1}")]
    Rule(String, RuleError),
    #[error("{1} (rule {0} of the user, which may be a password)")]
    SecretRule(usize, RuleError),
}

/// See the module's documentation.
#[derive(Clone)]
pub struct Configured {
    /// The users, and the digest of the configuration.
    pub list: UserList,
    /// Set if only `requirepass` is configured, which changes the default user alone.
    pub password: Option<String>,
    /// Whether the file or the lines have the default user, which then overrides `requirepass`.
    pub names_default: bool,
}

impl Configured {
    /// Reads the settings.
    pub fn of(catalog: &'static Catalog, settings: &Settings) -> Result<Configured, LoadError> {
        let (lines, password) = (settings.users(), settings.password());
        match settings.aclfile() {
            Some(_) if !lines.is_empty() => Err(LoadError::TwoSources),
            Some(path) => load(catalog, &path, settings.all_channels_by_default(), &password),
            None if lines.is_empty() => Ok(Configured::of_password(catalog, password)),
            None => Ok(Configured {
                list: of_lines(catalog, settings, &lines)?,
                password: None,
                names_default: lines.iter().any(|words| words[0] == DEFAULT_USER),
            }),
        }
    }

    /// A configuration with nothing but `requirepass`; empty: not even that.
    pub fn of_password(catalog: &'static Catalog, password: String) -> Configured {
        let users = Arc::new(vec![User::default_user(catalog, &password).to_record()]);
        let password = (!password.is_empty()).then_some(password);
        let taken_in = password.as_deref().map(digest_of_password).into_iter().collect();
        Configured {
            list: UserList { version: 0, users, taken_in },
            password,
            names_default: false,
        }
    }

    /// Whether it says anything about the default user.
    pub fn defines_default(&self, catalog: &'static Catalog) -> bool {
        self.names_default || !self.default_user(catalog).is_open()
    }

    /// Whether a cluster's default user still needs and accepts this password after the import.
    pub fn keeps_password(&self, catalog: &'static Catalog, password: &str) -> bool {
        let default = self.default_user(catalog);
        !self.defines_default(catalog)
            || (!default.is_open() && default.accepts_password(password.as_bytes()))
    }

    fn default_user(&self, catalog: &'static Catalog) -> User {
        let record = self.list.users.iter().find(|user| user.name == DEFAULT_USER);
        User::of_record(catalog, record.expect("every configuration has it"))
    }
}

/// Identifies a configured `requirepass` among the configurations that were imported.
pub fn digest_of_password(password: &str) -> u64 {
    sha256_u64(&[b"requirepass ", password.as_bytes()].concat())
}

/// Checks the words of a `user` line without the first.
pub fn check_configured_user(
    catalog: &'static Catalog,
    words: &[Vec<u8>],
) -> Result<(), UserError> {
    user_of_words(catalog, &words[0], &words[1..], false).map(|_| ())
}

/// The users of the configuration's `user` lines. A line for the default user overrides `requirepass`.
fn of_lines(
    catalog: &'static Catalog,
    settings: &Settings,
    lines: &[Vec<Vec<u8>>],
) -> Result<UserList, LoadError> {
    let password = settings.password();
    let mut users = vec![User::default_user(catalog, &password)];
    for words in lines {
        let user =
            user_of_words(catalog, &words[0], &words[1..], settings.all_channels_by_default())?;
        match users.iter_mut().find(|known| known.name == user.name) {
            Some(known) if known.name == DEFAULT_USER => *known = user,
            Some(_) => {
                return Err(LoadError::Twice(String::from_utf8_lossy(&user.name).into()));
            }
            None => users.push(user),
        }
    }
    let mut users: Vec<UserRecord> = users.iter().map(User::to_record).collect();
    users.sort_by(|a, b| a.name.cmp(&b.name));
    let text = lines.iter().flatten().map(Vec::as_slice).chain([password.as_bytes()]);
    let digest = sha256_u64(&text.collect::<Vec<_>>().join(&b'\n'));
    Ok(UserList { version: 0, users: Arc::new(users), taken_in: vec![digest] })
}

/// Loads a file; the error is Redis' text with all mistakes in the file, without anything that
/// could be a password. If the file lacks the default user, that gets `password`.
pub fn load(
    catalog: &'static Catalog,
    path: &Path,
    all_channels: bool,
    password: &str,
) -> Result<Configured, LoadError> {
    let shown = path.display();
    let text = std::fs::read(path).map_err(|error| LoadError::Open(path.to_owned(), error))?;
    let mut users: Vec<User> = Vec::new();
    let mut errors = String::new();
    for (index, line) in without_mark(&text).split(|byte| *byte == b'\n').enumerate() {
        match user_of_line(catalog, line, all_channels) {
            Ok(None) => {}
            Ok(Some(user)) if users.iter().any(|known| known.name == user.name) => {
                let name = String::from_utf8_lossy(&user.name);
                let line = index + 1;
                errors += &format!("WARNING: Duplicate user '{name}' found on line {line}. ");
            }
            Ok(Some(user)) => users.push(user),
            Err(why) => errors += &format!("{shown}:{}: {why}. ", index + 1),
        }
    }
    if !errors.is_empty() {
        return Err(LoadError::Mistakes(errors));
    }
    let names_default = users.iter().any(|user| user.name == DEFAULT_USER);
    if !names_default {
        users.push(User::default_user(catalog, password));
    }
    let mut users: Vec<UserRecord> = users.iter().map(User::to_record).collect();
    users.sort_by(|a, b| a.name.cmp(&b.name));
    let of_password =
        (!names_default && !password.is_empty()).then(|| digest_of_password(password));
    let taken_in = of_password.into_iter().chain([sha256_u64(&text)]).collect();
    let list = UserList { version: 0, users: Arc::new(users), taken_in };
    Ok(Configured { list, password: None, names_default })
}

/// Parses `user <name> <rule> ...`; `None`: the line is empty or a comment.
fn user_of_line(
    catalog: &'static Catalog,
    line: &[u8],
    all_channels: bool,
) -> Result<Option<User>, UserError> {
    let mut words = words(content(line).unwrap_or_default());
    let Some(first) = words.next() else { return Ok(None) };
    let (b"user", Some(name)) = (first, words.next()) else {
        return Err(UserError::NoKeyword);
    };
    let rules: Vec<Vec<u8>> = words.map(<[u8]>::to_vec).collect();
    user_of_words(catalog, name, &rules, all_channels).map(Some)
}

fn user_of_words(
    catalog: &'static Catalog,
    name: &[u8],
    rules: &[Vec<u8>],
    all_channels: bool,
) -> Result<User, UserError> {
    if has_spaces(name) {
        return Err(UserError::Name);
    }
    let mut user = User::new(catalog, name, 0, all_channels);
    let rules: Vec<&[u8]> = rules.iter().map(Vec::as_slice).collect();
    let rules = join_selectors(&rules).map_err(|_| UserError::Unmatched)?;
    for (index, rule) in rules.into_iter().enumerate() {
        user.apply(&rule, all_channels).map_err(|why| match shown_rule(&rule, why) {
            Some(rule) => UserError::Rule(rule, why),
            None => UserError::SecretRule(index + 1, why),
        })?;
    }
    Ok(user)
}

/// A wrong rule for its error; `None`: it may be a password, or the part of one after a space.
fn shown_rule(rule: &[u8], why: RuleError) -> Option<String> {
    let is_permission = |word: &[u8]| matches!(word, [b'+' | b'-' | b'~' | b'%' | b'&', ..]);
    // Prefixes of most keywords, also those of newer servers.
    let is_keyword = |word: &[u8]| {
        ["all", "reset", "db="].iter().any(|start| word.starts_with(start.as_bytes()))
    };
    let inside = rule.strip_prefix(b"(").and_then(|rest| rest.strip_suffix(b")"));
    let is_plain =
        words(inside.unwrap_or(rule)).all(|word| is_permission(word) || is_keyword(word));
    (is_plain || why == RuleError::Databases && inside.is_none())
        .then(|| printable(&String::from_utf8_lossy(rule)))
}

/// Writes users to a file that [`load`] can read; returns the file's digest.
pub fn save(path: &Path, users: &[UserRecord]) -> io::Result<u64> {
    let line = |user: &UserRecord| [b"user ", &user.name[..], b" ", &user.rules, b"\n"].concat();
    let text: Vec<u8> = users.iter().flat_map(line).collect();
    base::long_work::run(|| atomic_file::write(path, &text, Readers::Owner))?;
    Ok(sha256_u64(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::catalog;

    fn loaded(text: &str) -> Result<Vec<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.acl");
        std::fs::write(&path, text).unwrap();
        let list = load(catalog(), &path, false, "")
            .map(|loaded| loaded.list)
            .map_err(|why| why.to_string().replace(&path.display().to_string(), "FILE"))?;
        save(&path, &list.users).unwrap();
        assert_eq!(
            load(catalog(), &path, false, "").unwrap().list.users,
            list.users,
            "what is saved is loaded"
        );
        let text = std::fs::read_to_string(&path).unwrap();
        Ok(text.lines().map(str::to_owned).collect())
    }

    #[test]
    fn a_file_has_a_user_on_each_line() {
        let users = loaded("user bob on >b +get ~b* ( %R~r* +mget )\r\n\n  user al off nopass\n");
        let digest = super::super::sha256::sha256_hex(b"b");
        assert_eq!(
            users.unwrap(),
            [
                "user al off nopass sanitize-payload resetchannels -@all".to_owned(),
                format!(
                    "user bob on sanitize-payload #{digest} ~b* resetchannels -@all +get (%R~r* \
                     resetchannels -@all +mget)"
                ),
                "user default on nopass sanitize-payload ~* &* +@all".to_owned(),
            ]
        );
    }

    #[test]
    fn a_file_may_have_comments_a_byte_order_mark_and_valkeys_rule_for_all_databases() {
        let users =
            loaded("\u{feff}# ours\r\n  # too\nuser default on nopass ~* &* alldbs +@all\n");
        assert_eq!(users.unwrap(), ["user default on nopass sanitize-payload ~* &* +@all"]);
    }

    #[test]
    fn a_wrong_rule_is_named_unless_it_may_be_a_password() {
        for (rules, wanted) in [
            ("on db=0,1", "'db=0,1': Ringfort cannot limit a user to some databases"),
            ("resetdbs", "'resetdbs': Ringfort cannot limit"),
            ("(db=1 +get)", "'(db=1 +get)': Ringfort cannot limit"),
            ("allthings", "'allthings': Syntax error"),
            ("%X~a", "'%X~a': Syntax error"),
            ("on >my secret", "Syntax error (rule 3 of the user"),
            ("(>secret)", "Syntax error (rule 1 of the user"),
        ] {
            let error = loaded(&format!("user a {rules}")).unwrap_err();
            assert!(error.contains(wanted) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn all_mistakes_are_reported_without_passwords() {
        let errors = loaded(
            "user a +nope\nuser b <secret\nno comment\nuser c\nuser c\nuser d (+get\nuser\n",
        );
        let errors = errors.unwrap_err();
        for part in [
            "FILE:1: Error in applying operation '+nope': Unknown command or category name in ACL",
            "FILE:2: The password you are trying to remove from the user does not exist",
            "FILE:3: should start with user keyword",
            "Duplicate user 'c' found on line 5",
            "FILE:6: Unmatched parenthesis",
            "FILE:7: should start with user keyword",
            "no change to the previously active ACL rules was performed",
        ] {
            assert!(errors.contains(part), "{part}: {errors}");
        }
        assert!(!errors.contains("secret"));
    }
}
