//! Random schemas, writes and queries. The matches are those of a plain scan, which shares no code with the index, and
//! every reply is the same on one shard and on three.

use std::collections::BTreeMap;

use fastrand::Rng;
use search::Datum;

use crate::cluster::{Cluster, Fields, blob, text};

/// Words with their stems.
const WORDS: [(&str, &str); 9] = [
    ("sail", "sail"),
    ("sails", "sail"),
    ("sailing", "sail"),
    ("boat", "boat"),
    ("boats", "boat"),
    ("red", "red"),
    ("reed", "reed"),
    ("harbour", "harbour"),
    ("the", "the"),
];
const TAGS: [&str; 5] = ["oak", "Oak", "old oak", "elm", "ash"];

#[derive(Clone, Copy, Debug)]
struct Schema {
    is_json: bool,
    stems_b: bool,
    has_stop_words: bool,
    is_case_sensitive: bool,
}

/// Only JSON has several texts or numbers in one field.
#[derive(Clone, Debug, Default)]
struct Document {
    texts: [Option<Vec<Vec<usize>>>; 2],
    tags: Option<Vec<&'static str>>,
    numbers: Option<Vec<i32>>,
    /// On the equator, where a degree is 111 km.
    longitude: Option<i32>,
    vector: Option<[f32; 2]>,
    is_malformed: bool,
}

