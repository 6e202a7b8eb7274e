//! Reserves the memory for a request's replies before they exist (decision 0051).
//!
//! A request is sent with the room that its connection usually needs. If that is too little, nothing is executed, and
//! it is sent again when more is reserved.

use std::sync::Arc;

use memory::{Account, FREE_ROOM_BYTES, Held, Memory, NoRoom, UNCOUNTED_BYTES_MAX};
use shard::{Hangups, Outcome, ReplySink, Segment, Ticket};
use tokio::time::{sleep, timeout};

/// A pipeline gets more room only for a single reply. Its client reads these before the next ones are computed.
const PIPELINE_ROOM_MAX: usize = 2 << 20;

/// By how much the room grows while it is too little for an unknown number of replies.
pub(crate) const GROWTH: usize = 4;

/// The room of one request.
pub(super) struct Room {
    held: Option<Held>,
    /// Its caller has reserved it.
    is_given: bool,
}

/// Why a request gets no more room.
pub(crate) enum Denial {
    NoRoom,
    HungUp,
}

impl Room {
    /// Gives a request the room that is there without waiting.
    #[inline]
    pub(super) fn offer(memory: &Arc<Memory>, segment: &mut Segment) -> Room {
        if segment.request.room > 0 {
            return Room { held: None, is_given: true };
        }
        let usual = Some(segment.usual_room).filter(|bytes| *bytes > FREE_ROOM_BYTES);
        let held = usual.and_then(|bytes| memory.reserve_if_ample(Account::Replies, bytes));
        let room = held.as_ref().map_or_else(|| memory.free_room_bytes(), Held::bytes);
        // Thousands of requests may get their free room at once.
        let is_counted = segment.usual_room > UNCOUNTED_BYTES_MAX
            && room == FREE_ROOM_BYTES
            && segment.request.blocking().is_none();
        segment.request.room = room;
        let counted = || {
            let mut held = memory.nothing(Account::Replies).into_buffer();
            held.resize(room);
            held
        };
        Room { held: held.or_else(|| is_counted.then(counted)), is_given: false }
    }

    /// The ticket of a request that may block with a reservation.
    #[inline]
    pub(super) fn held_by(&self, segment: &Segment) -> Option<Arc<Ticket>> {
        self.held.as_ref().and(segment.request.blocking()).map(|it| it.ticket.clone())
    }

    /// Runs the attempts of such a request, and releases its memory once it is blocked, which may last for ever.
    pub(super) async fn until_blocked<T>(
        &mut self,
        ticket: &Ticket,
        attempts: impl Future<Output = T>,
    ) -> T {
        let mut attempts = std::pin::pin!(attempts);
        while !ticket.is_blocked() {
            if let Ok(ended) = timeout(Hangups::CHECK_INTERVAL, &mut attempts).await {
                return ended;
            }
        }
        self.held = None;
        attempts.await
    }

    /// Whether an outcome asks for [`Room::raise`].
    pub(super) fn is_too_little(&self, outcome: Outcome) -> bool {
        outcome == Outcome::Partial(0) && !self.is_given
    }

    /// Waits for the room that a request has asked for.
    pub(super) async fn raise(
        &mut self,
        memory: &Arc<Memory>,
        sink: &impl ReplySink,
        Segment { request, response, .. }: &mut Segment,
    ) -> Result<(), Denial> {
        self.held = None;
        let wanted = response.wanted_bytes.max(request.room.saturating_add(1));
        let least = match request.records() {
            ..=1 => 0,
            // Slow clients take turns, instead of a few keeping all memory for minutes.
            _ if memory.is_tight() => FREE_ROOM_BYTES,
            _ => PIPELINE_ROOM_MAX,
        };
        let bytes = with_growth(wanted).max(least).min(memory.obtainable_bytes().max(wanted));
        self.held = Some(reserve(memory, sink, bytes, request.bytes()).await?);
        request.room = bytes;
        Ok(())
    }

    /// The replies have arrived, and are charged where they are.
    #[inline]
    pub(super) fn end(self, segment: &mut Segment) {
        segment.response.held = None;
        if !self.is_given {
            let room = std::mem::take(&mut segment.request.room);
            note_replies(segment, room);
        }
    }
}

/// Learns what a connection usually needs from a request that had this `room`.
#[inline]
pub(crate) fn note_replies(segment: &mut Segment, room: usize) {
    let Segment { request, response, usual_room, .. } = segment;
    let needed = match response.outcome {
        Outcome::Partial(_) | Outcome::TooLong(_) if response.wanted_bytes > 0 => {
            with_growth(response.wanted_bytes)
                .max(room.saturating_mul(GROWTH).min(PIPELINE_ROOM_MAX))
        }
        _ if request.records() > 1 => (2 * response.out.len()).min(PIPELINE_ROOM_MAX),
        _ => with_growth(response.out.len()),
    };
    // A client with large and small replies in turn would need two attempts for each large one.
    *usual_room = needed.max(*usual_room - usual_room.div_ceil(32));
}

/// The data may grow until the next attempt.
pub(crate) fn with_growth(bytes: usize) -> usize {
    bytes.saturating_add(bytes / 8)
}

/// Waits for room for the replies to a request of `request_bytes`, for as long as their client stays.
pub(crate) async fn reserve(
    memory: &Arc<Memory>,
    sink: &impl ReplySink,
    bytes: usize,
    request_bytes: usize,
) -> Result<Held, Denial> {
    let _waits = memory.note_waiting_request(request_bytes);
    let hung_up = async {
        while !sink.has_hung_up().await {
            sleep(Hangups::CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        held = memory.reserve(Account::Replies, bytes) => held.map_err(|NoRoom| Denial::NoRoom),
        () = hung_up => Err(Denial::HungUp),
    }
}
