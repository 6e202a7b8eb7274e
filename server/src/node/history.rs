//! What this node has measured over the last two weeks, for the dashboard.
//!
//! Two files of fixed size, `history/day` and `history/fortnight`: a value overwrites the one that is as old as the
//! file is long. The values are in memory too, so reading them needs no disk. A value with a wrong checksum counts as
//! missing, and without the files a node starts without a history. Decision 0024 has the reasons.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::admin::proto::{HistoryRequest, HistoryStep};
use parking_lot::Mutex;

const FOLDER: &str = "history";
/// One value in ten seconds for a day: 338 KiB.
const DAY: (&str, u64, usize) = ("day", 10_000, 8_640);
/// One in five minutes for two weeks: 158 KiB.
const FORTNIGHT: (&str, u64, usize) = ("fortnight", 300_000, 4_032);

/// Interval of the measurements.
pub const INTERVAL: Duration = Duration::from_millis(DAY.1);

/// Begins each file, before the format's version.
const HEADER: &[u8; 16] = b"ringfort history";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = HEADER.len() + 4;
const RECORD_BYTES: usize = 40;

/// Most steps of an answer.
const STEPS_MAX: u32 = 1_000;

/// What was measured in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Record {
    /// Unix time at its end; 0: nothing was measured.
    pub at_ms: u64,
    pub memory_bytes: u64,
    pub commands_per_second: f32,
    /// Of the time that clients waited for replies.
    pub p99_us: f32,
    pub clients: u32,
    pub leads: bool,
}

/// The latest values of one interval.
struct Ring {
    step_ms: u64,
    records: Vec<Record>,
    file: Option<Arc<File>>,
}

/// The node's history.
pub struct History(Mutex<[Ring; 2]>);

impl Default for History {
    /// An empty history in memory.
    fn default() -> History {
        let ring =
            |(_, step_ms, len)| Ring { step_ms, records: vec![Record::default(); len], file: None };
        History(Mutex::new([DAY, FORTNIGHT].map(ring)))
    }
}

impl History {
    /// Reads the files in the data folder, or creates them. Blocks.
    pub fn open(&self, data_dir: &Path) -> io::Result<()> {
        let folder = data_dir.join(FOLDER);
        std::fs::create_dir_all(&folder)?;
        for (index, (name, _, len)) in [DAY, FORTNIGHT].into_iter().enumerate() {
            let (file, records) = open(&folder.join(name), len)?;
            let ring = &mut self.0.lock()[index];
            (ring.file, ring.records) = (Some(Arc::new(file)), records);
        }
        Ok(())
    }

    /// Adds a value. Returns what has to be written to the files.
    pub fn add(&self, record: Record) -> Vec<PendingWrite> {
        let [day, fortnight] = &mut *self.0.lock();
        let mut writes = vec![day.put(record)];
        if record.at_ms / fortnight.step_ms != (record.at_ms - day.step_ms) / fortnight.step_ms {
            let from_ms = record.at_ms - fortnight.step_ms;
            let records =
                day.records.iter().filter(|r| (from_ms + 1..=record.at_ms).contains(&r.at_ms));
            if let Some(mean) = Record::mean(records) {
                writes.push(fortnight.put(Record { at_ms: record.at_ms, ..mean }));
            }
        }
        writes.into_iter().flatten().collect()
    }

