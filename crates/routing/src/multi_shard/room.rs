//! The memory for the parts of a command that asks several shards, until its reply is encoded (decision 0051).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use memory::{Account, Held, Lane, Memory, NoRoom, SMALL_BYTES_MAX};
use resp::Reply;
use tokio::sync::Mutex;

use crate::execute::room::with_growth;

/// The room for each part, if memory is ample. A shard has to compute a larger part twice.
const FIRST_BYTES: usize = 1 << 20;

/// A part is held as it has arrived, decoded, and in the chunks for its client. The last copy is reserved when all
/// parts are there: until then, this process may need that memory to compute one of them.
const COPIES: usize = 3;

/// What an element of a part takes beside its text: decoded, and in the joined reply.
const ELEMENT_BYTES: usize = 128;

/// The headers of a part's arrays end within so many bytes.
const HEADERS_BYTES_MAX: usize = 64;

/// A request is held in its segment, and in one copy that comes and goes: encoded, as a message, or decoded. While it
/// is made, so are its rows.
const REQUEST_COPIES: usize = 2;

/// A command is copied for the task that runs it, and once more by some.
const OWN_COPIES: usize = 2;

/// What a copy of an argument takes beside its text.
const ARGUMENT_BYTES: usize = 32;

/// Parts of this size take a millisecond to decode or to join.
pub(super) const QUICK_BYTES_MAX: usize = 128 << 10;

/// The reply to such a command.
pub struct Gathered {
    /// It may take long to encode, and to drop.
    pub reply: Reply<'static>,
    /// About its size.
    pub bytes: usize,
    /// Its memory.
    pub held: Option<Held>,
}

/// One reservation for all parts: if each had its own, commands would hold some and wait for each other.
pub(super) struct SharedRoom {
    memory: Arc<Memory>,
    shards: usize,
    /// With the room for each part.
    reserved: Mutex<(Held, usize)>,
    /// How many parts are on their way, and the size of those that have arrived since none was.
    awaited: AtomicUsize,
    arrived_bytes: AtomicUsize,
    /// For the elements of all parts so far.
    elements_bytes: AtomicUsize,
    /// For the command itself. It is a part of every later size.
    command_bytes: usize,
}

impl SharedRoom {
    pub(super) fn new(memory: &Arc<Memory>, shards: usize) -> SharedRoom {
        let reserved = match memory.reserve_if_ample(Account::Replies, FIRST_BYTES * shards) {
            Some(held) => (held, FIRST_BYTES),
            None => (memory.nothing(Account::Replies), memory.free_room_bytes()),
        };
        let (memory, reserved) = (memory.clone(), Mutex::new(reserved));
        let (awaited, arrived_bytes, elements_bytes) = Default::default();
        SharedRoom {
            memory,
            shards: shards.max(1),
            reserved,
            awaited,
            arrived_bytes,
            elements_bytes,
            command_bytes: 0,
        }
    }

    /// Waits for the memory of a command that is copied to each shard, and takes `parsed_bytes` here beside that.
    pub(super) async fn for_command(
        &mut self,
        args: &[impl AsRef<[u8]>],
        parsed_bytes: usize,
    ) -> Result<(), NoRoom> {
        let bytes: usize = args.iter().map(|arg| ARGUMENT_BYTES + arg.as_ref().len()).sum();
        let all_bytes = bytes * (OWN_COPIES + REQUEST_COPIES * self.shards) + parsed_bytes;
        if all_bytes <= QUICK_BYTES_MAX {
            return Ok(());
        }
        self.command_bytes = all_bytes;
        if all_bytes > self.memory.obtainable_bytes().max(self.memory.plan().beside_data_bytes) {
            // It would learn that only when it has become the first in its queue.
            return Err(NoRoom);
        }
        let _waits = self.memory.note_waiting_request(bytes);
        let (held, _) = self.reserved.get_mut();
        held.grow(held.bytes() + all_bytes).await
    }

    /// What is reserved for the command itself. Its connection holds less than that for it.
    pub(super) fn command_bytes(&self) -> usize {
        self.command_bytes
    }

    /// Whether the command alone takes most of what the process has beside its data. It is then in the way of its own
    /// parts, and another attempt would be no different.
    pub(super) fn is_hopeless(&self) -> bool {
        self.command_bytes > SMALL_BYTES_MAX.max(self.memory.plan().beside_data_bytes / 2)
    }

    /// Counts a part as on its way until [`SharedRoom::end_part`].
    pub(super) fn begin_part(&self) {
        self.awaited.fetch_add(1, Relaxed);
    }

    /// Waits for the memory to decode a part of so many bytes, which has this beginning.
    pub(super) async fn for_elements(&self, bytes: usize, start: &[u8]) -> Result<(), NoRoom> {
        if bytes <= QUICK_BYTES_MAX {
            return Ok(());
        }
        let added = announced_elements(start).min(bytes) * ELEMENT_BYTES;
        self.elements_bytes.fetch_add(added, Relaxed);
        let (held, _) = &mut *self.reserved.lock().await;
        held.grow(held.bytes() + added).await
    }

    /// Counts a part that has arrived, with so many bytes. The last one waits for the memory to join them.
    pub(super) async fn end_part(&self, bytes: usize) -> Result<(), NoRoom> {
        let all_bytes = self.arrived_bytes.fetch_add(bytes, Relaxed) + bytes;
        let is_last = self.awaited.fetch_sub(1, Relaxed) == 1;
        if is_last {
            self.arrived_bytes.store(0, Relaxed);
        }
        if all_bytes <= QUICK_BYTES_MAX {
            return Ok(());
        }
        let (held, _) = &mut *self.reserved.lock().await;
        held.set_resident(all_bytes);
        if is_last {
            let beside = self.elements_bytes.load(Relaxed) + self.command_bytes;
            let grown = held.grow(all_bytes.saturating_mul(COPIES) + beside).await;
            // They may be dropped at any time now.
            held.set_resident(0);
            return grown;
        }
        Ok(())
    }

