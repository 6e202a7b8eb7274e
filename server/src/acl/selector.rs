//! A selector: a set of permissions for commands, keys and channels.

use std::collections::BTreeMap;

use indexmap::{IndexMap, IndexSet};
use keyspace::command::{ChannelArgs, Flags, Group};
use keyspace::{Args, Spec, glob};

use super::absent;
use super::user::{RuleError, has_spaces};
use crate::catalog::{Access, Catalog};

/// Capacity of a set; more commands than there will ever be.
const COMMANDS_MAX: usize = 1024;

/// The bit for commands of later versions: only `+@all` allows them.
const FUTURE: usize = COMMANDS_MAX - 1;

/// The categories that Redis 8 has for its probabilistic types. Rules about them are kept as rules about their
/// commands, since a node of 0.2.0 would skip the category and allow what it denies.
const GROUP_CATEGORIES: [(&str, Group); 5] = [
    ("@bloom", Group::Bloom),
    ("@cms", Group::CountMin),
    ("@cuckoo", Group::Cuckoo),
    ("@tdigest", Group::Tdigest),
    ("@topk", Group::TopK),
];

/// A set of commands, by their positions in the catalog.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct CommandSet([u64; COMMANDS_MAX / 64]);

impl CommandSet {
    const ALL: CommandSet = CommandSet([u64::MAX; COMMANDS_MAX / 64]);

    fn has(&self, number: usize) -> bool {
        self.0[number / 64] & 1 << (number % 64) != 0
    }

    fn set(&mut self, number: usize, allowed: bool) {
        let bit = 1 << (number % 64);
        match allowed {
            true => self.0[number / 64] |= bit,
            false => self.0[number / 64] &= !bit,
        }
    }

    /// Allows or denies a command with its subcommands.
    fn set_with_subcommands(&mut self, catalog: &Catalog, number: usize, allowed: bool) {
        self.set(number, allowed);
        for subcommand in catalog.entries[number].subcommands.clone() {
            self.set(subcommand, allowed);
        }
    }
}

/// See the module's documentation.
#[derive(Clone)]
pub struct Selector {
    /// The commands that rules may name.
    pub(super) catalog: &'static Catalog,
    commands: CommandSet,
    /// Whether all commands are allowed, those of later versions included.
    all_commands: bool,
    /// The rules since `+@all` or `-@all`, except those that a later one overrides completely:
    /// whether they allow, and a command or `@category`.
    command_rules: Vec<(bool, Vec<u8>)>,
    /// Commands that are allowed only with certain first arguments.
    first_args: BTreeMap<usize, Vec<Vec<u8>>>,
    all_keys: bool,
    /// Patterns, and whether their keys may be read or written.
    keys: IndexMap<Vec<u8>, Access>,
    all_channels: bool,
    channels: IndexSet<Vec<u8>>,
}

/// Different rules can have the same meaning, and selectors with the same meaning are equal.
impl PartialEq for Selector {
    fn eq(&self, other: &Selector) -> bool {
        let meaning = |selector: &Selector| {
            let Selector { commands, all_keys, all_channels, .. } = selector;
            (*commands, *all_keys, *all_channels)
        };
        meaning(self) == meaning(other)
            && self.first_args == other.first_args
            && self.keys == other.keys
            && self.channels == other.channels
    }
}

impl Eq for Selector {}

/// Why a command is denied. Ordered: of several reasons the greatest is reported, as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denied {
    /// The command itself.
    Command,
    /// The key at this index of the arguments.
    Key(usize),
    /// The channel at this index of the arguments.
    Channel(usize),
}

/// A request to be checked.
pub struct AccessRequest<'a> {
    /// The command's position in the catalog.
    pub number: usize,
    /// The command's row.
    pub spec: &'static Spec,
    /// Its arguments.
    pub args: Args<'a>,
    /// The indexes of its keys, and what the command does to them.
    pub keys: Vec<(usize, Access)>,
}

