//! Which events are shown.

use crate::client::Request;
use crate::grpc::{Method, PeerEvent};
use crate::names::Names;
use crate::output::text;
use crate::wire::{Event, What};

/// The filter options of the command line; an empty list lets everything through.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Shards by number.
    pub shards: Vec<u32>,
    /// Names of replicas.
    pub replicas: Vec<String>,
    /// Patterns of keys, `*` for anything.
    pub keys: Vec<String>,
    /// Names of commands.
    pub commands: Vec<String>,
    /// Minimum latency.
    pub slow_ns: u64,
    /// Also routine messages such as heartbeats, of which every group sends some each second.
    pub heartbeats: bool,
}

impl Filter {
    /// Whether an event is to be shown.
    pub fn shows(&self, event: &Event, names: &Names) -> bool {
        let server = names.at(event.ends.server);
        let shard = server.map(|named| named.shard);
        if !self.shards.is_empty() && !shard.is_some_and(|shard| self.shards.contains(&shard)) {
            return false;
        }
        match &event.what {
            What::Command(exchange) => {
                let named = |name: &str| self.replicas.iter().any(|wanted| wanted == name);
                // An EXEC also matches by the commands that it executed.
                let fits = |request: &Request| self.fits(request);
                let latency_ns = exchange.answered_ns - exchange.asked_ns;
                latency_ns >= self.slow_ns
                    && (self.replicas.is_empty() || named(&names.of(event.ends.server)))
                    && (fits(&exchange.request) || exchange.queued.iter().any(fits))
            }
            What::Peer(seen) => self.shows_peer(event, seen, names),
            What::Opaque => true,
        }
    }

    fn fits(&self, request: &Request) -> bool {
        (self.commands.is_empty() || self.commands.iter().any(|wanted| request.is(0, wanted)))
            && (self.keys.is_empty() || {
                let key = request.key().unwrap_or_default();
                self.keys.iter().any(|pattern| matches(pattern.as_bytes(), key))
            })
    }

    fn shows_peer(&self, event: &Event, seen: &PeerEvent, names: &Names) -> bool {
        if !self.keys.is_empty() || !self.commands.is_empty() {
            return false;
        }
        let (PeerEvent::Message { call, latency_ns, .. } | PeerEvent::End { call, latency_ns, .. }) =
            seen;
        if self.slow_ns > 0 && latency_ns.is_none_or(|latency_ns| latency_ns < self.slow_ns) {
            return false;
        }
        let (from, to) = text::nodes(call, &event.ends, names);
        let named = |name: &str| self.replicas.iter().any(|wanted| wanted == name);
        if !self.replicas.is_empty() && !named(&from) && !named(&to) {
            return false;
        }
        self.heartbeats || !is_routine(seen)
    }
}

/// Whether an event occurs regularly in an idle cluster: heartbeats, requests for a node's status (this tracer
/// sends them, too), and the ends of successful calls, whose messages are shown anyway.
fn is_routine(seen: &PeerEvent) -> bool {
    match seen {
        PeerEvent::Message { call, idle, .. } => *idle || call.method.name() == "Admin/Status",
        PeerEvent::End { call, status, .. } => {
            let has_messages = !matches!(call.method, Method::Other(_));
            *status == Some(0) && (has_messages || call.method.name() == "Admin/Status")
        }
    }
}

/// Whether a key matches a pattern in which `*` stands for any bytes.
fn matches(pattern: &[u8], key: &[u8]) -> bool {
    let mut parts = pattern.split(|byte| *byte == b'*');
    let Some(mut rest) = parts.next().and_then(|first| key.strip_prefix(first)) else {
        return false;
    };
    let mut parts = parts.peekable();
    if parts.peek().is_none() {
        return rest.is_empty();
    }
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return rest.ends_with(part);
        }
        let found = (0..=rest.len()).find(|at| rest[*at..].starts_with(part));
        let Some(at) = found else { return false };
        rest = &rest[at + part.len()..];
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_bytes() {
        for (pattern, key, fits) in [
            ("user:1", "user:1", true),
            ("user:1", "user:12", false),
            ("user:*", "user:12", true),
            ("*:name", "user:12:name", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-c-b", false),
            ("a*a", "a", false),
            ("*", "", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), key.as_bytes()), fits, "{pattern} {key}");
        }
    }
}
