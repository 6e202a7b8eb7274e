//! Idempotent production: which messages each producer has added lately, so that it can safely send one again
//! (XADD ... IDMP).
//!
//! Producers and messages are stored as digests, so that long names take no more memory than short ones.
//!
//! Invariants: no producer is without messages, and none has more than the settings allow; its messages are in the
//! order of their times.
//!
//! Leaves out: expiry in the background. Old messages go with the next XADD.

use ring::digest::{Context, SHA256};

use super::codec::{id, put_id};
use super::id::Id;
use crate::pages::{COUNT_BYTES, OrderedMap, Sequence, Shared};
use crate::parts::PartWriter;
use crate::wire::{Fault, WireReader, WireWriter, put_varint};

/// The limits of XCFGSET, and its defaults, as in Redis.
pub(super) const DURATION_SECONDS_MAX: u32 = 86_400;
pub(super) const PRODUCER_MESSAGES_MAX: u32 = 10_000;
const DEFAULT_SETTINGS: Settings = Settings { duration_seconds: 100, producer_messages_max: 100 };

/// Messages that a stream remembers of all producers. They take some 100 MB, and a hundred producers can have as many
/// as the settings allow. Beyond that, those that sent nothing for longest are forgotten.
const MESSAGES_MAX: usize = 1_000_000;

/// The first half of a SHA-256 digest.
type Digest = u128;

/// How long and how many messages are remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) duration_seconds: u32,
    /// For each producer.
    pub(super) producer_messages_max: u32,
}

/// A message as its producer identifies it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message {
    producer: Digest,
    message: Digest,
}

impl Message {
    /// A message that its producer has named.
    pub(crate) fn named(producer: &[u8], name: &[u8]) -> Message {
        Message { producer: digest(&[producer]), message: digest(&[name]) }
    }

    /// A message that is known by its fields and values.
    pub(super) fn with_content(producer: &[u8], content: &[&[u8]]) -> Message {
        Message { producer: digest(&[producer]), message: digest(content) }
    }
}

