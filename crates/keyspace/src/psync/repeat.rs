//! How a Redis that follows a shard by PSYNC repeats a write. Each command's row says it.

use resp::Reply;

use crate::access::{KeyRef, View};
use crate::command::Args;
use crate::object::Data;
use crate::packed::Packed;
use crate::slot_data::data_of;

/// Commands, each with its arguments.
pub(crate) type Commands = Vec<Vec<Vec<u8>>>;

/// What a Redis does to repeat a command.
#[derive(Clone, Copy, Debug)]
pub enum Repeat {
    /// It gets the values that the command's keys have afterwards. Right for every command on keys, but
    /// slow if only a part of a large value changes.
    Values,
    /// It runs the same command. For commands that depend on nothing but their arguments and keys, and
    /// do the same in every Redis since 7.0.
    Same,
    /// It runs the commands that this function returns, or gets the values if there are none. The function sees the
    /// data as the command left them, also in a transaction.
    By(fn(&Executed<'_>) -> Option<Commands>),
    /// It gets the values of the keys that this function finds in the arguments. `None`: other keys may have
    /// changed too, so it needs all data again.
    ValuesOf(for<'a> fn(Args<'a>) -> Option<Vec<&'a [u8]>>),
    /// It deletes the expired keys and fields that the leader's expiry command is about to delete.
    Expired,
}

impl Repeat {
    /// It does nothing.
    pub const NOTHING: Repeat = Repeat::By(|_| Some(Vec::new()));
}

/// A command that was executed.
pub struct Executed<'a> {
    /// It still has the command's slots locked.
    pub(crate) view: &'a View<'a>,
    pub(crate) db: u8,
    pub(crate) args: Args<'a>,
    pub(crate) reply: &'a Reply<'static>,
    pub(crate) now_ms: u64,
}

impl Executed<'_> {
    /// When a key expires; `None`: there is no such key.
    pub(crate) fn expiry_ms(&self, key: &[u8]) -> Option<Option<u64>> {
        Some(self.view.peek(key)?.expires_at_ms())
    }

    /// Looks at the collection of a key.
    pub(crate) fn look<T: Data, R>(
        &self,
        key: &[u8],
        look: impl FnOnce(T::Ref<'_>) -> R,
    ) -> Option<R> {
        let packed = stored(self.view, self.db, key).filter(|packed| self.view.is_live(packed))?;
        data_of::<T>(packed).ok().map(look)
    }
}

/// A key of a locked slot, even if it has expired.
pub(super) fn stored<'v>(view: &'v View<'_>, db: u8, key: &[u8]) -> Option<&'v Packed> {
    view.locks.get(view.keyspace, KeyRef { db, key })?.data.get(view.keyspace.hashed(key))
}

/// A command from its arguments.
pub(crate) fn command(args: &[&[u8]]) -> Vec<Vec<u8>> {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// The text of a reply, if it has one.
pub(crate) fn text(reply: &Reply<'_>) -> Option<Vec<u8>> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes.to_vec()),
        Reply::BulkInteger(number) => Some(number.to_string().into_bytes()),
        Reply::LongDouble(text) => Some(text.as_bytes().to_vec()),
        _ => None,
    }
}

/// BLPOP and BRPOP pop one element of the key that they return.
pub(crate) fn pop(executed: &Executed<'_>, name: &[u8]) -> Option<Commands> {
    match executed.reply {
        Reply::Array(parts) => Some(vec![vec![name.to_vec(), text(parts.first()?)?]]),
        reply => reply.is_null().then(Vec::new),
    }
}

/// LMPOP and BLMPOP return a key, and as many elements as they popped from it.
pub(crate) fn pop_many(executed: &Executed<'_>, from_left: bool) -> Option<Commands> {
    let name = if from_left { "LPOP" } else { "RPOP" };
    match executed.reply {
        Reply::Array(parts) => {
            let [key, Reply::Array(elements)] = &parts[..] else { return None };
            let count = elements.len().to_string().into_bytes();
            Some(vec![vec![name.into(), text(key)?, count]])
        }
        reply => reply.is_null().then(Vec::new),
    }
}

/// A command that removes what the executed one returned: SREM for SPOP.
pub(crate) fn remove(name: &str, key: &[u8], replies: &[Reply<'_>]) -> Option<Commands> {
    if replies.is_empty() {
        return Some(Vec::new());
    }
    let members: Option<Vec<Vec<u8>>> = replies.iter().map(text).collect();
    let command = [name.as_bytes().to_vec(), key.to_vec()].into_iter().chain(members?);
    Some(vec![command.collect()])
}

/// BZPOPMIN, BZPOPMAX, ZMPOP and BZMPOP return a key, and the members with their scores.
pub(crate) fn remove_popped(executed: &Executed<'_>) -> Option<Commands> {
    let Reply::Array(parts) = executed.reply else {
        return executed.reply.is_null().then(Vec::new);
    };
    match &parts[..] {
        [key, Reply::Array(pairs)] => {
            let members = pairs.iter().map(|pair| match pair {
                Reply::Array(pair) => pair.first().cloned(),
                _ => None,
            });
            remove("ZREM", &text(key)?, &members.collect::<Option<Vec<_>>>()?)
        }
        [key, member, _] => remove("ZREM", &text(key)?, std::slice::from_ref(member)),
        _ => None,
    }
}

/// BLMOVE and BRPOPLPUSH without their timeouts.
pub(crate) fn transfer(executed: &Executed<'_>, name: &str) -> Option<Commands> {
    if executed.reply.is_null() {
        return Some(Vec::new());
    }
    let (_, args) = executed.args[1..].split_last()?;
    let command = [name.as_bytes()].into_iter().chain(args.iter().copied());
    Some(vec![command.map(<[u8]>::to_vec).collect()])
}

/// The expiry that a key has now, instead of a relative one.
pub(crate) fn set_expiry(executed: &Executed<'_>) -> Option<Commands> {
    let key = executed.args[1];
    if matches!(executed.reply, Reply::Integer(0)) {
        return Some(Vec::new());
    }
    Some(vec![match executed.expiry_ms(key) {
        None => command(&[b"DEL", key]),
        Some(None) => command(&[b"PERSIST", key]),
        Some(Some(at_ms)) => command(&[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]),
    }])
}
