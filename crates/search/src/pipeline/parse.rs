//! Reads the steps of a pipeline.

use super::group::Grouping;
use super::{Arrangement, Pipeline, Step};
use crate::arguments::{Arguments, bad, is, property};
use crate::error::{Result, shown};
use crate::expression::Expression;
use crate::request::{fields, limit};

/// Each step may nest a list once more, and add a property to every row.
const STEPS_MAX: usize = 64;

/// The limit of Redis.
const SORT_KEYS_MAX: usize = 8;

impl Pipeline {
    /// Reads the step that begins with this keyword. `false`: none does.
    pub(crate) fn parse_step(
        &mut self,
        keyword: &str,
        rest: &mut Arguments<'_>,
        parameters: &[[&[u8]; 2]],
    ) -> Result<bool> {
        match keyword {
            "LOAD" if rest.takes("*") => self.loads_all = true,
            "LOAD" => self.loads.extend(fields(rest.counted("LOAD")?, property, self.loads.len())?),
            "APPLY" => {
                let text = rest.value("APPLY")?;
                let name = if rest.takes("AS") { rest.value("AS")? } else { text };
                self.steps.push(Step::Apply(
                    Expression::parse_with(text, parameters, &mut self.parameters)?,
                    name.into(),
                ));
            }
            "FILTER" => self.steps.push(Step::Filter(Expression::parse_with(
                rest.value("FILTER")?,
                parameters,
                &mut self.parameters,
            )?)),
            "GROUPBY" => self.steps.push(Step::Group(Grouping::parse(rest)?)),
            "SORTBY" => self.parse_sort(rest)?,
            "LIMIT" => {
                let ((offset, count), arrangement) = (limit(rest)?, self.arrangement());
                (arrangement.offset, arrangement.count) = (offset, Some(count));
            }
            _ => return Ok(false),
        }
        match self.steps.len() <= STEPS_MAX {
            true => Ok(true),
            false => {
                Err(format!("ERR the pipeline has more than {STEPS_MAX} steps: shorten it").into())
            }
        }
    }

    fn parse_sort(&mut self, rest: &mut Arguments<'_>) -> Result<()> {
        let arrangement = self.arrangement();
        if !arrangement.keys.is_empty() {
            return Err(
                "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
                    .into(),
            );
        }
        for word in rest.counted("SORTBY")? {
            let is_full = arrangement.keys.len() == SORT_KEYS_MAX;
            match (word, arrangement.keys.last_mut()) {
                ([b'@', ..], _) if is_full => {
                    return Err(bad("SORTBY", "Cannot sort by more than 8 fields"));
                }
                ([b'@', name @ ..], _) => arrangement.keys.push((name.into(), false)),
                (_, Some((_, is_descending))) if is(word, "ASC") || is(word, "DESC") => {
                    *is_descending = is(word, "DESC")
                }
                _ => {
                    return Err(
                        format!("MISSING ASC or DESC after sort field ({})", shown(word)).into()
                    );
                }
            }
        }
        if rest.takes("MAX") {
            arrangement.count =
                Some(rest.number("MAX")?).filter(|count| *count > 0).or(arrangement.count);
        }
        rest.takes("WITHCOUNT");
        Ok(())
    }

    /// The arrangement since the last grouping, or a new one.
    pub(crate) fn arrangement(&mut self) -> &mut Arrangement {
        let last =
            self.steps.iter().rposition(|step| matches!(step, Step::Group(_) | Step::Arrange(_)));
        let position = last
            .filter(|last| matches!(self.steps[*last], Step::Arrange(_)))
            .unwrap_or_else(|| {
                self.steps.push(Step::Arrange(Arrangement::default()));
                self.steps.len() - 1
            });
        let Step::Arrange(arrangement) = &mut self.steps[position] else {
            unreachable!("it was just found")
        };
        arrangement
    }
}