/// Each part follows its length, so that different parts never have the same digest.
fn digest(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part);
    }
    let digest = context.finish();
    u128::from_le_bytes(*digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// What a stream remembers of its producers.
#[derive(Clone, Debug)]
pub(crate) struct Idempotency {
    settings: Settings,
    /// Messages that were ever added, and that were not added again.
    added: u64,
    duplicates: u64,
    producers: OrderedMap<Digest, Shared<Producer>>,
    /// The producers by the time of their last message.
    by_last_message: OrderedMap<(u64, Digest), ()>,
    /// Messages of all producers.
    messages: usize,
    /// Heap bytes of the producers.
    producer_bytes: usize,
}

/// The messages of a producer.
#[derive(Clone, Debug, Default)]
struct Producer {
    entries: OrderedMap<Digest, Id>,
    /// The same messages, each with its Unix time in milliseconds.
    by_time: Sequence<(u64, Digest)>,
}

impl Producer {
    fn heap_bytes(&self) -> usize {
        COUNT_BYTES + size_of::<Producer>() + self.entries.heap_bytes() + self.by_time.heap_bytes()
    }

    fn last_ms(&self) -> Option<u64> {
        self.by_time.iter().next_back().map(|(at_ms, _)| *at_ms)
    }
}

/// Reading.
impl Idempotency {
    pub(super) fn settings(&self) -> Settings {
        self.settings
    }

    /// Messages that were ever added with an id.
    pub(super) fn added(&self) -> u64 {
        self.added
    }

    /// Messages that were not added again.
    pub(super) fn duplicates(&self) -> u64 {
        self.duplicates
    }

    /// The producers that are remembered.
    pub(super) fn producers(&self) -> usize {
        self.producers.len()
    }

    /// The messages that are remembered.
    pub(super) fn messages(&self) -> usize {
        self.messages
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Idempotency>()
            + self.producer_bytes
            + self.producers.heap_bytes()
            + self.by_last_message.heap_bytes()
    }
}

/// Changing.
impl Idempotency {
    /// Replaces the settings, and forgets all messages, as in Redis.
    pub(super) fn configure(&mut self, settings: Settings) {
        *self = Idempotency { settings, ..self.without_producers() };
    }

    /// The entry of a message that was added before, which counts as a duplicate.
    pub(super) fn find(&mut self, message: &Message) -> Option<Id> {
        let found = *self.producers.get(&message.producer)?.entries.get(&message.message)?;
        self.duplicates = self.duplicates.wrapping_add(1);
        Some(found)
    }

    /// Remembers a message that [`Idempotency::find`] did not find.
    pub(super) fn add(&mut self, message: &Message, entry: Id, now_ms: u64) {
        self.added = self.added.wrapping_add(1);
        let messages_max = self.settings.producer_messages_max as usize;
        self.edit(message.producer, |producer| {
            // The clock may be behind that of the shard from which the stream has come.
            let at_ms = producer.last_ms().unwrap_or(0).max(now_ms);
            producer.entries.insert(message.message, entry);
            producer.by_time.push((at_ms, message.message));
            producer.drop_first_while(|producer, _| producer.by_time.len() > messages_max);
        });
        while self.messages > MESSAGES_MAX
            && let Some(((_, longest_silent), ())) = self.by_last_message.first().copied()
        {
            self.take(longest_silent);
        }
    }

    /// Forgets the messages of `message`'s producer that are too old, and all producers whose messages are.
    pub(super) fn expire(&mut self, message: Option<&Message>, now_ms: u64) {
        let duration_ms = u64::from(self.settings.duration_seconds) * 1000;
        let is_over = |at_ms: u64| now_ms.saturating_sub(at_ms) >= duration_ms;
        if let Some(message) = message
            && self.producers.get(&message.producer).is_some()
        {
            self.edit(message.producer, |producer| {
                producer.drop_first_while(|_, at_ms| is_over(at_ms));
            });
        }
        while let Some(((at_ms, producer), ())) = self.by_last_message.first().copied()
            && is_over(at_ms)
        {
            self.take(producer);
        }
    }

    /// Changes a producer, and deletes it if it has no messages then.
    fn edit(&mut self, name: Digest, edit: impl FnOnce(&mut Producer)) {
        let mut producer = self.take(name).unwrap_or_default();
        edit(Shared::make_mut(&mut producer));
        if let Some(last_ms) = producer.last_ms() {
            self.messages += producer.by_time.len();
            self.producer_bytes += producer.heap_bytes();
            self.by_last_message.insert((last_ms, name), ());
            self.producers.insert(name, producer);
        }
    }

    /// Removes a producer.
    fn take(&mut self, name: Digest) -> Option<Shared<Producer>> {
        let producer = self.producers.remove(&name)?;
        let last_ms = producer.last_ms().expect("no producer is without messages");
        self.by_last_message.remove(&(last_ms, name));
        self.messages -= producer.by_time.len();
        self.producer_bytes -= producer.heap_bytes();
        Some(producer)
    }
}

impl Producer {
    /// Forgets the oldest messages while `is_old` returns `true` for their times.
    fn drop_first_while(&mut self, is_old: impl Fn(&Producer, u64) -> bool) {
        while let Some((at_ms, message)) = self.by_time.get(0).copied()
            && is_old(self, at_ms)
        {
            self.by_time.remove(0);
            self.entries.remove(&message);
        }
    }
}

impl Default for Idempotency {
    fn default() -> Idempotency {
        Idempotency {
            settings: DEFAULT_SETTINGS,
            added: 0,
            duplicates: 0,
            producers: OrderedMap::default(),
            by_last_message: OrderedMap::default(),
            messages: 0,
            producer_bytes: 0,
        }
    }
}

/// The form of Redis' files.
impl Idempotency {
    /// What a stream of Redis remembers, from its settings (seconds, and messages of a producer), its
    /// counts (added, and not added again), and the messages with their entries. `None` if that is
    /// nothing.
    pub(crate) fn from_messages(
        settings: (u64, u64),
        (added, duplicates): (u64, u64),
        mut messages: Vec<(Id, Message)>,
    ) -> Result<Option<Box<Idempotency>>, Fault> {
        let settings = Settings {
            duration_seconds: setting(settings.0, DURATION_SECONDS_MAX)?,
            producer_messages_max: setting(settings.1, PRODUCER_MESSAGES_MAX)?,
        };
        if settings == DEFAULT_SETTINGS && added == 0 {
            return Ok(None);
        }
        let mut known = Idempotency { settings, ..Idempotency::default() };
        messages.sort_by_key(|(id, _)| *id);
        for (id, message) in messages {
            if known.find(&message).is_none() {
                known.add(&message, id, id.ms);
            }
        }
        (known.added, known.duplicates) = (added, duplicates);
        Ok(Some(Box::new(known)))
    }
}

/// The serialized form.
impl Idempotency {
    pub(super) fn encode(&self, out: &mut WireWriter<'_>) {
        let Settings { duration_seconds, producer_messages_max } = self.settings;
        for number in
            [duration_seconds.into(), producer_messages_max.into(), self.added, self.duplicates]
        {
            put_varint(out, number);
        }
        put_varint(out, self.producers.len() as u64);
        self.producers.iter().for_each(|(name, producer)| producer.encode(*name, out));
    }

    /// The same settings and counts, without producers.
    pub(super) fn without_producers(&self) -> Idempotency {
        let Idempotency { settings, added, duplicates, .. } = *self;
        Idempotency { settings, added, duplicates, ..Idempotency::default() }
    }

    /// Writes each producer as an element that begins with `tag`.
    pub(super) fn write_producers(&self, tag: u8, parts: &mut PartWriter<'_>) {
        for (name, producer) in self.producers.iter() {
            parts.element_of(producer.by_time.len(), |out| {
                out.push(tag);
                producer.encode(*name, out);
            });
        }
    }

    /// Reads what was encoded. Checks all invariants.
    pub(super) fn decode(reader: &mut WireReader<'_>) -> Result<Idempotency, Fault> {
        let settings = Settings {
            duration_seconds: setting(reader.varint()?, DURATION_SECONDS_MAX)?,
            producer_messages_max: setting(reader.varint()?, PRODUCER_MESSAGES_MAX)?,
        };
        let (added, duplicates) = (reader.varint()?, reader.varint()?);
        let mut decoded = Idempotency { settings, added, duplicates, ..Idempotency::default() };
        for _ in 0..reader.varint()? {
            decoded.decode_producer(reader)?;
        }
        Ok(decoded)
    }

    /// Adds an encoded producer.
    pub(super) fn decode_producer(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        let (name, producer) = (digest_of(reader)?, Producer::decode(reader)?);
        let len = producer.by_time.len();
        if len == 0 || len > self.settings.producer_messages_max as usize {
            return Err("a producer with an impossible number of messages");
        }
        if self.producers.get(&name).is_some() || self.messages + len > MESSAGES_MAX {
            return Err("a stream with too many producers, or one of them twice");
        }
        self.edit(name, |new| *new = producer);
        Ok(())
    }
}

impl Producer {
    fn encode(&self, name: Digest, out: &mut WireWriter<'_>) {
        out.extend_from_slice(&name.to_le_bytes());
        put_varint(out, self.by_time.len() as u64);
        for (at_ms, message) in self.by_time.iter() {
            put_varint(out, *at_ms);
            out.extend_from_slice(&message.to_le_bytes());
            put_id(out, *self.entries.get(message).expect("both have the same messages"));
        }
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<Producer, Fault> {
        let mut producer = Producer::default();
        for _ in 0..reader.varint()? {
            let (at_ms, message) = (reader.varint()?, digest_of(reader)?);
            if producer.last_ms().is_some_and(|last_ms| last_ms > at_ms) {
                return Err("the messages of a producer out of order");
            }
            if producer.entries.insert(message, id(reader)?).is_some() {
                return Err("a producer with the same message twice");
            }
            producer.by_time.push((at_ms, message));
        }
        Ok(producer)
    }
}

fn setting(number: u64, max: u32) -> Result<u32, Fault> {
    let number = u32::try_from(number).ok().filter(|number| (1..=max).contains(number));
    number.ok_or("a setting of a stream out of range")
}

fn digest_of(reader: &mut WireReader<'_>) -> Result<Digest, Fault> {
    let (low, high) = (reader.u64()?, reader.u64()?);
    Ok(u128::from(high) << 64 | u128::from(low))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A message that was added: its time, producer, name and entry.
    type Added = (u64, u8, u8, Id);

    /// The messages that are remembered at a time.
    fn remembered(added: &[Added], settings: Settings, now_ms: u64) -> Vec<Added> {
        let later = |at: usize| {
            let same = added[at + 1..].iter().filter(|later| later.1 == added[at].1);
            same.count() as u32
        };
        let duration_ms = u64::from(settings.duration_seconds) * 1000;
        let is_kept = |at: &usize| {
            later(*at) < settings.producer_messages_max && now_ms - added[*at].0 < duration_ms
        };
        (0..added.len()).filter(is_kept).map(|at| added[at]).collect()
    }

    proptest! {
        #[test]
        fn recent_messages_are_found(
            seconds in 1..5_u32,
            messages_max in 1..5_u32,
            steps in prop::collection::vec((0..1500_u64, 0..3_u8, 0..6_u8, 0..20_u8), 1..80),
        ) {
            let settings =
                Settings { duration_seconds: seconds, producer_messages_max: messages_max };
            let mut known = Idempotency::default();
            known.configure(settings);
            let (mut added, mut now_ms) = (Vec::new(), 0);
            for (number, (ms, producer, name, copy)) in steps.into_iter().enumerate() {
                now_ms += ms;
                let message = Message::named(&[producer], &[name]);
                known.expire(Some(&message), now_ms);
                let expected = remembered(&added, settings, now_ms);
                let expected = expected.iter().find(|one| (one.1, one.2) == (producer, name));
                let found = known.find(&message);
                prop_assert_eq!(found, expected.map(|(.., id)| *id));
                if found.is_none() {
                    let id = Id { ms: number as u64, seq: 0 };
                    known.add(&message, id, now_ms);
                    added.push((now_ms, producer, name, id));
                }
                if copy == 0 {
                    let (mut bytes, mut again) = (Vec::new(), Vec::new());
                    crate::wire::WireWriter::append_to(&mut bytes, |out| known.encode(out));
                    known = Idempotency::decode(&mut WireReader::new(&bytes)).unwrap();
                    crate::wire::WireWriter::append_to(&mut again, |out| known.encode(out));
                    prop_assert_eq!(bytes, again);
                }
                let producers = || known.producers.iter().map(|(_, producer)| &**producer);
                let messages: usize = producers().map(|one| one.by_time.len()).sum();
                let bytes: usize = producers().map(Producer::heap_bytes).sum();
                prop_assert_eq!((known.messages, known.producer_bytes), (messages, bytes));
                prop_assert_eq!(known.by_last_message.len(), known.producers.len());
            }
        }
    }

    #[test]
    fn the_content_of_a_message_includes_where_its_parts_end() {
        let of = |parts: &[&[u8]]| Message::with_content(b"p", parts).message;
        assert_eq!(of(&[b"a", b"b"]), of(&[b"a", b"b"]));
        assert_ne!(of(&[b"ab", b""]), of(&[b"a", b"b"]));
        assert_ne!(of(&[b"b", b"a"]), of(&[b"a", b"b"]));
    }
}
