//! Patterns whose matching takes the product of their length and that of a name.

use compat_tests::client::Client;
use compat_tests::standalone::Standalone;

use super::MB;

/// It would take hours to find that it does not match a megabyte of another letter.
fn endless() -> String {
    format!("*{}b*", "?".repeat(MB / 2))
}

#[test]
fn a_subscriber_whose_pattern_takes_too_long_is_closed_and_the_others_get_the_message() {
    let (node, channel) = (Standalone::start(&[]), "a".repeat(MB));
    let subscribe = |pattern: &str| -> Client {
        let mut client = node.client();
        client.call(&["PSUBSCRIBE", pattern]);
        client
    };
    let (mut slow, mut usual) = (subscribe(&endless()), subscribe("*a"));
    assert_eq!(node.client().call(&["PUBLISH", &channel, "news"]).text(), "1");
    assert!(usual.reply_bytes().unwrap().ends_with(b"$4\r\nnews\r\n"));
    assert_eq!(slow.read_to_close().unwrap(), b"");
}

#[test]
fn the_slow_patterns_of_one_subscriber_leave_the_others_their_steps() {
    let (node, channel) = (Standalone::start(&[]), format!("{}:news:", "a".repeat(MB / 10)));
    let (mut slow, mut usual) = (node.client(), node.client());
    // They come first in the order of patterns, and one is also the other subscriber's.
    let patterns = (0..1000).map(|number| format!("*{}{number}*", "?".repeat(1000)));
    for pattern in patterns.chain(["*a:news:*".to_owned()]) {
        slow.call(&["PSUBSCRIBE", &pattern]);
    }
    usual.call(&["PSUBSCRIBE", "*a:news:*"]);
    node.client().call(&["PUBLISH", &channel, "news"]);
    assert!(usual.reply_bytes().unwrap().ends_with(b"$4\r\nnews\r\n"));
    assert!(!usual.call(&["PING"]).is_error());
    slow.read_to_close().unwrap();
}

#[test]
fn a_list_of_names_refuses_such_a_pattern() {
    let (node, name, pattern) = (Standalone::start(&[]), "a".repeat(MB), endless());
    let (mut client, mut subscriber) = (node.client(), node.client());
    subscriber.call(&["SUBSCRIBE", &name]);
    let library =
        format!("#!lua name={}\nredis.register_function('f', function() end)", &name[..60_000]);
    assert!(!client.call(&["FUNCTION", "LOAD", &library]).is_error());
    let class = format!("*[{}]*", "b".repeat(MB));
    for command in [
        &["PUBSUB", "CHANNELS", &pattern][..],
        &["CONFIG", "GET", &class],
        &["COMMAND", "LIST", "FILTERBY", "PATTERN", &class],
        &["FUNCTION", "LIST", "LIBRARYNAME", &class],
    ] {
        let reply = client.call(command);
        assert!(reply.is_error() && reply.to_string().contains("too long"), "{}", command[0]);
    }
}
