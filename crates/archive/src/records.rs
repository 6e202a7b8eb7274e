//! The content of objects: records, each with its length before it, written and read in pieces.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use object_store::buffered::BufWriter;
use object_store::{GetOptions, GetRange};
use tokio::io::AsyncWriteExt;

use crate::codec::{Decoder, Encoder};
use crate::{Archive, ArchiveError, Key};

/// A part of an upload, unless that would make too many.
const PART_BYTES_MIN: usize = 16 << 20;
/// Storage providers allow 10,000. The rest is for what encoding adds.
const PARTS_MAX: u64 = 9_000;
/// Parts of an upload that are sent at the same time. On a slow line, each takes as much longer.
const PARTS_SENT_MAX: usize = 4;
/// Objects are read in parts of this size: a request that fails is repeated as a whole, and a reader that is slow
/// keeps no connection waiting.
const READ_BYTES: u64 = 8 << 20;
/// A length is a varint of at most this many bytes.
const LENGTH_BYTES_MAX: usize = 6;

/// Stores a checkpoint while it is read.
pub struct CheckpointWriter {
    archive: Archive,
    name: String,
    encoder: Encoder,
    upload: BufWriter,
    bytes: u64,
}

impl CheckpointWriter {
    /// `bytes_max`: its size without compression.
    pub(crate) fn new(archive: &Archive, name: String, bytes_max: u64) -> CheckpointWriter {
        let part_bytes =
            PART_BYTES_MIN.max(usize::try_from(bytes_max / PARTS_MAX).unwrap_or(usize::MAX));
        let upload =
            BufWriter::with_capacity(Arc::clone(&archive.store), archive.path(&name), part_bytes);
        let upload = upload.with_max_concurrency(PARTS_SENT_MAX);
        let encoder = Encoder::new(archive.key.as_ref(), &name);
        CheckpointWriter { archive: archive.clone(), name, encoder, upload, bytes: 0 }
    }

    /// Stores the next bytes.
    pub async fn put(&mut self, data: &[u8]) -> Result<(), ArchiveError> {
        self.encoder.put(data);
        self.send().await
    }

    async fn send(&mut self) -> Result<(), ArchiveError> {
        let out = std::mem::take(&mut self.encoder.out);
        self.bytes += out.len() as u64;
        let sent = self.upload.write_all(&out).await;
        sent.map_err(|error| self.archive.failed(&error.into_store()))
    }

    /// Completes it, and returns its stored size. Before this it does not exist.
    pub async fn finish(mut self) -> Result<u64, ArchiveError> {
        let rest = self.encoder.finish();
        self.bytes += rest.len() as u64;
        let sent = async {
            self.upload.write_all(&rest).await?;
            self.upload.shutdown().await
        };
        let sent = sent.await.map_err(IntoStore::into_store);
        self.archive.ok_if_exists(&self.name, sent).await?;
        Ok(self.bytes)
    }

    /// Removes what was stored of it.
    pub async fn abort(mut self) {
        // Best effort: an abandoned upload only costs storage, and a lifecycle rule can remove it.
        let _ = self.upload.abort().await;
    }
}

trait IntoStore {
    fn into_store(self) -> object_store::Error;
}

impl IntoStore for std::io::Error {
    /// The storage's own error, which an upload hides in one of the system's.
    fn into_store(self) -> object_store::Error {
        match self.downcast::<object_store::Error>() {
            Ok(error) => error,
            Err(error) => object_store::Error::Generic { store: "upload", source: Box::new(error) },
        }
    }
}

/// Collects the records of a short object, such as a part of a log, whose name is known only at its end.
#[derive(Default)]
pub struct RecordWriter {
    parts: Vec<Bytes>,
    bytes: usize,
}

impl RecordWriter {
    /// Appends bytes of records.
    pub fn put(&mut self, data: Bytes) {
        self.bytes += data.len();
        self.parts.push(data);
    }

