//! The options that say how a query is read and scored.

use std::collections::BTreeSet;

use crate::arguments::{Args, Arguments, bad, parsed};
use crate::error::{Result, shown};
use crate::evaluate::Scorer;
use crate::geo::Circle;
use crate::text::Language;

/// Each use of a parameter looks at all of them.
const PARAMETERS_MAX: usize = 4096;

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options<'a> {
    /// `None`: that of FT.CONFIG, as for the timeout.
    pub(crate) dialect: Option<u64>,
    pub(crate) timeout_ms: Option<u64>,
    pub(crate) parameters: &'a [[&'a [u8]; 2]],
    pub(crate) scorer: Scorer,
    pub(crate) language: Option<Language>,
    pub(crate) is_verbatim: bool,
    pub(crate) slop: Option<u32>,
    pub(crate) is_in_order: bool,
    /// INFIELDS and INKEYS.
    pub(crate) fields: Option<Args<'a>>,
    pub(crate) keys: Option<Args<'a>>,
    /// FILTER and GEOFILTER of FT.SEARCH.
    pub(crate) ranges: Vec<(&'a [u8], f64, f64)>,
    pub(crate) circles: Vec<(&'a [u8], Circle)>,
}

impl<'a> Options<'a> {
    /// Reads the option with this keyword. `false`: there is none.
    pub(super) fn parse(&mut self, keyword: &str, rest: &mut Arguments<'a>) -> Result<bool> {
        match keyword {
            "DIALECT" => {
                let dialect =
                    rest.next().and_then(parsed).filter(|dialect| (1..=4).contains(dialect));
                self.dialect =
                    Some(dialect.ok_or("DIALECT requires a non negative integer >=1 and <= 4")?);
            }
            "TIMEOUT" => {
                self.timeout_ms = Some(
                    rest.next()
                        .and_then(parsed)
                        .ok_or("TIMEOUT requires a non negative integer")?,
                );
            }
            "PARAMS" => self.parse_parameters(rest.counted("PARAMS")?)?,
            "SCORER" => self.scorer = Scorer::named(rest.value("SCORER")?)?,
            "LANGUAGE" => self.language = Some(Language::named(rest.value("LANGUAGE")?)?),
            "VERBATIM" => self.is_verbatim = true,
            "SLOP" => self.slop = rest.number::<i64>("SLOP")?.try_into().ok(),
            "INORDER" => self.is_in_order = true,
            "INFIELDS" => {
                self.fields = Some(rest.counted("INFIELDS")?).filter(|fields| !fields.is_empty())
            }
            "INKEYS" => self.keys = Some(rest.counted("INKEYS")?).filter(|keys| !keys.is_empty()),
            // The count is always exact, and an index has no stop words to find.
            "WITHCOUNT" | "WITHOUTCOUNT" | "NOSTOPWORDS" => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn parse_parameters(&mut self, words: Args<'a>) -> Result<()> {
        let (pairs, []) = words.as_chunks() else {
            return Err("Parameters must be specified in PARAM VALUE pairs".into());
        };
        if !self.parameters.is_empty() {
            return Err(
                "Multiple PARAMS are not allowed. Parameters can be defined only once".into()
            );
        } else if pairs.len() > PARAMETERS_MAX {
            return Err(bad("PARAMS", &format!("there are more than {PARAMETERS_MAX}")));
        }
        let mut names = BTreeSet::new();
        if let Some([name, _]) = pairs.iter().find(|[name, _]| !names.insert(*name)) {
            return Err(format!("Duplicate parameter `{}`", shown(name)).into());
        }
        self.parameters = pairs;
        Ok(())
    }

    pub(crate) fn parameter(&self, name: &[u8]) -> Result<&'a [u8]> {
        let found = self.parameters.iter().find(|[known, _]| *known == name);
        Ok(found.ok_or_else(|| format!("No such parameter `{}`", shown(name)))?[1])
    }

    /// Whether the dialect is 2 or later.
    pub(crate) fn is_modern(&self) -> bool {
        self.dialect >= Some(2)
    }

    /// Whether a JSON path gives an array of all its values.
    pub(crate) fn returns_arrays(&self) -> bool {
        self.dialect >= Some(3)
    }
}
