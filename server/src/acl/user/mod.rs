//! A user: passwords and permissions.

use cluster::topology::UserRecord;
use indexmap::IndexSet;
use keyspace::{Args, Spec};
use shard::DEFAULT_USER;

use super::selector::{AccessRequest, Denied, Selector};
use super::sha256::sha256_hex;
use crate::catalog::{Catalog, accesses};

/// Why a rule cannot be applied, in Redis' words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// No such command or category.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// Not a rule.
    #[error("Syntax error")]
    Syntax,
    /// Every key is allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    /// Every channel is allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    /// No such password.
    #[error("The password you are trying to remove from the user does not exist")]
    NoPassword,
    /// Not a digest.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    Digest,
    /// `+config|get|x`.
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgOfSubcommand,
    /// Valkey's `db=0,1` and `resetdbs`.
    #[error(
        "Ringfort cannot limit a user to some databases. Limit it by key patterns, or remove the \
         rule to allow all databases"
    )]
    Databases,
}

/// Why the rules of ACL SETUSER cannot be applied, in Redis' words.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    #[error("Error in ACL SETUSER modifier '{0}': {1}")]
    Rule(String, RuleError),
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    Unmatched(String),
}

/// See the module's documentation.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The name.
    pub name: Vec<u8>,
    /// Unique: a user who is deleted and created again gets a new id.
    pub id: u64,
    /// Whether anyone may log in as this user.
    pub enabled: bool,
    /// Whether any password is accepted (`nopass`).
    pub any_password: bool,
    /// Unset by `skip-sanitize-payload`. It is only reported: payloads are always checked here.
    sanitizes: bool,
    /// SHA-256 digests of the passwords, in hexadecimal.
    pub passwords: IndexSet<String>,
    /// The permissions: at least one selector must allow a command. The first is the user's own,
    /// the others are in parentheses in the rules.
    selectors: Vec<Selector>,
}

impl User {
    /// A disabled user without permissions, except for all channels if `all_channels` is set.
    pub fn new(catalog: &'static Catalog, name: &[u8], id: u64, all_channels: bool) -> User {
        User {
            name: name.to_vec(),
            id,
            enabled: false,
            any_password: false,
            sanitizes: true,
            passwords: IndexSet::new(),
            selectors: vec![Selector::new(catalog, all_channels)],
        }
    }

    /// The default user before any change: it may do everything, and needs the password if there is
    /// one.
    pub fn default_user(catalog: &'static Catalog, password: &str) -> User {
        let mut user = User::new(catalog, DEFAULT_USER, 0, false);
        for rule in [&b"+@all"[..], b"~*", b"&*", b"on", b"nopass"] {
            user.apply(rule, false).expect("these are rules");
        }
        user.set_only_password(password);
        user
    }

    /// What clients may do before they log in if `sentinel-auth-required` is off: ask for a master, and
    /// subscribe to the events that clients wait for. Applications' own channels are not among them.
    pub fn sentinel_guest(catalog: &'static Catalog) -> User {
        const RULES: &str = "+sentinel -sentinel|failover -sentinel|monitor -sentinel|remove -sentinel|reset \
             -sentinel|set +ping +client|id +client|setinfo +client|setname +subscribe +unsubscribe \
             +psubscribe +punsubscribe &+switch-master &+slave &+sentinel &+sdown &-sdown &+odown &-odown \
             &[-+]sdown &[-+]odown &switch-master &+slave-reconf-done &+replica-reconf-done &+reset-master \
             &+elected-leader &+convert-to-slave &+role-change &fix-slave-config &failover-end \
             &failover-end-for-timeout";
        let mut user = User::new(catalog, b"", 0, false);
        let rules = RULES.split_ascii_whitespace().map(str::as_bytes);
        rules.for_each(|rule| user.apply(rule, false).expect("these are rules; tested"));
        user
    }