impl Selector {
    /// A selector that allows nothing, except all channels if `all_channels` is set.
    pub fn new(catalog: &'static Catalog, all_channels: bool) -> Selector {
        Selector {
            catalog,
            commands: CommandSet::default(),
            all_commands: false,
            command_rules: Vec::new(),
            first_args: BTreeMap::new(),
            all_keys: false,
            keys: IndexMap::new(),
            all_channels,
            channels: IndexSet::new(),
        }
    }

    /// Whether everything is allowed.
    pub fn allows_all(&self) -> bool {
        self.all_commands && self.all_keys && self.all_channels
    }

    /// Whether every key may be read and written.
    pub fn allows_all_keys(&self) -> bool {
        self.all_keys
    }

    /// Applies one rule.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        let is = |word: &str| rule.eq_ignore_ascii_case(word.as_bytes());
        match rule {
            _ if is("allkeys") || is("~*") => (self.all_keys, self.keys) = (true, IndexMap::new()),
            _ if is("resetkeys") => (self.all_keys, self.keys) = (false, IndexMap::new()),
            _ if is("allchannels") || is("&*") => {
                (self.all_channels, self.channels) = (true, IndexSet::new());
            }
            _ if is("resetchannels") => {
                (self.all_channels, self.channels) = (false, IndexSet::new())
            }
            _ if is("allcommands") || is("+@all") => self.reset_commands(true),
            _ if is("nocommands") || is("-@all") => self.reset_commands(false),
            [b'~', glob @ ..] => self.add_keys(Access { reads: true, writes: true }, glob)?,
            [b'%', rest @ ..] => {
                let (access, glob) = access_of(rest).ok_or(RuleError::Syntax)?;
                self.add_keys(access, glob)?;
            }
            [b'&', channel @ ..] => self.add_channel(channel)?,
            // Valkey's rules about databases. Every user has all of them.
            _ if is("alldbs") => {}
            [b'd' | b'D', b'b' | b'B', b'=', ..] => return Err(RuleError::Databases),
            _ if is("resetdbs") => return Err(RuleError::Databases),
            [sign @ (b'+' | b'-'), name @ ..]
                if absent::is_named(name) && self.catalog.named(name).is_none() =>
            {
                self.record(*sign == b'+', name);
            }
            [sign @ (b'+' | b'-'), b'@', ..] => self.set_category(&rule[1..], *sign == b'+')?,
            [b'+', name @ ..] => {
                self.allow(name)?;
                self.record(true, name);
            }
            [b'-', name @ ..] => {
                self.set(self.catalog.named(name).ok_or(RuleError::Unknown)?, false);
                self.record(false, name);
            }
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    /// Allows or denies the commands of `@category`.
    fn set_category(&mut self, name: &[u8], allowed: bool) -> Result<(), RuleError> {
        let entries = self.catalog.entries.iter().enumerate();
        if let Some(category) = self.catalog.category(&name[1..]) {
            for (number, _) in entries.filter(|(_, listed)| listed.categories & category != 0) {
                self.set(number, allowed);
            }
            self.record(allowed, name);
            return Ok(());
        }
        let is_named = |(known, _): &&(&str, Group)| name.eq_ignore_ascii_case(known.as_bytes());
        let (_, group) = GROUP_CATEGORIES.iter().find(is_named).ok_or(RuleError::Unknown)?;
        for (number, listed) in entries.filter(|(_, listed)| listed.spec.group == *group) {
            self.set(number, allowed);
            self.record(allowed, listed.name.as_bytes());
        }
        Ok(())
    }

    fn reset_commands(&mut self, allowed: bool) {
        self.commands = if allowed { CommandSet::ALL } else { CommandSet::default() };
        self.all_commands = allowed;
        self.first_args.clear();
        self.command_rules.clear();
    }

    /// Adds a rule to the text form. It overrides earlier ones about the same name, its subcommands
    /// and its first arguments.
    fn record(&mut self, allowed: bool, name: &[u8]) {
        let name = name.to_ascii_lowercase();
        self.command_rules.retain(|(_, known)| {
            let rest = known.strip_prefix(&name[..]);
            !rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"|"))
        });
        self.command_rules.push((allowed, name));
    }

    fn set(&mut self, number: usize, allowed: bool) {
        self.commands.set_with_subcommands(self.catalog, number, allowed);
        self.all_commands = self.commands == CommandSet::ALL;
        self.first_args.remove(&number);
    }

    /// Applies `+name`, or `+name|word`: a subcommand, or a command with that first argument only.
    fn allow(&mut self, name: &[u8]) -> Result<(), RuleError> {
        let Some(bar) = name.iter().rposition(|byte| *byte == b'|') else {
            self.set(self.catalog.named(name).ok_or(RuleError::Unknown)?, true);
            return Ok(());
        };
        let (command, word) = (&name[..bar], &name[bar + 1..]);
        let number = self.catalog.named(command).ok_or(RuleError::Unknown)?;
        let listed = &self.catalog.entries[number];
        if listed.is_subcommand {
            return Err(RuleError::FirstArgOfSubcommand);
        }
        if word.is_empty() || has_spaces(word) {
            return Err(RuleError::Syntax);
        }
        if !listed.subcommands.is_empty() {
            self.set(self.catalog.named(name).ok_or(RuleError::Unknown)?, true);
            return Ok(());
        }
        let words = self.first_args.entry(number).or_default();
        if !words.iter().any(|known| known.eq_ignore_ascii_case(word)) {
            words.push(word.to_vec());
        }
        Ok(())
    }

    fn add_keys(&mut self, access: Access, glob: &[u8]) -> Result<(), RuleError> {
        if self.all_keys {
            return Err(RuleError::AfterAllKeys);
        }
        if has_spaces(glob) {
            return Err(RuleError::Syntax);
        }
        let known = self.keys.entry(glob.to_vec()).or_insert(access);
        known.reads |= access.reads;
        known.writes |= access.writes;
        Ok(())
    }

    fn add_channel(&mut self, channel: &[u8]) -> Result<(), RuleError> {
        if self.all_channels {
            return Err(RuleError::AfterAllChannels);
        }
        if has_spaces(channel) {
            return Err(RuleError::Syntax);
        }
        self.channels.insert(channel.to_vec());
        Ok(())
    }
}

