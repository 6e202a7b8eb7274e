//! Estimates the cardinality from the registers, with Ertl's improved estimator, like Redis since
//! version 5.
//!
//! Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", 2017. Uses only
//! operations whose results IEEE 754 defines exactly.

use super::hash::RANK_MAX;
use super::sketch::REGISTERS;

/// The values of 6 bits. Elements cause no more than [`RANK_MAX`], but clients can write any
/// string.
const VALUES: usize = 64;

/// 0.5 / ln 2.
const ALPHA: f64 = 0.721_347_520_444_481_7;

/// The number of registers for each value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Histogram([u32; VALUES]);

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram([0; VALUES])
    }
}

impl Histogram {
    /// Counts registers of a value below 64.
    pub(super) fn count(&mut self, value: u8, registers: u32) {
        self.0[usize::from(value) % VALUES] += registers;
    }

    /// The estimated number of different elements.
    pub(super) fn estimate(&self) -> i64 {
        let registers = REGISTERS as f64;
        let rank_max = usize::from(RANK_MAX);
        let mut sum = registers * tau((registers - f64::from(self.0[rank_max])) / registers);
        for count in self.0[1..rank_max].iter().rev() {
            sum = (sum + f64::from(*count)) * 0.5;
        }
        sum += registers * sigma(f64::from(self.0[0]) / registers);
        (ALPHA * registers * registers / sum).round() as i64
    }
}

/// The correction for registers that are still 0.
fn sigma(mut x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut weight) = (x, 1.0);
    loop {
        x *= x;
        let before = sum;
        sum += x * weight;
        weight += weight;
        if sum == before {
            return sum;
        }
    }
}

/// The correction for registers with the largest value.
fn tau(mut x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let (mut sum, mut weight) = (1.0 - x, 1.0);
    loop {
        x = x.sqrt();
        let before = sum;
        weight *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * weight;
        if sum == before {
            return sum / 3.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extreme_registers_give_finite_estimates() {
        let all = |value| {
            let mut histogram = Histogram::default();
            histogram.count(value, REGISTERS as u32);
            histogram.estimate()
        };
        assert_eq!(all(0), 0);
        assert!(all(RANK_MAX - 1) > 1 << 60);
        assert_eq!(all(RANK_MAX), i64::MAX);
        assert_eq!(all(63), i64::MAX);
    }
}
