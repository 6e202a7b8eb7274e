//! Reads, writes and lists an archive's objects.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::{explain, is_about_bucket};
use crate::{ArchiveError, CheckpointWriter, Key, RecordWriter, Records, store};

/// Timeout for best-effort requests. Other requests are retried for minutes.
pub(crate) const BEST_EFFORT_TIMEOUT: Duration = Duration::from_secs(5);

/// An archive in object storage or in a folder.
#[derive(Clone)]
pub struct Archive {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) folder: Path,
    pub(crate) address: String,
    pub(crate) key: Option<Key>,
}

impl Archive {
    /// Whether a text is the address of an archive, and not a path.
    pub fn is_address(text: &str) -> bool {
        store::is_address(text)
    }

    /// The archive at this address, which may not exist yet.
    pub async fn open(address: &str, key: Option<Key>) -> Result<Archive, ArchiveError> {
        let (store, folder) = store::open(address)?;
        Archive { store, folder, address: address.to_owned(), key }.resolve_escaped_folder().await
    }

    /// Where it is, as the user gave it.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Deletes objects, in this order as far as the storage allows.
    pub async fn delete(&self, names: &[String]) -> Result<(), ArchiveError> {
        let paths = names.iter().map(|name| Ok(self.path(name))).collect::<Vec<_>>();
        let mut deleted = self.store.delete_stream(futures::stream::iter(paths).boxed());
        while let Some(deleted) = deleted.next().await {
            match deleted {
                // Another program deletes the same ones.
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed(&error)),
            }
        }
        Ok(())
    }

    /// Whether an object is there.
    pub async fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        // Not HEAD, whose errors have no text. Some servers mistake a range that ends at byte 0.
        match self.store.get_range(&self.path(name), 0..2).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(_) if self.is_empty(name).await => Ok(false),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Whether an object has no bytes, so that no range of it can be read.
    pub(crate) async fn is_empty(&self, name: &str) -> bool {
        let found =
            tokio::time::timeout(BEST_EFFORT_TIMEOUT, self.store.get(&self.path(name))).await;
        matches!(found, Ok(Ok(found)) if found.meta.size == 0)
    }

    /// Starts to store a checkpoint that has at most this many bytes.
    pub fn write_checkpoint(&self, name: String, bytes_max: u64) -> CheckpointWriter {
        CheckpointWriter::new(self, name, bytes_max)
    }

    /// Stores a short object, and returns its stored size.
    pub async fn write(&self, name: &str, records: &RecordWriter) -> Result<u64, ArchiveError> {
        let stored = records.encode(self.key.as_ref(), name);
        let bytes = stored.len() as u64;
        let put = self.store.put(&self.path(name), PutPayload::from(stored)).await;
        self.ok_if_exists(name, put.map(drop)).await.map(|()| bytes)
    }

    /// Reads an object.
    pub async fn read(&self, name: &str) -> Result<Records, ArchiveError> {
        Records::open(self, name).await
    }

    /// Ignores a refusal to overwrite an object. Another backup has stored it, and equal names imply equal content.
    pub(crate) async fn ok_if_exists(
        &self,
        name: &str,
        put: object_store::Result<()>,
    ) -> Result<(), ArchiveError> {
        use object_store::Error::{AlreadyExists, PermissionDenied};
        match put {
            Err(PermissionDenied { .. } | AlreadyExists { .. })
                if self.has(name).await == Ok(true) =>
            {
                Ok(())
            }
            put => put.map_err(|error| self.failed(&error)),
        }
    }

    /// Calls `each` with the objects below a folder of the archive, or with all, and their names in the archive.
    pub(crate) async fn list(
        &self,
        folder: Option<&str>,
        mut each: impl FnMut(&str, &ObjectMeta),
    ) -> Result<(), ArchiveError> {
        let mut objects = self
            .store
            .list(Some(&folder.map_or_else(|| self.folder.clone(), |name| self.path(name))));
        while let Some(object) = objects.try_next().await.map_err(|error| self.failed(&error))? {
            let name = object.location.as_ref().strip_prefix(self.folder.as_ref());
            each(name.unwrap_or_default().trim_start_matches('/'), &object);
        }
        Ok(())
    }

    /// `None`: it is not there.
    pub(crate) async fn read_json<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, ArchiveError> {
        let read = async { self.store.get(&self.path(name)).await?.bytes().await };
        match read.await.map_err(|error| self.failed_to_read(name, &error)) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map(Some)
                .map_err(|_| ArchiveError::Damaged(name.into(), "it is not our JSON")),
            Err(ArchiveError::Missing(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn write_json(
        &self,
        name: &str,
        value: &impl Serialize,
    ) -> Result<(), ArchiveError> {
        let text = serde_json::to_vec(value).expect("our own types have string keys");
        let put = self.store.put(&self.path(name), PutPayload::from(text)).await;
        put.map(drop).map_err(|error| self.failed(&error))
    }

    pub(crate) fn path(&self, name: &str) -> Path {
        // From parts, which are escaped already, and not from texts, which would be escaped again.
        let name = Path::from(name);
        self.folder.parts().chain(name.parts()).collect()
    }

    pub(crate) fn failed(&self, error: &object_store::Error) -> ArchiveError {
        ArchiveError::Storage(format!("{}: {}", self.address, explain(error)))
    }

    pub(crate) fn failed_to_read(&self, name: &str, error: &object_store::Error) -> ArchiveError {
        match error {
            object_store::Error::NotFound { .. } if !is_about_bucket(error) => {
                ArchiveError::Missing(name.into())
            }
            _ => self.failed(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[test]
    fn a_folder_has_any_name_and_one_of_an_earlier_version_is_found() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let open = |folder: &str| {
            let (store, folder) = (Arc::clone(&store), Path::parse(folder).unwrap());
            Archive { store, folder, address: String::new(), key: None }.resolve_escaped_folder()
        };
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            store.put(&Path::parse("shop%7Eold/x/y").unwrap(), "1".into()).await.unwrap();
            let new = open("b#1/café").await.unwrap();
            new.write("x/y", &RecordWriter::default()).await.unwrap();
            assert_eq!(new.path("x/y").as_ref(), "b#1/café/x/y");
            for archive in [new, open("shop~old").await.unwrap()] {
                let mut names = Vec::new();
                archive.list(None, |name, _| names.push(name.to_owned())).await.unwrap();
                assert_eq!((names, archive.has("x/y").await), (vec!["x/y".to_owned()], Ok(true)));
            }
        });
    }
}
