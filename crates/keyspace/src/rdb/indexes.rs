//! The definitions of indexes in a file of Redis, which its query engine stores as data of its module.
//!
//! Versions 21 to 27 of that form are read: RediSearch 2.6 to Redis 8.8. Each part says which kind it is, so another
//! form is noticed. Redis has indexes only in database 0.

use search::{Definition, Definitions};

use super::module::Parts;
use crate::wire::Fault;

/// The names of the module's data: its indexes, and the dictionaries of FT.DICTADD.
pub(super) const INDEXES: &str = "ft_index0";
pub(super) const DICTIONARIES: &str = "scdtype00";

const UNKNOWN: Fault = "this version of their form is unknown";

/// By their numbers.
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german greek hindi \
    hungarian italian indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil \
    turkish armenian serbian yiddish";
const ELEMENTS: &str = "FLOAT32 FLOAT64 BFLOAT16 FLOAT16 INT8 UINT8";
const METRICS: &str = "L2 IP COSINE";

/// The flags of an index.
const HAS_STOP_WORDS: u64 = 0x8;
const IS_WIDE: u64 = 0x80;
const HAS_SYNONYMS: u64 = 0x100;
const IS_TEMPORARY: u64 = 0x200;

/// The versions that changed the form.
const TIERED: u64 = 22;
const WITHOUT_CAPACITIES: u64 = 24;
const RERANKING: u64 = 27;

/// The indexes that can be taken over, and the names of the others, each with why not.
#[derive(Default)]
pub(super) struct Found {
    pub(super) definitions: Definitions,
    pub(super) left_out: Vec<(String, String)>,
}

/// Reads the indexes after their count.
pub(super) fn read(parts: &mut Parts<'_, '_>, version: u64, count: u64) -> Result<Found, Fault> {
    if count > 0 && !(21..=RERANKING).contains(&version) {
        return Err(UNKNOWN);
    }
    let mut found = Found::default();
    for _ in 0..count {
        let name = text(parts)?;
        let mut index = Index { parts, version, words: Vec::new(), has_synonyms: false };
        let aliases = index.read()?;
        let words: Vec<&[u8]> = index.words.iter().map(Vec::as_slice).collect();
        let taken = Definition::parse(&words).and_then(|_| {
            found.definitions.apply(0, &[&[b"put", &name[..]], &words[..]].concat())?;
            aliases
                .iter()
                .try_for_each(|alias| found.definitions.apply(0, &[b"alias", alias, &name]))
        });
        let what = format!("search index \"{}\"", name.escape_ascii());
        match taken {
            Err(search::Error::Refused(why)) => {
                found.left_out.push((what, why.trim_start_matches("ERR ").into()))
            }
            _ if index.has_synonyms => found
                .left_out
                .push((format!("synonyms of {what}"), "they are not supported".into())),
            _ => {}
        }
    }
    parts.end()?;
    Ok(found)
}

/// A string without the zero that ends it.
fn text(parts: &mut Parts<'_, '_>) -> Result<Vec<u8>, Fault> {
    Ok(parts.string()?.strip_suffix(b"\0").ok_or(UNKNOWN)?.to_vec())
}

/// Turns one index into the arguments of FT.CREATE.
struct Index<'i, 'r, 'p> {
    parts: &'i mut Parts<'r, 'p>,
    version: u64,
    words: Vec<Vec<u8>>,
    has_synonyms: bool,
}

