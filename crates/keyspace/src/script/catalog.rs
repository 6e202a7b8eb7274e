//! A shard's scripts, libraries of functions and definitions of indexes: replicated, and part of checkpoints.
//!
//! Holds only their source code, and how the libraries described their functions when they were
//! loaded. The engine compiles it when a script runs (`lua`), so most replicas never do.
//!
//! A draft that adds a script clones the catalog. That takes constant time, and no change walks over the scripts.
//!
//! Only the internal commands below change it. A leader records them among a script's effects.

use std::collections::BTreeMap;
use std::sync::Arc;

use resp::Reply;
use search::Definitions;

use crate::access::Txn;
use crate::argument::integer;
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::hashing::hash;
use crate::pages::Sequence;
use crate::psync::{self, Repeat};
use crate::script::flags::ScriptFlags;
use crate::script::sha1::sha1_hex;
use crate::wire::{Fault, WireReader, put_string, put_varint};

/// How many scripts that came with EVAL are cached for EVALSHA; the oldest are evicted first. The
/// limit is that of Redis 7.4: clients that put values into a script's text would fill the memory.
const EVAL_SCRIPTS_MAX: usize = 500;

/// Size of all cached scripts: far more than any application needs, and little enough to be written
/// with every checkpoint.
pub(crate) const SCRIPTS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Size of all libraries, limited for the same reason.
pub(crate) const LIBRARIES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    /// In the order of their digests.
    scripts: Sequence<Script>,
    /// The arrivals and digests of those that are not pinned, in ascending order, which is that of their eviction.
    unpinned: Sequence<(u64, Sha)>,
    /// Size of all scripts, and of those that are pinned.
    bytes: usize,
    pinned_bytes: usize,
    /// The `arrival` of the next script.
    next_arrival: u64,
    libraries: Arc<Libraries>,
    definitions: Arc<Definitions>,
}

/// Libraries by their names. They are in an `Arc`, so that an engine can tell by the pointer
/// whether they changed since it compiled them.
pub(crate) type Libraries = BTreeMap<String, Library>;

/// The hexadecimal digits of a SHA-1 digest, in lower case.
type Sha = [u8; 40];

#[derive(Clone, Debug, PartialEq, Eq)]
struct Script {
    sha: Sha,
    body: Arc<[u8]>,
    /// Came with SCRIPT LOAD, so it stays until SCRIPT FLUSH.
    pinned: bool,
    arrival: u64,
}

/// A library of functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Library {
    /// Its text.
    pub(crate) code: Arc<[u8]>,
    /// By their names, which are unique among all libraries.
    pub(crate) functions: BTreeMap<String, Function>,
}

/// A function and its library.
pub(crate) struct FoundFunction<'a> {
    /// As its library spells it.
    pub(crate) name: &'a str,
    pub(crate) library_name: &'a str,
    pub(crate) library: &'a Library,
    pub(crate) flags: ScriptFlags,
}

impl Library {
    /// Finds a function, ignoring case. Returns its exact name, too.
    pub(crate) fn function(&self, name: &str) -> Option<(&str, &Function)> {
        let exact = self.functions.get_key_value(name);
        let found = exact
            .or_else(|| self.functions.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)));
        found.map(|(name, function)| (&name[..], function))
    }
}

/// How a library described a function.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Function {
    pub(crate) flags: ScriptFlags,
    pub(crate) description: Option<Vec<u8>>,
}

impl Catalog {
    /// A script's text, by the digest in lower case.
    pub(crate) fn script(&self, sha: &str) -> Option<&Arc<[u8]>> {
        self.find(sha.as_bytes()).ok().map(|(_, script)| &script.body)
    }

    /// Whether a script came with SCRIPT LOAD.
    pub(crate) fn is_pinned(&self, sha: &str) -> bool {
        self.find(sha.as_bytes()).is_ok_and(|(_, script)| script.pinned)
    }

