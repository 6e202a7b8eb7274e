//! A user without permissions gets the same refusal whatever an index contains.

use compat_tests::client::Client;
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::log_in;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::{LIMIT, found, run, say, words};

/// If they ran, most would fail because of a value or a field.
const COMMANDS: [&str; 7] = [
    "FT.AGGREGATE INDEX @salary:[50\t99] LOAD 1 @name APPLY @name*2 AS x",
    "FT.AGGREGATE INDEX @salary:[0\t49] LOAD 1 @name APPLY @name*2 AS x",
    "FT.SEARCH INDEX * SORTBY absent",
    "FT.SEARCH INDEX @absent:[1\t2] DIALECT 2",
    "FT.HYBRID INDEX SEARCH ann VSIM @absent $v PARAMS 2 v abcd",
    "FT.INFO INDEX",
    "FT.ALTER INDEX SCHEMA ADD salary NUMERIC",
];

#[test]
fn errors_reveal_no_values_on_one_node() {
    let node = Standalone::start(&["fsync=no"]);
    expect_refusals(vec![node.client()]);
}

#[test]
#[ignore = "cargo xtask test"]
fn errors_reveal_no_values_on_several_shards_or_at_a_gateway() {
    // One of four machines has no replica of the only shard.
    for (machines, shards) in [(3, 3), (4, 1)] {
        let fleet = Fleet::start(machines, shards, AS_DEPLOYED);
        let connect = |port| wait::until("a machine to serve", LIMIT, || log_in(port));
        expect_refusals(fleet.ports().into_iter().map(connect).collect());
    }
}

fn expect_refusals(mut clients: Vec<Client>) {
    for lines in [
        "FT.CREATE staff PREFIX 1 staff: SCHEMA name TEXT salary NUMERIC; FT.ALIASADD people staff",
        "FT.CREATE mine PREFIX 1 mine: SCHEMA name TEXT; FT.ALIASADD own mine",
        "HSET staff:1 name ann salary 70; HSET mine:1 name bob",
        "ACL SETUSER guest on >pw ~mine:* +@all",
    ] {
        run(&mut clients[0], lines);
    }
    for client in &mut clients {
        wait::until_true("the new user", LIMIT, || !say(client, "AUTH guest pw").is_error());
        for index in ["staff", "people"] {
            for line in COMMANDS.map(|line| line.replace("INDEX", index)) {
                for reply in replies(client, &line) {
                    assert!(reply.starts_with("-NOPERM"), "{line}: {reply}");
                }
            }
        }
        assert_eq!(found(client, "mine", "bob"), ["mine:1"]);
        for (index, expected) in [("own", "mine:1"), ("absent", "no such index")] {
            for reply in replies(client, &format!("FT.SEARCH {index} bob")) {
                assert!(reply.contains(expected), "{index}: {reply}");
            }
        }
    }
}

/// The replies to a command alone, in a transaction and in a script.
fn replies(client: &mut Client, line: &str) -> [String; 3] {
    [
        say(client, line).to_string(),
        run(client, &format!("MULTI; {line}; EXEC")).items()[0].to_string(),
        client
            .call(&words(&format!("EVAL return(redis.pcall(unpack(ARGV))) 0 {line}")))
            .to_string(),
    ]
}
