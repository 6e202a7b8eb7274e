//! Pairs the commands on a node's client port with their replies.
//!
//! RESP does not number requests and replies: the n-th reply answers the n-th request. So pairs are right if the
//! pairing started right. The difficulty is to start in the middle of a connection, or again after missed bytes,
//! as requests may be in flight that the tracer never saw.
//!
//! Pairing starts at a segment that begins with a request while the client has received everything that was sent
//! to it. If no other request was in flight, the count of unanswered requests is right. Otherwise it is too low,
//! and a reply without a request reveals that as soon as the server has caught up. So pairs are held back until
//! the count has returned to zero [`SYNC_TURNS_MIN`] times, or has stayed at zero for [`SYNC_IDLE_NS_MIN`]. Then
//! they are emitted; if the pairing was wrong, they are dropped and counted.

mod framing;
mod keys;
mod multi;
mod reply;
mod request;

use std::collections::VecDeque;

pub use keys::{SLOTS, crc16, first_key_positions, takes_keys};
pub use reply::{Kind, Reply};
pub use request::{Request, RequestReader};

use multi::Multi;
use reply::ReplyReader;

use crate::tcp::Piece;

/// Turns after which a pairing is trusted. To hide an error for so long, a client must always have exactly as many
/// requests in flight as the tracer missed. Two tasks that share a connection fall out of step within a few turns.
const SYNC_TURNS_MIN: u32 = 16;
/// Idle time after which a pairing is trusted: a server that owed a reply would have sent it. Only blocking
/// commands take longer, and a connection gets no other reply before theirs.
const SYNC_IDLE_NS_MIN: u64 = 50_000_000;
/// Pairs held back while a pairing is not trusted yet: some turns of the deepest usual pipelines.
const HELD_MAX: usize = 8192;
/// Unanswered requests of a connection: more than a client's output buffer limit allows.
const PENDING_MAX: usize = 1 << 20;

/// A command and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchange {
    /// The command. The fingerprint of an EXEC is that of the commands that it executed.
    pub request: Request,
    /// For an EXEC, the first of the commands that it executed.
    pub queued: Vec<Request>,
    /// `None` if CLIENT REPLY suppressed it.
    pub reply: Option<Reply>,
    /// When the request was complete, and when the reply was; by CLOCK_BOOTTIME.
    pub asked_ns: u64,
    /// See `asked_ns`.
    pub answered_ns: u64,
}

/// Losses of the pairing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unpaired {
    /// Requests that were captured, but not paired with certainty.
    pub requests: u64,
    /// How often a connection's pairing was lost.
    pub breaks: u64,
}

/// One client's connection.
#[derive(Debug)]
pub struct ClientLink {
    requests: RequestReader,
    replies: ReplyReader,
    pending: VecDeque<PendingRequest>,
    pairing: Pairing,
    multi: Multi,
    /// The mode that CLIENT REPLY set.
    reply_mode: ReplyMode,
    /// A SUBSCRIBE was captured: published messages may come between replies.
    subscribes: bool,
    /// Losses since the last [`ClientLink::take_unpaired`].
    unpaired: Unpaired,
}

#[derive(Debug)]
struct PendingRequest {
    request: Request,
    asked_ns: u64,
    /// Outstanding replies: SUBSCRIBE gets one for each channel.
    replies: u64,
}

