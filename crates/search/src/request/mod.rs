//! The commands that read: their arguments, as far as these can be read without the index's definition.
//!
//! The coordinator and each shard read them, so only the client's own arguments travel.

mod hybrid;
mod options;
mod search;

pub(crate) use self::hybrid::{Fusion, Hybrid};
pub(crate) use self::options::Options;
pub(crate) use self::search::{Highlight, Search};
use crate::arguments::{Args, Arguments, is, parsed, upper};
use crate::definitions::Definitions;
use crate::error::{Error, Result, shown};
use crate::expression::tree_bytes;
use crate::part::Part;
use crate::pipeline::Pipeline;
use crate::wire::Bytes;

/// The results that LIMIT may ask FT.SEARCH for, as in Redis.
const RESULTS_MAX: usize = 1_000_000;

/// Fields of RETURN or LOAD.
const FIELDS_MAX: usize = 1024;

/// The rows of a cursor's page, and how long it may be idle: Redis' default, and its limit.
const PAGE_ROWS: u64 = 1000;
const IDLE_MS_MAX: u64 = 300_000;

/// The most that an argument takes once it is read: beside its text, and in copies of that.
const ARGUMENT_BYTES: usize = 128;
const ARGUMENT_COPIES: usize = 3;

/// FT.SEARCH, FT.AGGREGATE, FT.HYBRID, FT.INFO, FT._LIST or FT.CONFIG GET.
pub struct Request<'a> {
    pub(crate) index: &'a [u8],
    pub(crate) options: Options<'a>,
    pub(crate) kind: Kind<'a>,
}

