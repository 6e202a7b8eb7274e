//! The arguments that the commands on expiring fields share: a list of fields after its length, and times.

use resp::Reply;

use crate::argument::{integer, invalid_expire_time};
use crate::command::{Arg, ArgKind, Args};
use crate::hash::timed::EXPIRY_MS_MAX;
use crate::number::parse_i64;
use crate::string::expiration::Form;

/// The list of fields, for the rows.
pub(super) const FIELDS: Arg = Arg::new(
    "fields",
    ArgKind::Block(&[
        Arg::new("numfields", ArgKind::Integer),
        Arg::new("field", ArgKind::String).multiple(),
    ]),
)
.after("FIELDS");

const NOT_POSITIVE: &str = "ERR Number of fields must be a positive integer";

/// The fields that the last arguments list: `FIELDS numfields field [field ...]`.
pub(super) fn fields<'a>(arguments: Args<'a>) -> Result<Args<'a>, Reply<'static>> {
    fields_or(arguments, NOT_POSITIVE)
}

/// The same, with another error for an invalid number.
pub(super) fn fields_or<'a>(
    arguments: Args<'a>,
    not_positive: &'static str,
) -> Result<Args<'a>, Reply<'static>> {
    let [keyword, count, fields @ ..] = arguments else { return Err(MISPLACED) };
    if !keyword.eq_ignore_ascii_case(b"FIELDS") {
        return Err(MISPLACED);
    }
    match parse_i64(count) {
        Some(count @ 1..) if usize::try_from(count) == Ok(fields.len()) => Ok(fields),
        Some(1..) => {
            Err(Reply::error("ERR The `numfields` parameter must match the number of arguments"))
        }
        _ => Err(Reply::error(not_positive)),
    }
}

const MISPLACED: Reply<'static> =
    Reply::error("ERR Mandatory argument FIELDS is missing or not at the right position");

/// The Unix time in milliseconds that an argument stands for. It may have passed.
pub(super) fn time_ms(
    amount: &[u8],
    form: Form,
    now_ms: u64,
    command: &str,
) -> Result<u64, Reply<'static>> {
    let amount = u64::try_from(integer(amount)?)
        .map_err(|_| Reply::error("ERR invalid expire time, must be >= 0"))?;
    let base_ms = if form.is_relative() { now_ms } else { 0 };
    let time_ms = amount.checked_mul(form.unit_ms() as u64).and_then(|ms| ms.checked_add(base_ms));
    time_ms.filter(|time| *time <= EXPIRY_MS_MAX).ok_or_else(|| invalid_expire_time(command))
}