    /// The values of some steps; those without any are left out.
    pub fn steps(&self, request: &HistoryRequest, now_ms: u64) -> Vec<HistoryStep> {
        let HistoryRequest { from_ms, step_ms, steps } = *request;
        let rings = self.0.lock();
        let [day, fortnight] = &*rings;
        let is_recent = from_ms + day.step_ms * DAY.2 as u64 >= now_ms;
        let ring = if is_recent { day } else { fortnight };
        let mut found: Vec<Vec<&Record>> = vec![Vec::new(); steps.min(STEPS_MAX) as usize];
        for record in ring.records.iter().filter(|record| record.at_ms > from_ms) {
            let index = (record.at_ms - from_ms - 1) / step_ms.max(1);
            if let Some(step) = usize::try_from(index).ok().and_then(|index| found.get_mut(index)) {
                step.push(record);
            }
        }
        let step = |(index, records): (u32, Vec<&Record>)| {
            let mean = Record::mean(records.into_iter())?;
            Some(HistoryStep {
                index,
                commands_per_second: mean.commands_per_second.into(),
                p99_us: mean.p99_us.into(),
                memory_bytes: mean.memory_bytes,
                clients: mean.clients.into(),
                leads: mean.leads,
            })
        };
        (0..).zip(found).filter_map(step).collect()
    }
}

/// A value and its offset in a file.
pub struct PendingWrite {
    file: Arc<File>,
    offset: u64,
    bytes: [u8; RECORD_BYTES],
}

impl PendingWrite {
    /// Not synced, since only a chart depends on it.
    pub fn write(self) -> io::Result<()> {
        let mut file = &*self.file;
        file.seek(SeekFrom::Start(self.offset))?;
        file.write_all(&self.bytes)
    }
}

impl Ring {
    fn put(&mut self, record: Record) -> Option<PendingWrite> {
        let index = (record.at_ms / self.step_ms) as usize % self.records.len();
        self.records[index] = record;
        let offset = (HEADER_BYTES + index * RECORD_BYTES) as u64;
        let file = self.file.clone()?;
        Some(PendingWrite { file, offset, bytes: record.encode() })
    }
}

