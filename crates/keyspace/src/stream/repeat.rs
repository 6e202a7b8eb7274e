//! How a Redis that follows by PSYNC repeats writes to streams, with commands that Redis 7.0 has.
//!
//! What depends on time, on the sizes of nodes or on newer options is replaced by its effect: XCLAIM ... FORCE makes
//! entries pending, XACK removes them, and XGROUP SETID moves a group. A released entry goes to a consumer without a
//! name, as in files.
//!
//! Leaves out: what producers have added, and when consumers were seen. A follower gets neither by commands.

use std::collections::BTreeMap;

use resp::Reply;

use super::group::{Group, Progress};
use super::id::{self, Id};
use super::read::Request;
use super::references::References;
use super::{Stream, Unreported};
use crate::argument::is;
use crate::command::level;
use crate::object::Data;
use crate::psync::{self, Commands, Executed};

/// Several commands repeat the key, the group and the consumer. If these are longer, the whole stream is sent instead.
/// Chosen by eye.
const REPEATED_NAMES_BYTES_MAX: usize = 512;

/// An XACK for each of many groups may take this much more than the stream itself, which is sent otherwise. Chosen by
/// eye.
const EXCESS_BYTES_MAX: usize = 64 << 10;

/// What an id usually takes in a command.
const ID_BYTES: usize = 24;

/// XADD of these fields with the id that was chosen; then the trim, if there was one.
pub(super) fn add(executed: &Executed<'_>, fields: &[&[u8]], has_trim: bool) -> Option<Commands> {
    let (key, id) = (executed.args[1], psync::text(executed.reply)?);
    look(executed, key, |stream| {
        if matches!(stream.unreported, Unreported::Duplicate) {
            return Some(Vec::new());
        }
        let mut commands = vec![psync::command(&[&[b"XADD", key, &id], fields].concat())];
        if has_trim {
            put_trim(stream, key, &mut commands)?;
        }
        Some(commands)
    })
}

/// XTRIM.
pub(super) fn trim(executed: &Executed<'_>) -> Option<Commands> {
    let (key, mut commands) = (executed.args[1], Vec::new());
    if !matches!(executed.reply, Reply::Integer(0)) {
        look(executed, key, |stream| put_trim(stream, key, &mut commands))?;
    }
    Some(commands)
}

/// An exact trim to the length that the stream has here: nodes have other sizes elsewhere.
fn put_trim(stream: &Stream, key: &[u8], commands: &mut Commands) -> Option<()> {
    match &stream.unreported {
        Unreported::Nothing | Unreported::Duplicate => {}
        Unreported::Deleted(ids) => put_with_ids(&[b"XDEL", key], ids, commands),
        Unreported::Acknowledged(ids) => put_ack_everywhere(stream, key, ids, commands)?,
        Unreported::TooMany => return None,
    }
    let len = stream.log.len().to_string();
    commands.push(psync::command(&[b"XTRIM", key, b"MAXLEN", len.as_bytes()]));
    Some(())
}

/// XDELEX of these ids, or XACKDEL if there is a group.
pub(super) fn delete(
    executed: &Executed<'_>,
    group: Option<&[u8]>,
    ids: &[&[u8]],
    references: References,
) -> Option<Commands> {
    let (key, Reply::Array(outcomes)) = (executed.args[1], executed.reply) else { return None };
    let ids_with = |wanted: &[i64]| -> Vec<Id> {
        let is_wanted = |outcome: &_| matches!(outcome, Reply::Integer(n) if wanted.contains(n));
        let chosen = ids.iter().zip(outcomes).filter(|(_, outcome)| is_wanted(outcome));
        chosen.filter_map(|(id, _)| id::parse(id).ok()).collect()
    };
    // XDELEX also removes the references to an entry that is missing.
    let concerned = ids_with(if group.is_some() { &[1, 2] } else { &[-1, 1, 2] });
    let mut commands = Vec::new();
    if references == References::Delete {
        let put = |stream: &Stream| put_ack_everywhere(stream, key, &concerned, &mut commands);
        executed.look::<Stream, _>(key, put).unwrap_or(Some(()))?;
    } else if let Some(group) = group {
        put_with_ids(&[b"XACK", key, group], &concerned, &mut commands);
    }
    put_with_ids(&[b"XDEL", key], &ids_with(&[1]), &mut commands);
    Some(commands)
}

