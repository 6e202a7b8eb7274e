//! The replies to FT.INFO, FT._LIST and FT.CONFIG GET. Clients read FT.INFO by position, so it has Redis' order.

use std::collections::BTreeSet;

use resp::{Protocol, Reply};

use super::replies::{bulk, integer, map, status};
use crate::arguments::is;
use crate::error::{Error, Result};
use crate::index::Statistics;
use crate::part::Body;
use crate::schema::{Definition, Field, FieldKind, KeyType};
use crate::text::Language;

const SLOTS: f64 = 16_384.0;

type Pairs = Vec<(&'static str, Reply<'static>)>;

/// A name that a client chose: a status as in Redis, unless that could not carry it.
fn name(bytes: &[u8]) -> Reply<'static> {
    let text = str::from_utf8(bytes).ok().filter(|text| !text.contains(['\r', '\n']));
    text.map_or_else(|| bulk(bytes), |text| status(text.to_owned()))
}

pub(super) fn names(bodies: &[Body]) -> Reply<'static> {
    let mut names = BTreeSet::new();
    for body in bodies {
        if let Body::Definitions(db, definitions) = body {
            names.extend(
                definitions
                    .iter()
                    .filter(|(of, ..)| u32::from(*of) == *db)
                    .map(|(_, name, _)| name),
            );
        }
    }
    Reply::Set(names.into_iter().map(name).collect())
}

pub(super) fn settings(bodies: &[Body], wanted: &[u8]) -> Reply<'static> {
    let Some(Body::Definitions(_, definitions)) = bodies.first() else {
        return Error::malformed().into();
    };
    let all = [
        ("TIMEOUT", definitions.timeout_ms.to_string()),
        ("DEFAULT_DIALECT", definitions.dialect().to_string()),
        ("ON_TIMEOUT", "fail".into()),
        ("MINPREFIX", "2".into()),
        ("MINSTEMLEN", "4".into()),
        ("MAXSEARCHRESULTS", "1000000".into()),
        ("MAXPREFIXEXPANSIONS", "100000".into()),
        ("CURSOR_MAX_IDLE", "300000".into()),
    ];
    let named = all.into_iter().filter(|(name, _)| wanted == b"*" || is(wanted, name));
    Reply::PairedMap(named.map(|(name, value)| (status(name), bulk(value.as_bytes()))).collect())
}

pub(super) fn index(bodies: Vec<Body>, protocol: Protocol) -> Result<Reply<'static>> {
    let (mut all, mut described, shards) = (Statistics::default(), None, bodies.len() as u64);
    for body in bodies {
        let Body::Info(definition, one) = body else { return Err(Error::malformed()) };
        described = Some(definition);
        let is_too_large = one.is_too_large();
        all = Statistics {
            documents: all.documents + one.documents,
            failures: all.failures + one.failures,
            words: all.words.max(one.words),
            bytes: all.bytes + one.bytes,
            vector_bytes: all.vector_bytes + one.vector_bytes,
            unlinked_vectors: all.unlinked_vectors + one.unlinked_vectors,
            unscanned_slots: all.unscanned_slots + one.unscanned_slots,
            last_failure: all.last_failure.filter(|_| !is_too_large).or(one.last_failure),
        };
    }
    let (own_name, arguments) = described.ok_or_else(Error::malformed)?;
    // Each shard scans all slots, also those of the others.
    all.unscanned_slots = all.unscanned_slots.div_ceil(shards);
    let definition = Definition::parse(&arguments.iter().map(|it| &it[..]).collect::<Vec<_>>())?;
    let mut pairs: Pairs = vec![
        ("index_name", name(&own_name)),
        (
            "index_options",
            Reply::Array(definition.options.iter().map(|option| status(*option)).collect()),
        ),
        ("index_definition", map(rule(&definition))),
        (
            "attributes",
            Reply::Array(definition.fields.iter().map(|it| attribute(it, protocol)).collect()),
        ),
    ];
    pairs.extend(sizes(&all));
    let stop_words = definition
        .stop_words
        .map(|words| Reply::Array(words.iter().map(|word| bulk(word)).collect()));
    pairs.extend(stop_words.map(|words| ("stopwords_list", words)));
    let failure = all.is_too_large().then(|| ("background indexing status", status("OOM failure")));
    let (error, key) = all.last_failure.unwrap_or_else(|| (b"N/A"[..].into(), b"N/A"[..].into()));
    let errors = [
        ("indexing failures", integer(all.failures)),
        ("last indexing error", name(&error)),
        ("last indexing error key", bulk(&key)),
    ];
    pairs.extend([
        ("Index Errors", map(errors.into_iter().chain(failure))),
        ("unlinked_vectors", integer(all.unlinked_vectors)),
    ]);
    Ok(map(pairs))
}

