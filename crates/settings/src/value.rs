//! Parses and checks the text of one setting, with Redis' error texts.
//!
//! Pure: the parent module stores the results.

use keyspace::events::Classes;

use super::Kind;
use crate::InvalidValue;

/// INFO shows each for every command.
const PERCENTILES_MAX: usize = 2048;

/// A checked value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// A number; 0 or 1 for no and yes; the index of a word in a choice.
    Number(u64),
    /// New limits for some classes.
    OutputLimits(Vec<(OutputClass, OutputLimit)>),
    /// A password.
    Secret(String),
    /// A file's name.
    Path(String),
    /// Any text.
    Text(String),
    /// Names with one space between them.
    MasterNames(String),
    /// A zone's name.
    Zone(String),
}

/// The bit of a [`Kind::BytesOrPercent`] that marks a percentage.
pub(super) const PERCENT: u64 = 1 << 63;

/// Most names for masters: each has its own events, which every subscriber gets.
pub(super) const MASTERS_MAX: usize = 16;

/// Longest name of a master: it is part of every event.
const MASTER_NAME_BYTES_MAX: usize = 128;

/// Longest name of a zone: CLUSTER SLOTS repeats it for every range of slots.
pub(super) const ZONE_BYTES_MAX: usize = 256;

/// Classes of clients that share limits on unread replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputClass {
    /// Ordinary clients.
    Normal,
    /// Servers that follow by PSYNC. Our own replicas do not use client connections.
    Replica,
    /// Subscribers.
    Pubsub,
}

impl OutputClass {
    /// All classes, with the names that CONFIG GET prints.
    pub(super) const ALL: [(OutputClass, &'static str); 3] = [
        (OutputClass::Normal, "normal"),
        (OutputClass::Replica, "slave"),
        (OutputClass::Pubsub, "pubsub"),
    ];

    fn parse(word: &str) -> Option<OutputClass> {
        if word.eq_ignore_ascii_case("replica") {
            return Some(OutputClass::Replica);
        }
        let found = OutputClass::ALL.iter().find(|(_, name)| name.eq_ignore_ascii_case(word));
        found.map(|(class, _)| *class)
    }
}

/// Bytes of unread replies at which a client is closed; 0 is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// Closed at once above this.
    pub hard_bytes: u64,
    /// Closed when above this...
    pub soft_bytes: u64,
    /// ...for this long.
    pub soft_seconds: u64,
}

/// Parses `text` as a value of that kind; the error is the reason that CONFIG SET reports.
pub(super) fn parse(kind: Kind, text: &str) -> Result<Value, InvalidValue> {
    match kind {
        Kind::Bool => match parse_bool(text) {
            Some(is_on) => Ok(Value::Number(is_on.into())),
            None => Err("argument must be 'yes' or 'no'".into()),
        },
        Kind::Integer { min, max } => {
            let number: i128 =
                text.trim().parse().map_err(|_| "argument couldn't be parsed into an integer")?;
            within(number, min, max)
        }
        Kind::Bytes { min, max } => {
            let number = parse_bytes(text).ok_or_else(|| no_memory_value(text))?;
            within(i128::from(number), min, max)
        }
        Kind::BytesOrPercent => parse_bytes_or_percent(text),
        Kind::Choice(words) => {
            let text =
                parse_bool(text).map_or(text.trim(), |is_on| if is_on { "yes" } else { "no" });
            let found = words.iter().position(|word| word.eq_ignore_ascii_case(text));
            found.map(|index| Value::Number(index as u64)).ok_or_else(|| {
                InvalidValue(format!(
                    "argument(s) must be one of the following: {}",
                    words.join(", ")
                ))
            })
        }
        Kind::Events => {
            let classes = Classes::parse(text);
            let classes = classes.ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?;
            Ok(Value::Number(classes.0.into()))
        }
        Kind::OutputLimits => parse_output_limits(text).map(Value::OutputLimits),
        Kind::Secret => Ok(Value::Secret(text.to_owned())),
        Kind::Path => Ok(Value::Path(text.to_owned())),
        Kind::Text => Ok(Value::Text(text.to_owned())),
        Kind::Permissions => match u32::from_str_radix(text, 8) {
            Ok(0..=0o777) => Ok(Value::Text(text.to_owned())),
            Ok(_) => Err("argument must be between 0 and 777 inclusive".into()),
            Err(_) => Err("argument couldn't be parsed as an octal number".into()),
        },
        Kind::SavePoints => parse_save_points(text),
        Kind::Percentiles if text.split_ascii_whitespace().count() > PERCENTILES_MAX => {
            Err("there are more than 2048 percentiles: name fewer".into())
        }
        Kind::Percentiles => {
            let is_one = |word: &str| word.parse::<f64>().is_ok_and(|n| (0.0..=100.0).contains(&n));
            // Without the space, it could be a decimal comma.
            let text = text.replace(", ", " ");
            let all = text.split_ascii_whitespace().all(is_one);
            all.then_some(Value::Text(text)).ok_or_else(|| {
                "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]".into()
            })
        }
        Kind::MasterNames => parse_master_names(text).map(Value::MasterNames),
        // INFO has the name on a line of its own.
        Kind::Zone => match text.len() <= ZONE_BYTES_MAX && !text.contains(char::is_control) {
            true => Ok(Value::Zone(text.to_owned())),
            false => Err(InvalidValue(format!(
                "argument must be one line of at most {ZONE_BYTES_MAX} bytes"
            ))),
        },
        Kind::OrNone { max } if text == "-1" => Ok(Value::Number(none_above(max))),
        Kind::OrNone { max } => {
            let number: i128 =
                text.trim().parse().map_err(|_| "argument couldn't be parsed into an integer")?;
            let within = within(number, 0, max);
            within.map_err(|_| {
                InvalidValue(format!("argument must be between -1 and {max} inclusive"))
            })
        }
        Kind::Alias(id) => parse(id.row().kind, text),
    }
}