#[derive(Debug)]
enum Pairing {
    /// Each reply answers the oldest pending request.
    Synced,
    /// Waiting for a segment at which pairing can start.
    Unsynced,
    /// Pairing has started, and pairs are `held` back. `counted` of them were there at the last of the `turns`.
    Provisional { turns: u32, counted: usize, held: Vec<Exchange>, last_ns: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyMode {
    On,
    Off,
    SkipNext,
}

type Emit<'t> = &'t mut dyn FnMut(Exchange);

impl ClientLink {
    /// A connection that is captured from its beginning.
    pub fn from_start() -> ClientLink {
        ClientLink {
            requests: RequestReader::from_start(),
            replies: ReplyReader::from_start(),
            pending: VecDeque::new(),
            pairing: Pairing::Synced,
            multi: Multi::new(true),
            reply_mode: ReplyMode::On,
            subscribes: false,
            unpaired: Unpaired::default(),
        }
    }

    /// A connection older than the tracer.
    pub fn mid_stream() -> ClientLink {
        ClientLink {
            pairing: Pairing::Unsynced,
            multi: Multi::new(false),
            ..ClientLink::from_start()
        }
    }

    /// Takes what the client sent. `caught_up` if the client has received everything that was sent to it.
    pub fn sent(&mut self, piece: Piece<'_>, time_ns: u64, caught_up: bool, emit: Emit<'_>) {
        match &mut self.pairing {
            Pairing::Unsynced => {
                let Piece::Bytes(bytes) = &piece else { return };
                if !caught_up || !begins_request(bytes) {
                    return;
                }
                let unpaired = self.unpaired;
                *self = ClientLink { unpaired, ..ClientLink::mid_stream() };
                let held = Vec::new();
                self.pairing =
                    Pairing::Provisional { turns: 0, counted: 0, held, last_ns: time_ns };
            }
            // A long request arrives in many pieces; only the first of them ends a turn.
            Pairing::Provisional { turns, counted, held, .. }
                if self.pending.is_empty() && held.len() > *counted =>
            {
                (*turns, *counted) = (*turns + 1, held.len());
                self.settle(time_ns, emit);
            }
            Pairing::Synced | Pairing::Provisional { .. } => {}
        }
        let mut requests = Vec::new();
        let read = self.requests.read(piece, &mut |request| requests.push(request));
        for request in requests {
            self.ask(request, time_ns, emit);
        }
        if read.is_err() || self.pending.len() > PENDING_MAX {
            self.lose_sync();
        }
    }

    /// Takes what the server sent.
    pub fn received(&mut self, piece: Piece<'_>, time_ns: u64, emit: Emit<'_>) {
        if matches!(self.pairing, Pairing::Unsynced) {
            return;
        }
        let mut replies = Vec::new();
        let read = self.replies.read(piece, &mut |reply| replies.push(reply));
        for reply in replies {
            if !self.answer(reply, time_ns, emit) {
                return self.lose_sync();
            }
        }
        if read.is_err() {
            self.lose_sync();
        }
    }

    /// Emits the pairs that were held back, if the pairing can be trusted by `now_ns`.
    pub fn settle(&mut self, now_ns: u64, emit: Emit<'_>) {
        let Pairing::Provisional { turns, held, last_ns, .. } = &mut self.pairing else { return };
        let paused = now_ns.saturating_sub(*last_ns) >= SYNC_IDLE_NS_MIN;
        if self.pending.is_empty() && (*turns >= SYNC_TURNS_MIN || paused) {
            for exchange in std::mem::take(held) {
                emit(exchange);
            }
            self.pairing = Pairing::Synced;
        }
    }

    /// Returns the losses since the last call.
    pub fn take_unpaired(&mut self) -> Unpaired {
        std::mem::take(&mut self.unpaired)
    }

    /// The connection ended: pending requests will get no reply.
    pub fn end(&mut self) {
        self.lose_sync();
        self.unpaired.breaks -= 1;
    }

    fn ask(&mut self, request: Request, asked_ns: u64, emit: Emit<'_>) {
        let client_reply = request.is(0, "client") && request.is(1, "reply");
        let silent = match self.reply_mode {
            ReplyMode::SkipNext => true,
            ReplyMode::Off => !(client_reply && request.is(2, "on")),
            ReplyMode::On => client_reply && !request.is(2, "on"),
        };
        self.reply_mode = match self.reply_mode {
            _ if client_reply && request.is(2, "on") => ReplyMode::On,
            _ if client_reply && request.is(2, "off") => ReplyMode::Off,
            ReplyMode::On if client_reply && request.is(2, "skip") => ReplyMode::SkipNext,
            ReplyMode::SkipNext => ReplyMode::On,
            reply_mode => reply_mode,
        };
        if silent {
            return self.emit_pair(request, None, (asked_ns, asked_ns), emit);
        }
        let subscribes = request.arg(0).is_some_and(is_subscription);
        self.subscribes |= subscribes;
        let replies = if subscribes { request.args.saturating_sub(1).max(1) } else { 1 };
        self.pending.push_back(PendingRequest { request, asked_ns, replies });
    }

    /// Pairs a reply with the oldest pending request; false if there is none.
    fn answer(&mut self, mut reply: Reply, answered_ns: u64, emit: Emit<'_>) -> bool {
        if self.is_unsolicited(&reply) {
            return true;
        }
        let Some(first) = self.pending.front_mut() else { return false };
        first.replies -= 1;
        if first.replies > 0 && reply.kind != Kind::Error {
            return true;
        }
        let PendingRequest { mut request, asked_ns, .. } =
            self.pending.pop_front().expect("the first");
        if reply.kind == Kind::Error && reply.text.starts_with(UNKNOWN_COMMAND) {
            // It may be a mistyped AUTH, and the error repeats the arguments.
            request.forget_args();
            reply.text.truncate(UNKNOWN_COMMAND.len());
        }
        self.emit_pair(request, Some(reply), (asked_ns, answered_ns), emit);
        true
    }

    fn emit_pair(
        &mut self,
        request: Request,
        reply: Option<Reply>,
        (asked_ns, answered_ns): (u64, u64),
        emit: Emit<'_>,
    ) {
        let mut exchange = Exchange { request, queued: Vec::new(), reply, asked_ns, answered_ns };
        self.multi.note(&mut exchange);
        match &mut self.pairing {
            Pairing::Provisional { held, last_ns, .. } => {
                *last_ns = exchange.answered_ns;
                held.push(exchange);
                if held.len() > HELD_MAX {
                    self.lose_sync();
                }
            }
            Pairing::Synced | Pairing::Unsynced => emit(exchange),
        }
    }

    /// Whether a reply answers no request: a published message, or a further confirmation of an UNSUBSCRIBE that
    /// named no channels.
    fn is_unsolicited(&self, reply: &Reply) -> bool {
        let first = self.pending.front().map(|pending| &pending.request);
        // The word, the channel, and the number of remaining subscriptions.
        let confirms = || reply.length == 3 && is_subscription(&reply.text);
        let awaited = || first.and_then(|request| request.arg(0)).is_some_and(is_subscription);
        // A client that sent any other command has no subscriptions left.
        let allowed =
            |request: &Request| ALLOWED_WHILE_SUBSCRIBED.iter().any(|word| request.is(0, word));
        let subscribed = || awaited() || first.is_none_or(allowed);
        match reply.kind {
            Kind::Push => !(confirms() && awaited()),
            Kind::Array if self.subscribes => {
                let message = MESSAGES.iter().any(|word| reply.text == word.as_bytes());
                (message && subscribed()) || (confirms() && !awaited())
            }
            _ => false,
        }
    }

    fn lose_sync(&mut self) {
        let held = match &self.pairing {
            Pairing::Provisional { held, .. } => held.len(),
            Pairing::Synced | Pairing::Unsynced => 0,
        };
        let unpaired = Unpaired {
            requests: self.unpaired.requests + (self.pending.len() + held) as u64,
            breaks: self.unpaired.breaks + 1,
        };
        *self = ClientLink { unpaired, ..ClientLink::mid_stream() };
    }
}

const MESSAGES: [&str; 3] = ["message", "pmessage", "smessage"];

/// Commands that a subscribed RESP2 client may send, besides SUBSCRIBE and its relatives.
const ALLOWED_WHILE_SUBSCRIBED: [&str; 3] = ["ping", "quit", "reset"];

/// The beginning of the error for an unknown command.
const UNKNOWN_COMMAND: &[u8] = b"ERR unknown command";

/// Whether a command is SUBSCRIBE or one of its five relatives. A confirmation begins with the same word.
fn is_subscription(name: &[u8]) -> bool {
    const END: &[u8] = b"subscribe";
    name.len().checked_sub(END.len()).is_some_and(|at| name[at..].eq_ignore_ascii_case(END))
}

/// Whether bytes begin like `*3`, CR, LF, `$`, as every request of a client library does.
fn begins_request(bytes: &[u8]) -> bool {
    let Some(rest) = bytes.strip_prefix(b"*") else { return false };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    digits > 0 && rest[digits..].starts_with(b"\r\n$")
}

#[cfg(test)]
mod tests;
