//! The definitions of a source's search indexes, as FT.INFO describes them. That leaves out aliases, PHONETIC and
//! EF_RUNTIME.

use bytes::Bytes;
use keyspace::Record;
use resp::Value;
use search::{Definitions, Error};

use crate::SourceError;
use crate::connection::Connection;

/// The options of a field that have a value. The others are flags.
const NAMED: [&str; 5] = ["identifier", "attribute", "type", "WEIGHT", "SEPARATOR"];

/// The flags, in the order that FT.CREATE wants.
const FLAGS: [&str; 8] = [
    "NOSTEM",
    "CASESENSITIVE",
    "WITHSUFFIXTRIE",
    "INDEXEMPTY",
    "INDEXMISSING",
    "SORTABLE",
    "UNF",
    "NOINDEX",
];

/// The definitions of the selected database, and a record for each one that cannot be taken over. A source without
/// search has none.
pub(crate) async fn definitions(
    connection: &mut Connection,
    database: u8,
) -> Result<Vec<Record<'static>>, SourceError> {
    let (mut definitions, mut records) = (Definitions::default(), Vec::new());
    let names = match connection.call(&["FT._LIST"]).await? {
        Value::Array(names) => names,
        Value::Error(why) if why.starts_with("NOPERM") => {
            return Ok(vec![Record::Skipped {
                what: "search indexes, if there are any".into(),
                why,
                key: None,
            }]);
        }
        _ => Vec::new(),
    };
    for name in names.iter().filter_map(word) {
        let info = connection.call(&[Bytes::from("FT.INFO"), name.clone().into()]).await?;
        let taken = match &info {
            Value::Error(why) => Err(Error::Refused(why.clone())),
            info => arguments(items(info))
                .ok_or("FT.INFO does not describe it fully".into())
                .and_then(|words| {
                    let words =
                        [&b"put"[..], &name].into_iter().chain(words.iter().map(Vec::as_slice));
                    definitions.apply(database, &words.collect::<Vec<_>>())
                }),
        };
        if let Err(Error::Refused(why)) = taken {
            let what = format!("search index \"{}\"", name.escape_ascii());
            records.push(Record::Skipped {
                what,
                why: why.trim_start_matches("ERR ").into(),
                key: None,
            });
        }
    }
    records.extend((!definitions.is_empty()).then_some(Record::Indexes(definitions)));
    Ok(records)
}

fn word(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Bulk(bytes) => Some(bytes.to_vec()),
        Value::Status(text) => Some(text.clone().into_bytes()),
        Value::Integer(number) => Some(number.to_string().into_bytes()),
        _ => None,
    }
}

fn items(value: &Value) -> &[Value] {
    if let Value::Array(items) = value { items } else { &[] }
}

/// The value after a name, among pairs.
fn after<'v>(pairs: &'v [Value], name: &str) -> Option<&'v Value> {
    let is_named =
        |[known, _]: &&[Value; 2]| word(known).is_some_and(|known| known == name.as_bytes());
    pairs.as_chunks().0.iter().find(is_named).map(|[_, value]| value)
}

/// An option with a count and its words.
fn counted(option: &str, words: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    [option.into(), words.len().to_string().into()].into_iter().chain(words).collect()
}

/// The options of FT.CREATE for those of some names that have a value.
fn options(pairs: &[Value], names: &[(&str, &str)]) -> Vec<Vec<u8>> {
    let option = |(name, option): &(&str, &str)| {
        let value = after(pairs, name).and_then(word).filter(|value| !value.is_empty())?;
        // Older versions show the names that they use by default.
        (!name.ends_with("_field") || !value.starts_with(b"__"))
            .then(|| [Vec::from(*option), value])
    };
    names.iter().filter_map(option).flatten().collect()
}

/// The arguments of FT.CREATE after the name.
fn arguments(info: &[Value]) -> Option<Vec<Vec<u8>>> {
    let (rule, words) =
        (items(after(info, "index_definition")?), |list| items(list).iter().filter_map(word));
    let mut all = options(
        rule,
        &[
            ("key_type", "ON"),
            ("filter", "FILTER"),
            ("default_language", "LANGUAGE"),
            ("language_field", "LANGUAGE_FIELD"),
            ("default_score", "SCORE"),
            ("score_field", "SCORE_FIELD"),
            ("payload_field", "PAYLOAD_FIELD"),
        ],
    );
    all.extend(counted("PREFIX", words(after(rule, "prefixes")?).collect()));
    all.extend(words(after(info, "index_options")?));
    all.extend(
        after(info, "stopwords_list")
            .into_iter()
            .flat_map(|list| counted("STOPWORDS", words(list).collect())),
    );
    all.push("SCHEMA".into());
    for attribute in items(after(info, "attributes")?) {
        all.extend(field(items(attribute))?);
    }
    Some(all)
}

fn field(pairs: &[Value]) -> Option<Vec<Vec<u8>>> {
    let [path, name, kind] = [0, 1, 2].map(|at| after(pairs, NAMED[at]).and_then(word));
    let mut words = vec![path?, "AS".into(), name?, kind?];
    if words[3] == b"VECTOR" {
        let names = [
            ("data_type", "TYPE"),
            ("dim", "DIM"),
            ("distance_metric", "DISTANCE_METRIC"),
            ("M", "M"),
            ("ef_construction", "EF_CONSTRUCTION"),
        ];
        let algorithm = String::from_utf8(word(after(pairs, "algorithm")?)?).ok()?;
        words.extend(counted(&algorithm, options(pairs, &names)));
    }
    words.extend(options(pairs, &NAMED.map(|name| (name, name))[3..]));
    let flags: Vec<Vec<u8>> = pairs.iter().skip(6).filter_map(word).collect();
    let has = |flag: &&str| flags.iter().any(|known| known == flag.as_bytes());
    words.extend(FLAGS.into_iter().filter(has).map(Vec::from));
    Some(words)
}
