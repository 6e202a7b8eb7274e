//! The shapes of the replies to queries, which differ between RESP2 and RESP3.

use resp::{Protocol, Reply};

use crate::part::{Hit, Hits};
use crate::pipeline::Table;
use crate::request::Search;
use crate::value::{Row, Value};

pub(super) fn status(text: impl Into<std::borrow::Cow<'static, str>>) -> Reply<'static> {
    Reply::Status(text.into())
}

pub(super) fn bulk(bytes: &[u8]) -> Reply<'static> {
    Reply::Bulk(bytes.to_vec().into())
}

pub(super) fn integer(number: u64) -> Reply<'static> {
    Reply::Integer(number.try_into().unwrap_or(i64::MAX))
}

pub(super) fn map(
    pairs: impl IntoIterator<Item = (&'static str, Reply<'static>)>,
) -> Reply<'static> {
    Reply::Map(pairs.into_iter().map(|(name, value)| (status(name), value)).collect())
}

const EMPTY: Reply<'static> = Reply::Array(Vec::new());

/// Each result is some named parts, of which RESP2 has only the values.
fn results(
    total: u64,
    results: impl Iterator<Item = Vec<(&'static str, Reply<'static>)>>,
    protocol: Protocol,
) -> Reply<'static> {
    match protocol {
        Protocol::Resp2 => Reply::Array(
            [integer(total)].into_iter().chain(results.flatten().map(|(_, it)| it)).collect(),
        ),
        Protocol::Resp3 => map([
            ("attributes", EMPTY),
            ("total_results", integer(total)),
            ("format", status("STRING")),
            (
                "results",
                Reply::Array(
                    results
                        .map(|parts| map(parts.into_iter().chain([("values", EMPTY)])))
                        .collect(),
                ),
            ),
            ("warning", EMPTY),
        ]),
    }
}

pub(super) fn search(search: &Search<'_>, found: &Hits, protocol: Protocol) -> Reply<'static> {
    let parts = |Hit { key, rank, row }: &Hit| {
        let mut parts = vec![("id", bulk(key))];
        parts.extend(search.has_scores.then_some(("score", Reply::Double(rank.score))));
        // No record can have one.
        parts.extend(search.has_payloads.then_some(("payload", Reply::Null)));
        parts.extend(search.has_sort_keys.then(|| ("sortkey", sort_key(&rank.sort))));
        parts.extend(search.has_content.then(|| ("extra_attributes", row.reply())));
        parts
    };
    results(found.total, found.hits.iter().map(parts), protocol)
}

fn sort_key(value: &Value) -> Reply<'static> {
    match value {
        Value::Number(number) => bulk(format!("#{number}").as_bytes()),
        Value::Text(text) => bulk(&[b"$", &text[..]].concat()),
        Value::Null | Value::List(_) => Reply::Null,
    }
}

pub(super) fn rows(rows: &[Row], total: u64, protocol: Protocol) -> Reply<'static> {
    results(total, rows.iter().map(|row| vec![("extra_attributes", row.reply())]), protocol)
}

/// A page, and the cursor of the next one; 0 after the last.
pub(crate) fn page(page: &[Row], cursor: u64, protocol: Protocol) -> Reply<'static> {
    Reply::Array(vec![rows(page, page.len() as u64, protocol), integer(cursor)])
}

/// The caller has the clock, and sets the last value.
pub(super) fn hybrid(table: &Table) -> Reply<'static> {
    map([
        ("total_results", integer(table.total)),
        ("results", Reply::Array(table.rows.iter().map(Row::reply).collect())),
        ("warnings", EMPTY),
        ("execution_time", Reply::Double(0.0)),
    ])
}