fn parse_bytes_or_percent(text: &str) -> Result<Value, InvalidValue> {
    match text.trim().strip_suffix('%').map(str::parse::<u64>) {
        Some(Ok(percent @ ..=100)) => Ok(Value::Number(PERCENT | percent)),
        Some(Ok(_)) => Err("percentage argument must be less or equal to 100".into()),
        _ => match parse_bytes(text).filter(|bytes| *bytes < PERCENT) {
            Some(bytes) => Ok(Value::Number(bytes)),
            None => Err("argument must be a memory or percent value".into()),
        },
    }
}

fn parse_save_points(text: &str) -> Result<Value, InvalidValue> {
    let numbers: Option<Vec<u32>> =
        text.split_ascii_whitespace().map(|word| word.parse().ok()).collect();
    let is_point = |pair: &[u32]| pair.len() == 2 && pair[0] > 0;
    match numbers.is_some_and(|numbers| numbers.chunks(2).all(is_point)) {
        true => Ok(Value::Text(text.to_owned())),
        false => Err("Invalid save parameters".into()),
    }
}

/// The number that stores -1, above every valid value.
pub(super) fn none_above(max: u64) -> u64 {
    max + 1
}

fn within(number: i128, min: u64, max: u64) -> Result<Value, InvalidValue> {
    match u64::try_from(number) {
        Ok(number) if (min..=max).contains(&number) => Ok(Value::Number(number)),
        _ => Err(InvalidValue(format!("argument must be between {min} and {max} inclusive"))),
    }
}

/// `yes` and `no` as Redis writes them, or `true` and `false` as TOML and YAML do.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "yes" | "true" => Some(true),
        "no" | "false" => Some(false),
        _ => None,
    }
}

/// A number of bytes as Redis writes it, where `1k` is 1000 and `1kb` 1024, or as Kubernetes does: `1Ki`, `1KiB`. With
/// a unit it may have a fraction.
pub(super) fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let digits = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
    let (number, unit) = (&text[..digits], text[digits..].trim_start().to_ascii_lowercase());
    let factor = match unit.as_bytes() {
        [] | b"b" => 1,
        [prefix, rest @ ..] => {
            let power = (1..).zip(b"kmgt").find(|(_, known)| *known == prefix)?.0;
            match rest {
                [] => 1000_u128.pow(power),
                b"b" | b"i" | b"ib" => 1024_u128.pow(power),
                _ => return None,
            }
        }
    };
    let whole_bytes = |whole: &str| Some(u128::from(whole.parse::<u64>().ok()?) * factor);
    let Some((whole, fraction)) = number.split_once('.') else {
        return whole_bytes(number)?.try_into().ok();
    };
    // In many countries, 1.500 is fifteen hundred.
    let may_be_thousands = whole != "0" && fraction.len() == 3 && fraction.ends_with('0');
    if factor == 1 || may_be_thousands {
        return None;
    }
    let part = whole_bytes(fraction)? / 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let bytes = u64::try_from(whole_bytes(whole)? + part).ok()?;
    // 0 means no limit.
    (bytes > 0 || fraction.bytes().all(|digit| digit == b'0')).then_some(bytes)
}

