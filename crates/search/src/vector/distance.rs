//! Distances between vectors, with the processor's vector instructions, which are chosen at run time.
//!
//! Sums have a fixed number of lanes, and multiplication and addition are never fused. So every processor gets the
//! same bits, and shards on different machines agree on the order of their results.
//!
//! Most comparisons only show that a vector is too far, and their time is that of reading it from memory. So a vector
//! of FLOAT32 has the upper halves of all its numbers first. Those give a lower bound of the distance, which is mostly
//! enough. The results are the same as without that.

use std::ops::{Add, Mul, Range, Sub};

use fearless_simd::{Level, dispatch};

use super::field::{Element, Metric, VectorField};

/// Enough for two registers of the widest kind, so that one addition need not wait for the other.
const LANES: usize = 32;

/// Numbers between two checks of whether a sum has exceeded its bound. A check costs as much as 50 of them.
const NUMBERS_PER_CHECK: usize = 4 * LANES;

/// 2^112: the difference between the exponents' offsets in a float and in a half.
pub(super) const FLOAT16_SCALE: f32 = f32::from_bits(0x7780_0000);

/// Shorter vectors take hardly more than one read from memory anyway.
const ROUGH_DIMENSIONS_MIN: usize = 64;

/// More than the roundings of two sums can add up to, as a part of their terms.
const ROUNDING: f64 = 3e-4;

/// Beyond these, sums of floats lose more than that.
const ORDINARY: Range<f64> = 1e-25..1e35;

/// A vector to be compared.
#[derive(Default)]
pub(super) struct Probe {
    pub(super) bytes: Box<[u8]>,
    /// The sum of its squares, unless the metric is L2.
    norm: f64,
    /// The Euclidean distance between it and its upper halves.
    error: f64,
}

impl VectorField {
    pub(super) fn probe(&self, blob: &[u8]) -> Probe {
        let mut probe = Probe { bytes: blob.into(), norm: 0.0, error: 0.0 };
        if self.element == Element::Float32 {
            let (upper, lower) = probe.bytes.as_chunks_mut::<2>().0.split_at_mut(self.dimensions);
            for ((upper, lower), [a, b, c, d]) in
                upper.iter_mut().zip(lower).zip(blob.as_chunks().0)
            {
                (*upper, *lower) = ([*c, *d], [*a, *b]);
            }
            let mut rough = probe.bytes.clone();
            rough[2 * self.dimensions..].fill(0);
            // The least float makes up for squares that are too small for one.
            let squares = sum_of::<true>(self.element, (&probe.bytes, &rough), f64::INFINITY);
            probe.error = (squares * (1.0 + ROUNDING) + f64::from(f32::MIN_POSITIVE)).sqrt();
        }
        if self.metric != Metric::L2 {
            probe.norm = sum_of::<false>(self.element, (&probe.bytes, &probe.bytes), f64::INFINITY);
        }
        probe
    }

    /// The distance, or any number above `bound` if the distance is. It is never NaN.
    #[inline]
    pub(super) fn distance(&self, one: &Probe, other: &Probe, bound: f64) -> f64 {
        let blobs = (&one.bytes[..], &other.bytes[..]);
        let distance = match self.metric {
            _ if self.is_surely_beyond(one, other, bound) => f64::INFINITY,
            Metric::L2 => sum_of::<true>(self.element, blobs, bound),
            _ => self.of_product(one, other, sum_of::<false>(self.element, blobs, f64::INFINITY)),
        };
        match self.element {
            _ if distance.is_nan() || (one.norm + other.norm).is_nan() => f64::INFINITY,
            Element::Float64 => distance,
            _ => f64::from(distance as f32),
        }
    }

    fn of_product(&self, one: &Probe, other: &Probe, product: f64) -> f64 {
        match self.metric {
            // A vector of zeros has no direction, and counts as orthogonal to all.
            Metric::Cosine if one.norm == 0.0 || other.norm == 0.0 => 1.0,
            Metric::Cosine => (1.0 - product / (one.norm * other.norm).sqrt()).max(0.0),
            _ => 1.0 - product,
        }
    }

