//! Reads a sled store.
//!
//! sled (1.0.0-alpha.124) takes a damaged record of its metadata for a torn write, and then searches for ever for what
//! is missing. After a flush that failed, as on a full disk, closing it never returns. So it runs on a thread of its
//! own, which can be abandoned.

mod snapshots;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::conversion::Records;
use crate::{StorageError, StorageResult};

/// With the records per leaf that 0.1.0 chose.
type Db = sled::Db<8>;
type Call = Box<dyn FnOnce(&mut Option<Db>) + Send>;

/// Chunks are read once, so a cache serves little more than the tree's own nodes.
const CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// No call takes longer. To open a store, sled syncs all disks of the machine, of which some may be slow.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// After sled was closed, its own threads, and programs that were just being started, keep its folder locked for a
/// moment.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL: Duration = Duration::from_millis(100);

/// sled in a directory of its own. Its calls block.
pub(super) struct SledStore {
    calls: mpsc::Sender<Call>,
    path: PathBuf,
}

impl SledStore {
    pub(super) fn open(path: &Path) -> StorageResult<SledStore> {
        let (calls, waiting) = mpsc::channel::<Call>();
        let (store, path) = (SledStore { calls, path: path.to_owned() }, path.to_owned());
        let serve = move || {
            let mut db = None;
            waiting.iter().for_each(|call| call(&mut db));
        };
        let started = std::thread::Builder::new().name("sled".into()).spawn(serve);
        started.map_err(|error| store.failure(error))?;
        store.call(CALL_TIMEOUT, move |db| open(&path).map(|opened| *db = Some(opened)))?;
        Ok(store)
    }

    /// Waits until sled has written what it wants to.
    pub(super) fn close(self) -> StorageResult<()> {
        self.call(CALL_TIMEOUT, |db| {
            *db = None;
            Ok(())
        })
    }

    fn read<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Db) -> io::Result<T> + Send + 'static,
    ) -> StorageResult<T> {
        self.call(CALL_TIMEOUT, |db| call(db.as_ref().expect("it is open until it is consumed")))
    }

    fn call<T: Send + 'static>(
        &self,
        limit: Duration,
        call: impl FnOnce(&mut Option<Db>) -> io::Result<T> + Send + 'static,
    ) -> StorageResult<T> {
        let (done, answer) = mpsc::sync_channel(1);
        // If the thread is gone, so is `done`. If the caller has given up, nobody needs the answer.
        let _ = self.calls.send(Box::new(move |db| drop(done.send(call(db)))));
        let answer = answer.recv_timeout(limit).unwrap_or_else(|why| match why {
            RecvTimeoutError::Disconnected => Err(io::Error::other("sled panicked")),
            RecvTimeoutError::Timeout => Err(io::Error::other(format!(
                "no answer for {} s: a disk of this machine is slow or full; if none is, the store is damaged",
                limit.as_secs()
            ))),
        });
        answer.map_err(|error| self.failure(error))
    }

    /// sled reports unreadable data as one of the kinds below, and only that requires a new node. Other errors are a
    /// lock of another process, a missing permission, or a broken disk.
    fn failure(&self, error: io::Error) -> StorageError {
        use io::ErrorKind::{InvalidData, InvalidInput, UnexpectedEof, Unsupported};
        let path = self.path.clone();
        match error.kind() {
            InvalidData | InvalidInput | UnexpectedEof | Unsupported => StorageError::Corrupt(
                format!("the checkpoint store {} is unreadable: {error}", path.display()),
            ),
            _ => StorageError::Io { what: "read the checkpoint store", path, error },
        }
    }
}

fn open(path: &Path) -> io::Result<Db> {
    let config = sled::Config {
        path: path.to_owned(),
        cache_capacity_bytes: CACHE_BYTES_MAX,
        flush_every_ms: None,
        ..sled::Config::default()
    };
    let begun = Instant::now();
    loop {
        match snapshots::protect(path).and_then(|()| config.open()) {
            Err(error)
                if error.kind() == io::ErrorKind::WouldBlock && begun.elapsed() < LOCK_TIMEOUT =>
            {
                std::thread::sleep(LOCK_POLL);
            }
            opened => return opened.and_then(|db| snapshots::sync(path).map(|()| db)),
        }
    }
}

impl Records for SledStore {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Vec<u8>>> {
        let key = key.to_vec();
        self.read(move |db| Ok(db.get(key)?.map(|value| value.to_vec())))
    }

    fn keys(&self, prefix: &[u8]) -> StorageResult<Vec<Vec<u8>>> {
        let prefix = prefix.to_vec();
        self.read(move |db| db.scan_prefix(prefix).keys().map(|key| Ok(key?.to_vec())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a key, as an earlier release would.
    fn write(store: &Path, key: &str) {
        let db = open(store).unwrap();
        db.insert(key, "x").unwrap();
        db.flush().unwrap();
    }

    /// The files below a folder, with what is in them.
    fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let paths = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
        let below = |path: PathBuf| match path.is_dir() {
            true => files(&path),
            false => vec![(path.clone(), std::fs::read(path).unwrap())],
        };
        paths.flat_map(below).collect()
    }

    /// Opens the store as a process does that is killed before sled begins the next log, and, if `early`, before it
    /// removed anything.
    fn open_and_be_killed(store: &Path, early: bool) {
        let metadata = || files(&store.join("metadata"));
        let before = metadata();
        SledStore::open(store).unwrap().close().unwrap();
        let is_log = |path: &Path| path.file_name().unwrap().to_str().unwrap().starts_with("log_");
        let logs = metadata().into_iter().map(|(path, _)| path).filter(|path| is_log(path));
        std::fs::remove_file(logs.max().unwrap()).unwrap();
        for (path, bytes) in before.into_iter().filter(|_| early) {
            std::fs::write(path, bytes).unwrap();
        }
    }

    #[test]
    fn a_kill_while_the_store_is_opened_does_not_destroy_it() {
        for early in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            for key in ["a1", "a2", "a3", "b"] {
                write(dir.path(), key);
                open_and_be_killed(dir.path(), early);
            }
            for _ in 0..3 {
                let store = SledStore::open(dir.path()).unwrap();
                assert_eq!(store.keys(b"a").unwrap().len(), 3, "killed early: {early}");
                assert_eq!(store.get(b"b").unwrap().unwrap(), b"x");
            }
        }
    }

    #[test]
    fn a_store_that_never_answers_is_abandoned_and_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        let (_held, never) = mpsc::channel::<()>();
        let answer = store.call(Duration::ZERO, move |_| never.recv().map_err(io::Error::other));
        assert!(matches!(answer, Err(StorageError::Io { .. })), "{answer:?}");
    }

    #[test]
    fn a_folder_that_is_still_locked_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "a");
        // As sled locks it.
        let before = std::fs::File::open(dir.path()).unwrap();
        before.lock().unwrap();
        let path = dir.path().to_path_buf();
        let next = std::thread::spawn(move || SledStore::open(&path).map(drop));
        std::thread::sleep(LOCK_POLL * 3);
        assert!(!next.is_finished());
        drop(before);
        next.join().unwrap().unwrap();
    }

    #[test]
    fn a_store_that_is_garbage_is_refused_not_emptied() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "a");
        for (path, bytes) in files(dir.path()) {
            std::fs::write(path, vec![0x5a; bytes.len()]).unwrap();
        }
        let Err(error) = SledStore::open(dir.path()) else { panic!("garbage was opened") };
        assert!(matches!(error, StorageError::Corrupt(_)), "{error}");
    }
}
