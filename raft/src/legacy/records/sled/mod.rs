//! The store on disk: sled.
//!
//! Its calls block, so async tasks must not make them. Its own background flushes are off: a checkpoint
//! decides when it is durable.
//!
//! sled (1.0.0-alpha.124) takes a damaged record of its metadata for a torn write, and then searches for
//! ever for what is missing. After a flush that failed, as on a full disk, the next one never returns, and
//! closing sled flushes too. So sled runs on a thread of its own, which can be abandoned, and is not called
//! again after its first failure.

mod snapshots;

use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use sled::Db;

use super::store::{Batch, CheckpointStore};
use crate::{StorageError, StorageResult};

/// Few records per leaf, since a chunk is large: with sled's usual 1,024 chunks are written eight
/// times slower.
const LEAF_FANOUT: usize = 8;
/// Chunks are read once, at a start or for a peer, so a cache serves little more than the tree's
/// own nodes; sled's usual 512 MiB would rival the data.
const CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The cheapest compression: state is written again and again, and read rarely.
const COMPRESSION_LEVEL: i32 = 1;

/// sled is closed and opened again after this many written bytes: it never evicts a leaf that it wrote
/// itself (1.0.0-alpha.124, its to-do list says so), and would end up with a second copy of all data in
/// memory.
const WRITTEN_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A read waits no longer than this. Writes may take as long as the disk does: a node that writes has read
/// everything before.
const READ_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 30 });

/// Opening the store at a start takes no longer than this. sled first syncs all disks of the machine, and
/// some of them may be slow; it may also search for ever for what is missing.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The same for a store in use, which is intact: a node should not end because another disk is slow. But
/// sled never returns if a flush fails while it is closed.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// After sled was closed, its own threads, and programs that were just being started, keep its folder
/// locked for a moment.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// How many keys are read in one call: sled reads their values too, and for all keys of a large checkpoint
/// that takes longer than [`READ_TIMEOUT`].
const KEYS_AT_ONCE: usize = 256;

/// Interval between checks whether the thread was abandoned, while a call waits for its turn, and whether
/// the folder is unlocked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// sled in a directory of its own.
pub(crate) struct SledStore {
    /// Sends calls to the thread, which makes one at a time: disks like that best.
    calls: Option<mpsc::Sender<Call>>,
    thread: Option<JoinHandle<()>>,
    /// A call on the thread did not return.
    is_hung: AtomicBool,
    path: PathBuf,
}

type Call = Box<dyn FnOnce(&mut Open) + Send>;

/// The state of the thread.
struct Open {
    /// `Err`: not open, and why.
    db: Result<Db<LEAF_FANOUT>, (io::ErrorKind, String)>,
    /// Bytes written since it was opened.
    written: usize,
    path: PathBuf,
}

impl SledStore {
    /// Opens or makes the store.
    pub(crate) fn open(path: &Path) -> StorageResult<SledStore> {
        let (calls, waiting) = mpsc::channel::<Call>();
        let mut open = Open { db: closed(), written: 0, path: path.to_path_buf() };
        let thread = std::thread::Builder::new()
            .name("checkpoints".into())
            .spawn(move || waiting.iter().for_each(|call| call(&mut open)))
            .map_err(|error| StorageError::Io {
                what: "start the thread of the checkpoint store",
                path: path.to_path_buf(),
                error,
            })?;
        let store = SledStore {
            calls: Some(calls),
            thread: Some(thread),
            is_hung: AtomicBool::new(false),
            path: path.to_path_buf(),
        };
        store.change("open the checkpoint store", OPEN_TIMEOUT, Open::open)?;
        Ok(store)
    }

