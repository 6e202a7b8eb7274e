//! The programs for which files and payloads are written, and what their formats can express.

use std::str::FromStr;

use super::file::Header;
use super::{Dialect, VERSION, VERSION_FIELD_EXPIRIES, VERSION_WITHOUT_LISTPACKS};
use crate::psync::Needs;
use crate::wire::Fault;

/// A program that is to read what is written. The default is Ringfort, and Redis 8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RdbTarget {
    /// Whether it knows listpacks and functions, as Redis does since 7.0.
    pub(super) has_listpacks: bool,
    /// How it stores hashes with fields that expire, if it knows them.
    pub(super) field_expiries: Option<Dialect>,
    /// Whether it has the types that Redis has in modules.
    pub(super) has_modules: bool,
}

/// Why a value or a library cannot be written for a target.
pub(super) const NEEDS_FIELD_EXPIRIES: Fault =
    "it has fields that expire, which needs Redis 7.4 or Valkey 9.0";
pub(super) const NEEDS_MODULES: Fault = "its type needs Redis 8.0";
pub(super) const NEEDS_FUNCTIONS: Fault = "functions need Redis 7.0";

impl Default for RdbTarget {
    fn default() -> RdbTarget {
        RdbTarget { has_listpacks: true, field_expiries: Some(Dialect::Redis), has_modules: true }
    }
}

impl RdbTarget {
    /// What it has of what not every program has.
    pub fn has(&self) -> Needs {
        Needs { field_expiries: self.field_expiries.is_some(), modules: self.has_modules }
    }

    /// Whether a file with this header can be for this target.
    pub fn reads(&self, header: &[u8]) -> bool {
        Header::parse(header).is_some_and(|header| match (header.dialect, self.field_expiries) {
            (Dialect::Valkey, expiries) => expiries == Some(Dialect::Valkey),
            (Dialect::Redis, Some(Dialect::Redis)) => header.version <= VERSION_FIELD_EXPIRIES,
            _ if self.has_listpacks => header.version <= VERSION,
            _ => header.version <= VERSION_WITHOUT_LISTPACKS,
        })
    }
}

/// From `redis-7.0` or `valkey-9.1.2`.
impl FromStr for RdbTarget {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RdbTarget, &'static str> {
        let (name, version) = text.split_once('-').ok_or("the version is missing")?;
        let mut numbers = version.split('.').map(str::parse::<u16>);
        let mut number = || numbers.next().unwrap_or(Ok(0)).map_err(|_| "write the version as 7.2");
        let version = (number()?, number()?);
        let plain = RdbTarget { has_listpacks: true, field_expiries: None, has_modules: false };
        let field_expiries = Some(Dialect::Redis);
        match name {
            "redis" if version < (5, 0) => Err("Redis 5.0 is the oldest that is supported"),
            "redis" if version < (7, 0) => Ok(RdbTarget { has_listpacks: false, ..plain }),
            "redis" if version < (7, 4) => Ok(plain),
            "redis" if version < (8, 0) => Ok(RdbTarget { field_expiries, ..plain }),
            "redis" => Ok(RdbTarget::default()),
            "valkey" if version < (7, 2) => Err("Valkey 7.2 is the oldest version"),
            "valkey" if version < (9, 0) => Ok(plain),
            "valkey" => Ok(RdbTarget { field_expiries: Some(Dialect::Valkey), ..plain }),
            _ => Err("only files for Redis and Valkey can be written"),
        }
    }
}
