//! A write costs what it changes, not what its key holds (decision 0038).
//!
//! Every writing command runs on a key of two sizes, and on each path on which a key is cloned. The cost is the number
//! of allocated bytes, which is exact and shows every copy. `cases.txt` has the keys and the commands.
//!
//! Leaves out: work that allocates nothing, such as a search.

use std::collections::BTreeSet;

use keyspace::command::{self, Flags};
use keyspace::slot::slot_of;
use keyspace::{Call, Command, Run, lookup};
use resp::Reply;

use crate::world::World;
use test_support::allocations::allocated_bytes;

const CASES: &str = include_str!("cases.txt");

/// The sizes of a key, in elements. At the smaller one the trees of pages already have two levels, as at the larger.
const SIZES: [usize; 2] = [5_500, 55_000];

/// Calls of a case, on different elements, so that one that happens to split a page weighs less.
const CALLS: usize = 4;

/// The number of the first of these elements: far from the ends of both keys.
const FIRST_ELEMENT: usize = 1_000;

/// What a call may take at the larger size, beyond one and a half times as much: two pages with their paths. Which
/// pages a member is in depends on hashes that differ from run to run.
const SLACK_BYTES: usize = 6 << 10;

/// Writing commands that change no key, whole databases, or replace a key by their argument.
const WITHOUT_CASE: &[&str] = &[
    "flushall",
    "flushdb",
    "swapdb",
    "ringfort.flush",
    "ringfort.time",
    "ringfort.draw",
    "ringfort.publish",
    "ringfort.put",
    "ringfort.restore-part",
    "ringfort.restore-parts",
    "ringfort.limits",
    "ringfort.configure",
    "ringfort.import-notes",
    "ringfort.end-import",
    "ringfort.script",
    "ringfort.forget-scripts",
    "ringfort.library",
    "ringfort.delete-libraries",
    "ringfort.index",
    "ringfort.delete-indexed",
    // They only run other commands.
    "ringfort.at",
    "ringfort.import",
];

/// How a command reaches its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    Direct,
    /// On a draft, and then as the draft's effects.
    Script,
    /// Ahead of the reader of a checkpoint.
    Pinned,
    Once,
}

/// A key, and the commands that run on it.
struct Section {
    name: &'static str,
    lines: Vec<&'static str>,
}

/// A command on the key of its section.
struct Case {
    template: &'static str,
    /// It may cost as much as the key is large.
    is_linear: bool,
    /// It leaves the data as they are.
    is_idle: bool,
}

#[test]
fn every_writing_command_has_a_case() {
    // Subcommands of different commands may have the same name.
    let identity = |command: &Command| (command.spec.name, command.spec.summary);
    let cases = sections().into_iter().flat_map(|section| section.cases());
    let covered: BTreeSet<_> = cases.map(|case| identity(case.command())).collect();
    let missing: Vec<&str> = command::all()
        .flat_map(|command| match command.run {
            Run::Container(subcommands) => subcommands,
            _ => std::slice::from_ref(command),
        })
        .filter(|command| command.run.writes() && !covered.contains(&identity(command)))
        .map(|command| command.spec.name)
        .filter(|name| !WITHOUT_CASE.contains(name))
        .collect();
    assert!(missing.is_empty(), "add cases for {missing:?} to growth/cases.txt");
}

