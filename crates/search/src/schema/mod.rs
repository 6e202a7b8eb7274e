//! The definition of an index: which keys it covers, and its fields.
//!
//! It is stored as the arguments of its FT.CREATE. So what `parse` accepts once, every later version has to accept.

mod field;
mod parse;

use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::field::{Field, FieldKind};
use crate::arguments::Args;
use crate::document::is_admitted;
use crate::error::Result;
use crate::expression::Expression;
use crate::record::Record;
use crate::text::{Language, STOP_WORDS};
use crate::wire::{self, Bytes};

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// Hashes.
    Hash,
    /// JSON documents.
    Json,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Definition {
    pub(crate) arguments: Vec<Bytes>,
    /// Differs for other arguments.
    pub(crate) digest: u64,
    pub(crate) key_type: KeyType,
    pub(crate) prefixes: Vec<Bytes>,
    /// The condition for a record to be indexed, and its text.
    pub(crate) filter: Option<(Expression, Bytes)>,
    pub(crate) language: Language,
    pub(crate) score: f64,
    pub(crate) score_field: Option<Bytes>,
    /// In lower case and ascending order; `None`: [`STOP_WORDS`].
    pub(crate) stop_words: Option<Vec<Bytes>>,
    /// Options that save memory in Redis, and are only reported here.
    pub(crate) options: Vec<&'static str>,
    pub(crate) skips_initial_scan: bool,
    pub(crate) fields: Vec<Field>,
}

impl Definition {
    /// Reads the arguments of FT.CREATE after the name.
    pub fn parse(args: Args<'_>) -> Result<Definition> {
        let arguments: Vec<Bytes> = args.iter().map(|arg| Bytes::from(*arg)).collect();
        let definition = parse::definition(args)?;
        Ok(Definition { digest: xxh3_64(&wire::encode(&arguments)), arguments, ..definition })
    }

    /// The arguments that it was made of.
    pub fn arguments(&self) -> impl Iterator<Item = &[u8]> {
        self.arguments.iter().map(|argument| &argument[..])
    }

    /// The type of its keys.
    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// How its keys begin. There is at least one prefix, which may be empty.
    pub fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.prefixes.iter().map(|prefix| &prefix[..])
    }

    /// Whether a key has one of its prefixes.
    #[inline]
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes().any(|prefix| key.starts_with(prefix))
    }

    /// Whether a record with one of its prefixes belongs into the index.
    pub fn admits(&self, key: &[u8], record: &dyn Record) -> bool {
        is_admitted(self, key, record)
    }

    /// Whether it begins without the keys that exist (SKIPINITIALSCAN).
    pub fn skips_initial_scan(&self) -> bool {
        self.skips_initial_scan
    }

    /// Whether a field has a graph of its vectors.
    pub fn has_graph(&self) -> bool {
        self.fields
            .iter()
            .any(|field| matches!(field.kind, FieldKind::Vector(it) if it.graph.is_some()))
    }

    /// The paths of its fields, or their names in a hash.
    pub fn paths(&self) -> impl Iterator<Item = &[u8]> {
        self.fields.iter().map(|field| &field.path[..])
    }

    /// A field with its position, by the name that queries use.
    pub(crate) fn field(&self, name: &[u8]) -> Option<(usize, &Field)> {
        self.fields.iter().enumerate().find(|(_, field)| *field.name == *name)
    }

    pub(crate) fn is_stop_word(&self, word: &[u8]) -> bool {
        match &self.stop_words {
            Some(words) => words.binary_search_by(|known| known[..].cmp(word)).is_ok(),
            None => {
                word.len() <= 5
                    && STOP_WORDS.binary_search_by(|known| known.as_bytes().cmp(word)).is_ok()
            }
        }
    }

    /// The positions of its TEXT fields.
    pub(crate) fn text_fields(&self) -> impl Iterator<Item = usize> {
        let is_text =
            |position: &usize| matches!(self.fields[*position].kind, FieldKind::Text { .. });
        (0..self.fields.len()).filter(is_text)
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Definition) -> bool {
        self.arguments == other.arguments
    }
}

impl Eq for Definition {}