    fn catalog(&self) -> &'static Catalog {
        self.selectors[0].catalog
    }

    /// Sets the only password, as `requirepass` does; empty: no password is needed.
    pub fn set_only_password(&mut self, password: &str) {
        self.any_password = password.is_empty();
        self.passwords.clear();
        if !password.is_empty() {
            self.passwords.insert(sha256_hex(password.as_bytes()));
        }
    }

    /// Whether any password will do. Connections can then use the default user without AUTH.
    pub fn is_open(&self) -> bool {
        self.enabled && self.any_password
    }

    /// Whether the user may log in with this password. Digests are compared in constant time.
    pub fn accepts_password(&self, password: &[u8]) -> bool {
        if !self.enabled || self.any_password {
            return self.enabled;
        }
        let given = sha256_hex(password);
        let differs = |known: &String| {
            let pairs = known.bytes().zip(given.bytes());
            std::hint::black_box(pairs.fold(0, |all, (a, b)| all | (a ^ b))) != 0
        };
        self.passwords.iter().fold(false, |found, known| found | !differs(known))
    }

    /// Whether the user may do everything.
    pub fn is_unlimited(&self) -> bool {
        self.selectors.iter().any(Selector::allows_all)
    }

    /// The permissions.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Whether the user may run a command that has no keys or channels.
    pub fn may_run(&self, name: &str) -> bool {
        let catalog = self.catalog();
        let spec = catalog.named(name.as_bytes()).map(|number| catalog.entries[number].spec);
        spec.is_some_and(|spec| self.check(spec, &[name.as_bytes()]).is_ok())
    }

    /// Whether the user may run a command; the error is the reason. A script's call may lack arguments.
    pub fn check(&self, spec: &'static Spec, args: Args<'_>) -> Result<(), Denied> {
        let number = self.catalog().position(spec).expect("a command that clients can call");
        let checks_keys =
            spec.accepts(args.len()) && !self.selectors.iter().all(Selector::allows_all_keys);
        let keys = if checks_keys { accesses(spec, args) } else { Vec::new() };
        let request = AccessRequest { number, spec, args, keys };
        let mut reason = Denied::Command;
        for selector in &self.selectors {
            match selector.check(&request) {
                Ok(()) => return Ok(()),
                Err(denied) => reason = reason.max(denied),
            }
        }
        Err(reason)
    }

    /// Whether it may use a command on all keys with a prefix: to read them, or also to write them.
    pub fn covers(&self, spec: &'static Spec, prefix: &[u8], writes: bool) -> bool {
        let number = self.catalog().position(spec).expect("a command that clients can call");
        self.selectors.iter().any(|selector| selector.covers(number, prefix, writes))
    }

    /// Applies the rules of ACL SETUSER; the error names the rule.
    pub fn apply_all(&mut self, rules: &[&[u8]], all_channels: bool) -> Result<(), RulesError> {
        for rule in join_selectors(rules)? {
            self.apply(&rule, all_channels)
                .map_err(|why| RulesError::Rule(String::from_utf8_lossy(&rule).into(), why))?;
        }
        Ok(())
    }

    /// Applies one rule. With `all_channels`, new selectors may use all channels.
    pub fn apply(&mut self, rule: &[u8], all_channels: bool) -> Result<(), RuleError> {
        let is = |word: &str| rule.eq_ignore_ascii_case(word.as_bytes());
        match rule {
            [] => {}
            _ if is("on") => self.enabled = true,
            _ if is("off") => self.enabled = false,
            _ if is("sanitize-payload") => self.sanitizes = true,
            _ if is("skip-sanitize-payload") => self.sanitizes = false,
            _ if is("nopass") => (self.any_password, self.passwords) = (true, IndexSet::new()),
            _ if is("resetpass") => (self.any_password, self.passwords) = (false, IndexSet::new()),
            [b'>', password @ ..] => self.add_password(sha256_hex(password)),
            [b'#', digest @ ..] => self.add_password(checked_digest(digest)?),
            [b'<', password @ ..] => self.remove_password(&sha256_hex(password))?,
            [b'!', digest @ ..] => self.remove_password(&checked_digest(digest)?)?,
            [b'(', rules @ .., b')'] => {
                let mut selector = Selector::new(self.catalog(), all_channels);
                for rule in words(rules) {
                    // It would end the selector when the description is parsed again.
                    if rule.ends_with(b")") {
                        return Err(RuleError::Syntax);
                    }
                    selector.apply(rule)?;
                }
                self.selectors.push(selector);
            }
            _ if is("clearselectors") => self.selectors.truncate(1),
            _ if is("reset") => {
                *self = User::new(self.catalog(), &self.name, self.id, all_channels)
            }
            rule => self.selectors[0].apply(rule)?,
        }
        Ok(())
    }

    fn add_password(&mut self, digest: String) {
        self.passwords.insert(digest);
        self.any_password = false;
    }

    fn remove_password(&mut self, digest: &str) -> Result<(), RuleError> {
        self.passwords.shift_remove(digest).then_some(()).ok_or(RuleError::NoPassword)
    }

    /// The flags that ACL GETUSER lists.
    pub fn flags(&self) -> Vec<&'static str> {
        let flags = [
            ("on", self.enabled),
            ("off", !self.enabled),
            ("nopass", self.any_password),
            ("skip-sanitize-payload", !self.sanitizes),
            ("sanitize-payload", self.sanitizes),
        ];
        flags.into_iter().filter(|(_, set)| *set).map(|(flag, _)| flag).collect()
    }

    /// Everything but the name, as rules that parse back to the same user.
    pub fn describe(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for flag in self.flags() {
            out.extend(flag.as_bytes());
            out.push(b' ');
        }
        for digest in &self.passwords {
            out.push(b'#');
            out.extend(digest.as_bytes());
            out.push(b' ');
        }
        for (index, selector) in self.selectors.iter().enumerate() {
            out.extend(if index == 0 { &b""[..] } else { b" (" });
            selector.describe(&mut out);
            out.extend(if index == 0 { &b""[..] } else { b")" });
        }
        out
    }

    /// The form in which users are stored and replicated.
    pub fn to_record(&self) -> UserRecord {
        UserRecord { name: self.name.clone(), id: self.id, rules: self.describe() }
    }

    /// Parses a stored user, which another version may have written. Rules about unknown commands
    /// are skipped, since this version cannot run them. A user with any other unknown rule gets no
    /// permissions.
    pub fn of_record(catalog: &'static Catalog, record: &UserRecord) -> User {
        let mut user = User::new(catalog, &record.name, record.id, false);
        let rules: Vec<&[u8]> = words(&record.rules).collect();
        let applied = join_selectors(&rules).map_err(|_| RuleError::Syntax).and_then(|rules| {
            for rule in rules {
                match user.apply(&rule, false) {
                    Ok(()) | Err(RuleError::Unknown) => {}
                    Err(why) => return Err(why),
                }
            }
            Ok(())
        });
        if let Err(why) = applied {
            let name = String::from_utf8_lossy(&record.name);
            tracing::error!(
                "user '{name}' has no permissions on this node, since it does not know a rule of \
                 that user: {why}"
            );
            return User::new(catalog, &record.name, record.id, false);
        }
        user
    }
}

