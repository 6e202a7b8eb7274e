//! Numbers as C prints them with `%.14g`, which is the format of Lua and its JSON library.

/// `%.{precision}g`; `precision` is not 0.
pub(super) fn general(value: f64, precision: usize) -> String {
    if !value.is_finite() {
        let sign = if value.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if value.is_nan() { "nan" } else { "inf" });
    }
    let shown = format!("{:.*e}", precision - 1, value);
    let (mantissa, exponent) = shown.split_once('e').expect("scientific notation has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    if exponent < -4 || exponent >= precision as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", trimmed(mantissa), exponent.abs());
    }
    // Formats the value, not the mantissa: that is rounded, and rounding it again could differ.
    let decimals = usize::try_from(precision as i32 - 1 - exponent).unwrap_or(0);
    trimmed(&format!("{value:.decimals$}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_as_in_c() {
        for (value, expected) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (1.0, "1"),
            (100.0, "100"),
            (-5000.0, "-5000"),
            (0.1, "0.1"),
            (0.0003, "0.0003"),
            (0.00003, "3e-05"),
            (1e14, "1e+14"),
            (99_999_999_999_999.0, "99999999999999"),
            (1.0 / 3.0, "0.33333333333333"),
            (1e300, "1e+300"),
            (123_456_789_012_345_680.0, "1.2345678901235e+17"),
            (999_999_999_999_999.0, "1e+15"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN.copysign(1.0), "nan"),
            (f64::NAN.copysign(-1.0), "-nan"),
        ] {
            assert_eq!(general(value, 14), expected);
        }
        assert_eq!(general(123.456, 3), "123");
    }
}
