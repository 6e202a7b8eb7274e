//! The data files of a Redis in the folder `dir`. A node does not read them, and says so: otherwise a user who
//! replaces redis-server by it would find no keys, and no explanation.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use settings::Settings;

/// A sentence for each such file, with the command that loads its keys into the node with this peer address.
pub(crate) fn notices(settings: &Settings, peer: Option<SocketAddr>) -> Vec<String> {
    let existing = |name: &str, default: &str| {
        let path = settings.path(name).unwrap_or_else(|| settings.folder().join(default));
        std::path::absolute(path).ok().filter(|path| path.exists())
    };
    let node = match peer {
        Some(peer) if peer.ip().is_unspecified() => {
            format!("--node {}:{}", Ipv4Addr::LOCALHOST, peer.port())
        }
        Some(peer) => format!("--node {peer}"),
        None => "--node PEER-LISTEN".to_owned(),
    };
    let mut notices = Vec::new();
    if let Some(path) = existing("dbfilename", "dump.rdb") {
        notices.push(format!(
            "{} is not read at the start: `ringfort admin restore {} {node}` loads its keys",
            path.display(),
            shell_word(&path)
        ));
    }
    let log = existing("appenddirname", "appendonlydir")
        .or_else(|| existing("appendfilename", "appendonly.aof"));
    if let Some(path) = log {
        notices.push(format!(
            "{} is not read, and may have later writes than an RDB file: start Redis with it on another \
             port, and `ringfort admin import redis://HOST:PORT {node}` copies its keys",
            path.display()
        ));
    }
    notices
}

/// The path as one word of a shell's command.
fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    match text.chars().all(|letter| letter.is_alphanumeric() || "/._-".contains(letter)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_redis_are_named_with_the_command_that_loads_them() {
        let dir = tempfile::tempdir().unwrap();
        let shown = dir.path().display().to_string();
        let settings = Settings::default();
        assert!(settings.configure_any("dir", &shown).is_ok());
        let notices = || notices(&settings, "0.0.0.0:16379".parse().ok());
        assert!(notices().is_empty());
        assert!(settings.configure_any("dbfilename", "my keys.rdb").is_ok());
        std::fs::write(dir.path().join("my keys.rdb"), "").unwrap();
        std::fs::create_dir(dir.path().join("appendonlydir")).unwrap();
        let [rdb, aof] = &notices()[..] else { panic!("{:?}", notices()) };
        let command =
            format!("`ringfort admin restore '{shown}/my keys.rdb' --node 127.0.0.1:16379`");
        assert!(rdb.contains(&command), "{rdb}");
        assert!(aof.contains("appendonlydir is not read") && aof.contains("admin import"), "{aof}");
    }
}