impl Index<'_, '_, '_> {
    fn say(&mut self, words: impl AsRef<str>) {
        self.words.extend(words.as_ref().split_whitespace().map(Vec::from));
    }

    fn say_text(&mut self) -> Result<(), Fault> {
        text(self.parts).map(|text| self.words.push(text))
    }

    fn skip(&mut self, numbers: u64) -> Result<(), Fault> {
        (0..numbers).try_for_each(|_| self.parts.unsigned().map(drop))
    }

    fn named(&mut self, names: &'static str) -> Result<&'static str, Fault> {
        names.split(' ').nth(self.parts.unsigned()? as usize).ok_or(UNKNOWN)
    }

    /// Returns its aliases.
    fn read(&mut self) -> Result<Vec<Vec<u8>>, Fault> {
        let flags = self.parts.unsigned()?;
        self.say("SCHEMA");
        (0..self.parts.unsigned()?).try_for_each(|_| self.field())?;
        let schema = std::mem::take(&mut self.words);
        self.rule()?;
        if flags & HAS_STOP_WORDS != 0 {
            let count = self.parts.unsigned()?;
            self.say(format!("STOPWORDS {count}"));
            (0..count)
                .try_for_each(|_| self.parts.string().map(|word| self.words.push(word.into())))?;
        }
        for _ in 0..if flags & HAS_SYNONYMS != 0 { self.parts.unsigned()? } else { 0 } {
            self.has_synonyms = true;
            self.parts.string()?;
            (0..self.parts.unsigned()?).try_for_each(|_| self.parts.string().map(drop))?;
        }
        self.say(if flags & IS_WIDE != 0 { "MAXTEXTFIELDS" } else { "" });
        self.say(if flags & IS_TEMPORARY != 0 { "TEMPORARY" } else { "" });
        self.words.extend(schema);
        self.skip(1)?;
        (0..self.parts.unsigned()?).map(|_| text(self.parts)).collect()
    }

    fn rule(&mut self) -> Result<(), Fault> {
        self.say("ON");
        self.say_text()?;
        let prefixes = self.parts.unsigned()?;
        self.say(format!("PREFIX {prefixes}"));
        (0..prefixes).try_for_each(|_| self.say_text())?;
        for option in ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"] {
            if self.parts.unsigned()? == 0 {
                continue;
            }
            let value = text(self.parts)?;
            // Older versions store the names that they use by default.
            if !value.starts_with(b"__") || option == "FILTER" {
                self.say(option);
                self.words.push(value);
            }
        }
        let (score, language) = (self.parts.double()?, self.named(LANGUAGES)?);
        self.say(format!("SCORE {score} LANGUAGE {language}"));
        self.skip((self.version >= WITHOUT_CAPACITIES).into())
    }

    fn field(&mut self) -> Result<(), Fault> {
        let name = text(self.parts)?;
        if self.parts.unsigned()? != 0 {
            self.say_text()?;
            self.say("AS");
        }
        self.words.push(name);
        let (kind, options) = (self.parts.unsigned()?, self.parts.unsigned()?);
        self.parts.signed()?;
        match kind {
            0x1 => {
                self.skip(1)?;
                let weight = self.parts.double()?;
                self.say(format!("TEXT WEIGHT {weight}"));
            }
            0x2 => self.say("NUMERIC"),
            0x4 => self.say("GEO"),
            0x8 => {
                let (flags, separator) = (self.parts.unsigned()?, self.parts.string()?);
                self.say(if flags & 1 != 0 { "TAG CASESENSITIVE" } else { "TAG" });
                if *separator != *b"\0" {
                    self.words.extend([b"SEPARATOR".into(), separator.into()]);
                }
            }
            0x10 => self.vector()?,
            0x20 => self.skip(1).map(|()| self.say("GEOSHAPE"))?,
            _ => return Err(UNKNOWN),
        }
        let is_sortable = options & 0x1 != 0;
        for (flag, word) in [
            (0x2, "NOSTEM"),
            (0x8, "PHONETIC"),
            (0x40, "WITHSUFFIXTRIE"),
            (0x100, "INDEXEMPTY"),
            (0x200, "INDEXMISSING"),
            (0x1, "SORTABLE"),
            (if is_sortable { 0x20 } else { 0 }, "UNF"),
            (0x4, "NOINDEX"),
        ] {
            self.say(if options & flag != 0 { word } else { "" });
        }
        Ok(())
    }

    fn vector(&mut self) -> Result<(), Fault> {
        const FLAT: u64 = 0;
        const HNSW: u64 = 1;
        self.skip(1)?;
        let mut algorithm = self.parts.unsigned()?;
        if algorithm != FLAT && self.version >= TIERED {
            algorithm = self.parts.unsigned()?;
            self.skip(1)?;
        }
        let (element, dimensions, metric) =
            (self.named(ELEMENTS)?, self.parts.unsigned()?, self.named(METRICS)?);
        let common = format!("TYPE {element} DIM {dimensions} DISTANCE_METRIC {metric}");
        let has_capacities = u64::from(self.version < WITHOUT_CAPACITIES);
        self.skip(1 + has_capacities * if algorithm == FLAT { 2 } else { 1 })?;
        let mut number = || self.parts.unsigned();
        let (links, construction, runtime) = match algorithm {
            FLAT => {
                self.say(format!("VECTOR FLAT 6 {common}"));
                return Ok(());
            }
            HNSW => (number()?, number()?, number()?),
            // SVS-VAMANA, whose first and fourth number are about compression.
            _ => {
                (number().and_then(|_| number())? / 2, number()?, number().and_then(|_| number())?)
            }
        };
        let epsilon = if algorithm != HNSW || self.version >= WITHOUT_CAPACITIES {
            self.parts.double()?
        } else {
            0.0
        };
        self.skip((algorithm == HNSW && self.version >= RERANKING).into())?;
        let options = [
            ("M", links as f64),
            ("EF_CONSTRUCTION", construction as f64),
            ("EF_RUNTIME", runtime as f64),
            ("EPSILON", epsilon),
        ];
        // 0 stands for the default.
        let given: Vec<String> = options
            .iter()
            .filter(|(_, it)| *it > 0.0)
            .map(|(name, it)| format!("{name} {it}"))
            .collect();
        self.say(format!("VECTOR HNSW {} {common} {}", 6 + 2 * given.len(), given.join(" ")));
        Ok(())
    }
}
