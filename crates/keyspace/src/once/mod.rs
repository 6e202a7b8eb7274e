//! ONCE: runs a command once, however often a client sends it (decision 0023).
//!
//! A client that loses its connection cannot know whether a command was executed, so it sends it again. With a token
//! that it keeps for the second try, the command runs only if it has not run before; otherwise the client gets the
//! first reply.
//!
//! The command runs on a draft, like a script. Its entry contains its effects and its reply, so both are kept or
//! neither is.

pub(crate) mod reply_codec;
mod store;
mod token;

use resp::Reply;

use self::store::KeptReply;
pub(crate) use self::store::{KEPT_REPLIES, kept_reply_name, record_name, slot_tag};
pub use self::store::{kept_replies_slot, kept_replies_unit};
pub(crate) use self::token::KEPT_MS;
use self::token::Token;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Run, Spec, level,
    lookup,
};
use crate::keyspace::Call;
use crate::script::Engine;
use crate::shortage::Shortage;

/// The index of the inner command's name.
const INNER: usize = 3;

const NO_ROOM: Reply<'static> = Reply::error(
    "OOM the replies that ONCE keeps have reached 'once-maxmemory': raise it, or try again when they have expired",
);

/// Its row.
pub(crate) static COMMANDS: &[Command] = &[Command {
    spec: Spec {
        name: "once",
        group: Group::Transactions,
        since: "8.2.0",
        complexity: "As that of the command",
        summary: "Runs a command, unless it ran before with the same token; then returns its first reply.",
        arity: -4,
        // Not those of the inner command: clients would have to ask for them. Dispatch checks that they are in the same
        // slot.
        keys: Keys::FIRST,
        // Without DENYOOM: a command that has run gets its reply however full the memory is.
        flags: Flags::WRITE.and(Flags::NOSCRIPT).and(Flags::NO_MULTI).and(Flags::RUNS_COMMAND),
        args: &[
            Arg::key("key"),
            Arg::new("token", ArgKind::String),
            Arg::new("command", ArgKind::String),
            Arg::new("arg", ArgKind::String).multiple().optional(),
        ],
        // What the inner command does to its keys is checked with its own row.
        access: AccessRule::All(KeyAccess::ReadsMetadata),
        // It refuses the server's own commands, such as AUTH, but they are shown all the same.
        secrets: Some(|args| match args.get(INNER..).filter(|inner| !inner.is_empty()) {
            Some(inner) if lookup(inner).is_none_or(|row| row.spec.secrets.is_some()) => {
                INNER + 1..args.len()
            }
            _ => 0..0,
        }),
        needs_level: level::NEEDS_REDIS_8,
        ..Spec::BASE
    },
    run: Run::Draft(|engine, args| into_reply(once(engine, args))),
}];

/// The command that a request of [`Flags::RUNS_COMMAND`] runs.
pub fn inner_command<'a>(spec: &Spec, args: Args<'a>) -> Option<Args<'a>> {
    spec.flags.has(Flags::RUNS_COMMAND).then(|| &args[INNER..])
}

fn once(engine: &mut Engine, args: Args<'_>) -> Answer<'static> {
    let inner = &args[INNER..];
    let command = runnable(inner)?;
    let token = Token::read(args[2], engine.now_ms())?;
    let request = store::digest(args);
    let name = store::kept_reply_name(args[1], args[2]);
    if let Some(kept) = engine.kept_reply(&name) {
        let kept = KeptReply::decode(&kept)
            .map_err(|fault| Reply::Error(format!("ERR {fault}").into()))?;
        return match kept.request == request {
            true => Ok(kept.reply),
            false => Err(Reply::error("ERR the token was used for another command")),
        };
    }
    if token.time_ms() <= engine.tokens_lost_ms() {
        return Err(token::EXPIRED);
    }
    // A kept reply has its own limit in memory, but not on disk.
    if let Some(shortage) = engine.shortage()
        && (shortage.refuses(command.spec.flags) || shortage == Shortage::Disk)
    {
        return Err(shortage.reply());
    }
    if !engine.may_keep_reply() {
        return Err(NO_ROOM);
    }
    let (mut reply, before) = (Reply::Null, engine.effects_bytes());
    let call = Call { command, args: inner, db: engine.db() };
    let is_complete = engine.call(&call, &mut |answer| reply = answer.into_owned());
    // After a refusal without effects, such as NOSCRIPT, the client may send the command in another form.
    let is_refusal = matches!(reply, Reply::Error(_)) && engine.effects_bytes() == before;
    if is_complete && !is_refusal {
        let kept = KeptReply { request, reply: reply.clone() };
        engine.keep_reply(name, kept.encode(), token.expires_at_ms);
    }
    Ok(reply)
}

/// The inner command's row, if it can be repeated under a token.
fn runnable(inner: Args<'_>) -> Result<&'static Command, Reply<'static>> {
    let command = lookup(inner).filter(|command| !command.spec.flags.has(Flags::INTERNAL));
    let Some(command) = command.filter(|command| !matches!(command.run, Run::Container(_))) else {
        return Err(Reply::error("ERR ONCE runs only commands that access keys"));
    };
    let Spec { flags, keys, .. } = command.spec;
    if !command.spec.accepts(inner.len()) {
        return Err(Reply::error("ERR wrong number of arguments for the command after the token"));
    }
    if matches!(command.run, Run::Block(_)) {
        return Err(Reply::error("ERR ONCE cannot run a command that blocks"));
    }
    if matches!(keys, Keys::None) || flags.has(Flags::RUNS_COMMAND) {
        return Err(Reply::error("ERR ONCE runs only commands that access keys"));
    }
    Ok(command)
}

#[cfg(test)]
mod tests;
