//! A publisher and a subscriber at each of some machines, all on one channel.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::load::Connection;
use super::threads::Threads;
use crate::client::{Client, is_closed};
use crate::machines::{LIMIT, Machines};
use crate::wait;

const CHANNEL: &str = "news";
/// The message that ends the subscribers.
const LAST: &str = "last";
/// Between two messages of a publisher: little load beside that of the other clients.
const PAUSE: Duration = Duration::from_millis(50);

/// Running clients.
pub struct Subscribers {
    hosts: Vec<usize>,
    /// Each returns its acknowledged messages, with their times.
    publishers: Threads<Vec<(String, Instant)>>,
    receivers: Threads<Received>,
}

#[derive(Default)]
struct Received {
    messages: Vec<String>,
    closed: Option<Instant>,
}

impl Subscribers {
    /// Subscribes at these machines, and then begins to publish.
    pub fn start(machines: &Machines, hosts: &[usize]) -> Subscribers {
        let (mut publishers, mut receivers) = (Threads::default(), Threads::default());
        for &host in hosts {
            let mut client = machines.client(host);
            let reply = client.call(&["SUBSCRIBE", CHANNEL]);
            assert!(!reply.is_error(), "machine {host}: {reply}");
            receivers.spawn(move |is_over| receive(client, is_over));
        }
        for &host in hosts {
            let mut connection = Connection::to(machines.port(host));
            let publish = move |number: u64| {
                std::thread::sleep(PAUSE);
                let message = format!("{host}:{number}");
                connection.call(&["PUBLISH", CHANNEL, &message]).ok()?;
                Some((message, Instant::now()))
            };
            publishers
                .spawn(|is_over| (0..).take_while(|_| !is_over()).filter_map(publish).collect());
        }
        Subscribers { hosts: hosts.to_vec(), publishers, receivers }
    }

    /// Panics unless each subscriber got all acknowledged messages once and in order, up to its end. Returns a sentence
    /// for each subscriber that was closed, and for each publisher without a success in `window`.
    #[must_use]
    pub fn finish(self, machines: &Machines, window: &Range<Instant>) -> Vec<String> {
        let (published, mut missed) = (self.publishers.stop(), Vec::new());
        let mut connection = Connection::to(machines.port(self.hosts[0]));
        wait::until("the last message", LIMIT, || {
            connection.call(&["PUBLISH", CHANNEL, LAST]).ok()
        });
        for ((host, received), own) in self.hosts.iter().zip(self.receivers.stop()).zip(&published)
        {
            published.iter().for_each(|sent| received.expect(*host, sent));
            if let Some(closed) = received.closed {
                let when = match closed.checked_duration_since(window.start) {
                    Some(after) => format!("{after:.1?} after"),
                    None => format!("{:.1?} before", window.start - closed),
                };
                missed.push(format!(
                    "machine {host} closed its subscriber {when} the measurement began"
                ));
            }
            if !own.iter().any(|(_, at)| window.contains(at)) {
                missed.push(format!("machine {host} acknowledged no PUBLISH"));
            }
        }
        missed
    }
}

impl Received {
    fn expect(&self, host: usize, sent: &[(String, Instant)]) {
        let sent: Vec<&String> = sent.iter().map(|(message, _)| message).collect();
        let known: BTreeSet<&String> = sent.iter().copied().collect();
        let got: Vec<&String> =
            self.messages.iter().filter(|message| known.contains(message)).collect();
        let same = sent.iter().zip(&got).take_while(|(sent, got)| sent == got).count();
        assert!(
            same == got.len() && (same == sent.len() || self.closed.is_some()),
            "the subscriber at machine {host} got {:?} instead of {:?}",
            got.get(same),
            sent.get(same)
        );
    }
}

fn receive(mut client: Client, is_over: &dyn Fn() -> bool) -> Received {
    let mut messages = Vec::new();
    loop {
        let was_over = is_over();
        match client.reply().map(|message| message.items()[2].text()) {
            Ok(message) if message != LAST => messages.push(message),
            Err(error) if is_closed(&error) => {
                return Received { messages, closed: Some(Instant::now()) };
            }
            // A timeout while nothing can be published.
            Err(_) if !was_over => {}
            _ => return Received { messages, closed: None },
        }
    }
}