    /// Calls sled, for at most [`READ_TIMEOUT`].
    fn read<T: Send + 'static>(
        &self,
        what: &'static str,
        call: impl FnOnce(&mut Open) -> io::Result<T> + Send + 'static,
    ) -> StorageResult<T> {
        let Some(answer) = self.call(READ_TIMEOUT, call) else {
            let limit = READ_TIMEOUT.as_secs();
            return Err(self.unreadable(&format_args!(
                "no answer for {limit} s: it is damaged, or its disk hangs"
            )));
        };
        answer.map_err(|error| self.storage_error(what, error))
    }

    /// Calls sled for something that takes as long as the disks do: if it is late, it does not count as
    /// damaged.
    fn change(
        &self,
        what: &'static str,
        limit: Duration,
        call: impl FnOnce(&mut Open) -> io::Result<()> + Send + 'static,
    ) -> StorageResult<()> {
        let late = || {
            let limit = limit.as_secs();
            let why = format!(
                "no answer for {limit} s: a disk of this machine is slow or full; if none is, the \
                 store is damaged"
            );
            Err(io::Error::new(io::ErrorKind::TimedOut, why))
        };
        let answer = self.call(limit, call).unwrap_or_else(late);
        answer.map_err(|error| self.storage_error(what, error))
    }

    /// Calls sled; `None`: it did not answer in time, and is abandoned.
    fn call<T: Send + 'static>(
        &self,
        limit: Duration,
        call: impl FnOnce(&mut Open) -> io::Result<T> + Send + 'static,
    ) -> Option<io::Result<T>> {
        let (begin, begun) = mpsc::sync_channel(1);
        let (done, answer) = mpsc::sync_channel(1);
        let call: Call = Box::new(move |open| {
            let _ = begin.send(());
            let answer = call(open);
            if let Err(error) = &answer {
                open.give_up(error);
            }
            // The caller may have given up.
            let _ = done.send(answer);
        });
        let sent = !self.is_hung.load(Ordering::Relaxed)
            && self.calls.as_ref().is_some_and(|calls| calls.send(call).is_ok());
        // The time is counted from when the thread begins the call: an earlier one may be a write.
        let begins = sent
            && loop {
                match begun.recv_timeout(CHECK_INTERVAL) {
                    Err(RecvTimeoutError::Timeout) if !self.is_hung.load(Ordering::Relaxed) => {}
                    begun => break begun.is_ok(),
                }
            };
        if !begins {
            return Some(Err(io::Error::other("an earlier call did not return")));
        }
        match answer.recv_timeout(limit) {
            Ok(answer) => Some(answer),
            Err(RecvTimeoutError::Timeout) => {
                self.is_hung.store(true, Ordering::Relaxed);
                None
            }
            Err(RecvTimeoutError::Disconnected) => Some(Err(io::Error::other("sled panicked"))),
        }
    }

    /// sled reports unreadable data as one of the kinds below, and only that requires a new node. Other
    /// errors are a lock of another process, a missing permission, or a broken disk.
    fn storage_error(&self, what: &'static str, error: io::Error) -> StorageError {
        match error.kind() {
            io::ErrorKind::InvalidData
            | io::ErrorKind::InvalidInput
            | io::ErrorKind::UnexpectedEof
            | io::ErrorKind::Unsupported => self.unreadable(&error),
            _ => StorageError::Io { what, path: self.path.clone(), error },
        }
    }

    fn unreadable(&self, why: &dyn std::fmt::Display) -> StorageError {
        let path = self.path.display();
        StorageError::Corrupt(format!("the checkpoint store {path} is unreadable: {why}"))
    }
}

impl Drop for SledStore {
    /// Waits until the folder is unlocked, unless it never will be.
    fn drop(&mut self) {
        // Nobody relies on what is not flushed by now, so a failure does not matter.
        let _ = self.call(READ_TIMEOUT, Open::close);
        self.calls = None;
        if let Some(thread) = self.thread.take().filter(|_| !self.is_hung.load(Ordering::Relaxed)) {
            // If it panicked, its last caller knows.
            let _ = thread.join();
        }
    }
}

fn closed<T>() -> Result<T, (io::ErrorKind, String)> {
    Err((io::ErrorKind::NotConnected, "the store is closed".into()))
}

impl Open {
    fn db(&self) -> io::Result<&Db<LEAF_FANOUT>> {
        let db = self.db.as_ref().map_err(|(kind, why)| io::Error::new(*kind, why.clone()))?;
        // sled also flushes after each iteration, and reports a failure only here.
        db.check_error()?;
        Ok(db)
    }

    /// Answers every later call with this failure. sled is not even closed, since it would flush.
    fn give_up(&mut self, failure: &io::Error) {
        let failure = Err((failure.kind(), failure.to_string()));
        if let Ok(db) = std::mem::replace(&mut self.db, failure) {
            std::mem::forget(db);
        }
    }

    fn close(&mut self) -> io::Result<()> {
        self.db()?;
        self.db = closed();
        Ok(())
    }

    fn open(&mut self) -> io::Result<()> {
        let config = sled::Config {
            path: self.path.clone(),
            cache_capacity_bytes: CACHE_BYTES_MAX,
            flush_every_ms: None,
            zstd_compression_level: COMPRESSION_LEVEL,
            ..sled::Config::default()
        };
        let mut blocked = None;
        let db = loop {
            let opened = snapshots::protect(&self.path).and_then(|()| config.open::<LEAF_FANOUT>());
            match opened {
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock
                        && blocked.get_or_insert_with(Instant::now).elapsed() < LOCK_TIMEOUT =>
                {
                    std::thread::sleep(CHECK_INTERVAL);
                }
                opened => break opened?,
            }
        };
        self.db = Ok(db);
        self.written = 0;
        snapshots::sync(&self.path)
    }

