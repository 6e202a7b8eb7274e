//! Both kinds of backup have the definitions, and a restored index has all keys.

use compat_tests::standalone::{Standalone, admin};

use super::{found, run};

/// Redis 8.2 with RediSearch 2.10 has saved the file after these commands:
///
/// ```text
/// FT.CREATE h PREFIX 1 h: STOPWORDS 1 red SCHEMA t TEXT NOSTEM g TAG SEPARATOR ; v VECTOR HNSW 6 TYPE FLOAT32 DIM 1
///     DISTANCE_METRIC L2
/// FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC SORTABLE $.p AS p GEO
/// FT.ALIASADD alias h
/// HSET h:1 t "the red boats" g a,b;c v aaaa
/// JSON.SET j:1 $ {"n":1,"p":"1,2"}
/// ```
#[test]
fn the_indexes_in_a_file_of_redis_are_restored() {
    let node = Standalone::start(&["fsync=no"]);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/search/redis.rdb");
    let (is_done, text) = admin(node.port, &["restore", file]);
    assert!(is_done, "{text}");
    let mut client = node.client();
    for (index, query, count) in [
        ("alias", "the\tboats\t@g:{c}", 1),
        ("h", "boat|red|@g:{a}", 0),
        ("h", "*=>[KNN\t1\t@v\t$v] PARAMS 2 v aaaa DIALECT 2", 1),
        ("j", "@n:[1\t1]\t@p:[1\t2\t1\tkm]", 1),
    ] {
        assert_eq!(found(&mut client, index, query).len(), count, "{query}");
    }
}

#[test]
fn indexes_and_aliases_come_back_from_files_and_from_an_archive() {
    let (node, dir) =
        (Standalone::start(&["fsync=no"]), tempfile::tempdir().expect("a temporary folder"));
    let expect = |node: &Standalone, words: &[&str]| {
        let (is_done, text) = admin(node.port, words);
        assert!(is_done, "{words:?}: {text}");
    };
    let files = dir.path().join("files").display().to_string();
    let archive = format!("file://{}", dir.path().join("archive").display());
    let mut client = node.client();
    run(
        &mut client,
        "FT.CREATE early PREFIX 1 d: SCHEMA g TAG; FT.CREATE gone SCHEMA g TAG; HSET d:a g x t word",
    );
    expect(&node, &["backup", &archive]);
    // The archive has these in its log.
    run(
        &mut client,
        "FT.DROPINDEX gone; FT.ALTER early SCHEMA ADD t TEXT; FT.ALIASADD alias early",
    );
    run(
        &mut client,
        r#"SELECT 3; FT.CREATE late ON JSON SCHEMA $.n AS n NUMERIC; JSON.SET j $ {"n":1}"#,
    );
    for backup in [archive, files] {
        expect(&node, &["backup", &backup]);
        let other = Standalone::start(&["fsync=no"]);
        expect(&other, &["restore", &backup]);
        let mut client = other.client();
        assert_eq!(run(&mut client, "FT._LIST").items().len(), 1, "{backup}");
        assert_eq!(found(&mut client, "alias", "word\t@g:{x}"), ["d:a"], "{backup}");
        run(&mut client, "SELECT 3");
        assert_eq!(found(&mut client, "late", "@n:[1\t1]"), ["j"], "{backup}");
    }
}

#[test]
fn an_import_by_scanning_copies_the_indexes_of_all_databases() {
    let ([source, target], spool) = (
        [(); 2].map(|()| Standalone::start(&["fsync=no"])),
        tempfile::tempdir().expect("a temporary folder"),
    );
    run(
        &mut source.client(),
        "FT.CREATE zero SCHEMA g TAG SEPARATOR /; HSET k g a,b; SELECT 3; FT.CREATE three SCHEMA t TEXT",
    );
    let (address, spool) =
        (format!("redis://127.0.0.1:{}", source.port), spool.path().display().to_string());
    let (is_done, text) =
        admin(target.port, &["import", &address, "--once", "--scan", "--spool", &spool]);
    assert!(is_done && text.contains("1 keys copied"), "{text}");
    let mut client = target.client();
    assert_eq!(found(&mut client, "zero", r"@g:{a\,b}"), ["k"]);
    assert_eq!(run(&mut client, "SELECT 3; FT._LIST").to_string(), "[+three]");
}