/// Redis' reason, with an example if the number can be read in several ways.
fn no_memory_value(text: &str) -> InvalidValue {
    const REASON: &str = "argument must be a memory value";
    match text.contains(['.', ',', ' ', '_']) {
        true => InvalidValue(format!("{REASON}{MEMORY_EXAMPLE}")),
        false => REASON.into(),
    }
}

/// How to write a number of bytes, as the end of a sentence.
pub(super) const MEMORY_EXAMPLE: &str = ", such as 1500mb, 1.5gb or 2GiB";

fn parse_master_names(text: &str) -> Result<String, InvalidValue> {
    let names: Vec<&str> = text.split_ascii_whitespace().take(MASTERS_MAX + 1).collect();
    let is_new = |(index, name): (usize, &&str)| !names[..index].contains(name);
    let fits = |name: &&str| name.len() <= MASTER_NAME_BYTES_MAX;
    match names.len() <= MASTERS_MAX
        && names.iter().enumerate().all(is_new)
        && names.iter().all(fits)
    {
        true => Ok(names.join(" ")),
        false => Err(InvalidValue(format!(
            "argument must be up to {MASTERS_MAX} different names of at most \
             {MASTER_NAME_BYTES_MAX} bytes"
        ))),
    }
}

fn parse_output_limits(text: &str) -> Result<Vec<(OutputClass, OutputLimit)>, InvalidValue> {
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    if words.is_empty() || !words.len().is_multiple_of(4) {
        return Err("Wrong number of arguments in buffer limit configuration.".into());
    }
    let mut limits = Vec::new();
    for four in words.chunks_exact(4) {
        let class = OutputClass::parse(four[0])
            .ok_or("Invalid client class specified in buffer limit configuration.")?;
        let limit = parse_bytes(four[1]).zip(parse_bytes(four[2])).zip(four[3].parse().ok());
        let ((hard_bytes, soft_bytes), soft_seconds) = limit
            .ok_or("Error in hard, soft or soft_seconds setting in buffer limit configuration.")?;
        limits.push((class, OutputLimit { hard_bytes, soft_bytes, soft_seconds }));
    }
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_masters_are_different_and_limited() {
        let parse = |text: &str| parse(Kind::MasterNames, text).ok();
        let names = |text: &str| Some(Value::MasterNames(text.to_owned()));
        assert_eq!(parse(" cache\t sessions "), names("cache sessions"));
        assert_eq!(parse(""), names(""));
        let numbered = |count: usize| (0..count).map(|n| format!("m{n} ")).collect::<String>();
        assert!(parse(&numbered(MASTERS_MAX)).is_some());
        for wrong in ["a b a", &numbered(MASTERS_MAX + 1), &"x".repeat(MASTER_NAME_BYTES_MAX + 1)] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn bytes_have_the_units_of_redis_and_of_kubernetes() {
        let cases = [
            ("0", Some(0)),
            ("100b", Some(100)),
            ("1k", Some(1000)),
            ("1Kb", Some(1024)),
            ("2m", Some(2_000_000)),
            ("2MB", Some(2 << 20)),
            ("1g", Some(1_000_000_000)),
            ("1gb", Some(1 << 30)),
            ("", None),
            ("gb", None),
            ("1tb", Some(1 << 40)),
            ("1GiB", Some(1 << 30)),
            ("512Mi", Some(512 << 20)),
            ("1.5gb", Some(3 << 29)),
            ("0.250G", Some(250_000_000)),
            ("1.5", None),
            ("1.500gb", None),
            ("1,5gb", None),
            ("1.2.3gb", None),
            ("1.gb", None),
            ("0.0001kb", None),
            ("1ib", None),
            ("-1", None),
            ("1 kb", Some(1024)),
            ("99999999999gb", None),
        ];
        for (text, bytes) in cases {
            assert_eq!(parse_bytes(text), bytes, "{text:?}");
        }
    }
}