    /// Opens sled again if it wrote so much that it holds too much memory.
    fn reopen_if_large(&mut self) -> io::Result<()> {
        if self.written < WRITTEN_BYTES_MAX {
            return Ok(());
        }
        // The folder is locked until the last handle is gone.
        self.close()?;
        self.open()
    }
}

impl CheckpointStore for SledStore {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Vec<u8>>> {
        let key = key.to_vec();
        self.read("read from the checkpoint store", move |open| {
            Ok(open.db()?.get(key)?.map(|value| value.to_vec()))
        })
    }

    fn write(&self, batch: Batch) -> StorageResult<()> {
        self.change("write to the checkpoint store", Duration::MAX, move |open| {
            open.written += batch.bytes();
            let mut changes = sled::Batch::default();
            for (key, value) in batch.changes {
                match value {
                    Some(value) => changes.insert(key, value),
                    None => changes.remove(key),
                }
            }
            open.db()?.apply_batch(changes)
        })
    }

    fn flush(&self) -> StorageResult<()> {
        self.change("flush the checkpoint store", Duration::MAX, |open| {
            open.db()?.flush()?;
            Ok(())
        })?;
        self.change("reopen the checkpoint store", REOPEN_TIMEOUT, Open::reopen_if_large)
    }

    fn keys(&self, prefix: &[u8]) -> StorageResult<Vec<Vec<u8>>> {
        let mut keys: Vec<Vec<u8>> = Vec::new();
        loop {
            let (prefix, last) = (prefix.to_vec(), keys.last().cloned());
            let some: Vec<Vec<u8>> = self.read("read from the checkpoint store", move |open| {
                let from = last.map_or(Bound::Included(prefix.clone()), Bound::Excluded);
                let found = open.db()?.range::<Vec<u8>, _>((from, Bound::Unbounded)).keys();
                let of_prefix = found.take_while(|key| match key {
                    Ok(key) => key.starts_with(&prefix),
                    Err(_) => true,
                });
                of_prefix.take(KEYS_AT_ONCE).map(|key| Ok(key?.to_vec())).collect()
            })?;
            let is_end = some.len() < KEYS_AT_ONCE;
            keys.extend(some);
            if is_end {
                return Ok(keys);
            }
        }
    }

    fn remove(&self) -> StorageResult<()> {
        self.change("remove the checkpoint store", REOPEN_TIMEOUT, |open| {
            open.close()?;
            std::fs::remove_dir_all(&open.path)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(changes: &[(&str, Option<&str>)]) -> Batch {
        let mut batch = Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.put(key.as_bytes().to_vec(), value.as_bytes().to_vec()),
                None => batch.remove(key.as_bytes().to_vec(), 0),
            }
        }
        batch
    }

    #[test]
    fn flushed_data_is_there_when_the_store_is_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        store.write(batch(&[("a1", Some("x")), ("a2", Some("y")), ("b1", Some("z"))])).unwrap();
        store.write(batch(&[("a1", None), ("a3", Some("w"))])).unwrap();
        store.flush().unwrap();
        drop(store);
        let store = SledStore::open(dir.path()).unwrap();
        assert_eq!(store.get(b"a1").unwrap(), None);
        assert_eq!(store.get(b"a2").unwrap().unwrap(), b"y");
        assert_eq!(store.keys(b"a").unwrap(), [b"a2".to_vec(), b"a3".to_vec()]);
        assert_eq!(store.keys(b"").unwrap().len(), 3);
    }