pub(crate) enum Kind<'a> {
    Search(Search<'a>),
    Aggregate(Aggregate<'a>),
    Hybrid(Box<Hybrid<'a>>),
    Info,
    List,
    Config(&'a [u8]),
}

pub(crate) struct Aggregate<'a> {
    pub(crate) query: &'a [u8],
    pub(crate) pipeline: Pipeline,
    pub(crate) adds_scores: bool,
    /// The rows of a page, and how long the cursor may be idle.
    pub(crate) cursor: Option<(u64, u64)>,
}

impl<'a> Request<'a> {
    /// The most memory that [`Request::parse`] takes. Expressions can take over a hundred times their length.
    pub fn weigh(args: Args<'_>) -> usize {
        let is_step = |pair: &&[&[u8]]| is(pair[0], "APPLY") || is(pair[0], "FILTER");
        let trees = args.windows(2).filter(is_step).map(|pair| tree_bytes(pair[1]));
        args.iter().map(|arg| ARGUMENT_BYTES + ARGUMENT_COPIES * arg.len()).chain(trees).sum()
    }

    /// Reads a command, the name first. The caller has checked the arity, and has the memory for [`Request::weigh`].
    pub fn parse(args: Args<'a>) -> Result<Request<'a>> {
        let mut rest = Arguments(args);
        let command = rest.next().map(upper).unwrap_or_default();
        let (index, mut options) = (rest.next().unwrap_or_default(), Options::default());
        let kind = match &command[..] {
            "FT.SEARCH" => Kind::Search(Search::parse(rest, &mut options)?),
            "FT.AGGREGATE" => Kind::Aggregate(Aggregate::parse(rest, &mut options)?),
            "FT.HYBRID" => Kind::Hybrid(Box::new(Hybrid::parse(rest, &mut options)?)),
            "FT.INFO" => Kind::Info,
            "FT._LIST" => Kind::List,
            "FT.CONFIG" => Kind::Config(rest.value("GET")?),
            _ => return Err(Error::malformed()),
        };
        Ok(Request { index, options, kind })
    }

    /// The name or alias of its index; `None`: it is about all definitions.
    pub fn index(&self) -> Option<&'a [u8]> {
        (!matches!(self.kind, Kind::List | Kind::Config(_))).then_some(self.index)
    }

    /// The command that asks a shard for what [`Request::authorize`] needs, and touches no index. `None`: there is
    /// nothing to check. Version 0.4.0 ignores the name, and answers with all definitions.
    pub fn definition_lookup(&self, may_read: &dyn Fn(&[u8]) -> bool) -> Option<[&'a [u8]; 2]> {
        self.index().filter(|_| !may_read(b"")).map(|name| [b"ft._list", name])
    }

    /// Fails unless the index exists among one shard's definitions, and the user may read all keys with its prefixes.
    /// It has to precede the query, whose errors and duration depend on the data.
    pub fn authorize(
        &self,
        db: u8,
        definitions: &Definitions,
        may_read: &dyn Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let Some(name) = self.index() else { return Ok(()) };
        let (_, definition) = definitions.find(db, name).ok_or_else(|| self.no_such_index())?;
        definition.prefixes().all(may_read).then_some(()).ok_or_else(Error::no_permission)
    }

    /// A shard's answer if the request has no index.
    pub fn part_of_definitions(&self, db: u8, all: &Definitions) -> Part {
        let is_lookup = matches!(self.kind, Kind::List) && !self.index.is_empty();
        Part::of_definitions(db, if is_lookup { all.only(db, self.index) } else { all.clone() })
    }

    /// Whether it is answered while its index is being built.
    pub fn accepts_unfinished(&self) -> bool {
        matches!(self.kind, Kind::Info)
    }

    /// Whether it has WITHCURSOR.
    pub fn has_cursor(&self) -> bool {
        matches!(&self.kind, Kind::Aggregate(aggregate) if aggregate.cursor.is_some())
    }

    /// The error if its index does not exist.
    pub fn no_such_index(&self) -> Error {
        match self.kind {
            Kind::Info => "Unknown index name".into(),
            _ => format!("{}: no such index", shown(self.index)).into(),
        }
    }
}

impl<'a> Aggregate<'a> {
    fn parse(mut rest: Arguments<'a>, options: &mut Options<'a>) -> Result<Aggregate<'a>> {
        let query = rest.value("the query")?;
        let mut aggregate =
            Aggregate { query, pipeline: Pipeline::default(), adds_scores: false, cursor: None };
        let (all, parameters) = (rest, parameters_among(rest));
        while let Some((keyword, written)) = rest.keyword() {
            match &keyword[..] {
                "ADDSCORES" => aggregate.adds_scores = true,
                "WITHCURSOR" => aggregate.cursor = Some(cursor(&mut rest)?),
                keyword if aggregate.pipeline.parse_step(keyword, &mut rest, parameters)? => {}
                keyword if options.parse(keyword, &mut rest)? => {}
                _ => return Err(unknown(written, all, rest)),
            }
        }
        aggregate.pipeline.inputs()?;
        Ok(aggregate)
    }
}

/// What follows WITHCURSOR.
fn cursor(rest: &mut Arguments<'_>) -> Result<(u64, u64)> {
    let (mut rows, mut idle_ms) = (PAGE_ROWS, IDLE_MS_MAX);
    loop {
        if rest.takes("COUNT") {
            rows = Some(rest.number("COUNT")?).filter(|rows| *rows > 0).unwrap_or(PAGE_ROWS);
        } else if rest.takes("MAXIDLE") {
            let given: f64 = rest.number("MAXIDLE")?;
            idle_ms = Some(given as u64)
                .filter(|ms| *ms > 0)
                .map_or(IDLE_MS_MAX, |ms| ms.min(IDLE_MS_MAX));
        } else {
            return Ok((rows, idle_ms));
        }
    }
}

/// The names and values of PARAMS, which may stand after the expressions that use them.
fn parameters_among(rest: Arguments<'_>) -> &[[&[u8]; 2]] {
    let after = |at: usize| Arguments(&rest.0[at + 1..]).counted("PARAMS").ok();
    let found = (0..rest.0.len()).rev().filter(|at| is(rest.0[*at], "PARAMS")).find_map(after);
    found.unwrap_or_default().as_chunks().0
}

/// The error for a word that was just read from `rest`.
fn unknown(word: &[u8], all: Arguments<'_>, rest: Arguments<'_>) -> Error {
    let position = all.0.len() - rest.0.len();
    format!("Unknown argument `{}` at position {position} for <main>", shown(word)).into()
}

/// The offset and the count after LIMIT.
pub(crate) fn limit(rest: &mut Arguments<'_>) -> Result<(usize, usize)> {
    let mut number = || rest.next().and_then(parsed).ok_or("LIMIT needs two numeric arguments");
    Ok((number()?, number()?))
}

/// The paths of RETURN or LOAD, each with its name. `known` were read before.
pub(crate) fn fields(
    words: Args<'_>,
    path_of: fn(&[u8]) -> &[u8],
    known: usize,
) -> Result<Vec<(Bytes, Bytes)>> {
    let (mut words, mut fields) = (Arguments(words), Vec::new());
    while let Some(path) = words.next().map(path_of) {
        let name = if words.takes("AS") { words.value("AS")? } else { path };
        fields.push((path.into(), name.into()));
        if known + fields.len() > FIELDS_MAX {
            return Err(format!(
                "ERR more than {FIELDS_MAX} fields are named: ask for fewer, or for all"
            )
            .into());
        }
    }
    Ok(fields)
}
