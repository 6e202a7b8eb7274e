//! The keyspace's limits as settings in configuration files and CONFIG.
//!
//! They are replicated within a shard, so a node changes them by proposing a log entry: for CONFIG
//! SET, and for its configuration file when it starts.

use keyspace::limits::{LIMITS, Limit, LimitRow};

use super::value::parse_bytes;
use crate::InvalidValue;

/// The limit with that name or alias; case is ignored.
pub fn find(name: &str) -> Option<&'static LimitRow> {
    LIMITS.iter().find(|row| names(row).any(|known| known.eq_ignore_ascii_case(name)))
}

/// A limit's name and alias.
pub fn names(row: &'static LimitRow) -> impl Iterator<Item = &'static str> {
    std::iter::once(row.name).chain(row.alias)
}

/// Parses a limit's value; the error is the reason that CONFIG SET reports.
pub fn parse(row: &LimitRow, text: &str) -> Result<i64, InvalidValue> {
    let number = match text.parse() {
        Ok(number) => Some(number),
        Err(_) if counts_bytes(row.limit) => {
            parse_bytes(text).and_then(|bytes| i64::try_from(bytes).ok())
        }
        Err(_) => None,
    };
    let number: i64 = number.ok_or("argument couldn't be parsed into an integer")?;
    let LimitRow { min, max, .. } = *row;
    if (min..=max).contains(&number) {
        Ok(number)
    } else {
        Err(InvalidValue(format!("argument must be between {min} and {max} inclusive")))
    }
}

fn counts_bytes(limit: Limit) -> bool {
    matches!(
        limit,
        Limit::HashValue
            | Limit::SetValue
            | Limit::ZsetValue
            | Limit::StreamBytes
            | Limit::HllSparse
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_and_units_are_accepted() {
        let row = find("Hash-Max-Ziplist-Value").unwrap();
        assert_eq!(row.limit, Limit::HashValue);
        assert_eq!(parse(row, "1kb"), Ok(1024));
        assert_eq!(parse(find("list-max-listpack-size").unwrap(), "-5"), Ok(-5));
        assert!(find("hash-max").is_none());
    }

    #[test]
    fn invalid_values_fail_with_redis_errors() {
        let row = find("set-max-intset-entries").unwrap();
        assert_eq!(
            parse(row, "many").unwrap_err().to_string(),
            "argument couldn't be parsed into an integer"
        );
        assert!(
            parse(row, "-1")
                .unwrap_err()
                .to_string()
                .starts_with("argument must be between 0 and ")
        );
        assert!(parse(row, "1kb").is_err());
    }
}
