//! One field of a schema.

use super::KeyType;
use crate::arguments::{Arguments, bad, double, upper};
use crate::error::{Error, Result, shown};
use crate::vector::VectorField;
use crate::wire::Bytes;

/// Lengths of documents are summed as integers, in thousandths of a word of weight 1.
const WEIGHT_MAX: f64 = 1e6;

/// One field of a schema.
#[derive(Debug)]
pub(crate) struct Field {
    /// A field of the hash, or a JSON path.
    pub(crate) path: Bytes,
    /// What queries call it.
    pub(crate) name: Bytes,
    pub(crate) kind: FieldKind,
    /// Every field can be sorted by. A sortable text or tag is sorted in lower case, unless it keeps its form.
    pub(crate) is_sortable: bool,
    pub(crate) keeps_form: bool,
    pub(crate) is_indexed: bool,
    pub(crate) indexes_empty: bool,
    pub(crate) indexes_missing: bool,
    /// Only reported: every field can be searched by suffixes.
    pub(crate) has_suffix_trie: bool,
}

#[derive(Debug)]
pub(crate) enum FieldKind {
    Text { weight: f64, is_stemmed: bool },
    Tag { separator: Option<u8>, is_case_sensitive: bool },
    Numeric,
    Geo,
    Vector(VectorField),
}

impl Field {
    /// Reads a field with its options.
    pub(super) fn parse(rest: &mut Arguments<'_>, key_type: KeyType) -> Result<Field> {
        let path = rest.value("SCHEMA")?;
        let name = if rest.takes("AS") { rest.value("AS")? } else { path };
        let no_type = || format!("Field `{}` does not have a type", shown(name));
        let kind = match &upper(rest.next().ok_or_else(no_type)?)[..] {
            "TEXT" => FieldKind::Text { weight: 1.0, is_stemmed: true },
            "TAG" => {
                let separator = (key_type == KeyType::Hash).then_some(b',');
                FieldKind::Tag { separator, is_case_sensitive: false }
            }
            "NUMERIC" => FieldKind::Numeric,
            "GEO" => FieldKind::Geo,
            "VECTOR" => FieldKind::Vector(VectorField::parse(rest)?),
            "GEOSHAPE" => return Err(Error::unsupported("GEOSHAPE")),
            _ => return Err(format!("Invalid field type for field `{}`", shown(name)).into()),
        };
        let mut field = Field {
            path: path.into(),
            name: name.into(),
            kind,
            is_sortable: false,
            keeps_form: false,
            is_indexed: true,
            indexes_empty: false,
            indexes_missing: false,
            has_suffix_trie: false,
        };
        while field.option_of_kind(rest)? {}
        field.last_options(rest);
        let is_exact = matches!(
            field.kind,
            FieldKind::Numeric | FieldKind::Tag { is_case_sensitive: true, .. }
        );
        field.keeps_form |= field.is_sortable && (is_exact || key_type == KeyType::Json);
        if field.indexes_missing && !field.is_indexed {
            let name = shown(name);
            return Err(format!(
                "'Field `{name}` cannot be defined with both `NOINDEX` and `INDEXMISSING`'"
            )
            .into());
        }
        Ok(field)
    }

    /// Reads one of the options before SORTABLE. Other words begin the next field.
    fn option_of_kind(&mut self, rest: &mut Arguments<'_>) -> Result<bool> {
        let mut after = *rest;
        let Some((keyword, _)) = after.keyword() else { return Ok(false) };
        let has_words = matches!(self.kind, FieldKind::Text { .. } | FieldKind::Tag { .. });
        match (&keyword[..], &mut self.kind) {
            ("NOSTEM", FieldKind::Text { is_stemmed, .. }) => *is_stemmed = false,
            ("WEIGHT", FieldKind::Text { weight, .. }) => {
                let given =
                    double(after.value("weight")?).filter(|it| (0.0..=WEIGHT_MAX).contains(it));
                *weight = given
                    .ok_or_else(|| bad("weight", "Could not convert argument to expected type"))?;
            }
            ("PHONETIC", FieldKind::Text { .. }) => return Err(Error::unsupported("PHONETIC")),
            ("SEPARATOR", FieldKind::Tag { separator, .. }) => match after.value("SEPARATOR")? {
                [byte] => *separator = Some(*byte),
                other => {
                    let given = shown(other);
                    return Err(
                        format!("Tag separator must be a single character. Got `{given}`").into()
                    );
                }
            },
            ("CASESENSITIVE", FieldKind::Tag { is_case_sensitive, .. }) => {
                *is_case_sensitive = true
            }
            ("WITHSUFFIXTRIE", _) if has_words => self.has_suffix_trie = true,
            ("INDEXEMPTY", _) if has_words => self.indexes_empty = true,
            ("INDEXMISSING", _) => self.indexes_missing = true,
            _ => return Ok(false),
        }
        *rest = after;
        Ok(true)
    }

    fn last_options(&mut self, rest: &mut Arguments<'_>) {
        while !matches!(self.kind, FieldKind::Vector(_)) {
            if rest.takes("SORTABLE") {
                (self.is_sortable, self.keeps_form) = (true, rest.takes("UNF"));
            } else if rest.takes("NOINDEX") {
                self.is_indexed = false;
            } else {
                break;
            }
        }
    }

    /// What each of its words counts; 0 unless it is a text.
    pub(crate) fn weight(&self) -> f64 {
        if let FieldKind::Text { weight, .. } = self.kind { weight } else { 0.0 }
    }

    /// Whether its values are sorted and grouped in lower case.
    pub(crate) fn is_folded(&self) -> bool {
        self.is_sortable && !self.keeps_form
    }
}
