//! Serialized values: DUMP, RESTORE.

use resp::Reply;

use crate::access::{Txn, View};
use crate::argument::{Answer, SYNTAX, integer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec, level,
};
use crate::events::{Events, Notifier};
use crate::rdb::{self, Loaded, PayloadError};
use crate::value::{StringValue, Ttl};

pub(super) const BUSY_KEY: Reply<'static> = Reply::error("BUSYKEY Target key name already exists.");

pub(super) const DUMP: Command = Command {
    spec: Spec {
        name: "dump",
        group: Group::Generic,
        since: "2.6.0",
        complexity: "O(N) for N bytes",
        summary: "Returns the value at a key in serialized form, for RESTORE here or in Redis.",
        arity: 2,
        keys: Keys::FIRST,
        flags: Flags::READONLY.and(Flags::COPIES),
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(dump),
};

fn dump<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    view.find(args[1]).map_or(Reply::Null, |found| Reply::Bulk(rdb::dump(&found).into()))
}

pub(super) const RESTORE: Command = Command {
    spec: Spec {
        name: "restore",
        group: Group::Generic,
        since: "2.6.0",
        complexity: "O(N) for N bytes, O(N*log(N)) for a sorted set",
        summary: "Sets a key to a serialized value from DUMP, of Ringfort or Redis.",
        arity: -4,
        keys: Keys::FIRST,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::DANGEROUS).and(Flags::EXPANDS),
        args: &[
            Arg::key("key"),
            Arg::new("milliseconds", ArgKind::Integer),
            Arg::new("serialized-value", ArgKind::String),
            Arg::keyword("replace", "REPLACE").optional(),
            Arg::keyword("absttl", "ABSTTL").optional(),
            Arg::new("idle-time", ArgKind::Integer).after("IDLETIME").optional(),
            Arg::new("frequency", ArgKind::Integer).after("FREQ").optional(),
        ],
        access: AccessRule::All(KeyAccess::Overwrites),
        events: Events::changed(notify_restore),
        needs_level: Some(|args| level::redis_8_if(rdb::is_new(args[3]))),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(restore(txn, args))),
};

/// A value that had already expired only deletes what was there.
fn notify_restore(notifier: &mut Notifier<'_, '_, '_>, _: &Reply<'_>) {
    let [key] = notifier.keys else { return };
    match notifier.exists(key.key_ref) {
        true => {
            notifier.notify_created(key.key_ref, &[("restore", key.key_ref)]);
            notifier.send_overwritten(key);
        }
        false => notifier.send_if_deleted(key),
    }
}

pub(super) fn restore(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, payload) = (args[1], args[3]);
    let options = Options::read(&args[4..])?;
    if !options.replace && txn.contains(key) {
        return Err(BUSY_KEY);
    }
    let ttl = integer(args[2])?;
    if ttl < 0 {
        return Err(Reply::error("ERR Invalid TTL value, must be >= 0"));
    }
    let limits = txn.limits();
    let loaded = rdb::load(payload, &limits, txn.budget())?.map_err(|refused| {
        Reply::error(match refused {
            PayloadError::Footer => "ERR DUMP payload version or checksum are wrong",
            PayloadError::Value(_) => "ERR Bad data format",
        })
    })?;
    let ttl = match options.lifetime(ttl, txn.now_ms()) {
        Some(ttl) => ttl,
        None => {
            // It has already expired: Redis replies as if the key had been set and then expired.
            txn.remove(key);
            return Ok(Reply::OK);
        }
    };
    match loaded {
        Loaded::String(bytes) => txn.set(key, StringValue::encode(&bytes), ttl),
        Loaded::Object(object) => txn.put_object(key, object, ttl),
    }
    txn.set_use(key, options.idle_seconds, options.frequency);
    Ok(Reply::OK)
}

/// The options of RESTORE.
#[derive(Default)]
struct Options {
    replace: bool,
    absolute: bool,
    idle_seconds: Option<u64>,
    frequency: Option<u8>,
}

impl Options {
    /// IDLETIME and FREQ exclude each other. Of repeated options, the last one counts.
    fn read(mut rest: &[&[u8]]) -> Result<Options, Reply<'static>> {
        let mut options = Options::default();
        while let [option, tail @ ..] = rest {
            rest = tail;
            match *tail {
                _ if is(option, "REPLACE") => options.replace = true,
                _ if is(option, "ABSTTL") => options.absolute = true,
                [seconds, ref tail @ ..]
                    if is(option, "IDLETIME") && options.frequency.is_none() =>
                {
                    let seconds = u64::try_from(integer(seconds)?);
                    options.idle_seconds =
                        Some(seconds.map_err(|_| {
                            Reply::error("ERR Invalid IDLETIME value, must be >= 0")
                        })?);
                    rest = tail;
                }
                [frequency, ref tail @ ..]
                    if is(option, "FREQ") && options.idle_seconds.is_none() =>
                {
                    let frequency = u8::try_from(integer(frequency)?);
                    options.frequency = Some(frequency.map_err(|_| {
                        Reply::error("ERR Invalid FREQ value, must be >= 0 and <= 255")
                    })?);
                    rest = tail;
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }

    /// When the key expires; `None` if that time has passed.
    fn lifetime(&self, ttl: i64, now_ms: u64) -> Option<Ttl> {
        let ttl = ttl.unsigned_abs();
        match ttl {
            0 => Some(Ttl::Clear),
            _ if self.absolute => (ttl > now_ms).then_some(Ttl::At(ttl)),
            // On overflow, Redis gets a time in the past.
            _ => ttl.checked_add(now_ms).filter(|at| i64::try_from(*at).is_ok()).map(Ttl::At),
        }
    }
}