#[test]
fn a_write_to_a_key_of_ten_times_the_size_allocates_at_most_half_as_much_again() {
    let mut failures = Vec::new();
    for section in sections() {
        let mut worlds = SIZES.map(|size| section.world(size));
        for case in section.cases() {
            let name = format!("[{}] {}", section.name, case.template);
            if let Err(why) = case.check_effect(&mut worlds[0]) {
                failures.push(format!("{name}: {why}"));
                continue;
            }
            for path in case.paths() {
                let [small, large] = worlds.each_mut().map(|world| case.bytes(world, path));
                if large > small * 3 / 2 + SLACK_BYTES {
                    failures.push(format!("{name}: {path:?} takes {small} and {large} bytes"));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn sections() -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    for line in CASES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            Some(name) => sections.push(Section { name, lines: Vec::new() }),
            None => sections.last_mut().expect("a section comes first").lines.push(line),
        }
    }
    sections
}

impl Section {
    /// A replica with the section's key under the name `original`.
    fn world(&self, size: usize) -> World {
        let mut world = World::new(2);
        for line in &self.lines {
            let (count, template) = match line.split_at(2) {
                ("+ ", template) => (1, template),
                ("* ", template) => (size, template),
                _ => continue,
            };
            let template = template.replace("<N>", &size.to_string());
            for element in 0..count {
                let reply = world.words(&template.replace("<i>", &element.to_string()));
                assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
            }
        }
        assert_eq!(world.words("rename k original"), Reply::OK);
        // The first script creates the engine.
        world.run(&[b"eval", b"return 1", b"0"]);
        world
    }

    fn cases(&self) -> Vec<Case> {
        let case = |line: &&'static str| Case {
            template: line.split(" -- ").next().expect("there is a first part").trim_end(),
            is_linear: line.contains(" -- linear: "),
            is_idle: line.contains(" -- idle: "),
        };
        self.lines.iter().filter(|line| !line.starts_with(['+', '*'])).map(case).collect()
    }
}

impl Case {
    fn command(&self) -> &'static Command {
        let args: Vec<&[u8]> = self.template.split(' ').map(str::as_bytes).collect();
        lookup(&args).unwrap_or_else(|| panic!("no such command: {}", self.template))
    }

    fn paths(&self) -> Vec<Path> {
        let command = self.command();
        let is_possible = |path: &Path| match path {
            Path::Direct | Path::Pinned => true,
            Path::Script | Path::Once if command.spec.flags.has(Flags::INTERNAL) => false,
            Path::Script => !matches!(command.run, Run::Draft(_)),
            Path::Once => !matches!(command.run, Run::Block(_)),
        };
        let all = [Path::Direct, Path::Script, Path::Pinned, Path::Once];
        all.into_iter().filter(|path| !self.is_linear && is_possible(path)).collect()
    }

    /// A case that is refused, or misses its element, would measure nothing.
    fn check_effect(&self, world: &mut World) -> Result<(), String> {
        reset(world);
        let digests =
            |world: &World| [b"k", b"o"].map(|key| world.keyspace.digest(0, slot_of(key)));
        let (before, words) = (digests(world), self.words(world, Path::Direct, FIRST_ELEMENT));
        match world.run(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()) {
            Reply::Error(text) => Err(text.into_owned()),
            reply if digests(world) == before && !self.is_idle => {
                Err(format!("changes nothing, and returns {reply:?}"))
            }
            _ => Ok(()),
        }
    }

    /// The bytes that a call allocates on average.
    fn bytes(&self, world: &mut World, path: Path) -> usize {
        reset(world);
        let call = |index| {
            let words = self.words(world, path, FIRST_ELEMENT + index);
            let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            let _pin = (path == Path::Pinned).then(|| world.keyspace.pin(None));
            let calls = [Call { command: self.command(), args: &args, db: 0 }];
            let (bytes, reply) = allocated_bytes(|| match path {
                Path::Script => world.script(&calls).remove(0),
                Path::Direct | Path::Pinned | Path::Once => world.run(&args),
            });
            // Later calls may miss what the first one removed.
            let is_refused = index == 0 && matches!(reply, Reply::Error(_));
            assert!(!is_refused, "{}, {path:?}: {reply:?}", self.template);
            bytes
        };
        (0..CALLS).map(call).sum::<usize>() / CALLS
    }

    fn words(&self, world: &mut World, path: Path, element: usize) -> Vec<Vec<u8>> {
        let mut line = self.template.replace("<i>", &element.to_string());
        if path == Path::Once {
            line = format!("once k {}-{} {line}", world.now_ms, world.entries);
        }
        let word = |word: &str| match word {
            "<payload>" => match world.words("dump small") {
                Reply::Bulk(payload) => payload.into_owned(),
                reply => panic!("no payload: {reply:?}"),
            },
            word => word.replace("<space>", " ").into_bytes(),
        };
        line.split(' ').map(word).collect()
    }
}

/// Makes `k` a new copy of the section's key, and deletes what the last case has created.
fn reset(world: &mut World) {
    for db in [1, 0] {
        world.db = db;
        world.words("del k o");
    }
    assert_eq!(world.words("copy original k"), Reply::Integer(1));
}
