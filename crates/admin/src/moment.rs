//! Moments as people, logs and databases write them.

use std::fmt;

use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

const FORMS: &str =
    "write it as 2026-12-22T03:00:00Z, \"2026-12-22 04:00 +01:00\", \"10min ago\" or @1797908400";

/// A date with its time, as `strptime` writes it. A zone may follow each.
const FORMATS: [&str; 17] = [
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y/%m/%d %H:%M:%S%.f",
    "%Y-%m-%dT%H:%M",
    "%Y-%m-%d %H:%M",
    "%Y%m%dT%H%M%S%.f",
    "%Y-%m-%d %I:%M:%S %p",
    "%Y-%m-%d %I:%M %p",
    // `date`, in three locales, with the zone moved to the end.
    "%a %b %d %H:%M:%S%.f %Y",
    "%a %b %d %I:%M:%S %p %Y",
    "%a %d %b %H:%M:%S %Y",
    "%a %d %b %Y %I:%M:%S %p",
    // Mail and HTTP, JavaScript, the log of Redis, and those of web servers.
    "%a, %d %b %Y %H:%M:%S",
    "%a %b %d %Y %H:%M:%S",
    "%d %b %Y %H:%M:%S%.f",
    "%d/%b/%Y:%H:%M:%S",
    "%Y-%m-%d",
];

/// Names of zones with one meaning, and their hours. Others, such as CST, IST and BST, have several.
const ZONES: [(&str, i8); 19] = [
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("MSK", 3),
    ("JST", 9),
    ("KST", 9),
    ("AEST", 10),
    ("AEDT", 11),
    ("EDT", -4),
    ("EST", -5),
    ("MDT", -6),
    ("MST", -7),
    ("PDT", -7),
    ("PST", -8),
];

/// Why a text is not accepted as a moment. Each message says how to write it instead.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MomentError {
    #[error("{FORMS}")]
    Invalid,
    #[error("this number could be a date or a Unix time: {FORMS}")]
    AmbiguousNumber,
    #[error("{0} may mean several time zones: write its offset instead, such as +05:30")]
    AmbiguousZone(String),
}

/// A moment, and how its text was understood.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// In Unix milliseconds.
    pub(crate) ms: u64,
    text: String,
    /// What was assumed, as the rest of a sentence.
    assumed: &'static str,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is {}{}", self.text, shown(self.ms), self.assumed)
    }
}

/// A moment in UTC, which `--at` takes as exactly that.
pub(crate) fn shown(ms: u64) -> String {
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", at.unwrap_or(Timestamp::MAX))
}

/// Reads a moment. The error says why it is not clear.
pub(crate) fn parse(text: &str) -> Result<Moment, MomentError> {
    let text = text.trim().trim_matches(['[', ']']);
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let (at, assumed) = if let Some(seconds) = text.strip_prefix('@').filter(|rest| is_number(rest))
    {
        (from_unix(seconds, 1.0)?, "")
    } else if is_number(text) {
        match text.split('.').next().map_or(0, str::len) {
            10 => (from_unix(text, 1.0)?, ", taken as Unix seconds"),
            13 => (from_unix(text, 1e-3)?, ", taken as Unix milliseconds"),
            _ => return Err(MomentError::AmbiguousNumber),
        }
    } else if text.eq_ignore_ascii_case("now") {
        (Timestamp::now(), "")
    } else if let Some(ago) = text.strip_suffix("ago") {
        let ago = humantime::parse_duration(ago.trim()).map_err(|_| MomentError::Invalid)?;
        (Timestamp::now().checked_sub(ago).map_err(|_| MomentError::Invalid)?, "")
    } else {
        date(text)?
    };
    let ms = u64::try_from(at.as_millisecond()).map_err(|_| MomentError::Invalid)?;
    Ok(Moment { ms, text: text.into(), assumed })
}

fn from_unix(number: &str, unit_seconds: f64) -> Result<Timestamp, MomentError> {
    let seconds = number.parse::<f64>().map_err(|_| MomentError::Invalid)? * unit_seconds;
    // Rounded, since a fraction is not exact.
    let since =
        SignedDuration::try_from_secs_f64(seconds + 0.000_01).map_err(|_| MomentError::Invalid)?;
    Timestamp::from_duration(since).map_err(|_| MomentError::Invalid)
}