    /// Appends a whole record.
    pub fn put_record(&mut self, record: Bytes) {
        let (mut head, mut length) = (Vec::new(), record.len());
        while length >= 0x80 {
            head.push(length as u8 | 0x80);
            length >>= 7;
        }
        head.push(length as u8);
        self.put(head.into());
        self.put(record);
    }

    /// The content of the object with this name.
    pub(crate) fn encode(&self, key: Option<&Key>, name: &str) -> Vec<u8> {
        let mut encoder = Encoder::new(key, name);
        self.parts.iter().for_each(|part| encoder.put(part));
        encoder.finish()
    }

    /// How much it has.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The records of an object: each has its length as a varint before it.
pub struct Records {
    archive: Archive,
    name: String,
    /// How many of its bytes were read.
    read: u64,
    /// How many it has; `None`: it is not known yet.
    size: Option<u64>,
    /// Its version, in case that it is stored again meanwhile.
    e_tag: Option<String>,
    decoder: Decoder,
    content: BytesMut,
}

impl Records {
    pub(crate) async fn open(archive: &Archive, name: &str) -> Result<Records, ArchiveError> {
        let mut records = Records {
            archive: archive.clone(),
            name: name.to_owned(),
            read: 0,
            size: None,
            e_tag: None,
            decoder: Decoder::new(archive.key.clone(), name),
            content: BytesMut::new(),
        };
        records.fetch().await?;
        Ok(records)
    }

    /// The next record; `None`: the end of a whole object.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ArchiveError> {
        loop {
            if let Some((length, head)) = self.length()?
                && self.content.len() >= head + length
            {
                self.content.advance(head);
                return Ok(Some(self.content.split_to(length).freeze()));
            }
            if let Some(frame) = self.decoder.next()? {
                self.content.extend_from_slice(&frame);
                continue;
            }
            if self.fetch().await? {
                continue;
            }
            self.decoder.finish()?;
            let is_all = self.content.is_empty();
            return if is_all { Ok(None) } else { Err(self.damaged("a record is cut off")) };
        }
    }

    /// Reads the next part. Returns `false` at the end.
    async fn fetch(&mut self) -> Result<bool, ArchiveError> {
        if self.size == Some(self.read) {
            return Ok(false);
        }
        let range = Some(GetRange::Bounded(self.read..self.read + READ_BYTES));
        let options = GetOptions { range, if_match: self.e_tag.clone(), ..GetOptions::default() };
        let failed = |error| self.archive.failed_to_read(&self.name, &error);
        let path = self.archive.path(&self.name);
        let found = match self.archive.store.get_opts(&path, options).await {
            Ok(found) => found,
            Err(_) if self.archive.is_empty(&self.name).await => {
                return Err(self.damaged("it is empty"));
            }
            Err(error) => return Err(failed(error)),
        };
        let (size, e_tag) = (found.meta.size, found.meta.e_tag.clone());
        let bytes = found.bytes().await.map_err(failed)?;
        self.decoder.push(&bytes);
        self.read += bytes.len() as u64;
        (self.size, self.e_tag) = (Some(size), e_tag);
        Ok(true)
    }

    /// The length of the next record, and of that number; `None`: it is not there yet.
    fn length(&self) -> Result<Option<(usize, usize)>, ArchiveError> {
        let mut length = 0;
        for (at, byte) in self.content.iter().take(LENGTH_BYTES_MAX).enumerate() {
            length |= usize::from(byte & 0x7F) << (7 * at);
            if byte & 0x80 == 0 {
                return Ok(Some((length, at + 1)));
            }
        }
        let is_endless = self.content.len() >= LENGTH_BYTES_MAX;
        if is_endless { Err(self.damaged("a record is too long")) } else { Ok(None) }
    }

    /// The error for content that cannot be used.
    pub fn damaged(&self, why: &'static str) -> ArchiveError {
        ArchiveError::Damaged(self.name.clone(), why)
    }
}