/// Whether a name or pattern contains characters that would break a line of rules.
pub fn has_spaces(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0B))
}

/// Splits text at white space.
pub fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
}

/// Joins the arguments that form one selector, such as `(+get` and `~x)`, into one rule.
pub fn join_selectors(rules: &[&[u8]]) -> Result<Vec<Vec<u8>>, RulesError> {
    let mut all: Vec<Vec<u8>> = Vec::with_capacity(rules.len());
    let mut open = None;
    for rule in rules {
        if open.is_some() {
            let selector = all.last_mut().expect("the selector's first rule was pushed");
            selector.push(b' ');
            selector.extend(*rule);
        } else {
            all.push(rule.to_vec());
        }
        match rule {
            [b'(', ..] if open.is_none() && !rule.ends_with(b")") => open = Some(*rule),
            _ if rule.ends_with(b")") => open = None,
            _ => {}
        }
    }
    match open {
        None => Ok(all),
        Some(start) => Err(RulesError::Unmatched(String::from_utf8_lossy(start).into())),
    }
}

fn checked_digest(digest: &[u8]) -> Result<String, RuleError> {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let text = std::str::from_utf8(digest).ok();
    let text = text.filter(|text| text.len() == 64 && text.as_bytes().iter().all(is_digit));
    text.map(str::to_owned).ok_or(RuleError::Digest)
}

#[cfg(test)]
mod tests;