/// Parses the rest of `%RW~glob`.
fn access_of(rest: &[u8]) -> Option<(Access, &[u8])> {
    let mut access = Access { reads: false, writes: false };
    for (index, letter) in rest.iter().enumerate() {
        match letter.to_ascii_uppercase() {
            b'R' if !access.reads => access.reads = true,
            b'W' if !access.writes => access.writes = true,
            b'~' if access.reads || access.writes => return Some((access, &rest[index + 1..])),
            _ => return None,
        }
    }
    None
}

/// Checks.
impl Selector {
    /// Whether the selector allows a request; the error is the reason.
    pub fn check(&self, request: &AccessRequest<'_>) -> Result<(), Denied> {
        let AccessRequest { number, spec, args, keys } = request;
        if !self.all_commands
            && !spec.flags.has(Flags::NO_AUTH)
            && !self.commands.has(*number)
            && !self.allows_first_arg(*number, args)
        {
            return Err(Denied::Command);
        }
        if !self.all_keys {
            let denied =
                keys.iter().find(|(index, access)| !self.allows_key(args[*index], *access));
            if let Some((index, _)) = denied {
                return Err(Denied::Key(*index));
            }
        }
        if !self.all_channels {
            let (indexes, is_pattern) = channels(spec, args);
            for index in indexes {
                if !self.allows_channel(args[index], is_pattern) {
                    return Err(Denied::Channel(index));
                }
            }
        }
        Ok(())
    }

    fn allows_first_arg(&self, number: usize, args: Args<'_>) -> bool {
        let words = self.first_args.get(&number).map_or(&[][..], Vec::as_slice);
        args.get(1).is_some_and(|arg| words.iter().any(|word| word.eq_ignore_ascii_case(arg)))
    }

