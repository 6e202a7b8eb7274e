//! Whatever the schema and the key, indexing allocates no more than the process has for it.

use keyspace::IndexLimit;
use resp::Reply;
use test_support::allocations::peak_bytes;

use crate::world::World;

const MB: usize = 1 << 20;

/// What the process has for the indexes. The allocator also counts the unused capacity of vectors and tables.
const ROOM_BYTES: usize = 16 * MB;
const PEAK_BYTES_MAX: usize = 2 * ROOM_BYTES;

const GRAPH: &str = "VECTOR HNSW 8 TYPE FLOAT64 DISTANCE_METRIC COSINE M 512 DIM";

fn joined(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

/// A definition without the name and the type of its keys, in which many fields or names have one path.
fn definitions(path: &str, dimensions: usize) -> Vec<String> {
    let fields = |count, kind: &str| joined(count, " ", |n| format!("{path} AS f{n} {kind}"));
    let graph = format!("{GRAPH} {dimensions}");
    let kinds = ["TAG", "TAG SORTABLE", "TEXT", "NUMERIC", "GEO", &graph];
    let plain = kinds.into_iter().flat_map(|kind| [1, 100].map(|count| fields(count, kind)));
    let filters = [
        joined(50, "&&", |n| format!("exists(@f{n})")),
        joined(50, "&&", |_| "upper(@f0)".into()),
        format!("format('{}'{})", "%s".repeat(50), ",upper(@f0)".repeat(50)),
        format!("{}1{}", "upper(@f0)==(".repeat(25), ")".repeat(25)),
        format!("{}'a'{}", "contains(upper(@f0),".repeat(25), ")".repeat(25)),
    ];
    let filtered = filters.map(|it| format!("FILTER {it} SCHEMA {}", fields(50, "TAG NOINDEX")));
    plain.map(|fields| format!("SCHEMA {fields}")).chain(filtered).collect()
}

/// Builds each definition over one key. Returns how many of them did not fit.
fn count_failures(write: &[&str], (key_type, path): (&str, &str), dimensions: usize) -> usize {
    let mut world = World::new(1);
    let mut run = |args: &[&str]| {
        let reply = world.run(&Vec::from_iter(args.iter().map(|arg| arg.as_bytes())));
        assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        world.keyspace.clone()
    };
    let keyspace = run(write);
    keyspace.keep_indexes(|| {});
    let machine_bytes = keyspace.data_bytes() + ROOM_BYTES;
    keyspace.set_index_limit(IndexLimit { machine_bytes, ..IndexLimit::default() });
    let fails = |definition: &String| {
        let line = format!("ringfort.index put i ON {key_type} {definition}");
        run(&Vec::from_iter(line.split(' ')));
        let index = keyspace.live_indexes().remove(0);
        let (peak, ()) = peak_bytes(|| while index.catch_up(&keyspace) {});
        let value = write[write.len() - 1];
        assert!(peak <= PEAK_BYTES_MAX, "{} MB for {value:.30} in {line:.150}", peak / MB);
        index.statistics().is_too_large()
    };
    definitions(path, dimensions).iter().map(fails).filter(|fails| *fails).count()
}

fn texts() -> [String; 5] {
    [
        "a".repeat(2 * MB),
        "Ⱥ".repeat(20 * MB),
        "a,".repeat(2 * MB),
        joined(300_000, ",", |n| format!("{n:x}ing")),
        joined(200, ",", |n| format!("{n:x}").repeat(500)),
    ]
}

#[test]
fn no_hash_takes_more() {
    for text in texts().into_iter().chain(["a".repeat(8 * 32_768)]) {
        assert!(count_failures(&["hset", "k", "t", &text], ("HASH", "t"), 32_768) > 0);
    }
}

#[test]
fn no_text_in_a_document_takes_more() {
    for text in texts() {
        let write = ["json.set", "k", "$", &format!(r#"{{"t":"{text}"}}"#)];
        assert!(count_failures(&write, ("JSON", "$.t"), 1) > 0);
    }
}

#[test]
fn no_array_takes_more() {
    let items: [fn(usize) -> String; 4] = [
        |n| n.to_string(),
        |n| format!("[{}]", n + 1),
        |n| format!(r#""{},{}""#, n % 180, n % 80),
        |n| format!(r#""{n:x}""#),
    ];
    for item in items {
        let write = ["json.set", "k", "$", &format!("[{}]", joined(200_000, ",", item))];
        assert!(["$", "$[*]"].iter().all(|path| count_failures(&write, ("JSON", path), 1) > 0));
    }
}

#[test]
fn no_path_that_selects_one_value_many_times_takes_more() {
    let text = format!(r#""{}""#, "a".repeat(MB));
    for value in [format!("[{text}]"), text] {
        let document = format!(r#"{}{{"t":{value}}}{}"#, r#"{"a":"#.repeat(30), "}".repeat(30));
        assert!(count_failures(&["json.set", "k", "$", &document], ("JSON", "$..a..a..t"), 1) > 0);
    }
}

#[test]
fn no_filter_takes_much_while_the_keys_of_its_index_are_deleted() {
    let mut world = World::new(1);
    world.run(&[b"hset", b"k", b"t", "a".repeat(8 * MB).as_bytes()]);
    for (depth, is_admitted) in [(25, false), (2, true)] {
        let filter = format!("{}1{}", "upper(@t)!=(".repeat(depth), ")".repeat(depth));
        world.words(&format!("ringfort.index put i FILTER {filter} SCHEMA t TAG"));
        let (peak, _) = peak_bytes(|| world.words("ringfort.delete-indexed i"));
        assert!(peak < 100 * MB, "{} MB", peak / MB);
        assert_eq!(world.words("exists k"), Reply::Integer((!is_admitted).into()));
    }
}
