//! Reads the arguments of FT.CREATE.

use super::{Definition, Field, KeyType};
use crate::arguments::{Args, Arguments, double, upper};
use crate::error::{Error, Result, shown};
use crate::expression::Expression;
use crate::text::{Language, lower};
use crate::wire::Bytes;

/// The limits of Redis.
const FIELDS_MAX: usize = 1024;
const TEXT_FIELDS_MAX: usize = 128;

/// Every write compares its key with the prefixes.
const PREFIXES_MAX: usize = 256;

/// Every checkpoint has all definitions.
const ARGUMENTS_BYTES_MAX: usize = 256 << 10;

const OPTIONS: [&str; 5] = ["NOFREQS", "NOFIELDS", "NOOFFSETS", "NOHL", "MAXTEXTFIELDS"];

/// A definition without its arguments and their digest.
pub(super) fn definition(args: Args<'_>) -> Result<Definition> {
    if args.iter().map(|arg| arg.len() + 1).sum::<usize>() > ARGUMENTS_BYTES_MAX {
        return Err("ERR the definition of the index is larger than 256 KB: shorten it".into());
    }
    let mut definition = Definition {
        arguments: Vec::new(),
        digest: 0,
        key_type: KeyType::Hash,
        prefixes: Vec::new(),
        filter: None,
        language: Language::ENGLISH,
        score: 1.0,
        score_field: None,
        stop_words: None,
        options: Vec::new(),
        skips_initial_scan: false,
        fields: Vec::new(),
    };
    let mut rest = Arguments(args);
    while !rest.takes("SCHEMA") {
        option(&mut definition, &mut rest)?;
    }
    if definition.prefixes.is_empty() {
        definition.prefixes.push(Bytes::default());
    }
    definition.options.sort_by_key(|option| OPTIONS.iter().position(|known| known == option));
    definition.options.dedup();
    while !rest.0.is_empty() {
        let field = Field::parse(&mut rest, definition.key_type)?;
        if definition.field(&field.name).is_some() {
            return Err(format!("Duplicate field in schema - {}", shown(&field.name)).into());
        } else if definition.fields.len() == FIELDS_MAX {
            return Err(format!("Schema is limited to {FIELDS_MAX} fields").into());
        }
        definition.fields.push(field);
    }
    if definition.fields.is_empty() {
        return Err("Fields arguments are missing".into());
    } else if definition.text_fields().count() > TEXT_FIELDS_MAX {
        return Err(format!("Schema is limited to {TEXT_FIELDS_MAX} TEXT fields").into());
    }
    Ok(definition)
}

/// Reads one option before SCHEMA.
fn option(definition: &mut Definition, rest: &mut Arguments<'_>) -> Result<()> {
    let (keyword, written) = rest.keyword().ok_or("No schema found")?;
    match &keyword[..] {
        "ON" => {
            definition.key_type = match &upper(rest.value("ON")?)[..] {
                "HASH" => KeyType::Hash,
                "JSON" => KeyType::Json,
                _ => return Err("Invalid rule type".into()),
            };
        }
        "PREFIX" => {
            let prefixes = rest.counted("PREFIX")?;
            if prefixes.len() > PREFIXES_MAX {
                return Err(format!("ERR an index has at most {PREFIXES_MAX} prefixes").into());
            }
            definition.prefixes = prefixes.iter().map(|prefix| Bytes::from(*prefix)).collect();
        }
        "FILTER" => {
            let text = rest.value("FILTER")?;
            definition.filter = Some((Expression::parse(text)?, text.into()));
        }
        "LANGUAGE" => definition.language = Language::named(rest.value("LANGUAGE")?)?,
        "SCORE" => {
            let score = double(rest.value("SCORE")?).filter(|score| (0.0..=1.0).contains(score));
            definition.score = score.ok_or("Invalid score")?;
        }
        "SCORE_FIELD" => definition.score_field = Some(rest.value("SCORE_FIELD")?.into()),
        "STOPWORDS" => {
            let words = rest.counted("STOPWORDS")?.iter().map(|word| Bytes::from(lower(word)));
            let words = definition.stop_words.insert(words.collect());
            words.sort();
            words.dedup();
        }
        "SKIPINITIALSCAN" => definition.skips_initial_scan = true,
        "TEMPORARY" | "LANGUAGE_FIELD" | "PAYLOAD_FIELD" => {
            return Err(Error::unsupported(keyword));
        }
        _ => {
            let known = OPTIONS.iter().find(|known| **known == keyword);
            let unknown = || format!("Unknown argument `{}`", shown(written));
            definition.options.push(known.ok_or_else(unknown)?);
        }
    }
    Ok(())
}
