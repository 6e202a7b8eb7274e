//! The flags that a script declares: when it registers a function, or in a first line
//! `#!lua flags=...`.

use resp::split_words;

use crate::quote::quoted;

/// Flags of a script.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScriptFlags(pub(crate) u8);

impl ScriptFlags {
    pub(crate) const NO_WRITES: ScriptFlags = ScriptFlags(1);
    pub(crate) const ALLOW_OOM: ScriptFlags = ScriptFlags(1 << 1);
    pub(crate) const ALLOW_STALE: ScriptFlags = ScriptFlags(1 << 2);
    pub(crate) const NO_CLUSTER: ScriptFlags = ScriptFlags(1 << 3);
    pub(crate) const ALLOW_CROSS_SLOT: ScriptFlags = ScriptFlags(1 << 4);
    /// It has no `#!` line, like all scripts before Redis 7: each command is checked on its own.
    pub(crate) const EVAL_COMPAT: ScriptFlags = ScriptFlags(1 << 5);

    const NAMES: [(ScriptFlags, &str); 5] = [
        (ScriptFlags::NO_WRITES, "no-writes"),
        (ScriptFlags::ALLOW_OOM, "allow-oom"),
        (ScriptFlags::ALLOW_STALE, "allow-stale"),
        (ScriptFlags::NO_CLUSTER, "no-cluster"),
        (ScriptFlags::ALLOW_CROSS_SLOT, "allow-cross-slot-keys"),
    ];

    /// The flag of a name.
    pub(crate) fn named(name: &[u8]) -> Option<ScriptFlags> {
        let found = ScriptFlags::NAMES.iter().find(|(_, known)| known.as_bytes() == name);
        found.map(|(flag, _)| *flag)
    }

    /// The names of the flags that are set.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        ScriptFlags::NAMES.iter().filter(move |(flag, _)| self.has(*flag)).map(|(_, name)| *name)
    }

    pub(crate) fn has(self, other: ScriptFlags) -> bool {
        self.0 & other.0 == other.0
    }

    pub(crate) fn and(self, other: ScriptFlags) -> ScriptFlags {
        ScriptFlags(self.0 | other.0)
    }
}

/// Parses the first line of a script if it begins with `#!`. Returns the flags, and the length of
/// that line, which is not Lua.
pub(crate) fn parse_shebang(body: &[u8]) -> Result<(ScriptFlags, usize), String> {
    if !body.starts_with(b"#!") {
        return Ok((ScriptFlags::EVAL_COMPAT, 0));
    }
    let end = body.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid script shebang")?;
    let mut words = split_words(&body[..end]).into_iter().flatten();
    let engine = words.next().ok_or("ERR Invalid engine in script shebang")?;
    if engine != b"#!lua" {
        let engine = quoted(&engine);
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut flags = ScriptFlags::default();
    for option in words {
        let Some(names) = option.strip_prefix(b"flags=") else {
            let option = quoted(&option);
            return Err(format!("ERR Unknown lua shebang option: {option}"));
        };
        for name in names.split(|byte| *byte == b',').filter(|_| !names.is_empty()) {
            let flag = ScriptFlags::named(name).ok_or_else(|| {
                let name = quoted(name);
                format!("ERR Unexpected flag in script shebang: {name}")
            })?;
            flags = flags.and(flag);
        }
    }
    Ok((flags, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shebang_line_sets_flags_and_is_not_compiled() {
        assert_eq!(parse_shebang(b"return 1"), Ok((ScriptFlags::EVAL_COMPAT, 0)));
        assert_eq!(parse_shebang(b"#!lua\nreturn 1"), Ok((ScriptFlags::default(), 5)));
        assert_eq!(parse_shebang(b"#!lua flags=\nreturn 1"), Ok((ScriptFlags::default(), 12)));
        let both = ScriptFlags::NO_WRITES.and(ScriptFlags::ALLOW_OOM);
        assert_eq!(parse_shebang(b"#!lua flags=no-writes,allow-oom\n"), Ok((both, 31)));
        for bad in ["#!lua", "#!\n", "#!js\n", "#!lua x=1\n", "#!lua flags=a\n", "#!lua \"\n"] {
            assert!(parse_shebang(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
