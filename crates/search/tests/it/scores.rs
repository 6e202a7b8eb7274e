//! Scores against their formulas, and reducers against arithmetic.

use crate::cluster::{Cluster, Fields, blob, text};

const TEXTS: [(&str, &str); 4] = [
    ("red red boat", "harbour"),
    ("red", "red wall of old stone"),
    ("blue boat", "quay"),
    ("green", "hill"),
];

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(
        3,
        "SCHEMA a TEXT WEIGHT 2 b TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
    );
    for (number, (a, b)) in TEXTS.into_iter().enumerate() {
        let (n, v) = (text((number * number).to_string()), text(blob(&[number as f32])));
        cluster.put(
            &number.to_string(),
            Some(Fields::of([("a", text(a)), ("b", text(b)), ("n", n), ("v", v)])),
        );
    }
    cluster
}

#[test]
fn the_default_score_is_bm25_over_the_live_records_of_all_shards() {
    let count = |(a, b): (&str, &str), is_it: &dyn Fn(&str) -> bool| {
        let count =
            |text: &str| text.split(' ').filter(|word| *word != "of" && is_it(word)).count() as f64;
        2.0 * count(a) + count(b)
    };
    let average = TEXTS.iter().map(|it| count(*it, &|_| true)).sum::<f64>() / 4.0;
    let bm25 = |record: usize, word: &str| {
        let having = TEXTS.iter().filter(|it| count(**it, &|it| it == word) > 0.0).count() as f64;
        let (frequency, length) =
            (count(TEXTS[record], &|it| it == word), count(TEXTS[record], &|_| true));
        let rarity = (1.0 + (4.0 - having + 0.5) / (having + 0.5)).ln();
        rarity * frequency * 2.2 / (frequency + 1.2 * (0.25 + 0.75 * length / average))
    };
    let mut cluster = cluster();
    for _ in 0..2 {
        let found = cluster.search("red | (boat)=>{$weight: 3}", "NOCONTENT WITHSCORES DIALECT 2");
        assert_eq!(found.len(), 7, "{found:?}");
        for [key, score] in found[1..].as_chunks().0 {
            let record = key.parse().unwrap();
            let wanted = bm25(record, "red") + 3.0 * bm25(record, "boat");
            assert!(
                (score.parse::<f64>().unwrap() - wanted).abs() < 1e-12,
                "{key}: {score} is not {wanted}"
            );
        }
        // Neither what was deleted nor what was written again counts.
        cluster.put("gone", Some(Fields::of([("a", text("red red red"))])));
        cluster.put("gone", None);
        cluster.put("0", cluster.records.get("0").cloned());
    }
}

#[test]
fn a_hybrid_search_is_the_fusion_of_its_two_searches() {
    let (cluster, vector) = (cluster(), blob(&[3.0]));
    let by_text = cluster.search("red|boat", "NOCONTENT");
    let by_vector = cluster.run("FT.SEARCH", "*=>[KNN 3 @v $v]", "NOCONTENT DIALECT 2", &vector);
    let fused = cluster.run("FT.HYBRID", "red|boat", "VSIM @v $v KNN 2 K 3", &vector);
    let (rows, mut before) = (fused[3..fused.len() - 3].as_chunks().0, f64::MAX);
    assert_eq!(rows.len(), 4, "{fused:?}");
    for [_, key, _, score] in rows {
        let share = |found: &[String]| {
            found[1..].iter().position(|it| it == key).map_or(0.0, |rank| 1.0 / (61 + rank) as f64)
        };
        let score: f64 = score.parse().unwrap();
        assert!(
            (score - share(&by_text) - share(&by_vector)).abs() < 1e-12 && score <= before,
            "{fused:?}"
        );
        before = score;
    }
}

#[test]
fn reducers_and_expressions_compute_what_they_say() {
    let cluster = cluster();
    let last = |steps: String| cluster.run("FT.AGGREGATE", "*", &steps, b"").pop().unwrap();
    for (reducer, wanted) in [
        ("COUNT 0", "4"),
        ("SUM 1 @n", "14"),
        ("AVG 1 @n", "3.5"),
        ("MIN 1 @n", "0"),
        ("MAX 1 @n", "9"),
        ("STDDEV 1 @n", "4.04145188433"),
        ("QUANTILE 2 @n 0.75", "4"),
        ("COUNT_DISTINCTISH 1 @a", "4"),
        ("FIRST_VALUE 4 @b BY @n DESC", "hill"),
    ] {
        assert_eq!(last(format!("GROUPBY 0 REDUCE {reducer}")), wanted, "{reducer}");
    }
    for (expression, wanted) in [
        ("1+@n*2^2-10%4", "35"),
        ("@n>8&&!(@a=='blue')||0", "1"),
        ("format('%s:%s',upper(substr(@a,1,-1)),@n)", "REEN:9"),
        ("timefmt(month(1700000000))", "2023-11-01T00:00:00Z"),
        ("dayofweek(parsetime('2023-11-14','%F'))", "2"),
        ("geodistance('10,50',1,2)", "5406364.63"),
        ("case(exists(NULL),1,strlen(@b))", "4"),
    ] {
        assert_eq!(last(format!("APPLY {expression} AS x")), wanted, "{expression}");
    }
}

#[test]
fn slop_reaches_into_the_next_field_but_a_phrase_does_not() {
    let found = |query, options| cluster().search(query, &format!("NOCONTENT {options}"));
    assert_eq!(found("red harbour", "SLOP 1"), ["1", "0"]);
    assert_eq!(found("harbour red", "SLOP 9 INORDER"), ["0"]);
    assert_eq!(found("\"boat harbour\"", "VERBATIM"), ["0"]);
}

#[test]
fn the_first_value_of_a_group_is_that_of_its_best_match() {
    let rows = cluster().run("FT.AGGREGATE", "boat|blue", "GROUPBY 0 REDUCE FIRST_VALUE 1 @b", &[]);
    assert_eq!(rows.last().map(String::as_str), Some("quay"), "{rows:?}");
}