    fn allows_key(&self, key: &[u8], access: Access) -> bool {
        self.keys.iter().any(|(glob, allowed)| {
            (allowed.reads || !access.reads)
                && (allowed.writes || !access.writes)
                && glob::matches(glob, key)
        })
    }

    /// Whether the command at this position may read all keys with a prefix, or also write them.
    pub(super) fn covers(&self, number: usize, prefix: &[u8], writes: bool) -> bool {
        // A pattern that ends with a star, and matches the prefix, matches whatever follows that.
        let is_open = |glob: &[u8]| {
            let ends_with_star = glob.strip_suffix(b"*").is_some_and(|rest| !rest.ends_with(b"\\"));
            ends_with_star
                && glob::matches(glob, prefix)
                && glob::matches(glob, &[prefix, b"\xFF\0"].concat())
        };
        let covers = |(glob, access): (&Vec<u8>, &Access)| {
            access.reads && (access.writes || !writes) && (glob == b"*" || is_open(glob))
        };
        let has_command =
            self.all_commands || self.commands.has(number) || self.first_args.contains_key(&number);
        has_command && (self.all_keys || self.keys.iter().any(covers))
    }

    /// Whether every key may be read.
    pub fn reads_all_keys(&self) -> bool {
        self.all_keys || self.keys.get(&b"*"[..]).is_some_and(|access| access.reads)
    }

    /// Whether a channel may be used. A pattern subscription needs the same pattern literally in
    /// the rules.
    pub fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.all_channels
            || match is_pattern {
                true => self.channels.contains(channel),
                false => self.channels.iter().any(|known| glob::matches(known, channel)),
            }
    }
}

/// The indexes of the channels that a command publishes or subscribes to, and whether they are
/// patterns.
fn channels(spec: &Spec, args: Args<'_>) -> (std::ops::Range<usize>, bool) {
    match spec.channels {
        ChannelArgs::None => (0..0, false),
        ChannelArgs::First => (1..args.len().min(2), false),
        ChannelArgs::All => (1..args.len(), false),
        ChannelArgs::Patterns => (1..args.len(), true),
    }
}

/// Text form, which parses back to the same selector.
impl Selector {
    /// Writes the rules about keys, channels and commands.
    pub fn describe(&self, out: &mut Vec<u8>) {
        out.extend(self.keys_text());
        if self.all_keys || !self.keys.is_empty() {
            out.push(b' ');
        }
        match self.all_channels {
            true => out.extend(b"&* "),
            false => {
                out.extend(b"resetchannels ");
                out.extend(self.channels_text());
                if !self.channels.is_empty() {
                    out.push(b' ');
                }
            }
        }
        out.extend(self.commands_text());
    }

    /// The rules about keys.
    pub fn keys_text(&self) -> Vec<u8> {
        if self.all_keys {
            return b"~*".to_vec();
        }
        let one = |(glob, access): (&Vec<u8>, &Access)| {
            let sign: &[u8] = match access {
                Access { reads: true, writes: true } => b"~",
                Access { reads: true, .. } => b"%R~",
                Access { .. } => b"%W~",
            };
            [sign, glob].concat()
        };
        self.keys.iter().map(one).collect::<Vec<_>>().join(&b' ')
    }

    /// The rules about channels.
    pub fn channels_text(&self) -> Vec<u8> {
        if self.all_channels {
            return b"&*".to_vec();
        }
        let one = |channel: &Vec<u8>| [b"&", &channel[..]].concat();
        self.channels.iter().map(one).collect::<Vec<_>>().join(&b' ')
    }

    /// The rules about commands: all or none, then the others as they were given.
    pub fn commands_text(&self) -> Vec<u8> {
        let mut text =
            if self.commands.has(FUTURE) { b"+@all".to_vec() } else { b"-@all".to_vec() };
        for (allowed, name) in &self.command_rules {
            text.extend(if *allowed { b" +" } else { b" -" });
            text.extend(name);
        }
        text
    }
}
