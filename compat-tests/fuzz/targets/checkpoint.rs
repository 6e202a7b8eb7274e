//! Loads arbitrary units of checkpoints and snapshots: each is refused, or results in a state that
//! every command can read and that survives its own checkpoint unchanged.

use std::sync::{Arc, LazyLock};

use keyspace::slot::slot_of;
use keyspace::{Call, Clock, Keyspace, NoObserver, lookup};

/// The input's slot is that of this key; other keys in it start with it in braces.
const KEY: &[u8] = b"k";

/// Runs one input; panics if it finds a bug.
pub(crate) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    let slot = slot_of(KEY);
    // Unit 0 is the keyspace's own; those of the slots follow.
    let (own, keys) = (0, u32::from(slot) + 1);
    // Reused, since creating a keyspace or checking all its slots would take most of the time.
    static KEYSPACES: LazyLock<[Arc<Keyspace>; 2]> =
        LazyLock::new(|| [(); 2].map(|()| Arc::new(Keyspace::new(1))));
    static UNUSED: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let (_, facts) = Arc::new(Keyspace::new(1)).pin_slots(&[]).next_unit().expect("its own");
        facts
    });
    let [keyspace, copy] = &*KEYSPACES;
    for keyspace in [keyspace, copy] {
        keyspace.load_unit(own, &UNUSED).expect("a pin gave it");
        keyspace.load_unit(keys, &[]).expect("an empty slot");
    }
    if keyspace.load_unit(if which % 4 == 0 { own } else { keys }, bytes).is_err() {
        return;
    }
    let mut pin = keyspace.pin_slots(&[slot]);
    while let Some((unit, bytes)) = pin.next_unit() {
        copy.load_unit(unit, &bytes).expect("a pin gave it");
    }
    assert_eq!(keyspace.digest(0, slot), copy.digest(0, slot), "a checkpoint changed the state");
    for words in [
        &[&b"get"[..], KEY][..],
        &[b"sort", KEY, b"alpha"],
        &[b"hgetall", KEY],
        &[b"zrange", KEY, b"0", b"-1", b"withscores"],
        &[b"xinfo", b"stream", KEY, b"full"],
        &[b"dump", KEY],
        &[b"lpop", KEY],
        &[b"spop", KEY],
    ] {
        let command = lookup(words).expect("a command");
        let clock = Clock { now_ms: 1_700_000_000_000, seed: 7 };
        keyspace.write(
            &[Call { command, args: words, db: 0 }],
            clock,
            &mut NoObserver,
            &mut |_| {},
        );
    }
}
