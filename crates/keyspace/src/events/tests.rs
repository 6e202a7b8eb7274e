//! Events that a command sends because it replaced a value, as Redis 8.2 sends them.

use super::{Classes, Event};
use crate::{Call, Clock, Keyspace, Observer, lookup};

/// The events of a command: name, database and key.
#[derive(Default)]
struct Sent(Vec<String>);

impl Observer for Sent {
    fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}

    fn notify(&mut self, event: Event<'_>) {
        self.0.push(format!("{} {}:{}", event.name, event.db, event.key.escape_ascii()));
    }
}

#[test]
fn replacing_a_value_sends_overwritten() {
    let keyspace = Keyspace::new(2);
    keyspace.set_notification_classes(Classes::parse("KEoc").expect("letters"));
    let check = |line: &str, wanted: &[&str]| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let call = Call { command: lookup(&args).expect("a command"), args: &args, db: 0 };
        let (clock, mut sent) = (Clock { now_ms: 1_000_000, seed: 1 }, Sent::default());
        keyspace.write(&[call], clock, &mut sent, &mut |_| {});
        assert_eq!(sent.0, wanted, "{line}");
    };
    check("set k 1", &[]);
    check("set k 2", &["overwritten 0:k"]);
    check("getset k 3", &["overwritten 0:k"]);
    check("append k 4", &[]);
    check("mset a 1 a 2", &["overwritten 0:a"]);
    check("sadd s 1 2", &[]);
    check("sunionstore k s", &["overwritten 0:k", "type_changed 0:k"]);
    check("sdiffstore k s none", &["overwritten 0:k"]);
    check("sinterstore k s none", &[]);
    check("copy s a replace", &["overwritten 0:a", "type_changed 0:a"]);
    check("copy s a db 1", &[]);
    check("rename s a", &["overwritten 0:a"]);
    // The new value has expired already.
    check("set a 1 pxat 1", &["overwritten 0:a", "type_changed 0:a"]);
    check("json.set j $ 1", &[]);
    check("json.set j $ 2", &[]);
    check("bf.add b 1", &[]);
    // For Redis, both are of a module's type.
    check("copy j b replace", &["overwritten 0:b"]);
}