#[derive(Debug)]
enum Query {
    /// The fields, and the word.
    Word(&'static [usize], usize),
    Prefix(&'static [usize], &'static str),
    Suffix(&'static [usize], &'static str),
    /// Within one edit of `red`.
    NearRed(&'static [usize]),
    Phrase(&'static [usize], [usize; 2]),
    Tags([&'static str; 2]),
    /// Whether its lower end is excluded.
    Range(i32, i32, bool),
    Circle(i32, i32),
    Within([f32; 2], u8),
    MissingTags,
    And(Box<[Query; 2]>),
    Or(Box<[Query; 2]>),
    Not(Box<Query>),
    AndMaybe(Box<[Query; 2]>),
}

fn pick<T: Copy>(random: &mut Rng, all: &[T]) -> T {
    all[random.usize(..all.len())]
}

fn point(random: &mut Rng) -> [f32; 2] {
    [random.u8(..6).into(), random.u8(..6).into()]
}

impl Schema {
    fn text(self, random: &mut Rng) -> String {
        let mut maybe = |word| if random.bool() { word } else { "" };
        let (sortable, weight, graph) = (maybe("SORTABLE"), maybe("WEIGHT 2.5"), maybe("HNSW"));
        let on = |is_on, word| if is_on { word } else { "" };
        format!(
            "{} {} SCHEMA a TEXT {weight} {sortable} b TEXT {} g TAG {} INDEXMISSING n NUMERIC {sortable} p GEO \
             v VECTOR {} 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
            on(self.is_json, "ON JSON"),
            on(!self.has_stop_words, "STOPWORDS 0"),
            on(!self.stems_b, "NOSTEM"),
            on(self.is_case_sensitive, "CASESENSITIVE"),
            if graph.is_empty() { "FLAT" } else { graph },
        )
    }
}

impl Document {
    fn draw(random: &mut Rng, schema: Schema) -> Document {
        fn some<T>(
            random: &mut Rng,
            count_max: usize,
            draw: impl Fn(&mut Rng) -> T,
        ) -> Option<Vec<T>> {
            (random.u8(..5) > 0)
                .then(|| (0..random.usize(1..=count_max)).map(|_| draw(random)).collect())
        }
        let several = if schema.is_json { 2 } else { 1 };
        let words = |random: &mut Rng| {
            (0..random.usize(..6)).map(|_| random.usize(..WORDS.len())).collect()
        };
        Document {
            texts: [some(random, several, words), some(random, several, words)],
            tags: some(random, 3, |random| pick(random, &TAGS)),
            numbers: some(random, several, |random| random.i32(-5..5)),
            longitude: random.bool().then(|| random.i32(-5..5)),
            vector: (random.u8(..5) > 0).then(|| point(random)),
            is_malformed: random.u8(..20) == 0,
        }
    }

    fn fields(&self, Schema { is_json, .. }: Schema) -> Fields {
        let list = |texts: Vec<String>| match is_json {
            true => Datum::Array(texts.into_iter().map(text).collect()),
            false => text(texts.join(" , ")),
        };
        let sentence = |words: &Vec<usize>| {
            words.iter().map(|word| WORDS[*word].0.to_uppercase()).collect::<Vec<_>>().join("-")
        };
        let numbers =
            |numbers: &[f64]| Datum::Array(numbers.iter().copied().map(Datum::Double).collect());
        let texts = |field: usize| {
            self.texts[field].as_ref().map(|texts| list(texts.iter().map(sentence).collect()))
        };
        let fields = [
            ("a", texts(0)),
            ("b", texts(1)),
            (
                "g",
                self.tags
                    .as_ref()
                    .map(|tags| list(tags.iter().map(|tag| tag.to_string()).collect())),
            ),
            (
                "n",
                self.numbers.as_ref().map(|all| match is_json {
                    true => {
                        numbers(&all.iter().map(|number| f64::from(*number)).collect::<Vec<_>>())
                    }
                    false => text(all[0].to_string()),
                }),
            ),
            ("p", self.longitude.map(|longitude| text(format!("{longitude},0")))),
            (
                "v",
                self.vector
                    .map(|it| if is_json { numbers(&it.map(f64::from)) } else { text(blob(&it)) }),
            ),
            ("n", self.is_malformed.then(|| text("many"))),
        ];
        Fields(fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }

    fn distance(&self, [x, y]: [f32; 2]) -> Option<u32> {
        self.vector.map(|[a, b]| ((a - x).powi(2) + (b - y).powi(2)) as u32)
    }
}

impl Query {
    fn draw(random: &mut Rng, depth: u8, vector: Option<[f32; 2]>) -> Query {
        let fields = pick(random, &[&[0, 1][..], &[0], &[1]]);
        // Not the stop word, which is no condition.
        let word = |random: &mut Rng| random.usize(..WORDS.len() - 1);
        let two =
            |random: &mut Rng| Box::new([(); 2].map(|()| Query::draw(random, depth - 1, vector)));
        match random.u8(..if depth == 0 { 11 } else { 20 }) {
            0 => Query::Prefix(fields, pick(random, &["sa", "re", "boats"])),
            1 => Query::Suffix(fields, pick(random, &["ed", "ing"])),
            2 => Query::NearRed(fields),
            3 => Query::Phrase(fields, [word(random), word(random)]),
            4 => Query::Tags([pick(random, &TAGS), pick(random, &TAGS)]),
            5 => Query::Range(random.i32(-6..3), random.i32(-3..6), random.bool()),
            6 => Query::Circle(random.i32(-5..5), random.i32(0..4)),
            7 if let Some(vector) = vector => Query::Within(vector, random.u8(..10)),
            8 if vector.is_some() => Query::MissingTags,
            7..11 => Query::Word(fields, word(random)),
            11..14 => Query::And(two(random)),
            14..17 => Query::Or(two(random)),
            17 => Query::AndMaybe(two(random)),
            _ => Query::Not(Box::new(Query::draw(random, depth - 1, vector))),
        }
    }

    fn text(&self) -> String {
        let scoped = |fields: &[usize], words: String| match fields {
            [only] => format!("(@{}:{words})", ["a", "b"][*only]),
            _ => format!("({words})"),
        };
        match self {
            Query::Word(fields, word) => scoped(fields, WORDS[*word].0.into()),
            Query::Prefix(fields, prefix) => scoped(fields, format!("{prefix}*")),
            Query::Suffix(fields, suffix) => scoped(fields, format!("*{suffix}")),
            Query::NearRed(fields) => scoped(fields, "%red%".into()),
            Query::Phrase(fields, [one, other]) => {
                scoped(fields, format!("\"{} {}\"", WORDS[*one].0, WORDS[*other].0))
            }
            Query::Tags([one, other]) => format!("@g:{{{one} | {other}}}"),
            Query::Range(min, max, is_open) => {
                format!("@n:[{}{min} {max}]", if *is_open { "(" } else { "" })
            }
            Query::Circle(longitude, degrees) => {
                format!("@p:[{longitude} 0 {} km]", degrees * 111 + 50)
            }
            Query::Within(_, radius) => format!("@v:[VECTOR_RANGE {radius} $v]"),
            Query::MissingTags => "ismissing(@g)".into(),
            Query::And(both) => format!("({} {})", both[0].text(), both[1].text()),
            Query::Or(both) => format!("({}|{})", both[0].text(), both[1].text()),
            Query::Not(inner) => format!("(-{})", inner.text()),
            Query::AndMaybe(both) => format!("({} ~{})", both[0].text(), both[1].text()),
        }
    }

    fn matches(&self, document: &Document, schema: Schema) -> bool {
        let texts = |fields: &'static [usize]| {
            let all = fields.iter().flat_map(|field| {
                document.texts[*field].iter().flatten().map(move |it| (*field, it))
            });
            let is_kept = move |word: &usize| !schema.has_stop_words || WORDS[*word].0 != "the";
            all.map(move |(field, words)| {
                (field, words.iter().copied().filter(is_kept).collect::<Vec<_>>())
            })
        };
        let any = |fields, is_it: &dyn Fn(&str) -> bool| {
            texts(fields).any(|(_, words)| words.iter().any(|it| is_it(WORDS[*it].0)))
        };
        match self {
            Query::Word(fields, word) => texts(fields).any(|(field, words)| {
                words.iter().any(|it| {
                    it == word || ((field == 0 || schema.stems_b) && WORDS[*it].1 == WORDS[*word].1)
                })
            }),
            Query::Prefix(fields, prefix) => any(fields, &|word| word.starts_with(prefix)),
            Query::Suffix(fields, suffix) => any(fields, &|word| word.ends_with(suffix)),
            Query::NearRed(fields) => any(fields, &|word| word == "red" || word == "reed"),
            Query::Phrase(fields, pair) => {
                texts(fields).any(|(_, words)| words.windows(2).any(|it| it == pair))
            }
            Query::Tags(wanted) => document.tags.iter().flatten().any(|tag| {
                wanted.iter().any(|it| {
                    it == tag || (!schema.is_case_sensitive && it.eq_ignore_ascii_case(tag))
                })
            }),
            Query::Range(min, max, is_open) => document
                .numbers
                .iter()
                .flatten()
                .any(|it| (min + i32::from(*is_open)..=*max).contains(it)),
            Query::Circle(center, degrees) => {
                document.longitude.is_some_and(|it| (it - center).abs() <= *degrees)
            }
            Query::Within(center, radius) => {
                document.distance(*center).is_some_and(|it| it <= u32::from(*radius))
            }
            Query::MissingTags => document.tags.is_none(),
            Query::And(both) => both.iter().all(|it| it.matches(document, schema)),
            Query::Or(both) => both.iter().any(|it| it.matches(document, schema)),
            Query::Not(inner) => !inner.matches(document, schema),
            Query::AndMaybe(both) => both[0].matches(document, schema),
        }
    }
}

/// What has to be the same on any number of shards.
const REPLIES: [(&str, &str); 7] = [
    ("FT.SEARCH", "WITHSCORES LIMIT 1 5 RETURN 2 a n"),
    ("FT.SEARCH", "WITHSCORES SCORER TFIDF NOCONTENT"),
    ("FT.SEARCH", "WITHSCORES SCORER BM25 NOCONTENT SORTBY a DESC LIMIT 2 4"),
    ("FT.AGGREGATE", "LOAD 1 @__key LIMIT 3 4"),
    ("FT.AGGREGATE", "ADDSCORES LOAD 1 @__key FILTER @__score>0.5 SORTBY 2 @__score DESC MAX 6"),
    (
        "FT.AGGREGATE",
        "ADDSCORES GROUPBY 1 @p REDUCE COUNT 0 AS c REDUCE AVG 1 @__score REDUCE STDDEV 1 @__score REDUCE TOLIST 1 @g \
         REDUCE FIRST_VALUE 1 @a REDUCE QUANTILE 2 @__score 0.5 REDUCE RANDOM_SAMPLE 2 @b 2 SORTBY 2 @c DESC",
    ),
    ("FT.HYBRID", "VSIM @v $v KNN 2 K 7 COMBINE LINEAR 4 ALPHA 1 BETA 2"),
];

#[test]
fn queries_find_what_a_scan_finds_on_any_number_of_shards() {
    let mut random = crate::random();
    for _ in 0..40 {
        let [is_json, stems_b, has_stop_words, is_case_sensitive] = [(); 4].map(|()| random.bool());
        let schema = Schema { is_json, stems_b, has_stop_words, is_case_sensitive };
        let definition = schema.text(&mut random);
        let (mut clusters, mut documents) =
            ([1, 3].map(|shards| Cluster::new(shards, &definition)), BTreeMap::new());
        for _ in 0..60 {
            for _ in 0..random.usize(..8) {
                let (key, document) = (
                    format!("k{}", random.u8(..60)),
                    (random.u8(..4) > 0).then(|| Document::draw(&mut random, schema)),
                );
                clusters
                    .iter_mut()
                    .for_each(|it| it.put(&key, document.as_ref().map(|it| it.fields(schema))));
                documents.insert(key, document.filter(|document| !document.is_malformed));
            }
            clusters.iter_mut().for_each(|cluster| cluster.link(random.usize(..8)));
            check(&clusters, &documents, schema, &mut random);
        }
        for cluster in &mut clusters {
            documents.keys().for_each(|key| cluster.put(key, None));
            assert!(
                cluster.shards.iter().all(|index| index.statistics().bytes == 0),
                "memory stays counted"
            );
        }
    }
}

fn check(
    clusters: &[Cluster; 2],
    documents: &BTreeMap<String, Option<Document>>,
    schema: Schema,
    random: &mut Rng,
) {
    let (dialect, vector) = (random.u8(1..=4), point(random));
    let query = Query::draw(random, 3, (dialect > 1).then_some(vector));
    let run = |command, text: &str, options: &str| {
        let options = format!("{options} DIALECT {dialect}");
        let [one, three] =
            [0, 1].map(|it| clusters[it].run(command, text, &options, &blob(&vector)));
        assert_eq!(one, three, "{command} {text} {options}");
        assert!(!one[0].starts_with('-'), "{command} {text} {options}: {one:?}");
        one
    };
    let all = documents.iter().filter_map(|(key, document)| Some((key, document.as_ref()?)));
    let wanted: Vec<_> = all.filter(|(_, document)| query.matches(document, schema)).collect();
    let mut found = run("FT.SEARCH", &query.text(), "NOCONTENT LIMIT 0 100");
    assert_eq!(found.remove(0), wanted.len().to_string(), "{} in {schema:?}", query.text());
    found.sort();
    assert!(
        found.iter().eq(wanted.iter().map(|(key, _)| *key)),
        "{} in {schema:?}: {found:?}",
        query.text()
    );
    for (command, options) in REPLIES {
        run(command, &query.text(), options);
    }
    if dialect > 1 {
        let mut nearest: Vec<_> =
            wanted.iter().filter_map(|(key, it)| Some((it.distance(vector)?, *key))).collect();
        nearest.sort();
        let text = format!("{}=>[KNN 4 @v $v]", query.text());
        assert!(
            run("FT.SEARCH", &text, "NOCONTENT")[1..]
                .iter()
                .eq(nearest.iter().take(4).map(|(_, key)| *key)),
            "{text}"
        );
        run("FT.SEARCH", &text, "SORTBY n LIMIT 1 2 RETURN 1 __v_score");
        run("FT.AGGREGATE", &text, "GROUPBY 0 REDUCE MAX 1 @__v_score");
    }
}

#[test]
fn the_dialects_differ_in_what_an_operator_takes() {
    let mut cluster = Cluster::new(1, "SCHEMA a TEXT b TEXT");
    for (key, a, b) in
        [("1", "red boat", ""), ("2", "red", "boat"), ("3", "blue boat", ""), ("4", "blue", "")]
    {
        cluster.put(key, Some(Fields::of([("a", text(a)), ("b", text(b))])));
    }
    for (query, first, second) in [
        ("-red boat", "3 4", "3"),
        ("@a:red boat", "1", "1 2"),
        ("blue | red boat", "1 2 3 4", "1 2 3 4"),
        ("blue | red (boat)", "1 2 3", "1 2 3 4"),
        ("@b:boat | blue", "2", "2 3 4"),
    ] {
        for (dialect, wanted) in [(1, first), (2, second)] {
            let found =
                cluster.search(query, &format!("NOCONTENT SCORER DOCSCORE DIALECT {dialect}"));
            assert_eq!(found[1..].join(" "), wanted, "{query} in dialect {dialect}");
        }
    }
}

#[test]
fn a_fuzzy_word_finds_exactly_the_words_within_its_edits() {
    let (mut random, mut cluster) =
        (crate::random(), Cluster::new(1, "STOPWORDS 0 SCHEMA a TEXT NOSTEM"));
    let mut word = || -> String {
        (0..random.usize(1..7)).map(|_| ['a', 'b', 'z', 'ä', 'ö'][random.usize(..5)]).collect()
    };
    for word in (0..2000).map(|_| word()) {
        cluster.put(&word, Some(Fields::of([("a", text(word.clone()))])));
    }
    for edits in (1..=3).cycle().take(150) {
        let (wanted, signs) = (word(), "%".repeat(edits));
        let found = cluster
            .search(&format!("{signs}{wanted}{signs}"), "NOCONTENT SCORER DOCSCORE LIMIT 0 9999");
        let near = cluster.records.keys().filter(|it| strsim::osa_distance(it, &wanted) <= edits);
        assert!(near.eq(&found[1..]), "{edits} edits of {wanted}: {found:?}");
    }
}