    /// Size of the scripts that came with SCRIPT LOAD.
    pub(crate) fn pinned_bytes(&self) -> usize {
        self.pinned_bytes
    }

    /// The length of all scripts.
    pub(crate) fn scripts_bytes(&self) -> usize {
        self.bytes
    }

    /// How many scripts there are.
    pub(crate) fn scripts(&self) -> usize {
        self.scripts.len()
    }

    /// The libraries, by name.
    pub(crate) fn libraries(&self) -> &Arc<Libraries> {
        &self.libraries
    }

    /// The definitions of indexes.
    pub(crate) fn definitions(&self) -> &Arc<Definitions> {
        &self.definitions
    }

    /// The same, to be changed. The keyspace's indexes have to follow.
    pub(crate) fn definitions_mut(&mut self) -> &mut Definitions {
        Arc::make_mut(&mut self.definitions)
    }

    /// Finds a function, ignoring case.
    pub(crate) fn function(&self, name: &str) -> Option<FoundFunction<'_>> {
        self.libraries.iter().find_map(|(library_name, library)| {
            let (name, function) = library.function(name)?;
            Some(FoundFunction { name, library_name, library, flags: function.flags })
        })
    }

    /// A script with its index, or the index where it would be.
    fn find(&self, sha: &[u8]) -> Result<(usize, &Script), usize> {
        let index = self.scripts.partition_point(|script| script.sha[..] < *sha);
        let found = self.scripts.get(index).filter(|script| script.sha == sha);
        found.map(|script| (index, script)).ok_or(index)
    }

    /// Whether `ringfort.script` with these arguments would change nothing.
    pub(crate) fn has_cached(&self, args: Args<'_>) -> bool {
        self.find(&sha_of(args[1])).is_ok_and(|(_, script)| script.pinned || args.len() == 2)
    }

    /// Differs for other libraries.
    pub(crate) fn libraries_digest(&self) -> [u8; 8] {
        self.libraries.values().fold(0, |digest, library| hash(digest, &library.code)).to_le_bytes()
    }

    /// Only the libraries, for another node.
    pub(crate) fn encode_libraries(&self) -> Vec<u8> {
        let mut out = Vec::new();
        Catalog { libraries: self.libraries.clone(), ..Catalog::default() }.encode(&mut out);
        out
    }

    pub(crate) fn decode_libraries(bytes: &[u8]) -> Result<Catalog, Fault> {
        Catalog::decode(&mut WireReader::new(bytes))
    }

    /// Replaces the libraries by those of another catalog.
    pub(crate) fn set_libraries(&mut self, from: &Catalog) {
        self.libraries = from.libraries.clone();
    }

    /// Adds the scripts of another catalog as far as there is room, and its libraries and definitions if
    /// `with_libraries`.
    pub(crate) fn adopt(&mut self, from: &Catalog, with_libraries: bool) {
        for script in from.scripts.iter() {
            let fits = self.pinned_bytes + script.body.len() <= SCRIPTS_BYTES_MAX;
            self.add_script(&script.body, script.pinned && fits);
        }
        if with_libraries {
            Arc::make_mut(&mut self.libraries).extend(Libraries::clone(&from.libraries));
            self.definitions = from.definitions.clone();
        }
    }

    pub(crate) fn add_script(&mut self, body: &[u8], pinned: bool) {
        let sha = sha_of(body);
        if let Ok((_, script)) = self.find(&sha) {
            if pinned && !script.pinned {
                self.put(Script { pinned, ..script.clone() });
            }
            return;
        }
        self.put(Script { sha, body: body.into(), pinned, arrival: self.next_arrival });
        self.next_arrival += 1;
        while (self.unpinned.len() > EVAL_SCRIPTS_MAX || self.bytes > SCRIPTS_BYTES_MAX)
            && let Some(&(_, oldest)) = self.unpinned.get(0)
        {
            self.remove(&oldest);
        }
    }

    /// Adds a script, in place of one with the same digest.
    fn put(&mut self, script: Script) {
        let index = self.remove(&script.sha);
        self.bytes += script.body.len();
        if script.pinned {
            self.pinned_bytes += script.body.len();
        } else {
            self.unpinned.insert(self.eviction_rank(&script), (script.arrival, script.sha));
        }
        self.scripts.insert(index, script);
    }

    /// Removes a script, if it is there. Returns its place among the others.
    fn remove(&mut self, sha: &Sha) -> usize {
        let index = match self.find(sha) {
            Ok((index, _)) => index,
            Err(index) => return index,
        };
        let script = self.scripts.remove(index);
        self.bytes -= script.body.len();
        if script.pinned {
            self.pinned_bytes -= script.body.len();
        } else {
            self.unpinned.remove(self.eviction_rank(&script));
        }
        index
    }

    fn eviction_rank(&self, script: &Script) -> usize {
        self.unpinned.partition_point(|other| *other < (script.arrival, script.sha))
    }

    fn forget_scripts(&mut self) {
        let (libraries, definitions) = (self.libraries.clone(), self.definitions.clone());
        *self = Catalog {
            next_arrival: self.next_arrival,
            libraries,
            definitions,
            ..Catalog::default()
        };
    }

    /// Without the definitions, which have their own place in a checkpoint.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.next_arrival);
        put_varint(out, self.scripts.len() as u64);
        for script in self.scripts.iter() {
            put_string(out, &script.body);
            out.push(u8::from(script.pinned));
            put_varint(out, script.arrival);
        }
        put_varint(out, self.libraries.len() as u64);
        for (name, library) in &*self.libraries {
            put_string(out, name.as_bytes());
            put_string(out, &library.code);
            put_varint(out, library.functions.len() as u64);
            for (name, function) in &library.functions {
                put_string(out, name.as_bytes());
                out.push(function.flags.0);
                out.push(u8::from(function.description.is_some()));
                put_string(out, function.description.as_deref().unwrap_or_default());
            }
        }
    }

    pub(crate) fn decode(reader: &mut WireReader<'_>) -> Result<Catalog, Fault> {
        let mut catalog = Catalog { next_arrival: reader.varint()?, ..Catalog::default() };
        for _ in 0..reader.varint()? {
            let body: Arc<[u8]> = reader.string()?.into();
            let (pinned, arrival) = (reader.byte()? != 0, reader.varint()?);
            catalog.put(Script { sha: sha_of(&body), body, pinned, arrival });
        }
        let mut libraries = Libraries::new();
        for _ in 0..reader.varint()? {
            let name = text(reader.string()?)?;
            let code = reader.string()?.into();
            let mut functions = BTreeMap::new();
            for _ in 0..reader.varint()? {
                let name = text(reader.string()?)?;
                let flags = ScriptFlags(reader.byte()?);
                let described = reader.byte()? != 0;
                let description = reader.string()?.to_vec();
                let description = described.then_some(description);
                functions.insert(name, Function { flags, description });
            }
            libraries.insert(name, Library { code, functions });
        }
        catalog.libraries = Arc::new(libraries);
        Ok(catalog)
    }
}

