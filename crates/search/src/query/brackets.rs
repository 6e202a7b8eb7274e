//! Reads ranges, circles and vector queries, which stand in brackets, and the attributes after `=>`.

use super::lexer::Kind;
use super::parser::{Parsed, Parser};
use super::{Node, typed_field};
use crate::arguments::{double, is, parsed, upper};
use crate::error::{Error, Result, shown};
use crate::geo::Circle;
use crate::schema::{Definition, FieldKind};
use crate::text::unescaped;
use crate::vector::{Policy, Reach, VectorQuery};
use crate::wire::Bytes;

impl<'p> Parser<'p> {
    /// A word, or the value of the parameter that it names.
    fn value(&self, word: &'p [u8]) -> Result<&'p [u8]> {
        match word.strip_prefix(b"$") {
            Some(_) if !self.options.is_modern() => Err(self.lexer.error_here()),
            Some(name) => self.options.parameter(name),
            None => Ok(word),
        }
    }

    /// The end of a range. Its parameter may have a sign and a parenthesis before it.
    fn bound(&self, word: &'p [u8], is_min: bool) -> Result<f64> {
        let Some(at) = word.iter().position(|byte| *byte == b'$') else {
            return bound(word, is_min).ok_or_else(|| self.lexer.error_here());
        };
        let (signs, value) = (&word[..at], self.value(&word[at..])?);
        let invalid = || {
            format!(
                "Invalid numeric value ({}) for parameter `{}`",
                shown(value),
                shown(&word[at + 1..])
            )
        };
        let number = double(value.strip_prefix(b"(").unwrap_or(value)).ok_or_else(invalid)?;
        let number = if signs.contains(&b'-') { -number } else { number };
        Ok(if signs.contains(&b'(') || value.starts_with(b"(") {
            inside(number, is_min)
        } else {
            number
        })
    }

    fn range(&self, name: &[u8], min: f64, max: f64) -> Node {
        let field = typed_field(self.definition, name, |kind| matches!(kind, FieldKind::Numeric));
        field.map_or(Node::Nothing, |field| Node::Range { field, min, max })
    }

    /// `@name >= 5`
    pub(super) fn comparison(
        &self,
        name: &[u8],
        operator: &str,
        operand: &'p [u8],
    ) -> Result<Node> {
        let number = self.bound(operand, true)?;
        let below = || self.range(name, f64::NEG_INFINITY, inside(number, false));
        let above = || self.range(name, inside(number, true), f64::INFINITY);
        Ok(match operator {
            "==" => self.range(name, number, number),
            "!=" => Node::Or(vec![below(), above()]),
            ">=" => self.range(name, number, f64::INFINITY),
            "<=" => self.range(name, f64::NEG_INFINITY, number),
            ">" => above(),
            _ => below(),
        })
    }

    /// What follows `@name:[`.
    pub(super) fn brackets(&mut self, name: &[u8]) -> Result<Node> {
        match self.lexer.words_until(b']', b",")?[..] {
            [keyword, radius, blob] if is(keyword, "VECTOR_RANGE") && blob.starts_with(b"$") => {
                let radius = double(self.value(radius)?).ok_or_else(|| self.lexer.error_here())?;
                let query = self.vector_query(name, blob, Reach::Within(radius))?;
                self.query.distances.push(None);
                Ok(Node::Near(Box::new(query), self.query.distances.len() - 1))
            }
            [word, _]
                if ["WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT"]
                    .iter()
                    .any(|it| is(word, it)) =>
            {
                Err(Error::unsupported("GEOSHAPE"))
            }
            [only] if !only.starts_with(b"(") => {
                Ok(self.range(name, self.bound(only, true)?, self.bound(only, false)?))
            }
            [min, max] => Ok(self.range(name, self.bound(min, true)?, self.bound(max, false)?)),
            [longitude, latitude, radius, unit] => {
                let words = [
                    self.value(longitude)?,
                    self.value(latitude)?,
                    self.value(radius)?,
                    self.value(unit)?,
                ];
                let circle = Circle::parse(words)?;
                let field =
                    typed_field(self.definition, name, |kind| matches!(kind, FieldKind::Geo));
                Ok(field.map_or(Node::Nothing, |field| Node::Circle(field, circle)))
            }
            _ => Err(self.lexer.error_here()),
        }
    }

    fn vector_query(&self, name: &[u8], blob: &'p [u8], reach: Reach) -> Result<VectorQuery> {
        let blob = self.value(blob)?;
        self.budget.keep(blob.len())?;
        vector_query(self.definition, name, blob, reach)
    }

    /// What follows the `=>` of `filter=>[KNN k @name $blob ...]`.
    pub(super) fn nearest(&mut self) -> Result<()> {
        self.lexer.expect(b'[')?;
        let words = self.lexer.words_until(b']', b"")?;
        let [keyword, k, [b'@', name @ ..], blob @ [b'$', ..], rest @ ..] = &words[..] else {
            return Err(self.lexer.error_here());
        };
        let (pairs, []) = rest.as_chunks() else { return Err(self.lexer.error_here()) };
        let k = self.value(k)?;
        let k = parsed(k).filter(|_| is(keyword, "KNN")).ok_or_else(|| {
            format!(
                "Error parsing vector similarity query: expected KNN and a count, got `{} {}`",
                shown(keyword),
                shown(k)
            )
        })?;
        let name = unescaped(name);
        let mut query = self.vector_query(&name, blob, Reach::Nearest(k))?;
        let distance = self.query.distances.len();
        self.query.distances.push(Some([b"__", &name[..], b"_score"].concat().into()));
        let mut options: Vec<_> = pairs.iter().map(|[name, value]| (upper(name), *value)).collect();
        options.extend(self.attributes()?);
        options.iter().try_for_each(|(name, value)| {
            self.vector_option((&mut query, distance), name, value)
        })?;
        self.query.nearest = Some((query, distance));
        Ok(())
    }

    /// The names and values of `=>{$name: value; ...}`, if that comes next.
    fn attributes(&mut self) -> Result<Vec<(String, &'p [u8])>> {
        let mut after = self.lexer;
        if after.next().kind != Kind::Arrow || !after.takes(b'{') {
            return Ok(Vec::new());
        }
        self.lexer = after;
        let words = self.lexer.words_until(b'}', b":;")?;
        let (pairs, []) = words.as_chunks() else { return Err(self.lexer.error_here()) };
        let pair = |[name, value]: &[&'p [u8]; 2]| Some((upper(name.strip_prefix(b"$")?), *value));
        pairs.iter().map(pair).collect::<Option<_>>().ok_or_else(|| self.lexer.error_here())
    }

    /// An operand with the attributes that follow it.
    pub(super) fn with_attributes(&mut self, mut node: Option<Node>) -> Parsed {
        let mut weight = None;
        for (name, word) in self.attributes()? {
            let value = self.value(word)?;
            let invalid =
                || format!("Invalid value ({}) for `{}`", shown(value), name.to_lowercase());
            match (&name[..], &mut node) {
                ("WEIGHT", _) => {
                    weight = Some(
                        double(value)
                            .filter(|it| it.is_finite() && *it >= 0.0)
                            .ok_or_else(invalid)?,
                    )
                }
                ("SLOP", Some(Node::And(_, closeness))) => {
                    closeness.slop = parsed::<i64>(value).ok_or_else(invalid)?.try_into().ok();
                }
                ("INORDER", Some(Node::And(_, closeness))) => {
                    closeness.is_in_order = is(value, "true") || value == b"1"
                }
                ("SLOP" | "INORDER", _) => {}
                ("PHONETIC", _) => return Err(Error::unsupported("PHONETIC")),
                (_, Some(Node::Near(query, distance))) => {
                    self.vector_option((query, *distance), &name, word)?
                }
                _ => return Err(format!("Invalid attribute {}", name.to_lowercase()).into()),
            }
        }
        Ok(node.map(|node| match weight {
            Some(weight) => Node::Weighted(Box::new(node), weight),
            None => node,
        }))
    }

    fn vector_option(
        &mut self,
        (query, distance): (&mut VectorQuery, usize),
        name: &str,
        word: &'p [u8],
    ) -> Result<()> {
        let value = self.value(word)?;
        if name != "AS" && name != "YIELD_DISTANCE_AS" {
            return query.set(self.definition, name, value);
        }
        let alias = if word.starts_with(b"$") { value.into() } else { unescaped(value) };
        if self.definition.field(&alias).is_some() {
            return Err(format!("Property `{}` already exists in schema", shown(&alias)).into());
        } else if self.query.distance(&alias).is_some_and(|other| other != distance) {
            return Err(format!("Property `{}` specified more than once", shown(&alias)).into());
        }
        self.query.distances[distance] = Some(Bytes::from(alias));
        Ok(())
    }
}

/// A query without options.
pub(crate) fn vector_query(
    definition: &Definition,
    name: &[u8],
    blob: &[u8],
    reach: Reach,
) -> Result<VectorQuery> {
    let found = definition.field(name).map(|(position, field)| (position, &field.kind));
    let Some((field, FieldKind::Vector(vector))) = found else {
        return Err(format!("Expected a VECTOR field at `{}`", shown(name)).into());
    };
    let why = match reach {
        _ if blob.len() != vector.blob_bytes() => {
            let (given, wanted) = (blob.len(), vector.blob_bytes());
            format!(
                "query vector blob size ({given}) does not match index's expected size ({wanted})."
            )
        }
        Reach::Within(radius) if radius < 0.0 => {
            format!("negative radius ({radius}) given in a range query")
        }
        _ => {
            return Ok(VectorQuery {
                field,
                blob: blob.to_vec(),
                reach,
                ef: None,
                epsilon: None,
                policy: Policy::Cheapest,
            });
        }
    };
    Err(format!("Error parsing vector similarity query: {why}").into())
}

impl VectorQuery {
    /// Sets an option, whose name is in upper case.
    pub(crate) fn set(&mut self, definition: &Definition, name: &str, value: &[u8]) -> Result<()> {
        const INVALID: &str = "Error parsing vector similarity parameters: Invalid value was given";
        let has_graph = matches!(definition.fields[self.field].kind, FieldKind::Vector(it) if it.graph.is_some());
        let count = || parsed::<usize>(value).filter(|count| *count > 0).ok_or(INVALID);
        match name {
            "EF_RUNTIME" | "SEARCH_WINDOW_SIZE" if has_graph => self.ef = Some(count()?),
            "EPSILON" if has_graph => {
                self.epsilon = Some(double(value).filter(|it| *it > 0.0).ok_or(INVALID)?)
            }
            "HYBRID_POLICY" if is(value, "ADHOC_BF") => self.policy = Policy::Exact,
            "HYBRID_POLICY" if is(value, "BATCHES") => {}
            "HYBRID_POLICY" => {
                return Err(
                    "Error parsing vector similarity parameters: Invalid hybrid policy was given"
                        .into(),
                );
            }
            // These tune ways of searching that are not used here.
            "BATCH_SIZE" | "SEARCH_BUFFER_CAPACITY" => drop(count()?),
            "USE_SEARCH_HISTORY" | "SHARD_K_RATIO" => {}
            _ => return Err("Error parsing vector similarity parameters: Invalid option".into()),
        }
        Ok(())
    }
}

/// The first or the last number of a range. One after `(` is not in it.
pub(crate) fn bound(word: &[u8], is_min: bool) -> Option<f64> {
    match word.strip_prefix(b"(") {
        Some(number) => double(number).map(|number| inside(number, is_min)),
        None => double(word),
    }
}

/// The next number within a range that begins or ends at this one.
fn inside(number: f64, is_min: bool) -> f64 {
    match is_min {
        // No number is beyond infinity, and every comparison with NaN is false.
        true if number == f64::INFINITY => f64::NAN,
        false if number == f64::NEG_INFINITY => f64::NAN,
        true => number.next_up(),
        false => number.next_down(),
    }
}