    #[test]
    fn keys_are_found_however_many_there_are() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        let names: Vec<String> =
            (0..2 * KEYS_AT_ONCE).map(|number| format!("b{number:04}")).collect();
        let mut all: Vec<(&str, Option<&str>)> = vec![("a", Some("x")), ("c", Some("x"))];
        all.extend(names.iter().map(|name| (&**name, Some("x"))));
        store.write(batch(&all)).unwrap();
        let found = store.keys(b"b").unwrap();
        assert!(found.iter().eq(names.iter().map(String::as_bytes)));
    }

    #[test]
    fn a_store_that_wrote_much_reopens_by_itself() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        let chunk = vec![7; WRITTEN_BYTES_MAX / 8];
        for number in 0..20 {
            let mut batch = Batch::default();
            batch.put(vec![number], chunk.clone());
            store.write(batch).unwrap();
            store.flush().unwrap();
        }
        let written = store.read("ask", |open| Ok(open.written)).unwrap();
        assert!(written < WRITTEN_BYTES_MAX);
        assert!((0..20).all(|number| store.get(&[number]).unwrap().as_ref() == Some(&chunk)));
    }

    /// The files of sled's metadata, with what is in them.
    fn metadata(store: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let files = std::fs::read_dir(store.join("metadata")).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        paths.map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
    }

    /// Opens the store as a process does that is killed before sled begins the next log, and, if
    /// `early`, before it removed anything.
    fn open_and_be_killed(store: &Path, early: bool) {
        let before = metadata(store);
        drop(SledStore::open(store).unwrap());
        let is_log = |path: &Path| path.file_name().unwrap().to_str().unwrap().starts_with("log_");
        let logs = metadata(store).into_iter().map(|(path, _)| path).filter(|path| is_log(path));
        std::fs::remove_file(logs.max().unwrap()).unwrap();
        for (path, bytes) in before.into_iter().filter(|_| early) {
            std::fs::write(path, bytes).unwrap();
        }
    }

    #[test]
    fn a_kill_while_the_store_is_opened_does_not_destroy_it() {
        for early in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            for number in 0..4 {
                let store = SledStore::open(dir.path()).unwrap();
                store.write(batch(&[(&format!("a{number}"), Some("x"))])).unwrap();
                store.flush().unwrap();
                drop(store);
                open_and_be_killed(dir.path(), early);
            }
            for _ in 0..3 {
                let store = SledStore::open(dir.path()).unwrap();
                assert_eq!(store.keys(b"a").unwrap().len(), 4, "killed early: {early}");
            }
        }
    }

    #[test]
    fn a_store_that_never_answers_is_refused_and_abandoned() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        let (_held, never) = mpsc::channel::<()>();
        let answer = store.read("read", move |_| never.recv().map_err(io::Error::other));
        assert!(matches!(answer, Err(StorageError::Corrupt(_))), "{answer:?}");
        // Nobody waits again, nor when the store is dropped.
        assert!(store.flush().is_err());
    }

    #[test]
    fn a_store_that_opens_late_is_not_taken_for_a_damaged_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        let (_held, never) = mpsc::channel::<()>();
        let late = move |_: &mut Open| never.recv().map_err(io::Error::other);
        let answer = store.change("open", Duration::from_millis(1), late);
        assert!(matches!(answer, Err(StorageError::Io { .. })), "{answer:?}");
    }

    #[test]
    fn a_disk_that_was_full_once_is_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        store.write(batch(&[("a", Some("x"))])).unwrap();
        let full = |_: &mut Open| Err(io::ErrorKind::StorageFull.into());
        assert!(store.change("flush", Duration::MAX, full).is_err());
        for answer in [store.flush(), store.write(batch(&[])), store.get(b"a").map(drop)] {
            let is_why = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
            let is_kept = matches!(&answer, Err(StorageError::Io { error, .. }) if is_why(error));
            assert!(is_kept, "{answer:?}");
        }
    }

    #[test]
    fn a_folder_that_is_still_locked_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        drop(SledStore::open(dir.path()).unwrap());
        // As sled locks it.
        let before = std::fs::File::open(dir.path()).unwrap();
        before.lock().unwrap();
        let path = dir.path().to_path_buf();
        let next = std::thread::spawn(move || SledStore::open(&path).map(drop));
        std::thread::sleep(CHECK_INTERVAL * 3);
        assert!(!next.is_finished());
        drop(before);
        next.join().unwrap().unwrap();
    }

    #[test]
    fn a_store_that_is_garbage_is_refused_not_emptied() {
        let dir = tempfile::tempdir().unwrap();
        let store = SledStore::open(dir.path()).unwrap();
        store.write(batch(&[("a", Some("x"))])).unwrap();
        store.flush().unwrap();
        drop(store);
        let mut garbled = 0;
        let mut dirs = vec![dir.path().to_path_buf()];
        while let Some(at) = dirs.pop() {
            for entry in std::fs::read_dir(at).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    dirs.push(path);
                } else if std::fs::metadata(&path).unwrap().len() > 0 {
                    let length = std::fs::metadata(&path).unwrap().len() as usize;
                    std::fs::write(&path, vec![0x5a; length]).unwrap();
                    garbled += 1;
                }
            }
        }
        assert!(garbled > 0);
        let Err(error) = SledStore::open(dir.path()) else { panic!("garbage was opened") };
        assert!(matches!(error, StorageError::Corrupt(_)), "{error}");
    }
}
