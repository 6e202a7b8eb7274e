//! The options of a VECTOR field, and the form of its values.

use std::borrow::Cow;

use crate::arguments::{Arguments, bad, double, parsed, upper};
use crate::document::Failure;
use crate::error::{Error, Result, shown};
use crate::record::Datum;

/// The limit of Redis.
const DIMENSIONS_MAX: usize = 32_768;

/// Linking one vector costs about the square of the first, and the product of both.
const LINKS_MAX: usize = 512;
const CANDIDATES_MAX: usize = 4096;

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct VectorField {
    pub(crate) element: Element,
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
    /// `None`: FLAT.
    pub(crate) graph: Option<GraphOptions>,
}

/// The type of a vector's numbers, which are stored with the lowest byte first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Float32,
    Float64,
    Float16,
    BFloat16,
    Int8,
    UInt8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    /// The square of the Euclidean distance.
    L2,
    /// 1 less the inner product.
    Ip,
    /// 1 less the cosine.
    Cosine,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct GraphOptions {
    /// M: the links of a new vector.
    pub(crate) links: usize,
    /// The candidates that a walk keeps, for a new vector and for a query.
    pub(crate) ef_construction: usize,
    pub(crate) ef_runtime: usize,
    /// How far beyond its radius a query for a range looks, as a part of that.
    pub(crate) epsilon: f64,
}

const ELEMENTS: [(Element, &str, usize); 6] = [
    (Element::Float32, "FLOAT32", 4),
    (Element::Float64, "FLOAT64", 8),
    (Element::Float16, "FLOAT16", 2),
    (Element::BFloat16, "BFLOAT16", 2),
    (Element::Int8, "INT8", 1),
    (Element::UInt8, "UINT8", 1),
];

const METRICS: [(Metric, &str); 3] =
    [(Metric::L2, "L2"), (Metric::Ip, "IP"), (Metric::Cosine, "COSINE")];

/// Options that tune Redis' memory. Vectors are never compressed here.
const IGNORED: [&str; 5] =
    ["INITIAL_CAP", "BLOCK_SIZE", "COMPRESSION", "TRAINING_THRESHOLD", "REDUCE"];

impl VectorField {
    /// Reads what follows VECTOR. SVS-VAMANA is another name for the graph.
    pub(crate) fn parse(rest: &mut Arguments<'_>) -> Result<VectorField> {
        let algorithm = upper(rest.value("vector similarity algorithm")?);
        let has_graph = match &algorithm[..] {
            "FLAT" => false,
            "HNSW" | "SVS-VAMANA" => true,
            _ => return Err(bad("vector similarity algorithm", "Unknown argument")),
        };
        let (pairs, []) = rest.counted("vector similarity number of parameters")?.as_chunks()
        else {
            return Err(
                "Bad number of arguments for vector similarity index: expected an even number"
                    .into(),
            );
        };
        let (mut element, mut dimensions, mut metric) = (None, None, None);
        let mut graph =
            GraphOptions { links: 16, ef_construction: 200, ef_runtime: 10, epsilon: 0.01 };
        for [name, value] in pairs {
            let (option, word) = (upper(name), upper(value));
            let wrong = |what: &str, why: &str| {
                bad(&format!("vector similarity {algorithm} index {what}"), why)
            };
            let count = |what, max: usize| {
                let count = parsed(value).filter(|count| (1..=max).contains(count));
                count.ok_or_else(|| {
                    wrong(what, &format!("Value is outside acceptable bounds, 1 to {max}"))
                })
            };
            match (&option[..], has_graph) {
                ("TYPE", _) => {
                    let found = ELEMENTS.iter().find(|(_, name, _)| *name == word);
                    element = Some(found.ok_or_else(|| wrong("type", "Unknown argument"))?.0);
                }
                ("DISTANCE_METRIC", _) => {
                    let found = METRICS.iter().find(|(_, name)| *name == word);
                    metric = Some(found.ok_or_else(|| wrong("metric", "Unknown argument"))?.0);
                }
                ("DIM", _) => dimensions = Some(count("dim", DIMENSIONS_MAX)?),
                ("M", true) => graph.links = count("m", LINKS_MAX)?.max(2),
                ("GRAPH_MAX_DEGREE", true) => {
                    graph.links = (count("degree", 2 * LINKS_MAX)? / 2).max(2)
                }
                ("EF_CONSTRUCTION" | "CONSTRUCTION_WINDOW_SIZE", true) => {
                    graph.ef_construction = count("efConstruction", CANDIDATES_MAX)?;
                }
                ("EF_RUNTIME" | "SEARCH_WINDOW_SIZE", true) => {
                    graph.ef_runtime = count("efRuntime", u32::MAX as usize)?;
                }
                ("EPSILON", true) => {
                    let epsilon = double(value).filter(|epsilon| *epsilon >= 0.0);
                    graph.epsilon = epsilon
                        .ok_or_else(|| wrong("epsilon", "Value is outside acceptable bounds"))?;
                }
                (option, _) if IGNORED.contains(&option) => {}
                _ => {
                    return Err(format!(
                        "Bad arguments for algorithm {algorithm}: {}",
                        shown(name)
                    )
                    .into());
                }
            }
        }
        let missing = |option| missing(&algorithm, option);
        Ok(VectorField {
            element: element.ok_or_else(|| missing("TYPE"))?,
            dimensions: dimensions.ok_or_else(|| missing("DIM"))?,
            metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
            graph: has_graph.then_some(graph),
        })
    }