/// XREADGROUP: in each group, the consumer has the entries, and the group its new position.
pub(super) fn read_group(executed: &Executed<'_>) -> Option<Commands> {
    let request = Request::read(executed.args, executed.now_ms).ok()?;
    let [name, consumer] = request.reader?;
    if request.claim_idle_ms.is_some() && request.repeats_key() {
        // The stream knows only what its last read has dropped.
        return None;
    }
    let mut commands = Vec::new();
    for (key, _) in request.streams() {
        commands.push(psync::command(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer]));
        if request.claim_idle_ms.is_some() {
            match look(executed, key, |stream| Some(stream.unreported.clone()))? {
                Unreported::Acknowledged(ids) => {
                    put_with_ids(&[b"XACK", key, name], &ids, &mut commands);
                }
                Unreported::TooMany => return None,
                _ => {}
            }
        }
    }
    let Reply::PairedMap(found) = executed.reply else { return Some(commands) };
    for (key, entries) in found {
        let (key, ids) = (psync::text(key)?, ids_of(entries)?);
        look(executed, &key, |stream| {
            let group = stream.groups.get(name)?;
            put_claims(group, [&key, name, consumer], &ids, &mut commands)?;
            commands.push(position(b"SETID", &key, name, group));
            Some(())
        })?;
    }
    Some(commands)
}

/// XCLAIM, which also drops those of its ids that were deleted.
pub(super) fn claim(executed: &Executed<'_>) -> Option<Commands> {
    let [_, key, name, consumer, _, rest @ ..] = executed.args else { return None };
    let mut commands = vec![psync::command(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer])];
    look(executed, key, |stream| {
        let group = stream.groups.get(name)?;
        let named = rest.iter().map_while(|id| id::parse(id).ok());
        let gone: Vec<Id> = named.filter(|id| group.pending(*id).is_none()).collect();
        put_with_ids(&[b"XACK", key, name], &gone, &mut commands);
        put_claims(group, [key, name, consumer], &ids_of(executed.reply)?, &mut commands)?;
        if rest.iter().any(|option| is(option, "LASTID")) {
            commands.push(position(b"SETID", key, name, group));
        }
        Some(commands)
    })
}

/// XAUTOCLAIM, which returns what it has claimed and dropped.
pub(super) fn auto_claim(executed: &Executed<'_>) -> Option<Commands> {
    let [_, key, name, consumer, ..] = executed.args else { return None };
    let Reply::Array(parts) = executed.reply else { return None };
    let [_, claimed, deleted] = &parts[..] else { return None };
    let mut commands = vec![psync::command(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer])];
    put_with_ids(&[b"XACK", key, name], &ids_of(deleted)?, &mut commands);
    look(executed, key, |stream| {
        let group = stream.groups.get(name)?;
        put_claims(group, [key, name, consumer], &ids_of(claimed)?, &mut commands)?;
        Some(commands)
    })
}

/// XNACK of these ids.
pub(super) fn release(executed: &Executed<'_>, mut ids: Vec<Id>) -> Option<Commands> {
    let (key, name, mut commands) = (executed.args[1], executed.args[2], Vec::new());
    look(executed, key, |stream| {
        let group = stream.groups.get(name)?;
        ids.retain(|id| group.pending(*id).is_some());
        // XCLAIM would drop a deleted entry.
        if ids.iter().any(|id| stream.log.get(*id).is_none()) {
            return None;
        }
        put_claims(group, [key, name, b""], &ids, &mut commands)?;
        Some(commands)
    })
}

/// XGROUP CREATE, with the position that the group got.
pub(super) fn create_group(executed: &Executed<'_>) -> Option<Commands> {
    let (key, name) = (executed.args[2], executed.args[3]);
    let created = |stream: &Stream| Some(position(b"CREATE", key, name, stream.groups.get(name)?));
    let mut command = look(executed, key, created)?;
    command.push(b"MKSTREAM".to_vec());
    Some(vec![command])
}

/// XGROUP SETID, likewise.
pub(super) fn move_group(executed: &Executed<'_>) -> Option<Commands> {
    let (key, name) = (executed.args[2], executed.args[3]);
    look(executed, key, |stream| {
        Some(vec![position(b"SETID", key, name, stream.groups.get(name)?)])
    })
}

/// XSETID. Redis refuses an id below that of a deleted entry, which lower feature levels accept.
pub(super) fn set_id(executed: &Executed<'_>) -> Option<Commands> {
    let counters = look(executed, executed.args[1], |stream| Some(*stream.log.counters()))?;
    let sets_deleted = executed.args[3..].iter().any(|option| is(option, "MAXDELETEDID"));
    let is_accepted = counters.last_id >= counters.max_deleted_id
        && (!sets_deleted || level::answers_as_redis_8(executed.view.keyspace.level()));
    is_accepted.then(|| vec![psync::command(executed.args)])
}

