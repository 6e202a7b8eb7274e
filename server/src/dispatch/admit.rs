//! The gates that a request passes before it runs, and the replies when it does not.

use std::collections::BTreeSet;

use keyspace::command::Flags;
use keyspace::{ARGUMENT_WORK_BYTES, Args, MANY_ARGUMENTS, Spec, inner_command};
use memory::NoRoom;
use resp::Reply;

use super::target::Target;
use super::{Action, Dispatch};
use crate::authorize::{self, Refusal};
use crate::clients::name_bytes;
use crate::commands::{self, Row, TOO_NEW};

/// A client may always block on so many keys. Workers share theirs.
const FREE_AWAITED_KEYS: usize = 8;

/// What a key takes beside its name while a client blocks on keys of several shards: a line here and one at its leader,
/// their tasks, and a request between them.
const LINE_BYTES: usize = 4 << 10;

const NO_ROOM_FOR_NAMES: &str = "OOM the machine has too little memory left for more channels, watched keys or other \
    names of its clients: keep fewer, or give the machine more memory";

impl Dispatch {
    /// All gates that a request has to pass. Returns its row and the shards that it is for; if it is refused, the
    /// action that tells the client.
    pub(super) fn admit(&mut self, args: Args<'_>) -> Result<(Row, Target), Action> {
        if let Some(row) = self.admitted.take() {
            // It has passed the gates. Its slot may have moved during the flush.
            return match self.target(row, args) {
                Ok(target) => Ok((row, target)),
                Err(error) => Err(self.reject(row.spec(), error)),
            };
        }
        let Some(row) = commands::lookup(args) else {
            let name = args[0];
            if name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:") {
                return Err(Action::Close);
            }
            return Err(self.refuse(commands::unknown_command(args)));
        };
        let spec = row.spec();
        if !spec.accepts(args.len()) {
            self.node.metrics.commands.rejected(spec);
            return Err(self.refuse_row(row, commands::wrong_arity(row)));
        }
        if row.is_container() {
            return Err(self.refuse(commands::unknown_subcommand(args)));
        }
        if self.session.unlimited_since != self.node.acl.generation()
            && let Err(refusal) = authorize::admit(&self.node, &mut self.session, row.spec(), args)
        {
            return Err(self.refuse_access(row, refusal));
        }
        if let Some(inner) = inner_command(spec, args) {
            self.admit_inner(inner)?;
        }
        if spec.is_too_new(args, self.node.shard.keyspace().level()) {
            return Err(self.reject(spec, Reply::error(TOO_NEW)));
        }
        self.last = Some(spec);
        let target = match self.target(row, args) {
            Ok(target) => target,
            Err(error) => return Err(self.reject(spec, error)),
        };
        if let Some(refusal) = self.node.shard.refuses_write(spec)
            && !self.is_for_other_shards(spec, args)
        {
            return Err(self.reject(spec, refusal));
        }
        if args.len() >= MANY_ARGUMENTS && self.exceeds_replicas(spec, target, args) {
            return Err(self.reject(spec, Reply::error(NoRoom::TEXT)));
        }
        if commands::in_subscribe_mode(&self.session)
            && let Some(error) = commands::subscribe_mode_error(spec)
        {
            return Err(self.refuse(error));
        }
        if spec.flags.has(Flags::KEEPS_NAMES)
            && self.session.admit_names(&args[1..], &self.node.host.memory).is_err()
        {
            return Err(self.reject(spec, Reply::error(NO_ROOM_FOR_NAMES)));
        }
        Ok((row, target))
    }

    /// The last gate of a request with very many arguments, and of EXEC: the memory for working on them.
    #[cold]
    pub(super) fn admit_arguments(&mut self, bytes: usize) -> Option<Action> {
        if bytes == 0 || self.has_argument_room {
            return None;
        }
        self.has_argument_room = self.segment.request.is_empty();
        Some(if self.has_argument_room { Action::AwaitArgumentRoom(bytes) } else { Action::Flush })
    }

    /// That memory. It is twice as much for the server's own commands, which copy and answer most arguments, and for
    /// the keys of several shards, each of which gets a command.
    #[inline]
    pub(super) fn argument_bytes(&self, row: Row, target: Target, args: Args<'_>) -> usize {
        if args.len() < MANY_ARGUMENTS {
            return 0;
        }
        let times = match (row, target) {
            (Row::Server(_), _) => 2,
            (Row::Data(command), _) if self.spans_shards() => {
                1 + usize::from(!command.spec.flags.has(Flags::BULK))
            }
            (Row::Data(_), Target::Several(_)) => 1,
            // Its leader counts that, also for a script.
            (Row::Data(_), Target::Shard(_)) => 0,
        };
        args.len() * ARGUMENT_WORK_BYTES * times
    }

    /// Whether a replica could not spare the memory for very many arguments. Its leader would find that out too, but
    /// only after several copies of them, or after waiting for memory that this request holds.
    #[cold]
    fn exceeds_replicas(&self, spec: &Spec, target: Target, args: Args<'_>) -> bool {
        let (bytes, flags) = (spec.replica_bytes(args), spec.flags);
        let counted = match target {
            // Each shard answers for all of them.
            Target::Several(_) => 2 * bytes,
            Target::Shard(_) if self.spans_shards() => {
                bytes * usize::from(flags.has(Flags::BULK.and(Flags::DENYOOM)))
            }
            Target::Shard(_) if flags.has(Flags::WRITE) => bytes,
            // Only one replica runs it.
            Target::Shard(_) => bytes / 2,
        };
        counted > self.node.shard.keyspace().result_bytes_max() as usize
    }

    /// Whether the request may have keys of several shards.
    fn spans_shards(&self) -> bool {
        self.needs_all_slots && self.node.router.any_slots().shard().is_none()
    }

    /// The gate of a command that is about to block: the memory of its keys.
    #[inline]
    pub(super) fn admit_awaited(
        &mut self,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<(), Action> {
        if args.len() <= FREE_AWAITED_KEYS {
            return Ok(());
        }
        let (mut keys, mut owners) = (Vec::new(), BTreeSet::new());
        // Malformed key arguments name no key.
        let _ = spec.key_indexes(args, &mut |index| keys.push(args[index]));
        let _ = spec.slots(args, &mut |slot| _ = owners.insert(self.node.router.owner(slot)));
        let line_bytes = if owners.len() > 1 { LINE_BYTES } else { 0 };
        let bytes =
            keys.iter().skip(FREE_AWAITED_KEYS).map(|key| name_bytes(key) + line_bytes).sum();
        let admitted = self.session.admit_name_bytes(bytes, &self.node.host.memory);
        admitted.map_err(|NoRoom| self.reject(spec, Reply::error(NO_ROOM_FOR_NAMES)))
    }

    /// Whether a command has keys, and none of this shard. Their own shards check their memory.
    #[cold]
    fn is_for_other_shards(&self, spec: &Spec, args: Args<'_>) -> bool {
        let mut owners = Vec::new();
        // Malformed key arguments name no key.
        let _ = spec.slots(args, &mut |slot| owners.push(self.node.router.owner(slot)));
        !owners.is_empty() && !owners.contains(&self.node.shard.id())
    }

    /// The gates of a command in another one's arguments (ONCE): that it exists, and its user's permissions. The other
    /// gates concern both together.
    fn admit_inner(&mut self, args: Args<'_>) -> Result<(), Action> {
        let is_hidden = |args: &Args<'_>| self.node.config.startup.renamed.hides(args[0]);
        let Some(row) = Some(args).filter(|args| !is_hidden(args)).and_then(commands::lookup)
        else {
            return Err(self.refuse(commands::unknown_inner_command(args)));
        };
        if !row.spec().accepts(args.len()) {
            return Err(self.refuse_row(row, commands::wrong_arity(row)));
        }
        if let Err(refusal) = authorize::admit(&self.node, &mut self.session, row.spec(), args) {
            return Err(self.refuse_access(row, refusal));
        }
        Ok(())
    }

    /// Replies with an error about the command itself. If the command is EXEC, its transaction
    /// ends.
    fn refuse_row(&mut self, row: Row, error: Reply<'static>) -> Action {
        match error {
            Reply::Error(text) if row.is_exec() => {
                self.leave_multi();
                self.unwatch();
                let why = text.trim_start_matches("ERR ");
                let text = format!("EXECABORT Transaction discarded because of: {why}");
                self.reply(&Reply::Error(text.into()))
            }
            error => self.refuse(error),
        }
    }

    /// Refuses a request for which the user has no permission.
    fn refuse_access(&mut self, row: Row, refusal: Refusal) -> Action {
        match refusal {
            Refusal::Answer(error) => {
                self.node.metrics.commands.rejected(row.spec());
                self.refuse_row(row, error)
            }
            Refusal::Gone => {
                self.session.closing = true;
                Action::Done
            }
        }
    }

    /// Replies that a command cannot run. An open transaction will abort.
    fn reject(&mut self, spec: &'static Spec, error: Reply<'static>) -> Action {
        self.node.metrics.commands.rejected(spec);
        self.refuse(error)
    }

    /// Replies with an error. An open transaction will abort.
    pub fn refuse(&mut self, error: Reply<'static>) -> Action {
        if let Some(multi) = &mut self.session.multi {
            multi.refused = true;
        }
        self.reply(&error)
    }
}
