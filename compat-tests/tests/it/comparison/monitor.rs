//! MONITOR shows the same lines as Redis, except for times and addresses.

use compat_tests::client::Client;
use compat_tests::words;

use super::Servers;

/// Commands of another client. MONITOR does not show passwords or administrative commands.
const COMMANDS: &str = r#"SET k "a \"b\"\r\n\xff"
GET k
CLIENT LIST
CONFIG GET maxmemory
MULTI
INCR n
GET n
EXEC
MULTI
AUTH wrong
EXEC
EVAL "return redis.call('get', KEYS[1])" 1 k
AUTH wrong
HELLO 3 AUTH default wrong
PING"#;

#[test]
#[ignore = "cargo xtask test: redis"]
fn monitor_shows_the_same_commands_as_redis() {
    let servers = Servers::start();
    let (_fleet, balancer) = super::behind_a_balancer();
    let [ours, balanced, redis] =
        [servers.ours.port, balancer.port, servers.redis.port].map(|port| {
            let connect = || Client::connect(port).expect("a running server");
            let (mut monitor, mut client) = (connect(), connect());
            assert_eq!(monitor.call(&["MONITOR"]).text(), "OK");
            for line in COMMANDS.lines() {
                client.call(&words::split(line).expect("well-formed"));
            }
            let mut lines = Vec::new();
            while !lines.last().is_some_and(|line: &String| line.ends_with("\"PING\"")) {
                let line = monitor.reply().expect("a line for each command").text();
                let (_, shown) = line.split_once('[').expect("time, then database and client");
                let from = if shown.contains(" lua]") { "lua" } else { "client" };
                let (_, command) = shown.split_once("] ").expect("then the command");
                lines.push(format!("{from}: {command}"));
            }
            lines
        });
    assert_eq!(ours, redis);
    assert_eq!(balanced, redis);
}