fn sha_of(body: &[u8]) -> Sha {
    sha1_hex(body).as_bytes().try_into().expect("a digest has 40 digits")
}

fn text(bytes: &[u8]) -> Result<String, Fault> {
    String::from_utf8(bytes.to_vec()).map_err(|_| "the name of a library or function is not UTF-8")
}

/// The internal commands' rows.
pub(crate) static CATALOG_COMMANDS: &[Command] =
    &[SCRIPT, FORGET_SCRIPTS, LIBRARY, DELETE_LIBRARIES];

const RECORD: Spec = Spec {
    name: "",
    group: Group::Scripting,
    since: "7.0.0",
    complexity: "O(N) for N bytes of text",
    summary: "",
    arity: 1,
    keys: Keys::None,
    flags: Flags::WRITE.and(Flags::INTERNAL),
    args: &[],
    repeat: Repeat::NOTHING,
    ..Spec::BASE
};

/// Remembers a script.
const SCRIPT: Command = Command {
    spec: Spec {
        name: "ringfort.script",
        summary: "Caches a script for EVALSHA, until SCRIPT FLUSH or until newer ones evict it.",
        arity: -2,
        args: &[Arg::new("script", ArgKind::String), Arg::keyword("keep", "KEEP").optional()],
        flags: RECORD.flags.and(Flags::CACHES_SCRIPT),
        ..RECORD
    },
    run: Run::Write(|txn, args| {
        txn.edit_catalog(|catalog| catalog.add_script(args[1], args.len() > 2));
        Reply::OK
    }),
};

