//! Moves elements between two slots without copying the collections: LMOVE and its like, and SMOVE.

use resp::Reply;

use super::plan::{items, text};
use super::remote::{Remote, Sent};
use crate::argument::is;
use crate::keyspace::Call;
use crate::number::parse_i64;

/// The arguments of a move between lists, which are known to be valid.
struct ListMove {
    is_from_left: bool,
    is_to_left: bool,
    /// LMOVEM replies with an array.
    is_many: bool,
    count: i64,
    is_exact: bool,
    is_one_by_one: bool,
}

impl ListMove {
    fn of(&Call { command, args, .. }: &Call<'_>) -> ListMove {
        let has_ends = !command.spec.name.ends_with("rpoplpush");
        let is_many = command.spec.name.ends_with("lmovem");
        let options = args.last_chunk::<3>().filter(|_| is_many && args.len() >= 8);
        ListMove {
            is_from_left: has_ends && is(args[3], "LEFT"),
            is_to_left: !has_ends || is(args[4], "LEFT"),
            is_many,
            count: options.and_then(|[_, count, _]| parse_i64(count)).unwrap_or(1),
            is_exact: options.is_some_and(|[how, ..]| is(how, "EXACTLY")),
            is_one_by_one: options.is_some_and(|[.., order]| is(order, "OBO")),
        }
    }
}

/// `without_keys` is the command's reply if neither key exists: null, or the error in its arguments.
pub(super) fn list(remote: &mut Remote, call: &Call<'_>, without_keys: Reply<'static>) -> Sent {
    if !without_keys.is_null() {
        return Ok(without_keys);
    }
    let (request, source, destination) = (ListMove::of(call), call.args[1], call.args[2]);
    match remote.send_each(call.db, [&[b"llen", source], &[b"llen", destination]])? {
        [Reply::Integer(0), _] => return Ok(without_keys),
        [error @ Reply::Error(_), _] | [_, error @ Reply::Error(_)] => return Ok(error),
        [Reply::Integer(len), _] if request.is_exact && len < request.count => {
            return Ok(without_keys);
        }
        _ => {}
    }
    let pop = if request.is_from_left { b"lpop" } else { b"rpop" };
    let count = request.count.to_string();
    let [popped] = remote.send_each(call.db, [&[pop, source, count.as_bytes()]])?;
    // Into the order that they have in the destination.
    let mut moved = items(popped);
    let is_turned = request.is_one_by_one && request.is_from_left == request.is_to_left;
    if request.is_from_left == is_turned {
        moved.reverse();
    }
    let mut elements: Vec<Vec<u8>> = moved.iter().filter_map(text).collect();
    if request.is_to_left {
        elements.reverse();
    }
    let mut push: Vec<&[u8]> =
        vec![if request.is_to_left { b"lpush" } else { b"rpush" }, destination];
    push.extend(elements.iter().map(Vec::as_slice));
    remote.send_each(call.db, [&push])?;
    Ok(if request.is_many { Reply::Array(moved) } else { moved.pop().unwrap_or(without_keys) })
}

pub(super) fn set(remote: &mut Remote, &Call { args, db, .. }: &Call<'_>) -> Sent {
    let (source, destination, member) = (args[1], args[2], args[3]);
    let checks: [&[&[u8]]; 3] =
        [&[b"scard", source], &[b"scard", destination], &[b"sismember", source, member]];
    match remote.send_each(db, checks)? {
        [Reply::Integer(0), ..] => Ok(Reply::Integer(0)),
        [error @ Reply::Error(_), ..] | [_, error @ Reply::Error(_), _] => Ok(error),
        [.., Reply::Integer(0)] => Ok(Reply::Integer(0)),
        _ => {
            remote.send_each(db, [&[b"srem", source, member], &[b"sadd", destination, member]])?;
            Ok(Reply::Integer(1))
        }
    }
}
