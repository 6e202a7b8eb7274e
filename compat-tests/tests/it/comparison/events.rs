//! Keyspace notifications: after every command of every story, Ringfort publishes the same events in the
//! same order as Redis.

use std::collections::BTreeSet;

use compat_tests::client::Client;
use compat_tests::resp::Value;

use super::Servers;
use super::stories::{COMMON, Run, files};

/// The channel for a message after each command. It tells the listener that it has all events.
const END: &str = "end of the command";

/// Events without a defined time: a key expires when a server notices it.
const UNTIMED: [&str; 1] = ["expired"];

/// Known differences: the first words of the command, the events, and the reason.
const DIFFERENCES: &[(&str, &[&str], &str)] = &[
    ("DELEX k IFNE", &["keymiss"], "Redis looks up the key as for a read"),
    ("DELEX nokey", &["keymiss"], "Redis looks up the key as for a read"),
    (
        "EVAL",
        &["keymiss"],
        "a script reads from a draft, which reports only keys that never existed",
    ),
    ("EXEC", &["new k2", "incrby k2"], "Redis 8.8 writes a key that the user may no longer access"),
    ("HSETEX late", &["new", "hset", "hexpire"], "only Redis accepts options after the fields"),
    ("INCREX gone PXAT 1", &["new", "incrby", "expire"], "the key is written, and then expires"),
    ("INCREX twice", &["new", "incrby"], "only Ringfort accepts an option twice"),
    ("LSET", &["lset"], "Redis ignores the upper bits of an index"),
    ("MSETEX 2", &["expire"], "it follows `set`, as with SET; in Redis it comes first"),
    ("RESTORE unchecked", &["new", "restore"], "only Redis accepts a checksum of zero"),
    ("SET k v EXAT 1", &["set", "expire", "del"], "the key is written, and then expires"),
    ("SET k v PXAT 1", &["new", "set", "expire"], "the key is written, and then expires"),
    ("SORT", &["keymiss"], "lookups of a pattern's keys publish no events"),
    ("XREAD", &["keymiss"], "Redis looks up a missing stream twice"),
];

/// A subscriber to all events, and a client that publishes the end of each command.
struct Listener {
    subscriber: Client,
    publisher: Client,
}

impl Listener {
    fn new(port: u16) -> Listener {
        let connect = || Client::connect(port).expect("a running server");
        let (mut subscriber, mut publisher) = (connect(), connect());
        let set = publisher.call(&["CONFIG", "SET", "notify-keyspace-events", "AKEnm"]);
        assert!(!set.is_error(), "{set}");
        subscriber.call(&["PSUBSCRIBE", "__keyevent@*"]);
        subscriber.call(&["SUBSCRIBE", END]);
        Listener { subscriber, publisher }
    }

    /// The events since the last call, each as database, name and key.
    fn events(&mut self) -> Vec<String> {
        self.publisher.call(&["PUBLISH", END, ""]);
        let mut events = Vec::new();
        loop {
            let message = self.subscriber.reply().expect("the end comes");
            let parts: Vec<String> = message.items().iter().map(Value::text).collect();
            match &parts[..] {
                [_, channel, _] if channel == END => return events,
                [_, _, channel, key] => {
                    let event = channel.trim_start_matches("__keyevent@");
                    if !UNTIMED.iter().any(|name| event.ends_with(name)) {
                        events.push(format!("{event} {key}"));
                    }
                }
                _ => panic!("no message: {message}"),
            }
        }
    }
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn every_command_notifies_as_redis_does() {
    let servers = Servers::start();
    let mut listeners = [servers.ours.port, servers.redis.port].map(Listener::new);
    let (mut wrong, mut events, mut occurred) = (Vec::new(), 0, BTreeSet::new());
    for (file, text) in files(COMMON) {
        let mut run = Run::new([servers.ours.port, servers.redis.port], 2);
        for line in text.lines() {
            let Some(step) = run.step(line) else {
                listeners.iter_mut().for_each(|listener| drop(listener.events()));
                continue;
            };
            // These would end the notifications, or the listener.
            let is = |word: &str| step.line.to_ascii_lowercase().contains(word);
            if is("config set") || is("client kill") || is("client pause") {
                continue;
            }
            let [_, answer] = run.play(&step);
            let [mut ours, mut redis] = listeners.each_mut().map(Listener::events);
            events += redis.len();
            if answer.starts_with(b"-") {
                // Which keys Redis looks up before it finds the error depends on its implementation.
                [&mut ours, &mut redis]
                    .into_iter()
                    .for_each(|all| all.retain(|found| !found.contains("keymiss")));
            }
            if ours != redis
                && let Some((command, listed, _)) =
                    DIFFERENCES.iter().find(|(command, ..)| starts_with_words(step.line, command))
            {
                occurred.insert(command);
                let is_listed = |found: &String| {
                    let (_, event) = found.split_once(':').expect("the database, then the event");
                    listed.iter().any(|listed| starts_with_words(event, listed))
                };
                [&mut ours, &mut redis]
                    .into_iter()
                    .for_each(|all| all.retain(|found| !is_listed(found)));
            }
            if ours != redis {
                wrong.push(format!(
                    "# {file}\n> {}\nours:  {}\nredis: {}\n",
                    step.line,
                    ours.join(", "),
                    redis.join(", ")
                ));
            }
        }
    }
    println!("{events} events compared");
    assert!(wrong.is_empty(), "{} commands differ:\n\n{}", wrong.len(), wrong.join("\n"));
    assert!(events > 1_000, "only {events} events");
    for (command, listed, _) in DIFFERENCES {
        assert!(occurred.contains(command), "{command} no longer differs in {listed:?}");
    }
}

fn starts_with_words(line: &str, words: &str) -> bool {
    let mut line = line.split(' ');
    words.split(' ').all(|word| line.next().is_some_and(|other| other.eq_ignore_ascii_case(word)))
}
