//! The arguments of FT.HYBRID: a text query, a vector query, how their results are fused, and a pipeline.

use super::{Options, RESULTS_MAX, parameters_among, unknown};
use crate::arguments::{Arguments, bad, double, parsed, property, upper};
use crate::error::{Error, Result, shown};
use crate::pipeline::{Pipeline, Step};
use crate::vector::Reach;
use crate::wire::Bytes;

/// Redis' defaults.
const NEIGHBORS: usize = 10;
const WINDOW: usize = 20;
const RRF_CONSTANT: f64 = 60.0;

/// See the module's documentation.
pub(crate) struct Hybrid<'a> {
    pub(crate) query: &'a [u8],
    pub(crate) field: &'a [u8],
    /// The vector, or `$name`.
    pub(crate) blob: &'a [u8],
    pub(crate) reach: Reach,
    /// EF_RUNTIME and the like.
    pub(crate) vector_options: Vec<(String, &'a [u8])>,
    /// The query that the vectors' records have to match.
    pub(crate) filter: &'a [u8],
    pub(crate) fusion: Fusion,
    /// How many results of each query are fused.
    pub(crate) window: usize,
    /// The properties for the scores of the text query, of the vector query, and of both.
    pub(crate) score_names: [Option<Bytes>; 3],
    pub(crate) pipeline: Pipeline,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fusion {
    /// Reciprocal ranks, with this constant.
    Ranks(f64),
    /// The weights of the text's score and of the vector's.
    Linear(f64, f64),
}

impl<'a> Hybrid<'a> {
    pub(super) fn parse(mut rest: Arguments<'a>, options: &mut Options<'a>) -> Result<Hybrid<'a>> {
        let all = rest;
        let expect = |rest: &mut Arguments<'a>, keyword: &str| match rest.takes(keyword) {
            true => rest.value(keyword),
            false => Err(format!("{keyword} argument is required").into()),
        };
        let (query, mut text_name) = (expect(&mut rest, "SEARCH")?, None);
        loop {
            if rest.takes("SCORER") {
                options.parse("SCORER", &mut rest)?;
            } else if rest.takes("YIELD_SCORE_AS") {
                text_name = Some(rest.value("YIELD_SCORE_AS")?.into());
            } else {
                break;
            }
        }
        let mut hybrid = Hybrid {
            query,
            field: property(expect(&mut rest, "VSIM")?),
            blob: rest.value("VSIM")?,
            reach: Reach::Nearest(NEIGHBORS),
            vector_options: Vec::new(),
            filter: b"*",
            fusion: Fusion::Ranks(RRF_CONSTANT),
            window: WINDOW,
            score_names: [text_name, None, None],
            pipeline: Pipeline::default(),
        };
        hybrid.parse_vector_query(&mut rest)?;
        if rest.takes("COMBINE") {
            hybrid.parse_fusion(&mut rest)?;
        }
        while let Some((keyword, written)) = rest.keyword() {
            match &keyword[..] {
                "WITHCURSOR" => return Err(Error::unsupported("WITHCURSOR in FT.HYBRID")),
                // The results are in the order of their scores anyway.
                "NOSORT" => {}
                keyword
                    if hybrid.pipeline.parse_step(keyword, &mut rest, parameters_among(all))? => {}
                "PARAMS" | "TIMEOUT" | "DIALECT" if options.parse(&keyword, &mut rest)? => {}
                _ => return Err(unknown(written, all, rest)),
            }
        }
        options.dialect = options.dialect.max(Some(2));
        if !hybrid.pipeline.steps.iter().any(|step| matches!(step, Step::Arrange(_))) {
            hybrid.pipeline.arrangement();
        }
        hybrid.pipeline.inputs()?;
        Ok(hybrid)
    }

    fn parse_vector_query(&mut self, rest: &mut Arguments<'a>) -> Result<()> {
        for method in ["KNN", "RANGE"] {
            for (name, value) in if rest.takes(method) { pairs(rest, method)? } else { Vec::new() }
            {
                match (&name[..], method) {
                    ("K", "KNN") => self.reach = Reach::Nearest(count(value, "K")?),
                    ("RADIUS", "RANGE") => self.reach = Reach::Within(number(value, "RADIUS")?),
                    ("YIELD_SCORE_AS", _) => self.score_names[1] = Some(value.into()),
                    _ => self.vector_options.push((name, value)),
                }
            }
        }
        if rest.takes("FILTER") {
            // Later versions of Redis put a count before the filter and its policy.
            let is_counted = rest.0.first().is_some_and(|word| parsed::<u8>(word).is_some());
            let mut words =
                if is_counted { Arguments(rest.counted("FILTER")?) } else { Arguments(&[]) };
            self.filter = if is_counted { words.value("FILTER")? } else { rest.value("FILTER")? };
        }
        if rest.takes("YIELD_SCORE_AS") {
            self.score_names[1] = Some(rest.value("YIELD_SCORE_AS")?.into());
        }
        Ok(())
    }

    fn parse_fusion(&mut self, rest: &mut Arguments<'a>) -> Result<()> {
        self.fusion = match &upper(rest.value("COMBINE")?)[..] {
            "RRF" => Fusion::Ranks(RRF_CONSTANT),
            "LINEAR" => Fusion::Linear(0.3, 0.7),
            _ => return Err(bad("COMBINE", "Expected RRF or LINEAR")),
        };
        for (name, value) in pairs(rest, "COMBINE")? {
            match (&name[..], &mut self.fusion) {
                ("CONSTANT", Fusion::Ranks(number_of))
                | ("ALPHA", Fusion::Linear(number_of, _))
                | ("BETA", Fusion::Linear(_, number_of)) => *number_of = number(value, &name)?,
                ("WINDOW", _) => self.window = count(value, "WINDOW")?,
                ("YIELD_SCORE_AS", _) => self.score_names[2] = Some(value.into()),
                _ => {
                    return Err(bad(
                        "COMBINE",
                        &format!("Unknown argument `{}`", shown(name.as_bytes())),
                    ));
                }
            }
        }
        if rest.takes("YIELD_SCORE_AS") {
            self.score_names[2] = Some(rest.value("YIELD_SCORE_AS")?.into());
        }
        Ok(())
    }
}

/// A count, and so many words: names in upper case with their values.
fn pairs<'a>(rest: &mut Arguments<'a>, option: &str) -> Result<Vec<(String, &'a [u8])>> {
    let (pairs, []) = rest.counted(option)?.as_chunks() else {
        return Err(bad(option, "Expected pairs of names and values"));
    };
    Ok(pairs.iter().map(|[name, value]| (upper(name), *value)).collect())
}

fn count(word: &[u8], option: &str) -> Result<usize> {
    let count = parsed(word).filter(|count| (1..=RESULTS_MAX).contains(count));
    count.ok_or_else(|| {
        bad(option, &format!("Value is outside acceptable bounds, 1 to {RESULTS_MAX}"))
    })
}

fn number(word: &[u8], option: &str) -> Result<f64> {
    let number = double(word).filter(|number| number.is_finite());
    number.ok_or_else(|| bad(option, "Could not convert argument to expected type"))
}