impl Record {
    /// The mean of some values, and the highest latency; `None` without any.
    fn mean<'a>(records: impl Iterator<Item = &'a Record>) -> Option<Record> {
        let (mut sum, mut count) = (Record::default(), 0);
        let (mut commands, mut clients) = (0.0, 0);
        for record in records {
            count += 1;
            commands += f64::from(record.commands_per_second);
            clients += u64::from(record.clients);
            sum.memory_bytes += record.memory_bytes;
            sum.p99_us = sum.p99_us.max(record.p99_us);
            if record.at_ms > sum.at_ms {
                (sum.at_ms, sum.leads) = (record.at_ms, record.leads);
            }
        }
        (count > 0).then(|| Record {
            memory_bytes: sum.memory_bytes / count,
            commands_per_second: (commands / count as f64) as f32,
            clients: u32::try_from(clients / count).expect("a mean of such numbers"),
            ..sum
        })
    }

    fn encode(&self) -> [u8; RECORD_BYTES] {
        let mut bytes = [0; RECORD_BYTES];
        let fields: [&[u8]; 6] = [
            &self.at_ms.to_le_bytes(),
            &self.memory_bytes.to_le_bytes(),
            &self.commands_per_second.to_le_bytes(),
            &self.p99_us.to_le_bytes(),
            &self.clients.to_le_bytes(),
            &u32::from(self.leads).to_le_bytes(),
        ];
        let mut at = 0;
        for field in fields {
            bytes[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        }
        let sum = checksum(&bytes[..at]);
        bytes[at..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// `None`: nothing was written there, or it is damaged.
    fn decode(bytes: &[u8]) -> Option<Record> {
        let (fields, sum) = bytes.split_last_chunk::<8>()?;
        if u64::from_le_bytes(*sum) != checksum(fields) {
            return None;
        }
        let (at_ms, rest) = fields.split_first_chunk()?;
        let (memory_bytes, rest) = rest.split_first_chunk()?;
        let (commands, rest) = rest.split_first_chunk()?;
        let (p99_us, rest) = rest.split_first_chunk()?;
        let (clients, leads) = rest.split_first_chunk()?;
        Some(Record {
            at_ms: u64::from_le_bytes(*at_ms),
            memory_bytes: u64::from_le_bytes(*memory_bytes),
            commands_per_second: f32::from_le_bytes(*commands),
            p99_us: f32::from_le_bytes(*p99_us),
            clients: u32::from_le_bytes(*clients),
            leads: leads != [0; 4],
        })
    }
}

fn checksum(bytes: &[u8]) -> u64 {
    crc32c::crc32c(bytes).into()
}

/// Opens a file with `len` values. One of another format is emptied.
fn open(path: &Path, len: usize) -> io::Result<(File, Vec<Record>)> {
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    let mut header = HEADER.to_vec();
    header.extend(VERSION.to_le_bytes());
    let mut bytes = Vec::new();
    (&file).take((HEADER_BYTES + len * RECORD_BYTES) as u64).read_to_end(&mut bytes)?;
    if !bytes.starts_with(&header) {
        file.set_len(0)?;
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&header)?;
        bytes.clear();
    }
    file.set_len((HEADER_BYTES + len * RECORD_BYTES) as u64)?;
    let mut records = vec![Record::default(); len];
    let stored = bytes.get(HEADER_BYTES..).unwrap_or_default().chunks_exact(RECORD_BYTES);
    for (record, stored) in records.iter_mut().zip(stored) {
        *record = Record::decode(stored).unwrap_or_default();
    }
    Ok((file, records))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;

    fn record(at_ms: u64, commands_per_second: f32) -> Record {
        let (memory_bytes, p99_us) = (1_000, commands_per_second * 2.0);
        Record { at_ms, memory_bytes, commands_per_second, p99_us, clients: 3, leads: true }
    }

    /// Measures for some hours.
    fn fill(history: &History, hours: u64) -> u64 {
        for step in 1..=hours * 360 {
            let writes = history.add(record(START_MS + step * 10_000, (step % 30) as f32));
            writes.into_iter().for_each(|write| write.write().unwrap());
        }
        START_MS + hours * 3_600_000
    }

    #[test]
    fn a_day_has_fine_steps_and_two_weeks_have_coarse_ones() {
        let history = History::default();
        let now_ms = fill(&history, 15 * 24);
        let steps = |hours: u64, step_ms| {
            let request =
                HistoryRequest { from_ms: now_ms - hours * 3_600_000, step_ms, steps: 300 };
            history.steps(&request, now_ms)
        };
        let hour = steps(1, 12_500);
        assert!(hour.len() >= 287, "{}", hour.len());
        let day = steps(24, 300_000);
        assert_eq!(day.len(), 288);
        assert!((day[7].commands_per_second - 14.5).abs() < 0.1, "{:?}", day[7]);
        assert!((day[7].p99_us - 58.0).abs() < 0.1, "{:?}", day[7]);
        let fortnight = steps(336, 4_200_000);
        assert_eq!(fortnight.len(), 288);
        assert!((fortnight[0].commands_per_second - 14.5).abs() < 0.1, "{:?}", fortnight[0]);
        assert!(steps(336, 0).len() <= 300);
    }

    #[test]
    fn it_survives_a_restart_and_damaged_values_are_missing() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::default();
        history.open(dir.path()).unwrap();
        let now_ms = fill(&history, 1);
        let request = HistoryRequest { from_ms: START_MS, step_ms: 10_000, steps: 360 };
        let before = history.steps(&request, now_ms);
        assert_eq!(before.len(), 360);

        let again = History::default();
        again.open(dir.path()).unwrap();
        assert_eq!(again.steps(&request, now_ms), before);

        let path = dir.path().join("history/day");
        let mut bytes = std::fs::read(&path).unwrap();
        let at = HEADER_BYTES + (START_MS / 10_000 + 5) as usize % DAY.2 * RECORD_BYTES;
        bytes[at] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        let again = History::default();
        again.open(dir.path()).unwrap();
        assert_eq!(again.steps(&request, now_ms).len(), 359);

        std::fs::write(&path, b"something else").unwrap();
        let again = History::default();
        again.open(dir.path()).unwrap();
        assert!(again.steps(&request, now_ms).is_empty());
    }
}