fn look<R>(
    executed: &Executed<'_>,
    key: &[u8],
    look: impl FnOnce(&Stream) -> Option<R>,
) -> Option<R> {
    executed.look::<Stream, _>(key, look)?
}

/// The ids in an array of ids or of entries. Deleted entries, which XREADGROUP leaves as they are, are left out.
fn ids_of(reply: &Reply<'_>) -> Option<Vec<Id>> {
    let Reply::Array(entries) = reply else { return None };
    let texts = entries.iter().filter_map(|entry| match entry {
        Reply::Array(parts) => parts.first().filter(|_| !parts.get(1).is_some_and(Reply::is_null)),
        id => Some(id),
    });
    texts.map(|text| id::parse(&psync::text(text)?).ok()).collect()
}

/// Gives a consumer those of the entries that it has pending here. One XCLAIM takes all with the same delivery.
fn put_claims(
    group: &Group,
    [key, name, consumer]: [&[u8]; 3],
    ids: &[Id],
    commands: &mut Commands,
) -> Option<()> {
    let own = group.number(consumer);
    let mut by_delivery: BTreeMap<(u64, i64), Vec<Id>> = BTreeMap::new();
    for id in ids {
        // An entry that was read with NOACK is not pending, or still with its previous consumer.
        let is_own = |owner: Option<_>| owner == own || owner.is_none() && consumer.is_empty();
        let Some(pending) = group.pending(*id).filter(|pending| is_own(pending.consumer)) else {
            continue;
        };
        let count = i64::try_from(pending.delivery.count).ok()?;
        by_delivery.entry((pending.delivered_ms(), count)).or_default().push(*id);
    }
    if by_delivery.len() > 1 && key.len() + name.len() + consumer.len() > REPEATED_NAMES_BYTES_MAX {
        return None;
    }
    for ((at_ms, count), ids) in by_delivery {
        let (time, count) = (at_ms.to_string(), count.to_string());
        let mut claim = psync::command(&[b"XCLAIM", key, name, consumer, b"0"]);
        claim.extend(ids.into_iter().map(Id::to_bytes));
        let options = ["TIME", &time, "RETRYCOUNT", &count, "FORCE", "JUSTID"];
        claim.extend(options.map(Vec::from));
        commands.push(claim);
    }
    Some(())
}

fn put_ack_everywhere(
    stream: &Stream,
    key: &[u8],
    ids: &[Id],
    commands: &mut Commands,
) -> Option<()> {
    let bytes = stream.groups.len().saturating_mul(key.len() + ids.len() * ID_BYTES);
    if !ids.is_empty() && bytes > stream.heap_bytes() + EXCESS_BYTES_MAX {
        return None;
    }
    stream.groups.iter().for_each(|(name, _)| put_with_ids(&[b"XACK", key, name], ids, commands));
    Some(())
}

/// Appends a command that ends with ids, if there are any.
fn put_with_ids(start: &[&[u8]], ids: &[Id], commands: &mut Commands) {
    if !ids.is_empty() {
        let mut command = psync::command(start);
        command.extend(ids.iter().map(|id| id.to_bytes()));
        commands.push(command);
    }
}

/// A subcommand of XGROUP that gives a group the position that it has here.
fn position(subcommand: &[u8], key: &[u8], name: &[u8], group: &Group) -> Vec<Vec<u8>> {
    let Progress { last_id, entries_read } = group.progress();
    let read = entries_read.and_then(|read| i64::try_from(read).ok()).unwrap_or(-1).to_string();
    let last_id = last_id.to_bytes();
    psync::command(&[b"XGROUP", subcommand, key, name, &last_id, b"ENTRIESREAD", read.as_bytes()])
}

#[cfg(test)]
mod tests {
    use resp::{Limits, Parser};

    use super::*;
    use crate::command::Level;
    use crate::{Call, Clock, CommandStream, Keyspace, NoObserver, lookup};

    const NOW_MS: u64 = 1_700_000_000_000;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    fn call<'a>(args: &'a [&'a [u8]]) -> [Call<'a>; 1] {
        [Call { command: lookup(args).unwrap(), args, db: 0 }]
    }