/// Forgets all scripts.
const FORGET_SCRIPTS: Command = Command {
    spec: Spec {
        name: "ringfort.forget-scripts",
        summary: "Removes all cached scripts.",
        flags: RECORD.flags.and(Flags::FORGETS_SCRIPTS),
        ..RECORD
    },
    run: Run::Write(|txn, _| {
        txn.edit_catalog(Catalog::forget_scripts);
        Reply::OK
    }),
};

/// Puts a library in place of the one of that name.
const LIBRARY: Command = Command {
    spec: Spec {
        name: "ringfort.library",
        summary: "Adds a library of functions, or replaces the one of that name.",
        arity: -6,
        args: &[
            Arg::new("library", ArgKind::String),
            Arg::new("code", ArgKind::String),
            Arg::new(
                "function",
                ArgKind::Block(&[
                    Arg::new("name", ArgKind::String),
                    Arg::new("flags", ArgKind::Integer),
                    // Empty, or `=` and the text.
                    Arg::new("description", ArgKind::String),
                ]),
            )
            .multiple(),
        ],
        repeat: Repeat::By(|executed| {
            let code = executed.args[2];
            Some(vec![psync::command(&[b"FUNCTION", b"LOAD", b"REPLACE", code])])
        }),
        ..RECORD
    },
    run: Run::Write(library),
};

fn library(txn: &mut Txn<'_>, args: Args<'_>) -> Reply<'static> {
    let mut functions = BTreeMap::new();
    let (described, _) = args[3..].as_chunks::<3>();
    for [name, flags, description] in described {
        let flags = match integer(flags) {
            Ok(flags) => ScriptFlags(flags as u8),
            Err(error) => return error,
        };
        let description = description.split_first().map(|(_, text)| text.to_vec());
        let name = String::from_utf8_lossy(name).into_owned();
        functions.insert(name, Function { flags, description });
    }
    let name = String::from_utf8_lossy(args[1]).into_owned();
    let library = Library { code: args[2].into(), functions };
    txn.edit_catalog(|catalog| Arc::make_mut(&mut catalog.libraries).insert(name, library));
    Reply::OK
}

/// The arguments of `ringfort.library`.
pub(crate) fn library_command(name: &str, library: &Library) -> Vec<Vec<u8>> {
    let mut call = vec![b"ringfort.library".to_vec(), name.into(), library.code.to_vec()];
    for (name, Function { flags, description }) in &library.functions {
        let description = description.as_ref().map(|text| [b"=", &text[..]].concat());
        call.extend([
            name.clone().into_bytes(),
            flags.0.to_string().into_bytes(),
            description.unwrap_or_default(),
        ]);
    }
    call
}