fn date(text: &str) -> Result<(Timestamp, &'static str), MomentError> {
    // JavaScript adds the zone's long name.
    let mut words: Vec<&str> = text.split(" (").next().unwrap_or(text).split_whitespace().collect();
    if let [_, _, _, .., zone, year] = &mut words[..]
        && year.len() == 4
        && year.parse::<u16>().is_ok()
        && !zone.contains(':')
    {
        std::mem::swap(zone, year);
    }
    let mut text = words.join(" ");
    // Python and Java log a comma before the milliseconds.
    if text.get(19..20) == Some(",") {
        text.replace_range(19..20, ".");
    }
    for format in FORMATS {
        let Ok((parts, length)) = BrokenDownTime::parse_prefix(format, &text) else { continue };
        let (Ok(civil), rest) = (parts.to_datetime(), text[length..].trim()) else { continue };
        // Two digits may be a day as well as a year.
        if civil.year() < 1970 {
            continue;
        }
        let (offset, assumed) = match rest {
            "" if parts.hour().is_none() => (Offset::UTC, ", the beginning of that day in UTC"),
            "" => (Offset::UTC, ", taken as UTC"),
            rest if let Some(offset) = zone(rest)? => (offset, ""),
            _ => continue,
        };
        return Ok((offset.to_timestamp(civil).map_err(|_| MomentError::Invalid)?, assumed));
    }
    Err(MomentError::Invalid)
}

/// `None`: it is no zone.
fn zone(text: &str) -> Result<Option<Offset>, MomentError> {
    // Go writes both the offset and the name.
    let text = text
        .split_once(' ')
        .filter(|(_, name)| is_name(name) || name.starts_with(['+', '-']))
        .map_or(text, |(offset, _)| offset);
    let number = text.strip_prefix("GMT").filter(|rest| rest.len() == 5).unwrap_or(text);
    if let Ok(parts) =
        BrokenDownTime::parse("%z", number).or_else(|_| BrokenDownTime::parse("%:::z", number))
    {
        return Ok(parts.offset());
    }
    let named = ZONES.iter().chain(&[("Z", 0)]).find(|(name, _)| name.eq_ignore_ascii_case(text));
    match named {
        Some((_, hours)) => Ok(Offset::from_hours(*hours).ok()),
        None if is_name(text) => Err(MomentError::AmbiguousZone(text.into())),
        None => Ok(None),
    }
}

fn is_name(text: &str) -> bool {
    (3..=5).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_can_be_written_as_people_logs_and_databases_do() {
        let with_fraction = "2026-12-22T03:00:00.250Z|2026-12-22 03:00:00.250|@1797908400.250|1797908400250|\
            2026-12-22T04:00:00.250+01:00|2026-12-22T08:30:00.250+05:30|2026-12-21 22:00:00.250123-05|\
            2026-12-22 04:00:00.25 +0100 CET|22 Dec 2026 03:00:00.250|2026-12-22 03:00:00,250";
        let whole = " 2026-12-22 03:00 |1797908400|2026-12-22 03:00:00 UTC|2026-12-22 03:00:00+00|\
            Tue Dec 22 04:00:00 CET 2026|Tue Dec 22 03:00:00 AM UTC 2026|Mon Dec 21 10:00:00 PM EST 2026|\
            Tue, 22 Dec 2026 05:00:00 +0200|Tue Dec 22 04:00:00 2026 +0100|[22/Dec/2026:04:00:00 +0100]|\
            20261222T030000Z|Tue Dec 22 2026 04:00:00 GMT+0100 (Central European Standard Time)|2026/12/22 03:00:00";
        for (texts, ms) in [(with_fraction, 1_797_908_400_250), (whole, 1_797_908_400_000)] {
            texts
                .split('|')
                .for_each(|text| assert_eq!(parse(text).map(|at| at.ms), Ok(ms), "{text}"));
        }
        let said = "\"2026-12-22\" is 2026-12-22T00:00:00.000Z, the beginning of that day in UTC";
        assert_eq!(parse("2026-12-22").unwrap().to_string(), said);
        let (ago, now) = (parse("1h 30min ago").unwrap().ms, parse("now").unwrap().ms);
        assert!((5_399_000..5_460_000).contains(&(now - ago)));
    }

    #[test]
    fn what_is_not_clear_is_refused() {
        let texts = "yesterday|@x|@-5|-3h ago|2026-13-01T00:00:00Z|01/02/2026 03:00:00|20261222|03:00|26-12-22 03:00||\
            2026-12-22 03:00:00 CST|2026-12-22 15:00:00 AM|Mon Dec 22 03:00:00 UTC 2026|2026-12-22 03:00:00 \
            Europe/Berlin";
        texts
            .split('|')
            .for_each(|text| assert!(parse(text).is_err(), "{text}: {:?}", parse(text)));
    }
}
