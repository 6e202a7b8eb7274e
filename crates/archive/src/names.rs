//! The names of an archive's objects, which say what is in them.

use crate::Position;

/// Numbers the independent histories in an archive. A new era begins when a store takes the archive over, or when the
/// clocks were set back. A restore never mixes eras.
pub type Era = u32;

/// A shard's data as of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointObject {
    /// The last entry in it.
    pub at: Position,
    /// The checksum of that entry; 0: it is not known.
    pub checksum: u32,
    /// No entry in it is later than this, in Unix milliseconds.
    pub at_ms: u64,
    /// The index of the timeline's checkpoint that has the units which have not changed since; 0: it has all itself.
    pub base: u64,
    /// Its stored size, which is not in its name.
    pub bytes: u64,
}

/// A part of a shard's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogObject {
    /// The entry before its first one.
    pub after: Position,
    /// Its last entry.
    pub last: Position,
    /// The checksum of that entry, by which a shard finds out whether the log is its own.
    pub checksum: u32,
    /// The time of its latest entry, or when it was stored if the shard's clock was wrong.
    pub last_ms: u64,
    /// Its stored size, which is not in its name.
    pub bytes: u64,
}

/// The users and settings of a store from a moment on.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct ConfigurationObject {
    /// The era.
    pub era: Era,
    /// When they were read.
    pub at_ms: u64,
}

/// Names a timeline in an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelineId {
    /// Its shard.
    pub shard: u32,
    /// Begins with its time.
    pub name: String,
}

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Object<'a> {
    Checkpoint((u32, &'a str), CheckpointObject),
    Log((u32, &'a str), LogObject),
    Configuration(ConfigurationObject),
}

impl TimelineId {
    /// A timeline that begins now.
    pub fn new(shard: u32, era: Era, now_ms: u64, random: u32) -> TimelineId {
        TimelineId { shard, name: format!("{now_ms:013}-{random:08x}-{era}") }
    }

    /// When it began.
    pub(crate) fn began_ms(&self) -> u64 {
        self.name.split('-').next().and_then(|ms| ms.parse().ok()).unwrap_or(0)
    }

    /// Its history; `None`: version 0.2.0 began it.
    pub(crate) fn era(&self) -> Option<Era> {
        self.name.split('-').nth(2)?.parse().ok()
    }

    /// The folder of its objects.
    pub(crate) fn folder(&self) -> String {
        format!("shard-{}/{}", self.shard, self.name)
    }

    /// The name of one of its checkpoints.
    pub fn checkpoint(&self, checkpoint: &CheckpointObject) -> String {
        let CheckpointObject { at: Position { index, term }, checksum, at_ms, base, .. } =
            checkpoint;
        format!("{}/checkpoint-{index:020}-{term}-{checksum:08x}-{at_ms}-{base}", self.folder())
    }

    /// The name of a part of its log.
    pub fn log(&self, log: &LogObject) -> String {
        let LogObject { after, last, checksum, last_ms, .. } = log;
        let entries = format!("{:020}-{}-{}-{}", after.index, after.term, last.index, last.term);
        format!("{}/log-{entries}-{checksum:08x}-{last_ms}", self.folder())
    }
}

impl ConfigurationObject {
    /// Its name.
    pub fn name(&self) -> String {
        format!("configuration/{}-{}", self.era, self.at_ms)
    }
}

/// What an object is, by its name below the archive's folder. `None`: it has no data of a store.
pub(crate) fn parse(name: &str, bytes: u64) -> Option<Object<'_>> {
    let (folder, rest) = name.split_once('/')?;
    if folder == "configuration" {
        let (era, at_ms) = rest.split_once('-')?;
        let (era, at_ms) = (era.parse().ok()?, at_ms.parse().ok()?);
        return Some(Object::Configuration(ConfigurationObject { era, at_ms }));
    }
    let (timeline, object) = rest.split_once('/')?;
    let timeline = (folder.strip_prefix("shard-")?.parse().ok()?, timeline);
    let mut parts = object.split('-');
    let kind = parts.next()?;
    let mut number = |radix| u64::from_str_radix(parts.next()?, radix).ok();
    let at = Position { index: number(10)?, term: number(10)? };
    let object = match kind {
        "checkpoint" => {
            let (checksum, at_ms, base) = (number(16)?.try_into().ok()?, number(10)?, number(10)?);
            Object::Checkpoint(timeline, CheckpointObject { at, checksum, at_ms, base, bytes })
        }
        "log" => {
            let last = Position { index: number(10)?, term: number(10)? };
            let (checksum, last_ms) = (number(16)?.try_into().ok()?, number(10)?);
            Object::Log(timeline, LogObject { after: at, last, checksum, last_ms, bytes })
        }
        _ => return None,
    };
    parts.next().is_none().then_some(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_what_is_in_an_object() {
        let timeline = TimelineId::new(3, 2, 1_000, 0xab);
        let (after, last) = (Position { index: 7, term: 1 }, Position { index: 9, term: 2 });
        let log = LogObject { after, last, checksum: 0xcd, last_ms: 120, bytes: 10 };
        let name = timeline.log(&log);
        assert_eq!(
            name,
            "shard-3/0000000001000-000000ab-2/log-00000000000000000007-1-9-2-000000cd-120"
        );
        assert_eq!(parse(&name, 10), Some(Object::Log((3, &timeline.name), log)));
        assert_eq!((timeline.era(), timeline.began_ms()), (Some(2), 1_000));
        for name in ["progress.json", "shard-x/1/log-1", "shard-1/2/other-3-4", "shard-1/2/log-1-2"]
        {
            assert_eq!(parse(name, 1), None);
        }
    }
}