/// Deletes libraries.
const DELETE_LIBRARIES: Command = Command {
    spec: Spec {
        name: "ringfort.delete-libraries",
        summary: "Deletes some libraries of functions, or all.",
        arity: -1,
        args: &[Arg::new("library", ArgKind::String).multiple().optional()],
        repeat: Repeat::By(|executed| {
            let delete = |name: &&[u8]| psync::command(&[b"FUNCTION", b"DELETE", name]);
            Some(match &executed.args[1..] {
                [] => vec![psync::command(&[b"FUNCTION", b"FLUSH"])],
                names => names.iter().map(delete).collect(),
            })
        }),
        ..RECORD
    },
    run: Run::Write(|txn, args| {
        txn.edit_catalog(|catalog| match &args[1..] {
            [] => catalog.libraries = Arc::default(),
            names => {
                let libraries = Arc::make_mut(&mut catalog.libraries);
                libraries.retain(|name, _| !names.contains(&name.as_bytes()));
            }
        });
        Reply::OK
    }),
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_scripts_evict_those_of_eval_but_not_those_of_script_load() {
        let mut catalog = Catalog::default();
        catalog.add_script(b"loaded", true);
        for n in 0..EVAL_SCRIPTS_MAX + 10 {
            catalog.add_script(n.to_string().as_bytes(), false);
        }
        assert_eq!(catalog.scripts(), EVAL_SCRIPTS_MAX + 1);
        assert!(catalog.is_pinned(&sha1_hex(b"loaded")));
        assert!(catalog.script(&sha1_hex(b"9")).is_none());
        assert!(catalog.script(&sha1_hex(b"10")).is_some());
        catalog.add_script(&vec![b'x'; SCRIPTS_BYTES_MAX], false);
        assert_eq!(catalog.scripts(), 1, "larger than the limit, so it was evicted at once");
    }

    #[test]
    fn loading_a_script_of_eval_saves_it_from_eviction() {
        let mut catalog = Catalog::default();
        catalog.add_script(b"first", false);
        catalog.add_script(b"second", false);
        catalog.add_script(b"first", true);
        (0..EVAL_SCRIPTS_MAX).for_each(|n| catalog.add_script(n.to_string().as_bytes(), false));
        assert!(catalog.is_pinned(&sha1_hex(b"first")));
        assert!(catalog.script(&sha1_hex(b"second")).is_none() && catalog.script("").is_none());
        assert_eq!(catalog.pinned_bytes(), 5);
        let bytes: usize = catalog.scripts.iter().map(|script| script.body.len()).sum();
        assert_eq!(catalog.bytes, bytes);
        assert!(catalog.scripts.iter().is_sorted_by_key(|script| script.sha));
        catalog.forget_scripts();
        assert_eq!((catalog.scripts(), catalog.bytes, catalog.next_arrival), (0, 0, 502));
    }

    #[test]
    fn a_new_script_in_a_clone_copies_few_others() {
        let mut catalog = Catalog::default();
        (0..2_000).for_each(|n: u32| catalog.add_script(&n.to_be_bytes(), true));
        let mut clone = catalog.clone();
        clone.add_script(b"new", false);
        let copied = catalog.scripts.iter().filter(|script| Arc::strong_count(&script.body) > 1);
        assert!(copied.count() <= 64);
        assert_eq!((catalog.scripts(), clone.scripts()), (2_000, 2_001));
    }

    #[test]
    fn an_encoded_catalog_decodes_to_the_same() {
        let mut catalog = Catalog::default();
        catalog.add_script(b"return 1", true);
        catalog.add_script(b"return 2", false);
        let described =
            Function { flags: ScriptFlags::NO_WRITES, description: Some(b"words".to_vec()) };
        let functions = [("f".into(), described), ("g".into(), Function::default())].into();
        let library = Library { code: b"code"[..].into(), functions };
        Arc::make_mut(&mut catalog.libraries).insert("lib".into(), library);
        let mut bytes = Vec::new();
        catalog.encode(&mut bytes);
        assert_eq!(Catalog::decode(&mut WireReader::new(&bytes)), Ok(catalog));
        for len in 0..bytes.len() {
            assert!(Catalog::decode(&mut WireReader::new(&bytes[..len])).is_err(), "{len}");
        }
    }
}