    /// Runs each line, and what repeats it at a follower; then asks both.
    fn expect_repeated(lines: &[&str], questions: &[&str]) {
        let both = [Keyspace::new(1), Keyspace::new(1)];
        both.iter().for_each(|keyspace| keyspace.set_level(Level::MAX));
        for (now_ms, line) in (NOW_MS..).zip(lines) {
            let (clock, mut stream) = (Clock { now_ms, seed: 1 }, CommandStream::default());
            let mut succeeds = |reply: Reply<'_>| {
                assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
            };
            let args = words(line);
            both[0].write_streamed(
                &call(&args),
                clock,
                &mut NoObserver,
                &mut succeeds,
                &mut stream,
            );
            let (mut parser, limits) = (Parser::new(), Limits::authenticated(1 << 20));
            while let Some(args) = parser.next(&stream.bytes, &limits).unwrap() {
                assert!(!is(args[0], "RESTORE"), "{line} sends the whole value");
                if !["SELECT", "MULTI", "EXEC"].iter().any(|name| is(args[0], name)) {
                    both[1].write(&call(&args), clock, &mut NoObserver, &mut succeeds);
                }
            }
            for question in questions {
                let [here, there] = both.each_ref().map(|keyspace| {
                    let mut answer = Reply::Null;
                    let mut keep = |reply: Reply<'_>| answer = reply.into_owned();
                    keyspace.read(&call(&words(question)), now_ms, &mut keep);
                    // A released entry has no idle time here, and is idle since 1970 there.
                    let idle_since_1970 = format!("Integer({now_ms})");
                    format!("{answer:?}").replace(&idle_since_1970, "Integer(-1)")
                });
                assert_eq!(here, there, "{question} after {line}");
            }
        }
    }

    #[test]
    fn writes_to_streams_are_sent_as_commands() {
        let adds: Vec<String> = (1..=20).map(|ms| format!("XADD s {ms}-0 f v")).collect();
        let mut lines = vec!["XGROUP CREATE s g $ MKSTREAM", "XGROUP CREATE s h 0"];
        lines.extend(adds.iter().map(String::as_str));
        lines.extend([
            "XREADGROUP GROUP g a COUNT 16 STREAMS s >",
            "XREADGROUP GROUP h a COUNT 16 STREAMS s >",
            "XDEL s 1 2 3",
            "XREADGROUP GROUP g a COUNT 5 STREAMS s 0",
            "XCLAIM s g b 0 1 4 5 17 FORCE LASTID 17",
            "XAUTOCLAIM s g c 0 0 COUNT 3 JUSTID",
            "XREADGROUP GROUP h b COUNT 2 CLAIM 0 STREAMS s >",
            "XNACK s g FATAL IDS 2 6 19",
            "XACKDEL s g ACKED IDS 2 7 19",
            "XACKDEL s h ACKED IDS 1 7",
            "XACKDEL s h DELREF IDS 1 8",
            "XDELEX s KEEPREF IDS 1 9",
            "XDELEX s DELREF IDS 2 9 10",
            "XDELEX none DELREF IDS 1 bad",
            "XACK s g 12 14",
            "XACK s h 12 14",
            "XADD s ACKED MAXLEN 1 21-0 f v",
            "XTRIM s MINID 12 DELREF",
            "XADD s IDMP p m * f v",
            "XADD s IDMP p m * f v",
            "XCFGSET s IDMP-MAXSIZE 5",
            "XADD s MAXLEN 4 * f v",
            "XSETID s 1800000000000-0 ENTRIESADDED 50",
            "XGROUP SETID s g 0",
            "XREADGROUP GROUP g d NOACK STREAMS s >",
            "XGROUP CREATECONSUMER s g e",
            "XGROUP DELCONSUMER s g a",
            "XGROUP DESTROY s h",
        ]);
        expect_repeated(&lines, &["XRANGE s - +", "XPENDING s g - + 99", "XPENDING s h - + 99"]);
    }

    #[test]
    fn moves_of_many_list_elements_are_sent_as_commands() {
        let lines = [
            "RPUSH {k}a 1 2 c d e",
            "PEXPIREAT {k}a 1800000000000",
            "LMOVEM {k}a {k}a LEFT LEFT COUNT 9 OBO",
            "LMOVEM {k}a {k}a RIGHT RIGHT COUNT 2 OBO",
            "LMOVEM {k}a {k}a RIGHT LEFT COUNT 9 BULK",
            "LMOVEM {k}a {k}b LEFT LEFT COUNT 2 OBO",
            "LMOVEM {k}a {k}b LEFT LEFT EXACTLY 9 OBO",
            "BLMOVEM {k}a {k}b RIGHT RIGHT 0 COUNT 9 BULK",
        ];
        expect_repeated(&lines, &["LRANGE {k}a 0 -1", "LRANGE {k}b 0 -1", "PEXPIRETIME {k}a"]);
    }
}
