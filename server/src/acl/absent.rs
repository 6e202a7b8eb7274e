//! Commands and categories of Redis and Valkey that this server lacks.
//!
//! Rules may name them, so that the users of those servers can be imported. Such a rule is kept with the user, and has
//! nothing to allow or deny. Any other unknown name is an error: a misspelt `-flushal` must not pass for a restriction.

/// The categories of arrays and of modules.
const CATEGORIES: [&str; 2] = ["array", "timeseries"];

/// Prefixes of the commands of time series, and of search, of which the catalog has the documented ones.
const PREFIXES: [&str; 5] = ["ft.", "_ft.", "search.", "ts.", "timeseries."];

/// The others of Redis 8.8 and Valkey 9.1. A test compares them with these servers.
const COMMANDS: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen \
    armget armset arnext arop arring arscan arseek arset \
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    bf.debug cf.debug trimslots xidmprecord client|capa client|import-source \
    cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations cluster|migrateslots \
    cluster|migration cluster|syncslots script|show";

/// Whether a rule's name, `@category` or a command, is one of them; case is ignored.
pub(super) fn is_named(name: &[u8]) -> bool {
    // A rule is stored as one word, which must not end a selector.
    if !name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"@._-|".contains(byte)) {
        return false;
    }
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    match name.strip_prefix('@') {
        Some(category) => CATEGORIES.contains(&category),
        None => {
            PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                || COMMANDS.split(' ').any(|known| known == name)
        }
    }
}
