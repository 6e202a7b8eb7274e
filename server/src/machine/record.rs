//! The file `machine`: a `MachineRecord`, followed by its checksum as a field that 0.3.0 ignores.

use std::io::ErrorKind;
use std::path::Path;

use base::atomic_file::{self, Readers};
use cluster::admin::proto::MachineRecord;
use cluster::topology::Topology;
use prost::Message as _;
use raft::crc32c;

use super::error::MachineError;

pub(super) const FILE: &str = "machine";
/// Field 15, of ten bytes: this word and the checksum.
const CHECKSUM_FIELD: &[u8] = b"\x7a\x0acrc32c";

/// Reads the record of a folder, if it is a machine's.
pub(super) fn read(dir: &Path) -> Result<Option<(MachineRecord, Option<Topology>)>, MachineError> {
    let file = dir.join(FILE);
    let bytes = match std::fs::read(&file) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        bytes => bytes.map_err(MachineError::file("read", &file))?,
    };
    let unusable = |why: String| {
        MachineError::Usage(format!(
            "{}: {why}; start this machine on an empty folder",
            file.display()
        ))
    };
    let record = decode(&bytes).ok_or_else(|| unusable("it is damaged".into()))?;
    let topology =
        (!record.topology.is_empty()).then(|| Topology::decode(&record.topology)).transpose();
    Ok(Some((record, topology.map_err(|why| unusable(why.to_string()))?)))
}

pub(super) fn write(dir: &Path, record: &MachineRecord) -> Result<(), MachineError> {
    let file = dir.join(FILE);
    atomic_file::write(&file, &encode(record), Readers::Owner)
        .map_err(MachineError::file("write", &file))
}

fn encode(record: &MachineRecord) -> Vec<u8> {
    let message = record.encode_to_vec();
    [&message, CHECKSUM_FIELD, &crc32c(&message).to_le_bytes()].concat()
}

fn decode(bytes: &[u8]) -> Option<MachineRecord> {
    let (rest, checksum) = bytes.split_last_chunk()?;
    match rest.strip_suffix(CHECKSUM_FIELD) {
        Some(message) if crc32c(message) != u32::from_le_bytes(*checksum) => None,
        _ => MachineRecord::decode(bytes).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_makes_no_other_machine() {
        let record =
            MachineRecord { id: "a1b2".into(), address: "kv-1:7".into(), ..Default::default() };
        let good = encode(&record);
        assert_eq!(decode(&good).as_ref(), Some(&record));
        assert_eq!(decode(&record.encode_to_vec()).as_ref(), Some(&record), "as 0.3.0 writes it");
        for bit in 0..good.len() * 8 {
            let mut bytes = good.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bytes).is_none_or(|read| read == record), "bit {bit}");
        }
    }
}