    /// Waits until each part has room for at least so much, and returns that room.
    pub(super) async fn for_part(&self, wanted_bytes: usize) -> Result<usize, NoRoom> {
        let (held, room) = &mut *self.reserved.lock().await;
        if wanted_bytes > *room {
            let most = (self.memory.obtainable_bytes() / COPIES / self.shards).max(wanted_bytes);
            let bytes = with_growth(wanted_bytes).min(most);
            held.grow(bytes.saturating_mul((COPIES - 1) * self.shards) + self.command_bytes)
                .await?;
            *room = bytes;
        }
        Ok(*room)
    }

    /// Waits for the memory to decode parts of so many bytes and to reply with them, which takes `overhead_bytes`
    /// beside the copies of their texts.
    pub(super) async fn for_decoded(
        &self,
        bytes: usize,
        overhead_bytes: usize,
    ) -> Result<(), NoRoom> {
        let (held, _) = &mut *self.reserved.lock().await;
        held.set_resident(bytes);
        let beside = overhead_bytes.saturating_add(self.command_bytes);
        let grown = held.grow(bytes.saturating_mul(COPIES).saturating_add(beside)).await;
        held.set_resident(0);
        grown
    }

    /// Waits for the memory to send the joined parts on, and then lets `make` turn them into a request. They have so
    /// many bytes, beside those that stay for the reply, and the parts are dropped.
    pub(super) async fn for_request<T>(
        &self,
        (bytes, reply_bytes): (usize, usize),
        make: impl FnOnce() -> T,
    ) -> Result<T, NoRoom> {
        let (held, _) = &mut *self.reserved.lock().await;
        held.set_resident(bytes);
        let beside = reply_bytes + self.command_bytes;
        held.grow(bytes.saturating_mul(REQUEST_COPIES + 1) + beside).await?;
        let request = make();
        held.resize(bytes * REQUEST_COPIES + beside);
        Ok(request)
    }

    /// Runs work on parts of so many bytes, on another thread unless they are few.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match bytes <= QUICK_BYTES_MAX {
            true => work(),
            false => self.memory.turn(Lane::for_bytes(bytes)).await.run(work).await,
        }
    }

    pub(super) fn into_gathered(self, reply: Reply<'static>, bytes: usize) -> Gathered {
        Gathered { reply, bytes, held: Some(self.reserved.into_inner().0) }
    }
}

/// The length of the array with which a reply begins, or of the one after the cursor of SCAN.
fn announced_elements(start: &[u8]) -> usize {
    let lines: Vec<&[u8]> =
        start[..start.len().min(HEADERS_BYTES_MAX)].split(|byte| *byte == b'\n').take(4).collect();
    let len = |line: &[u8]| str::from_utf8(line.strip_prefix(b"*")?).ok()?.trim_end().parse().ok();
    match lines[..] {
        [b"*2\r", _, cursor, keys] if cursor.trim_ascii_end().iter().all(u8::is_ascii_digit) => {
            len(keys).unwrap_or(2)
        }
        _ => lines.first().and_then(|line| len(line)).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn the_elements_of_a_part_are_known_from_its_beginning() {
        let starts =
            ["*70\r\n$1\r\n", "*2\r\n$1\r\n0\r\n*80\r\n", "*2\r\n$9\r\na\n*80\r\n", "$3\r\n*90"];
        assert_eq!(starts.map(|start| announced_elements(start.as_bytes())), [70, 80, 2, 0]);
    }

    #[tokio::test]
    async fn a_long_command_needs_room_for_each_shard_beside_that_of_the_parts() {
        let (memory, args) = (Arc::new(Memory::default()), [vec![0; 10 * MB]]);
        memory.set_limit(380 * MB);
        let mut room = SharedRoom::new(&memory, 30);
        assert!(room.for_command(&args, 0).await.is_err() && room.is_hopeless());
        drop(room);
        let mut room = SharedRoom::new(&memory, 3);
        assert!(room.for_command(&args, 0).await.is_ok() && room.for_part(5 * MB).await.is_ok());
        assert!(memory.held_bytes(Account::Replies) > (80 + 30) * MB && !room.is_hopeless());
    }

    #[tokio::test]
    async fn a_command_that_can_never_fit_is_refused_without_a_wait() {
        let memory = Arc::new(Memory::default());
        memory.set_limit(380 * MB);
        let refused = SharedRoom::new(&memory, 3).for_command(&["x"], 370 * MB).now_or_never();
        assert_eq!(refused, Some(Err(NoRoom)));
    }

    #[tokio::test]
    async fn the_room_for_the_parts_leaves_memory_to_compute_one_of_them() {
        let memory = Arc::new(Memory::default());
        memory.set_limit(380 * MB);
        let room = SharedRoom::new(&memory, 3);
        (0..3).for_each(|_| room.begin_part());
        assert!(room.for_part(28 * MB).await.is_ok_and(|bytes| bytes >= 28 * MB));
        assert!(
            memory.reserve(Account::Work, 120 * MB).now_or_never().is_some_and(|it| it.is_ok())
        );
        for _ in 0..3 {
            assert!(room.end_part(28 * MB).await.is_ok());
        }
        assert_eq!(memory.held_bytes(Account::Replies), 3 * COPIES * 28 * MB);
    }
}