    /// Whether the upper halves alone show that the distance is above the bound.
    #[inline]
    fn is_surely_beyond(&self, one: &Probe, other: &Probe, bound: f64) -> bool {
        if self.element != Element::Float32
            || self.dimensions < ROUGH_DIMENSIONS_MIN
            || bound == f64::INFINITY
        {
            return false;
        }
        let halves = (&one.bytes[..2 * self.dimensions], &other.bytes[..2 * self.dimensions]);
        if self.metric == Metric::L2 {
            let limit = (bound.sqrt() + one.error + other.error).powi(2) * (1.0 + ROUNDING);
            return ORDINARY.contains(&limit)
                && sum_of::<true>(Element::BFloat16, halves, limit) > limit;
        }
        let lengths = (one.norm.sqrt(), other.norm.sqrt());
        let doubt =
            one.error * lengths.1 + other.error * lengths.0 + ROUNDING * lengths.0 * lengths.1;
        ORDINARY.contains(&one.norm) && ORDINARY.contains(&other.norm) && {
            let product = sum_of::<false>(Element::BFloat16, halves, f64::INFINITY);
            f64::from(self.of_product(one, other, product + doubt) as f32) > bound
        }
    }
}

/// The sum of the squared differences, or else of the products.
fn sum_of<const DIFFERENCES: bool>(element: Element, blobs: (&[u8], &[u8]), bound: f64) -> f64 {
    dispatch!(Level::new(), _simd => sum_of_element::<DIFFERENCES>(element, blobs, bound))
}

#[inline(always)]
fn sum_of_element<const DIFFERENCES: bool>(
    element: Element,
    blobs: (&[u8], &[u8]),
    bound: f64,
) -> f64 {
    let ((one, other), half) = (blobs, blobs.0.len() / 2);
    let (halves, whole) =
        ([one.split_at(half), other.split_at(half)], [(one, one), (other, other)]);
    match element {
        Element::Float32 => sum::<_, _, DIFFERENCES>(halves, bound, |upper, lower| {
            f32::from_bits(from_bfloat16(upper).to_bits() | u32::from(u16::from_le_bytes(lower)))
        }),
        Element::Float64 => sum::<_, _, DIFFERENCES>(whole, bound, |it, _| f64::from_le_bytes(it)),
        Element::Float16 => sum::<_, _, DIFFERENCES>(whole, bound, |it, _| from_float16(it)),
        Element::BFloat16 => sum::<_, _, DIFFERENCES>(whole, bound, |it, _| from_bfloat16(it)),
        Element::Int8 => sum::<_, _, DIFFERENCES>(whole, bound, |[it], _| f32::from(it as i8)),
        Element::UInt8 => sum::<_, _, DIFFERENCES>(whole, bound, |[it], _| f32::from(it)),
    }
}

/// Has no branch, so that it is vectorized. Infinities become 65,536 and more.
#[inline(always)]
fn from_float16(bytes: [u8; 2]) -> f32 {
    let bits = u32::from(u16::from_le_bytes(bytes));
    f32::from_bits((bits & 0x8000) << 16 | (bits & 0x7FFF) << 13) * FLOAT16_SCALE
}

