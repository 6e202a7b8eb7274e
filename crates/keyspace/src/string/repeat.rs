//! How a Redis that follows by PSYNC repeats the commands that depend on the time, on rounding, or on options that
//! older versions lack.

use resp::Reply;

use crate::psync::{Commands, Executed, command, text};
use crate::value::Ttl;

/// SET without a condition, and with an absolute expiry.
pub(super) fn set(key: &[u8], value: &[u8], ttl: Ttl) -> Vec<Vec<u8>> {
    match ttl {
        Ttl::Clear => command(&[b"SET", key, value]),
        Ttl::Keep => command(&[b"SET", key, value, b"KEEPTTL"]),
        Ttl::At(time_ms) => command(&[b"SET", key, value, b"PXAT", time_ms.to_string().as_bytes()]),
    }
}

/// SET with the sum that INCRBYFLOAT returned, since programs round differently.
pub(super) fn set_sum(executed: &Executed<'_>) -> Option<Commands> {
    Some(vec![set(executed.args[1], &text(executed.reply)?, Ttl::Keep)])
}

/// DEL, if the condition of DELEX or DELIFEQ was met.
pub(super) fn delete(executed: &Executed<'_>) -> Option<Commands> {
    let is_deleted = matches!(executed.reply, Reply::Integer(1));
    Some(is_deleted.then(|| command(&[b"DEL", executed.args[1]])).into_iter().collect())
}

#[cfg(test)]
mod tests {
    use crate::command::lookup;
    use crate::keyspace::{Call, Clock, Keyspace, NoObserver};
    use crate::psync::CommandStream;

    #[test]
    fn followers_get_commands_without_conditions_and_relative_times() {
        let (keyspace, mut stream) = (Keyspace::new(1), CommandStream::default());
        for (line, expected) in [
            ("SET k a", "SELECT 0 SET k a"),
            ("SET k b NX", ""),
            ("SET k b NX GET", ""),
            ("SET k b XX GET EX 2", "SET k b PXAT 3000"),
            ("SET k c IFEQ a GET", ""),
            ("SET k 1 IFEQ b GET KEEPTTL", "SET k 1 KEEPTTL"),
            ("SET k 2 IFNE 1 GET", ""),
            ("SET o a XX GET", ""),
            ("SET o a NX GET", "SET o a"),
            ("INCRBYFLOAT k 0.5", "SET k 1.5 KEEPTTL"),
            ("SETEX k 1 a", "SET k a PXAT 2000"),
            ("MSETEX 1 k b NX", ""),
            ("MSETEX 1 k b PX 5", "SET k b PXAT 1005"),
            ("GETEX k", ""),
            ("GETEX k PX 7", "PEXPIREAT k 1007"),
            ("GETEX k PERSIST", "PERSIST k"),
            ("DELIFEQ k a", ""),
            ("DELEX k IFEQ b", "DEL k"),
            ("GETEX k PX 7", ""),
            ("GETEX o PXAT 1000", "DEL o"),
            ("BITFIELD k SET u8 0 1", "BITFIELD k SET u8 0 1"),
            ("PFADD o a", "PFADD o a"),
        ] {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
            let clock = Clock { now_ms: 1_000, seed: 1 };
            keyspace.write_streamed(&calls, clock, &mut NoObserver, &mut |_| {}, &mut stream);
            let bytes = std::mem::take(&mut stream.bytes);
            let lines = str::from_utf8(&bytes).unwrap().lines();
            let words: Vec<&str> = lines.filter(|line| !line.starts_with(['*', '$'])).collect();
            assert_eq!(words.join(" "), expected, "{line}");
        }
    }
}
