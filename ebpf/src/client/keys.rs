//! Finds a command's first key, and the slot of a key.
//!
//! The tracer must not import the server's command table (`crates/keyspace/src/command`), or it would be as large as
//! the server. So this lists the few commands whose first key is not their first argument; a test compares the
//! lists with a server's COMMAND.

use super::Request;

/// Commands without keys.
const KEYLESS: [&str; 61] = [
    "acl",
    "asking",
    "auth",
    "bgrewriteaof",
    "bgsave",
    "client",
    "cluster",
    "clusterscan",
    "command",
    "commandlog",
    "config",
    "dbsize",
    "debug",
    "discard",
    "echo",
    "exec",
    "failover",
    "flushall",
    "flushdb",
    "function",
    "hello",
    "hotkeys",
    "info",
    "keys",
    "lastsave",
    "latency",
    "lolwut",
    "module",
    "monitor",
    "multi",
    "pfselftest",
    "ping",
    "psubscribe",
    "psync",
    "publish",
    "pubsub",
    "punsubscribe",
    "quit",
    "randomkey",
    "readonly",
    "readwrite",
    "replconf",
    "replicaof",
    "reset",
    "role",
    "save",
    "scan",
    "script",
    "select",
    "sentinel",
    "shutdown",
    "slaveof",
    "slowlog",
    "subscribe",
    "swapdb",
    "sync",
    "time",
    "unsubscribe",
    "unwatch",
    "wait",
    "waitaof",
];

/// The commands of search, which have no keys either.
const SEARCH: [&str; 32] = [
    "ft._list",
    "ft.add",
    "ft.aggregate",
    "ft.aliasadd",
    "ft.aliasdel",
    "ft.aliasupdate",
    "ft.alter",
    "ft.config",
    "ft.create",
    "ft.cursor",
    "ft.del",
    "ft.dictadd",
    "ft.dictdel",
    "ft.dictdump",
    "ft.drop",
    "ft.dropindex",
    "ft.explain",
    "ft.explaincli",
    "ft.get",
    "ft.hybrid",
    "ft.info",
    "ft.mget",
    "ft.profile",
    "ft.search",
    "ft.spellcheck",
    "ft.sugadd",
    "ft.sugdel",
    "ft.sugget",
    "ft.suglen",
    "ft.syndump",
    "ft.synupdate",
    "ft.tagvals",
];

/// Commands whose first key is the second argument.
const KEY_SECOND: [&str; 18] = [
    "pfdebug",
    "bitop",
    "object",
    "xgroup",
    "xinfo",
    "memory",
    "zunion",
    "zinter",
    "zdiff",
    "sintercard",
    "zintercard",
    "lmpop",
    "zmpop",
    "migrate",
    "msetex",
    "sunioncard",
    "sdiffcard",
    "json.debug",
];

/// Commands whose first key is the third argument, unless the second one, the number of keys, is 0.
const KEY_THIRD: [&str; 8] =
    ["eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro", "blmpop", "bzmpop"];

/// Commands whose first key is not their first argument, with its position. 0 if they have no key, or if it
/// follows the word STREAMS.
pub fn first_key_positions() -> impl Iterator<Item = (&'static str, u32)> {
    let no_position =
        KEYLESS.into_iter().chain(SEARCH).chain(["xread", "xreadgroup"]).map(|name| (name, 0));
    let second = KEY_SECOND.into_iter().map(|name| (name, 2));
    no_position.chain(second).chain(KEY_THIRD.into_iter().map(|name| (name, 3)))
}

/// Whether a command of this name takes keys.
pub fn takes_keys(name: &[u8]) -> bool {
    !is_in(name, &KEYLESS) && !is_in(name, &SEARCH)
}

fn is_in(name: &[u8], list: &[&str]) -> bool {
    list.iter().any(|word| name.eq_ignore_ascii_case(word.as_bytes()))
}

/// Slots of a cluster.
pub const SLOTS: u32 = 16_384;

impl Request {
    /// The command's name in capitals.
    pub fn name(&self) -> String {
        String::from_utf8_lossy(self.arg(0).unwrap_or_default()).to_uppercase()
    }

    /// The index of the first key among the arguments.
    pub fn key_index(&self) -> Option<usize> {
        let name = self.arg(0)?;
        let index = if !takes_keys(name) {
            return None;
        } else if self.is(0, "xread") || self.is(0, "xreadgroup") {
            (1..).take_while(|n| self.arg(*n).is_some()).find(|n| self.is(*n, "streams"))? + 1
        } else if is_in(name, &KEY_THIRD) {
            if self.arg(2) == Some(b"0") {
                return None;
            }
            3
        } else if is_in(name, &KEY_SECOND) {
            2
        } else {
            1
        };
        self.arg(index).map(|_| index)
    }

    /// The first key; a long one is cut.
    pub fn key(&self) -> Option<&[u8]> {
        self.key_index().and_then(|index| self.arg(index))
    }

    /// The first key's slot, if the key is not cut.
    pub fn slot(&self) -> Option<u16> {
        let index = self.key_index().filter(|index| self.is_whole(*index))?;
        self.arg(index).map(slot_of)
    }
}

/// The slot of a key: CRC-16 (XMODEM) of its hash tag, if it has one, else of the key.
fn slot_of(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let tail = &key[open + 1..];
        let close = tail.iter().position(|byte| *byte == b'}').filter(|close| *close > 0)?;
        Some(&tail[..close])
    });
    crc16(tag.unwrap_or(key)) % SLOTS as u16
}

/// CRC-16 (XMODEM).
pub fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ u16::from(*byte) << 8, |crc, _| {
            if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(line: &str) -> Option<String> {
        let mut reader = super::super::request::RequestReader::from_start();
        let mut found = None;
        let line = format!("{line}\r\n");
        let piece = crate::tcp::Piece::Bytes(line.as_bytes());
        let read = reader.read(piece, &mut |request| {
            found = request.key().map(|key| String::from_utf8_lossy(key).into_owned());
        });
        read.unwrap();
        found
    }

    #[test]
    fn first_keys_are_found() {
        for (line, expected) in [
            ("SET k v", Some("k")),
            ("PING hello", None),
            ("BITOP AND to a b", Some("to")),
            ("EVAL return 1 k", Some("k")),
            ("EVAL return 0 k", None),
            ("XREAD COUNT 2 STREAMS s 0", Some("s")),
            ("XREADGROUP GROUP g c COUNT 10 BLOCK 5000 NOACK STREAMS s >", Some("s")),
            ("GET", None),
        ] {
            assert_eq!(key(line).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn slots_match_the_cluster_specification() {
        assert_eq!(slot_of(b"123456789"), 0x31C3);
        assert_eq!(slot_of(b"{user1000}.following"), slot_of(b"user1000"));
        assert_eq!(slot_of(b"foo{}{bar}"), 8363);
    }
}
