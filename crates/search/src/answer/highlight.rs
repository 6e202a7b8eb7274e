//! HIGHLIGHT: puts tags around the query's words in the texts of a result.

use super::Shard;
use crate::error::Result;
use crate::query::Query;
use crate::request::Highlight;
use crate::schema::FieldKind;
use crate::text;
use crate::value::{Row, Value};

/// The steps to compare a word with a term, which may stem it.
const WORD_STEPS: u64 = 100;

impl Highlight<'_> {
    pub(super) fn mark(&self, shard: Shard<'_>, query: &Query, row: &mut Row) -> Result<()> {
        let mut terms = Vec::new();
        query.root.each_term(&mut |term| terms.push(&query.terms[term]));
        let is_named = |name: &[u8]| self.fields.is_empty() || self.fields.contains(&name);
        for (name, value) in row.cells.iter_mut().filter(|(name, _)| is_named(name)) {
            let (Some((position, field)), Value::Text(text)) =
                (shard.definition.field(name), &value)
            else {
                continue;
            };
            let FieldKind::Text { is_stemmed, .. } = field.kind else { continue };
            let language = is_stemmed.then_some(shard.definition.language);
            let patterns: Vec<_> = terms
                .iter()
                .filter(|it| it.fields.contains(&position))
                .map(|it| &it.pattern)
                .collect();
            let (mut marked, mut copied) = (Vec::new(), 0);
            for span in text::spans(text) {
                let word = text::normalized(&text[span.clone()]);
                shard.budget.spend(
                    patterns.iter().map(|pattern| WORD_STEPS + pattern.steps(&word)).sum(),
                )?;
                if !shard.definition.is_stop_word(&word)
                    && patterns.iter().any(|it| it.matches(&word, language))
                {
                    shard.budget.keep(self.open.len() + self.close.len())?;
                    marked.extend(
                        [&text[copied..span.start], self.open, &text[span.clone()], self.close]
                            .concat(),
                    );
                    copied = span.end;
                }
            }
            marked.extend_from_slice(&text[copied..]);
            *value = Value::text(marked);
        }
        Ok(())
    }
}