    pub(crate) fn blob_bytes(&self) -> usize {
        self.dimensions * ELEMENTS[self.element as usize].2
    }

    /// The names of its type and its metric.
    pub(crate) fn names(&self) -> (&'static str, &'static str) {
        (ELEMENTS[self.element as usize].1, METRICS[self.metric as usize].1)
    }

    /// A hash's value, if it has the right size.
    pub(crate) fn checked<'b>(
        &self,
        blob: Cow<'b, [u8]>,
    ) -> std::result::Result<Cow<'b, [u8]>, Failure> {
        let (given, wanted) = (blob.len(), self.blob_bytes());
        let wrong =
            || format!("Could not add vector with blob size {given} (expected size {wanted})");
        (given == wanted).then_some(blob).ok_or_else(wrong)
    }

    /// The blob of a JSON array.
    pub(crate) fn of_numbers(&self, items: &[Datum<'_>]) -> std::result::Result<Vec<u8>, Failure> {
        if items.len() != self.dimensions {
            return Err(format!(
                "Invalid vector length. Expected {}, got {}",
                self.dimensions,
                items.len()
            ));
        }
        let mut blob = Vec::with_capacity(self.blob_bytes());
        for item in items {
            let number = item.as_number().ok_or("Invalid vector element: it is not a number")?;
            match self.element {
                Element::Float32 => blob.extend((number as f32).to_le_bytes()),
                Element::Float64 => blob.extend(number.to_le_bytes()),
                Element::Float16 => blob.extend(to_float16(number as f32).to_le_bytes()),
                Element::BFloat16 => {
                    blob.extend((rounded((number as f32).to_bits(), 16) as u16).to_le_bytes())
                }
                Element::Int8 => blob.push(number as i8 as u8),
                Element::UInt8 => blob.push(number as u8),
            }
        }
        Ok(blob)
    }
}

fn missing(algorithm: &str, option: &str) -> Error {
    let what = format!("cannot create {algorithm} index without specifying {option} argument");
    format!("Missing mandatory parameter: {what}").into()
}

/// Drops the lowest bits, rounding to the nearest, and to an even one in the middle.
fn rounded(bits: u32, dropped: u32) -> u32 {
    (bits + (1 << (dropped - 1)) - 1 + (bits >> dropped & 1)) >> dropped
}

/// Scaling moves the exponent into the range of a half, whose bits are then the middle ones of the float.
fn to_float16(number: f32) -> u16 {
    const INFINITY: u32 = 0x7C00;
    let magnitude =
        rounded((number.abs() / super::distance::FLOAT16_SCALE).to_bits(), 13).min(INFINITY);
    ((number.to_bits() >> 16 & 0x8000) | magnitude) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_numbers_are_rounded_to_halves() {
        for (number, bits) in [
            (1.0, 0x3C00),
            (-2.0, 0xC000),
            (0.1, 0x2E66),
            (65_504.0, 0x7BFF),
            (1e9, 0x7C00),
            (6e-8, 1),
        ] {
            assert_eq!(to_float16(number), bits, "{number}");
        }
    }
}
