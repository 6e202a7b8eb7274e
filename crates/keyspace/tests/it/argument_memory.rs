//! No command makes many times the size of one long argument out of it, unless it has the memory.

use keyspace::command::{self, Flags};
use keyspace::entry::GrowthLimits;
use keyspace::{Call, Room, Run, lookup};
use test_support::allocations::peak_bytes;

use crate::world::World;

const ARGUMENT_BYTES: usize = 1_000_000;

/// What a command may take without asking, such as an error that repeats an argument which is not UTF-8.
const COPIES_MAX: usize = 8;

/// The positions of the long argument, after the command's name.
const POSITIONS: usize = 6;

fn long_arguments() -> [Vec<u8>; 5] {
    let list = |start: &str, item: &str, end: &str| {
        [start, &item.repeat(ARGUMENT_BYTES / item.len()), end].concat().into_bytes()
    };
    [
        list("[", "[0],", "0]"),
        list("$[", "'',", "'']"),
        list("$[?(", "@||", "@)]"),
        list("", "a ", ""),
        vec![0xFF; ARGUMENT_BYTES],
    ]
}

/// The words of each command and subcommand, with its arity.
fn commands() -> Vec<(Vec<&'static str>, usize)> {
    let mut all = Vec::new();
    for command in command::all().filter(|it| !it.spec.flags.has(Flags::INTERNAL)) {
        let (name, arity) = (command.spec.name, |arity: i64| arity.unsigned_abs() as usize);
        match command.run {
            Run::Container(subcommands) => all.extend(
                subcommands
                    .iter()
                    .map(|it| (vec![name, it.spec.name], arity(it.spec.arity.into()))),
            ),
            _ => all.push((vec![name], arity(command.spec.arity.into()))),
        }
    }
    all
}

/// The memory that a command takes on a full machine; `None`: it is a script or a search, with limits of its own.
fn on_a_full_machine(world: &mut World, args: &[&[u8]]) -> Option<usize> {
    let call = Call { command: lookup(args)?, args, db: 0 };
    if !call.command.spec.accepts(args.len()) {
        return None;
    }
    match call.command.run {
        Run::Read(_) => {
            let room = Room::of(ARGUMENT_BYTES);
            Some(
                peak_bytes(|| {
                    world.keyspace.read_within(&[call], world.now_ms, &room, &mut |_| {})
                })
                .0,
            )
        }
        Run::Write(_) => {
            let ceiling = Some(world.keyspace.growth() + ARGUMENT_BYTES as i64);
            world.keyspace.begin_entry(GrowthLimits { max: None, ceiling });
            Some(peak_bytes(|| world.run(args)).0)
        }
        _ => None,
    }
}

#[test]
fn a_long_argument_is_read_only_within_the_memory_for_it() {
    let (mut world, long, mut failures) = (World::new(1), long_arguments(), Vec::new());
    let mut tried = 0;
    for (name, arity) in commands() {
        for at in name.len()..name.len() + POSITIONS {
            // Paths lead to a number, a text and an array.
            let paths =
                if name[0].starts_with("json.") { &["$.n", "$.t", "$.a"][..] } else { &["1"] };
            for (path, long) in paths.iter().flat_map(|path| long.iter().map(move |it| (path, it)))
            {
                world.keyspace.begin_entry(GrowthLimits { max: None, ceiling: None });
                world.words("del k");
                if name[0].starts_with("json.") {
                    world.words(r#"json.set k $ {"n":1,"t":"","a":[1]}"#);
                }
                let words = name.iter().copied().chain(["k", path]).chain(std::iter::repeat("1"));
                let mut args = Vec::from_iter(words.map(str::as_bytes).take(arity.max(at + 1)));
                args[at] = long;
                let Some(peak) = on_a_full_machine(&mut world, &args) else { continue };
                tried += 1;
                if peak > COPIES_MAX * ARGUMENT_BYTES {
                    let start = long[..5].escape_ascii();
                    failures.push(format!("{name:?} with {start} at {at}: {peak} bytes"));
                }
            }
        }
    }
    assert!(tried > 1000 && failures.is_empty(), "of {tried}:\n{}", failures.join("\n"));
}
