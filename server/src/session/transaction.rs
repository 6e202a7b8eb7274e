//! The queue between MULTI and EXEC.

use keyspace::command::{ChannelArgs, Flags, Group};
use keyspace::{Args, Command, Run, Spec};

/// Commands that one transaction may queue. A million is far more than any real transaction has.
/// Together with [`QUEUED_BYTES_MAX`], this bounds a client's use of memory.
pub const QUEUED_COMMANDS_MAX: usize = 1_000_000;

/// Bytes of arguments one transaction may queue: half of the largest entry.
pub const QUEUED_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Memory that a queued argument takes in addition to its bytes: its `Vec`, and the allocator's
/// overhead.
const ARGUMENT_BYTES: usize = size_of::<Vec<u8>>() + 16;

/// A queued command: its row and its own copy of the arguments.
pub struct Queued {
    /// How it runs.
    pub run: QueuedRun,
    /// The database selected when it was queued.
    pub db: u8,
    /// Its arguments.
    pub args: Vec<Vec<u8>>,
}

impl Queued {
    /// Whether it is a data command, which runs inside the transaction.
    pub fn is_data(&self) -> bool {
        matches!(self.run, QueuedRun::Data(_))
    }

    /// Whether it may change data.
    pub fn writes(&self) -> bool {
        matches!(self.run, QueuedRun::Data(command) if command.run.writes()) || self.is_script()
    }

    /// Whether it is a search, which may be left to the connection if it is slow.
    pub fn searches(&self) -> bool {
        self.run.searches()
    }

    /// Whether it is PUBLISH or SPUBLISH.
    pub fn publishes(&self) -> bool {
        matches!(self.run, QueuedRun::Server(spec) if spec.channels == ChannelArgs::First)
    }

    /// Whether it runs a script. Then the whole transaction runs on a draft.
    pub fn is_script(&self) -> bool {
        matches!(self.run, QueuedRun::Data(command) if matches!(command.run, Run::Draft(_)))
    }
}

/// How a queued command runs.
#[derive(Clone, Copy)]
pub enum QueuedRun {
    /// A data command, run inside the transaction.
    Data(&'static Command),
    /// A command of the server, which the connection looks up again and answers at EXEC.
    Server(&'static Spec),
    /// A command that its user may no longer send; the error.
    Denied(&'static str),
}

impl QueuedRun {
    /// Whether it is a command of search that only reads.
    pub fn searches(self) -> bool {
        let is_search = |spec: &Spec| spec.group == Group::Search && !spec.flags.has(Flags::WRITE);
        matches!(self, QueuedRun::Data(command) if is_search(&command.spec))
    }
}

/// The state between MULTI and EXEC.
#[derive(Default)]
pub struct Multi {
    /// The queued commands.
    pub queued: Vec<Queued>,
    /// Bytes of their arguments.
    pub bytes: usize,
    /// How many keys they name, in a cluster.
    pub keys: usize,
    /// The memory for working on the arguments of those that have very many.
    pub argument_bytes: usize,
    /// The memory of the names that they may keep.
    pub name_bytes: usize,
    /// It was dropped, since the process has too little memory.
    pub lacked_memory: bool,
    /// The database that the last queued SELECT chose for the commands after it.
    selected: Option<u8>,
    /// A command was refused while queueing, so EXEC replies EXECABORT.
    pub refused: bool,
    /// The slot of the first key, in a cluster.
    pub slot: Option<u16>,
    /// It reaches other slots too, so it needs a shard that owns all, or runs across shards.
    pub needs_all_slots: bool,
}

impl Multi {
    /// Drops the commands. EXEC will say why.
    pub fn refuse_for_memory(&mut self) {
        (self.queued, self.bytes, self.refused, self.lacked_memory) = (Vec::new(), 0, true, true);
    }

    /// Queues a command for database `db`, or for the one that an earlier queued SELECT chose, of
    /// `databases`. `false`: the queue is full.
    pub fn push(&mut self, run: QueuedRun, db: u8, args: Args<'_>, databases: u8) -> bool {
        if self.refused {
            // The transaction will not run.
            return true;
        }
        let bytes: usize = args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum();
        if self.queued.len() >= QUEUED_COMMANDS_MAX || self.bytes + bytes > QUEUED_BYTES_MAX {
            return false;
        }
        self.bytes += bytes;
        let db = self.selected.unwrap_or(db);
        if let QueuedRun::Server(spec) = run
            && spec.flags.has(Flags::SELECTS_DATABASE)
        {
            // An invalid index selects nothing. EXEC replies with the error.
            let index = std::str::from_utf8(args[1]).ok().and_then(|text| text.parse().ok());
            self.selected = index.filter(|&index| index < databases).or(self.selected);
        }
        let args = args.iter().map(|arg| arg.to_vec()).collect();
        self.queued.push(Queued { run, db, args });
        true
    }
}
