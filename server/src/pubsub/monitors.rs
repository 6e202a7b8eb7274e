//! MONITOR: sends a line for every command of this node's clients, or at a single Redis of all nodes'.
//!
//! Without monitors, a command costs one check of a counter. Administrative commands are left out,
//! and passwords with them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use keyspace::Args;
use parking_lot::Mutex;
use shard::copying;

use super::{Kind, PubSub, Publication, Ticket};
use crate::clients::{Client, Message};

/// What a line shows of a command's arguments. A byte can take four, and the line is copied for other nodes.
const SHOWN_BYTES_MAX: usize = 2 << 20;

/// What an argument counts for beside its bytes: a space and two quotes.
const ARGUMENT_BYTES: usize = 3;

/// The clients that monitor.
pub struct Monitors {
    pubsub: Arc<PubSub>,
    /// Those that see only this node.
    count: AtomicUsize,
    clients: Mutex<BTreeMap<u64, Arc<Client>>>,
}

impl Monitors {
    /// For the node that has `pubsub`.
    pub fn new(pubsub: Arc<PubSub>) -> Monitors {
        Monitors { pubsub, count: AtomicUsize::new(0), clients: Mutex::default() }
    }

    /// Whether there is any.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0 || self.pubsub.post.is_monitored()
    }

    /// MONITOR
    pub fn add(&self, client: &Arc<Client>, ticket: &mut Ticket) {
        self.remove(client);
        client.monitors.store(true, Ordering::Relaxed);
        if self.pubsub.is_shared() {
            return self.pubsub.add(Kind::Monitor, b"", client, ticket);
        }
        client.mailbox(&self.pubsub.settings);
        let mut clients = self.clients.lock();
        clients.insert(client.id, client.clone());
        self.count.store(clients.len(), Ordering::Relaxed);
    }

    /// Removes a client that sent RESET or disconnected.
    pub fn remove(&self, client: &Client) {
        if client.monitors.swap(false, Ordering::Relaxed) {
            self.pubsub.remove(Kind::Monitor, b"", client.id, None);
            let mut clients = self.clients.lock();
            clients.remove(&client.id);
            self.count.store(clients.len(), Ordering::Relaxed);
        }
    }

    /// Sends a command to the monitors; `from`: the client's address, or `lua`.
    pub fn send(
        &self,
        db: u8,
        from: &dyn std::fmt::Display,
        args: Args<'_>,
        ticket: Option<&mut Ticket>,
    ) {
        // A clock before 1970 reads as 1970.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut line = format!("{}.{:06} [{db} {from}]", now.as_secs(), now.subsec_micros());
        copying(args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum(), || show(args, &mut line));
        if self.pubsub.post.is_monitored() {
            self.pubsub.publish(&Publication::new(Kind::Monitor, b"", line.as_bytes()), ticket);
        }
        let message = Message::line(line.into());
        self.clients.lock().values().for_each(|client| _ = client.send(&message));
    }
}

/// Appends arguments in double quotes. What is left out is named as in SLOWLOG.
fn show(args: Args<'_>, line: &mut String) {
    let mut left = SHOWN_BYTES_MAX;
    for (index, arg) in args.iter().enumerate() {
        if left == 0 {
            return line.push_str(&format!(" \"... ({} more arguments)\"", args.len() - index));
        }
        line.push_str(" \"");
        escape(&arg[..arg.len().min(left)], line);
        if arg.len() > left {
            line.push_str(&format!("... ({} more bytes)", arg.len() - left));
        }
        line.push('"');
        left = left.saturating_sub(arg.len() + ARGUMENT_BYTES);
    }
}

/// Appends bytes, escaped as in Redis.
fn escape(bytes: &[u8], line: &mut String) {
    for byte in bytes {
        match byte {
            b'\\' | b'"' => line.extend(['\\', char::from(*byte)]),
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            7 => line.push_str("\\a"),
            8 => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(*byte)),
            // Writing to a String cannot fail.
            _ => drop(write!(line, "\\x{byte:02x}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprintable_bytes_are_escaped() {
        let mut line = String::new();
        show(&[b"a \"b\"\\\r\n\t\x07\x08\x00\xff"], &mut line);
        assert_eq!(line, r#" "a \"b\"\\\r\n\t\a\b\x00\xff""#);
    }

    #[test]
    fn a_long_command_is_cut() {
        let (mut line, value) = (String::new(), vec![b'x'; SHOWN_BYTES_MAX]);
        show(&[b"SET", b"k", &value, b"EX", b"1"], &mut line);
        assert!(line.ends_with(r#"x... (10 more bytes)" "... (2 more arguments)""#));
    }
}
