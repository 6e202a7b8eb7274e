//! JSON documents: the count of their memory, and the cost of changes.

use proptest::prelude::*;
use resp::Reply;

use crate::world::World;

const PATHS: &[&str] =
    &["$", "$.a", "$.b", "$..a", "$.*", "$..*", "$.b[0]", "$.b[-1]", "$['a','b']", "$.new"];

const VALUES: &[&str] = &[
    "1",
    "\"text\"",
    "[]",
    "[1,[2,3],\"x\"]",
    "{\"a\":1,\"b\":[1,2,3]}",
    "{\"a\":null,\"c\":{\"a\":\"x\"}}",
];

/// P: a path, V: a value.
const CALLS: &[&str] = &[
    "JSON.SET j P V",
    "JSON.SET j $.b V",
    "JSON.MERGE j P V",
    "JSON.DEL j P",
    "JSON.CLEAR j P",
    "JSON.ARRAPPEND j P V V",
    "JSON.ARRINSERT j P 0 V",
    "JSON.ARRPOP j P",
    "JSON.ARRTRIM j P 1 1",
    "JSON.STRAPPEND j P \"é\"",
    "JSON.NUMINCRBY j P 1",
];

fn call() -> impl Strategy<Value = String> {
    let (paths, values) = (prop::sample::select(PATHS), prop::sample::select(VALUES));
    (prop::sample::select(CALLS), paths, values)
        .prop_map(|(call, path, value)| words(call, path, value))
}

fn words(call: &str, path: &str, value: &str) -> String {
    let word = |word| match word {
        "P" => path,
        "V" => value,
        word => word,
    };
    call.split(' ').map(word).collect::<Vec<&str>>().join(" ")
}

proptest! {
    /// A restored document is counted anew.
    #[test]
    fn the_counted_memory_is_that_of_the_content(
        calls in prop::collection::vec(call(), 1..40)
    ) {
        let mut world = World::new(1);
        world.words("JSON.SET j $ {\"a\":1,\"b\":[1,2,3]}");
        for call in calls {
            world.words(&call);
            let usage = world.words("MEMORY USAGE j");
            prop_assert_eq!(world.restored().words("MEMORY USAGE j"), usage, "{}", call);
        }
    }
}

#[test]
fn a_change_in_a_large_document_does_not_copy_it() {
    let mut world = World::new(1);
    let item = "{\"name\":\"an item\",\"tags\":[1,2,3]}";
    let document =
        |items: usize| format!("{{\"n\":1,\"items\":[{}]}}", vec![item; items].join(","));
    for (key, items) in [("small", 10), ("large", 100_000)] {
        let reply = world.run(&[b"JSON.SET", key.as_bytes(), b"$", document(items).as_bytes()]);
        assert_eq!(reply, Reply::OK);
    }
    for call in ["JSON.NUMINCRBY _ $.n 1", "JSON.GET _ $.items[7].tags", "JSON.ARRLEN _ $.items"] {
        let [small, large] = ["small", "large"].map(|key| {
            let call = call.replace('_', key);
            world.cost(&call.split(' ').collect::<Vec<&str>>())
        });
        assert!(large < small * 20, "{call}: {small:?} and {large:?}");
    }
}
