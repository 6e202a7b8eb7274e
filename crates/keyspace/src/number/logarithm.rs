//! A natural logarithm that is the same on every platform, since replicas store what is computed with it.
//!
//! It is computed with integers of 64 binary places. So nearly all results are rounded correctly, like those that Redis
//! gets from its C library; near 1, the last places may differ.

/// Binary places of the integers.
const PLACES: u32 = 64;

/// The logarithm of 2.
const LN_2: i128 = 0xB172_17F7_D1CF_79AC;

const MANTISSA_BITS: u32 = f64::MANTISSA_DIGITS - 1;
const EXPONENT_BIAS: i128 = 1023;

/// The natural logarithm of a positive, finite number.
pub(crate) fn ln(number: f64) -> f64 {
    if number < f64::MIN_POSITIVE {
        const SCALE_BITS: u32 = 54;
        let scaled = number * (1_u64 << SCALE_BITS) as f64;
        return if number > 0.0 {
            ln(scaled) - ln((1_u64 << SCALE_BITS) as f64)
        } else {
            f64::NEG_INFINITY
        };
    }
    let bits = i128::from(number.to_bits());
    let mut exponent = (bits >> MANTISSA_BITS) - EXPONENT_BIAS;
    let mantissa = bits & ((1 << MANTISSA_BITS) - 1) | 1 << MANTISSA_BITS;
    // The mantissa is a number from 1 to 2. Those from 1.5 are halved, since the series is for numbers near 1.
    let mut one = 1 << MANTISSA_BITS;
    if mantissa >= one + one / 2 {
        one *= 2;
        exponent += 1;
    }
    // The series of 2 * artanh((x - 1) / (x + 1)).
    let ratio = ((mantissa - one) << PLACES) / (mantissa + one);
    let square = (ratio * ratio) >> PLACES;
    let (mut power, mut sum, mut divisor) = (ratio, 0, 1);
    while power.abs() > 1 {
        sum += power / divisor;
        power = (power * square) >> PLACES;
        divisor += 2;
    }
    (2 * sum + exponent * LN_2) as f64 / (1_u128 << PLACES) as f64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_values_are_exact() {
        let known = [
            (1.0, 0.0),
            (2.0, std::f64::consts::LN_2),
            (10.0, std::f64::consts::LN_10),
            (0.01, -4.605170185988091),
            (0.005, -5.298317366548036),
            (0.001, -6.907755278982137),
            (1e300, 690.7755278982137),
            (0.0, f64::NEG_INFINITY),
        ];
        for (number, logarithm) in known {
            assert_eq!(ln(number), logarithm, "{number}");
        }
    }

    proptest! {
        /// Compares with the C library of this machine.
        #[test]
        fn results_equal_the_c_library_to_the_last_place(number in prop_oneof![0.0..0.9, 1.1..1e9, 1e9..1e300]) {
            let theirs = f64::ln(number);
            prop_assert!((ln(number) - theirs).abs() <= theirs.abs() * f64::EPSILON, "{number:e}");
        }
    }
}
