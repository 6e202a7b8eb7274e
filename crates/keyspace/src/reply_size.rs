//! Tells the size of a reply before its request goes into the log, where it can no longer wait for memory.

use crate::access::View;
use crate::command::{Args, Flags, Run};
use crate::keyspace::{Call, Keyspace};
use crate::locks::Locks;
use crate::room::{Lack, Room, Taken};

/// A smaller key counts with its size, instead of being read, if the command is short and has so few arguments.
const UNREAD_BYTES_MAX: usize = 512;
const UNREAD_ARGS_MAX: usize = 16;

/// A key up to this size also counts with its size if its reply cannot be estimated quickly.
const SMALL_KEY_BYTES_MAX: usize = 16 << 10;

/// A command like SORT counts with the memory that it works in, up to this size. Its reply may be far shorter.
const WORK_BYTES_MAX: usize = 4 << 20;

impl Keyspace {
    /// About the size of the reply to a read, or to a command that [copies data](crate::command::DataCopy), if it ran
    /// now. No client notices. `None`: that takes more than a moment, or the command [exposes](Flags::EXPOSES) much.
    pub fn reply_bytes(&self, call: &Call<'_>) -> Option<usize> {
        let (calls, spec) = (std::slice::from_ref(call), &call.command.spec);
        let locks = Locks::take_within(self, calls, &Room::QUICK).ok()?;
        // A view with a seed, as a write has, counts no hits or misses.
        let mut view = View::new(self, locks, self.last_now_ms(), Some(1));
        view.enter(call.db);
        let mut bytes = 0;
        // Malformed arguments name no keys, and the reply is an error.
        let _ = spec.key_indexes(call.args, &mut |index| {
            bytes += view.peek(call.args[index]).map_or(0, |found| found.packed().heap_bytes());
        });
        let has_keys = !spec.flags.has(Flags::KEYLESS_DATA);
        let may_multiply = bytes > 0 && !(spec.is_short() && call.args.len() <= UNREAD_ARGS_MAX);
        if has_keys && bytes <= UNREAD_BYTES_MAX && !may_multiply {
            return Some(bytes);
        }
        view.keep_within(Taken::without_sharing(&Room::QUICK));
        let measured = match spec.copy {
            Some(copy) => (copy.bytes)(&view, call.args),
            None => view.bytes_of_read(call),
        };
        let guessed = (has_keys && bytes <= SMALL_KEY_BYTES_MAX).then_some(bytes);
        measured.or(guessed).filter(|_| view.budget().lack().is_none())
    }
}

impl View<'_> {
    /// The size of the reply to the read with this name and these arguments, whose keys are locked.
    pub(crate) fn bytes_like(&self, name: &[u8], first: Args<'_>, rest: Args<'_>) -> Option<usize> {
        let args = [&[name], first, rest].concat();
        let command = crate::lookup(&args).filter(|command| command.spec.accepts(args.len()));
        command.map_or(Some(0), |command| self.bytes_of_read(&Call { command, args: &args, db: 0 }))
    }

    fn bytes_of_read(&self, call: &Call<'_>) -> Option<usize> {
        let Run::Read(run) = call.command.run.attempt() else { return None };
        let size = self.has_room_for(call).then(|| run(self, call.args).size().bytes());
        let copies = call.command.spec.flags.has(Flags::COPIES);
        match self.taken.lack() {
            None => size,
            Some(Lack::Reply(bytes)) => Some(bytes),
            Some(Lack::Work(bytes @ ..=WORK_BYTES_MAX)) if copies => Some(bytes),
            Some(Lack::Work(_) | Lack::Time(_) | Lack::Lock) => None,
        }
    }
}
