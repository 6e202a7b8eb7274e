//! The options that set a TTL (SET, GETEX, HGETEX, HSETEX), and the times of SETEX and PSETEX.

use resp::Reply;

use crate::argument::{SYNTAX, integer, invalid_expire_time, is, option_value};
use crate::command::{Arg, ArgKind};

/// The four ways to give a time, for the rows.
pub(crate) const SECONDS: Arg = Arg::new("seconds", ArgKind::Integer).after("EX");
pub(crate) const MILLISECONDS: Arg = Arg::new("milliseconds", ArgKind::Integer).after("PX");
pub(crate) const UNIX_SECONDS: Arg = Arg::new("unix-time-seconds", ArgKind::UnixTime).after("EXAT");
pub(crate) const UNIX_MILLISECONDS: Arg =
    Arg::new("unix-time-milliseconds", ArgKind::UnixTime).after("PXAT");

/// The keyword of GETEX and INCREX without a time.
pub(super) const PERSIST: Arg = Arg::keyword("persist", "PERSIST");

/// How a time is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl Form {
    /// The form that an option's keyword stands for.
    pub(crate) fn named(keyword: &[u8]) -> Option<Form> {
        if is(keyword, "EX") {
            Some(Form::Seconds)
        } else if is(keyword, "PX") {
            Some(Form::Milliseconds)
        } else if is(keyword, "EXAT") {
            Some(Form::UnixSeconds)
        } else if is(keyword, "PXAT") {
            Some(Form::UnixMilliseconds)
        } else {
            None
        }
    }

    /// Milliseconds in its unit.
    pub(crate) fn unit_ms(self) -> i64 {
        match self {
            Form::Seconds | Form::UnixSeconds => 1000,
            Form::Milliseconds | Form::UnixMilliseconds => 1,
        }
    }

    /// Whether it is relative to the command's time.
    pub(crate) fn is_relative(self) -> bool {
        matches!(self, Form::Seconds | Form::Milliseconds)
    }
}

/// A time that is not parsed yet: GETEX looks up its key before it reports an invalid time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expiration<'a> {
    pub(super) form: Form,
    pub(super) amount: &'a [u8],
}

impl Expiration<'_> {
    /// The Unix time in milliseconds. Unlike EXPIRE, these commands refuse 0 and negative numbers.
    pub(super) fn unix_ms(self, now_ms: u64, command: &str) -> Result<u64, Reply<'static>> {
        let amount = integer(self.amount)?;
        let base_ms = if self.form.is_relative() { now_ms as i64 } else { 0 };
        let time_ms = Some(amount)
            .filter(|&amount| amount > 0)
            .and_then(|amount| amount.checked_mul(self.form.unit_ms()))
            .and_then(|amount_ms| amount_ms.checked_add(base_ms))
            .ok_or_else(|| invalid_expire_time(command))?;
        Ok(time_ms as u64)
    }
}

/// What the options say about a key's TTL.
#[derive(Clone, Copy, Debug)]
pub(super) enum TtlOption<'a> {
    /// Nothing.
    None,
    /// The command's keyword without a time: KEEPTTL or PERSIST.
    Keyword,
    /// When the key expires.
    Time(Expiration<'a>),
}

impl<'a> TtlOption<'a> {
    /// Adds an option; its value, if it has one, is next in `rest`. An option may be repeated, and
    /// the last one counts; different ones exclude each other.
    pub(super) fn with(
        self,
        option: &[u8],
        keyword: &str,
        rest: &mut &[&'a [u8]],
    ) -> Result<TtlOption<'a>, Reply<'static>> {
        let form = match (Form::named(option), self) {
            (None, TtlOption::None | TtlOption::Keyword) if is(option, keyword) => {
                return Ok(TtlOption::Keyword);
            }
            (Some(form), TtlOption::None) => form,
            (Some(form), TtlOption::Time(earlier)) if earlier.form == form => form,
            _ => return Err(SYNTAX),
        };
        Ok(TtlOption::Time(Expiration { form, amount: option_value(rest)? }))
    }
}
