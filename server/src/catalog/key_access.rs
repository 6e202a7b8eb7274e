//! Which arguments of a request are keys that it reads or writes, for the permissions of users.

use keyspace::command::{Group, Keys};
use keyspace::{Args, Spec};

/// How a command accesses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// It reads or returns the value.
    pub reads: bool,
    /// It changes or removes it.
    pub writes: bool,
}

/// The indexes of a request's keys, and how it accesses them. Empty if the arguments are malformed.
pub fn accesses(spec: &Spec, args: Args<'_>) -> Vec<(usize, Access)> {
    // Shard channels have slots, but are not keys.
    if matches!(spec.keys, Keys::None) || spec.group == Group::PubSub {
        return Vec::new();
    }
    let mut found = Vec::new();
    let parsed = spec.key_indexes(args, &mut |index| {
        let access = spec.key_access(args, found.len());
        found.push((index, Access { reads: access.reads(), writes: access.writes() }));
    });
    if parsed.is_err() {
        found.clear();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::lookup;

    fn shown(line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let row = lookup(&args).unwrap();
        let one = |(index, access): &(usize, Access)| {
            let read = if access.reads { "r" } else { "" };
            format!("{index}{read}{}", if access.writes { "w" } else { "" })
        };
        let all = accesses(row.spec(), &args);
        all.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn key_accesses_follow_the_command_and_its_options() {
        let cases = [
            ("get k", "1r"),
            ("set k v", "1w"),
            ("set k v get", "1rw"),
            ("copy a b", "1r 2w"),
            ("bitfield k get u4 0", "1r"),
            ("bitfield k set u4 0 1", "1rw"),
            ("exists a b", "1 2"),
            ("sort a store b", "1r 3w"),
            ("spublish c m", ""),
            ("eval x 9 a", ""),
            ("eval_ro x 1 a", "3r"),
            ("georadius k 0 0 1 m store l", "1r 7w"),
        ];
        for (line, expected) in cases {
            assert_eq!(shown(line), expected, "{line}");
        }
    }
}