fn rule(definition: &Definition) -> Pairs {
    let mut pairs = vec![
        ("key_type", status(if definition.key_type == KeyType::Hash { "HASH" } else { "JSON" })),
        ("prefixes", Reply::Array(definition.prefixes().map(name).collect())),
    ];
    pairs.extend(definition.filter.as_ref().map(|(_, text)| ("filter", name(text))));
    let language = Some(definition.language).filter(|language| *language != Language::ENGLISH);
    pairs.extend(language.map(|language| ("default_language", status(language.name()))));
    pairs.push(("default_score", Reply::Double(definition.score)));
    pairs.extend(definition.score_field.as_ref().map(|field| ("score_field", name(field))));
    pairs
}

fn attribute(field: &Field, protocol: Protocol) -> Reply<'static> {
    let mut pairs = vec![("identifier", name(&field.path)), ("attribute", name(&field.name))];
    match &field.kind {
        FieldKind::Text { weight, .. } => {
            pairs.extend([("type", status("TEXT")), ("WEIGHT", Reply::Double(*weight))])
        }
        FieldKind::Tag { separator, .. } => {
            pairs.extend([("type", status("TAG")), ("SEPARATOR", name(separator.as_slice()))])
        }
        FieldKind::Numeric => pairs.push(("type", status("NUMERIC"))),
        FieldKind::Geo => pairs.push(("type", status("GEO"))),
        FieldKind::Vector(vector) => {
            let (element, metric) = vector.names();
            pairs.extend([
                ("type", status("VECTOR")),
                ("algorithm", status(if vector.graph.is_some() { "HNSW" } else { "FLAT" })),
                ("data_type", status(element)),
                ("dim", integer(vector.dimensions as u64)),
                ("distance_metric", status(metric)),
            ]);
            let graph = vector
                .graph
                .iter()
                .flat_map(|graph| [("M", graph.links), ("ef_construction", graph.ef_construction)]);
            pairs.extend(graph.map(|(name, number)| (name, integer(number as u64))));
        }
    }
    let flags = [
        ("CASESENSITIVE", matches!(field.kind, FieldKind::Tag { is_case_sensitive: true, .. })),
        ("SORTABLE", field.is_sortable),
        ("UNF", field.keeps_form),
        ("NOSTEM", matches!(field.kind, FieldKind::Text { is_stemmed: false, .. })),
        ("NOINDEX", !field.is_indexed),
        ("WITHSUFFIXTRIE", field.has_suffix_trie),
        ("INDEXEMPTY", field.indexes_empty),
        ("INDEXMISSING", field.indexes_missing),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| status(flag));
    match protocol {
        Protocol::Resp2 => Reply::Array(
            pairs.into_iter().flat_map(|(name, it)| [status(name), it]).chain(flags).collect(),
        ),
        Protocol::Resp3 => map(pairs.into_iter().chain([("flags", Reply::Array(flags.collect()))])),
    }
}

/// Redis' figures. Those of structures that are not used here are 0, since some clients fail without them.
fn sizes(all: &Statistics) -> Pairs {
    let megabytes = |bytes: u64| Reply::Double(bytes as f64 / f64::from(1 << 20));
    let zeros =
        |names: &'static [&'static str]| names.iter().map(|name| (*name, Reply::Double(0.0)));
    let counters =
        |names: &'static [&'static str]| map(names.iter().map(|name| (*name, integer(0))));
    let mut pairs = vec![
        ("num_docs", integer(all.documents)),
        ("max_doc_id", integer(all.documents)),
        ("num_terms", integer(all.words)),
        ("num_records", integer(0)),
        ("inverted_sz_mb", megabytes(all.bytes - all.vector_bytes.min(all.bytes))),
        ("vector_index_sz_mb", megabytes(all.vector_bytes)),
        ("total_inverted_index_blocks", integer(0)),
    ];
    pairs.extend(zeros(&[
        "offset_vectors_sz_mb",
        "doc_table_size_mb",
        "sortable_values_size_mb",
        "key_table_size_mb",
        "tag_overhead_sz_mb",
        "text_overhead_sz_mb",
    ]));
    pairs.push(("total_index_memory_sz_mb", megabytes(all.bytes)));
    pairs.extend(zeros(&[
        "geoshapes_sz_mb",
        "records_per_doc_avg",
        "bytes_per_record_avg",
        "offsets_per_term_avg",
        "offset_bits_per_record_avg",
    ]));
    let gc = &[
        "bytes_collected",
        "total_ms_run",
        "total_cycles",
        "average_cycle_time_ms",
        "last_run_time_ms",
        "gc_numeric_trees_missed",
        "gc_blocks_denied",
    ];
    pairs.extend([
        ("hash_indexing_failures", integer(all.failures)),
        ("total_indexing_time", Reply::Double(0.0)),
        ("indexing", integer((all.unscanned_slots > 0 && !all.is_too_large()).into())),
        ("percent_indexed", Reply::Double((1.0 - all.unscanned_slots as f64 / SLOTS).max(0.0))),
        ("number_of_uses", integer(0)),
        ("cleaning", integer(0)),
        ("gc_stats", map(zeros(gc))),
        (
            "cursor_stats",
            counters(&["global_idle", "global_total", "index_capacity", "index_total"]),
        ),
        ("dialect_stats", counters(&["dialect_1", "dialect_2", "dialect_3", "dialect_4"])),
    ]);
    pairs
}
