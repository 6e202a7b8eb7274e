//! The arguments of FT.SEARCH.

use super::{FIELDS_MAX, Options, RESULTS_MAX, fields, limit, unknown};
use crate::arguments::{Args, Arguments, property};
use crate::error::{Error, Result, shown};
use crate::geo::Circle;
use crate::query::bound;
use crate::wire::Bytes;

/// See the module's documentation.
pub(crate) struct Search<'a> {
    pub(crate) query: &'a [u8],
    pub(crate) offset: usize,
    pub(crate) count: usize,
    pub(crate) has_content: bool,
    pub(crate) has_scores: bool,
    pub(crate) has_payloads: bool,
    pub(crate) has_sort_keys: bool,
    /// The fields or paths of RETURN, each with its name; `None`: all.
    pub(crate) fields: Option<Vec<(Bytes, Bytes)>>,
    /// A field, and whether it is descending.
    pub(crate) sort: Option<(&'a [u8], bool)>,
    pub(crate) highlight: Option<Highlight<'a>>,
}

pub(crate) struct Highlight<'a> {
    /// Empty: all texts.
    pub(crate) fields: Args<'a>,
    pub(crate) open: &'a [u8],
    pub(crate) close: &'a [u8],
}

impl<'a> Search<'a> {
    pub(super) fn parse(mut rest: Arguments<'a>, options: &mut Options<'a>) -> Result<Search<'a>> {
        let mut search = Search {
            query: rest.value("the query")?,
            offset: 0,
            count: 10,
            has_content: true,
            has_scores: false,
            has_payloads: false,
            has_sort_keys: false,
            fields: None,
            sort: None,
            highlight: None,
        };
        let all = rest;
        while let Some((keyword, written)) = rest.keyword() {
            match &keyword[..] {
                "LIMIT" => (search.offset, search.count) = limit(&mut rest)?,
                "NOCONTENT" => search.has_content = false,
                "WITHSCORES" => search.has_scores = true,
                "WITHPAYLOADS" => search.has_payloads = true,
                "WITHSORTKEYS" => search.has_sort_keys = true,
                "RETURN" => {
                    let known = search.fields.get_or_insert_default();
                    known.extend(fields(rest.counted("RETURN")?, |path| path, known.len())?);
                }
                "SORTBY" => {
                    let name = property(rest.value("SORTBY")?);
                    search.sort = Some((name, !rest.takes("ASC") && rest.takes("DESC")));
                }
                "HIGHLIGHT" => search.highlight = Some(Highlight::parse(&mut rest)?),
                "FILTER" | "GEOFILTER" => filter(&keyword, &mut rest, options)?,
                "SUMMARIZE" | "PAYLOAD" | "EXPANDER" | "EXPLAINSCORE" => {
                    return Err(Error::unsupported(keyword));
                }
                keyword if options.parse(keyword, &mut rest)? => {}
                _ => return Err(unknown(written, all, rest)),
            }
        }
        search.has_content &= search.fields.as_ref().is_none_or(|fields| !fields.is_empty());
        match (search.offset, search.count) {
            (_, count) if count > RESULTS_MAX => {
                Err(format!("LIMIT exceeds maximum of {RESULTS_MAX}").into())
            }
            (offset, _) if offset > RESULTS_MAX => {
                Err(format!("OFFSET exceeds maximum of {RESULTS_MAX}").into())
            }
            _ => Ok(search),
        }
    }

    /// How many of the first results it needs.
    pub(crate) fn end(&self) -> usize {
        if self.count == 0 { 0 } else { self.offset + self.count }
    }
}

impl<'a> Highlight<'a> {
    fn parse(rest: &mut Arguments<'a>) -> Result<Highlight<'a>> {
        let mut highlight = Highlight { fields: &[], open: b"<b>", close: b"</b>" };
        if rest.takes("FIELDS") {
            highlight.fields = rest.counted("HIGHLIGHT")?;
        }
        if rest.takes("TAGS") {
            (highlight.open, highlight.close) =
                (rest.value("HIGHLIGHT")?, rest.value("HIGHLIGHT")?);
        }
        Ok(highlight)
    }
}

fn filter<'a>(keyword: &str, rest: &mut Arguments<'a>, options: &mut Options<'a>) -> Result<()> {
    let mut next = || rest.value(keyword);
    let name = next()?;
    if options.ranges.len() + options.circles.len() == FIELDS_MAX {
        return Err(format!("ERR there are more than {FIELDS_MAX} filters: use fewer").into());
    } else if keyword == "GEOFILTER" {
        options.circles.push((name, Circle::parse([next()?, next()?, next()?, next()?])?));
        return Ok(());
    }
    let (min, max) = (next()?, next()?);
    let min = bound(min, true).ok_or_else(|| format!("Bad lower range: {}", shown(min)))?;
    let max = bound(max, false).ok_or_else(|| format!("Bad upper range: {}", shown(max)))?;
    options.ranges.push((name, min, max));
    Ok(())
}
