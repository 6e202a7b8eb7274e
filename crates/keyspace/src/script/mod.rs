//! Scripts and functions: EVAL, SCRIPT, FUNCTION, FCALL (decision 0011).
//!
//! Only the leader runs a script. An [`Engine`] runs it on a draft of the keyspace (`draft`) and
//! records its writes as [`Effects`](crate::entry::Effects): ordinary commands, which every replica
//! applies. Only `catalog` is replicated state and has to be the same on all replicas.
//!
//! From the outside in: `eval` and `function` hold the commands, `engine` runs them, `context` is
//! what a running script can access, `lua` is the interpreter.

mod catalog;
mod context;
mod draft;
mod engine;
mod eval;
mod flags;
mod function;
mod lua;
mod sha1;
#[cfg(test)]
mod tests;

use crate::command::{Args, Command};
use crate::keyspace::Keyspace;

pub(crate) use self::catalog::{CATALOG_COMMANDS, Catalog};
pub(crate) use self::context::CurrentScript;
pub use self::context::{KillFlag, ScriptHost};
pub(crate) use self::draft::Draft;
pub use self::engine::Engine;
pub use self::eval::evalsha_to_eval;
use self::flags::ScriptFlags;

impl Keyspace {
    /// The error for a write that has waited too long for the running script or function.
    pub fn busy_error(&self) -> resp::Reply<'static> {
        function::busy(self.running().lock().as_ref().is_some_and(|running| running.is_function))
    }

    /// Whether a call of a script or function cannot write, by its command (`*_RO`) or its flags.
    pub fn script_only_reads(&self, args: Args<'_>) -> bool {
        let name = args[0].to_ascii_lowercase();
        let catalog = self.catalog();
        let word = || String::from_utf8_lossy(args.get(1).copied().unwrap_or_default());
        let of_body = |body: &[u8]| flags::parse_shebang(body).map(|(flags, _)| flags).ok();
        let flags = match &name[..] {
            b"eval" => of_body(args.get(1).copied().unwrap_or_default()),
            b"evalsha" => {
                catalog.script(&word().to_ascii_lowercase()).and_then(|body| of_body(body))
            }
            b"fcall" => catalog.function(&word()).map(|function| function.flags),
            // The read-only variants, and SCRIPT, which runs no script.
            _ => return true,
        };
        flags.is_some_and(|flags| flags.has(ScriptFlags::NO_WRITES))
    }
}

/// Scripting commands, in the order that COMMAND lists them.
pub(crate) static COMMANDS: &[Command] = &[
    eval::EVAL,
    eval::EVALSHA,
    eval::EVAL_RO,
    eval::EVALSHA_RO,
    eval::SCRIPT,
    function::FCALL,
    function::FCALL_RO,
    function::FUNCTION,
];

/// Stack size of a thread that runs an [`Engine`].
pub const STACK_BYTES: usize = lua::STACK_BYTES;

/// The error for a script that calls a command with the wrong number of arguments.
pub const WRONG_COUNT: &str = "ERR Wrong number of args calling Redis command from script";