#[inline(always)]
fn from_bfloat16(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

/// `f32` or `f64`.
trait Float:
    Copy + Default + Into<f64> + Add<Output = Self> + Sub<Output = Self> + Mul<Output = Self>
{
}

impl Float for f32 {}
impl Float for f64 {}

/// Each vector comes in two parts, and `read` makes a number of a piece of each.
#[inline(always)]
fn sum<F: Float, const BYTES: usize, const DIFFERENCES: bool>(
    [one, other]: [(&[u8], &[u8]); 2],
    bound: f64,
    read: impl Fn([u8; BYTES], [u8; BYTES]) -> F,
) -> f64 {
    let term =
        |one: F, other: F| if DIFFERENCES { (one - other) * (one - other) } else { one * other };
    let ((a, a_rest), (b, b_rest)) = (blocks(one.0), blocks(one.1));
    let ((c, c_rest), (d, d_rest)) = (blocks(other.0), blocks(other.1));
    let mut lanes = [F::default(); LANES];
    for (block, ((a, b), (c, d))) in (1..).zip(a.iter().zip(b).zip(c.iter().zip(d))) {
        for lane in 0..LANES {
            lanes[lane] = lanes[lane] + term(read(a[lane], b[lane]), read(c[lane], d[lane]));
        }
        // Squares only add, so the rest of a far vector need not be read from memory.
        if DIFFERENCES && block % (NUMBERS_PER_CHECK / LANES) == 0 && total(lanes).into() > bound {
            return f64::INFINITY;
        }
    }
    let mut rest = F::default();
    for ((a, b), (c, d)) in a_rest.iter().zip(b_rest).zip(c_rest.iter().zip(d_rest)) {
        rest = rest + term(read(*a, *b), read(*c, *d));
    }
    (total(lanes) + rest).into()
}

#[inline(always)]
fn blocks<const BYTES: usize>(part: &[u8]) -> (&[[[u8; BYTES]; LANES]], &[[u8; BYTES]]) {
    part.as_chunks().0.as_chunks()
}

#[inline(always)]
fn total<F: Float>(lanes: [F; LANES]) -> F {
    #[inline(always)]
    fn halved<F: Float, const HALF: usize>(lanes: &[F]) -> [F; HALF] {
        let mut half = [F::default(); HALF];
        for lane in 0..HALF {
            half[lane] = lanes[lane] + lanes[lane + HALF];
        }
        half
    }
    let [a, b, c, d] = halved::<F, 4>(&halved::<F, 8>(&halved::<F, 16>(&lanes)));
    (a + c) + (b + d)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Datum;

    #[test]
    fn the_upper_halves_never_hide_a_vector_within_the_bound() {
        let mut random = fastrand::Rng::with_seed(1);
        for round in 0..3000 {
            let metric = [Metric::L2, Metric::Ip, Metric::Cosine][round % 3];
            let field =
                VectorField { element: Element::Float32, dimensions: 70, metric, graph: None };
            let (scale, offset) =
                (10f32.powi(random.i32(-25..20)), [0.0, -0.5, 100.0][random.usize(..3)]);
            let [one, other] = [(); 2].map(|()| {
                let numbers = (0..field.dimensions).map(|_| (random.f32() + offset) * scale);
                field.probe(&numbers.flat_map(f32::to_le_bytes).collect::<Vec<_>>())
            });
            let exact = field.distance(&one, &other, f64::INFINITY);
            assert_eq!(field.distance(&one, &other, exact), exact, "{metric:?}, {scale}, {offset}");
        }
    }

    #[test]
    fn every_type_and_metric_has_the_distance_of_its_definition() {
        use Element::{BFloat16, Float16, Float32, Float64, Int8, UInt8};
        for element in [Float32, Float64, Float16, BFloat16, Int8, UInt8] {
            for dimensions in [1, 31, 32, 200] {
                let numbers = |step: usize| (1..=dimensions).map(move |at| (at * step % 11) as f64);
                let sum = |term: fn(f64, f64) -> f64| {
                    numbers(3).zip(numbers(7)).map(|(a, b)| term(a, b)).sum::<f64>()
                };
                let product = sum(|a, b| a * b);
                for (metric, wanted) in [
                    (Metric::L2, sum(|a, b| (a - b) * (a - b))),
                    (Metric::Ip, 1.0 - product),
                    (
                        Metric::Cosine,
                        1.0 - product / (sum(|a, _| a * a) * sum(|_, b| b * b)).sqrt(),
                    ),
                ] {
                    let field = VectorField { element, dimensions, metric, graph: None };
                    let blob = |step| {
                        field
                            .of_numbers(&numbers(step).map(Datum::Double).collect::<Vec<_>>())
                            .unwrap()
                    };
                    let distance = |bound| {
                        field.distance(&field.probe(&blob(3)), &field.probe(&blob(7)), bound)
                    };
                    let found = distance(f64::INFINITY);
                    assert!((found - wanted).abs() < 1e-6, "{field:?}: {found} is not {wanted}");
                    assert_eq!(distance(found), found);
                    assert!(distance(found - 1.0) > found - 1.0);
                }
            }
        }
    }
}
