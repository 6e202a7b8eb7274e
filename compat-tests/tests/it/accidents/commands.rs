//! Short commands whose output or work multiplies, in a process that may take a gigabyte.

use compat_tests::resp::request;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::{LIMIT, insist};

/// A prefix for a command, whose allocations then fail at a gigabyte.
const WITHIN_A_GIGABYTE: [&str; 2] = ["prlimit", "--data=1073741824"];

/// Some cases raise these limits, which last over a restart.
const USUAL_ENCODINGS: &str = "CONFIG SET hash-max-listpack-entries 512 set-max-listpack-entries 128 \
                               set-max-intset-entries 512 zset-max-listpack-entries 128";

/// The arguments that a command in `multiplying.txt` stands for.
fn expand(command: &str) -> Vec<Vec<u8>> {
    let (mut args, mut rest) = (Vec::new(), command.trim());
    while !rest.is_empty() {
        let group_end = rest.strip_prefix('(').and_then(|_| rest.find(")*")).unwrap_or(0);
        let (word, after) =
            rest.split_at(rest[group_end..].find(' ').map_or(rest.len(), |at| group_end + at));
        rest = after.trim_start();
        let counted = |text: Option<&str>| text?.parse::<usize>().ok();
        let repeated =
            word.rsplit_once('*').and_then(|(what, count)| Some((what, counted(Some(count))?)));
        if let Some((what, count)) = repeated {
            let once = expand(if group_end > 0 { &what[1..what.len() - 1] } else { what });
            args.extend(std::iter::repeat_n(once, count).flatten());
        } else if let Some(count) = counted(word.strip_prefix('#')) {
            args.extend((0..count).map(|number| number.to_string().into_bytes()));
        } else {
            let part = |part: &str| match counted(part.strip_prefix("x:")) {
                Some(bytes) => vec![b'x'; bytes],
                None if part == "\"\"" => Vec::new(),
                None => part.into(),
            };
            args.push(if word == "+" {
                word.into()
            } else {
                word.split('+').flat_map(part).collect()
            });
        }
    }
    args
}

fn restart(server: &mut Standalone) {
    server.process.kill();
    server.start_again();
    server.wait_until_ready();
}

#[test]
#[ignore = "cargo xtask long"]
fn no_short_command_stops_a_node_or_its_next_start() {
    let mut server = Standalone::start_through(&WITHIN_A_GIGABYTE, &["--set", "maxmemory=100mb"]);
    let cases = include_str!("multiplying.txt").lines();
    for case in cases.filter(|line| !line.is_empty() && !line.starts_with("//")) {
        let commands: Vec<&str> = case.split(" ; ").collect();
        let mut client = server.client();
        for (index, command) in commands.iter().enumerate() {
            let mut bytes = Vec::new();
            request(&expand(command), &mut bytes);
            client.send(&bytes).unwrap();
            let reply = client.reply_bytes().unwrap_or_else(|error| panic!("{case}: {error}"));
            let start = String::from_utf8_lossy(&reply[..reply.len().min(200)]);
            let is_last = index + 1 == commands.len();
            let is_mistake = ["syntax error", "wrong number", "unknown command"]
                .iter()
                .any(|text| start.contains(text));
            assert!(
                !is_mistake && (is_last || !start.starts_with('-')),
                "{case}: {command}: {start}"
            );
        }
        restart(&mut server);
        for line in ["FLUSHALL", USUAL_ENCODINGS, "SAVE"] {
            assert_eq!(insist(server.port, line), "OK", "{case}");
        }
    }
}

#[test]
fn a_node_that_a_command_stops_at_every_start_names_the_entry_to_skip() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.toml");
    std::fs::write(&file, "").unwrap();
    let mut server =
        Standalone::start_through(&WITHIN_A_GIGABYTE, &["--config", file.to_str().unwrap()]);
    insist(server.port, "SET before 1");
    // Without maxmemory nothing refuses these.
    let mut requests = Vec::new();
    request(&["MULTI"], &mut requests);
    (0..4)
        .for_each(|key| request(&["SETRANGE", &key.to_string(), "500000000", "x"], &mut requests));
    request(&["EXEC"], &mut requests);
    server.client().send(&requests).unwrap();
    for _ in 0..2 {
        wait::until("the node to end", LIMIT, || server.process.exit_status());
        server.start_again();
    }
    wait::until("the node to end", LIMIT, || server.process.exit_status());
    let log = server.process.log();
    let advice = log.lines().find(|line| line.contains("with SETRANGE")).expect(&log);
    let setting = &advice[advice.find("skip-entry = ").unwrap()..];
    std::fs::write(&file, format!("[settings]\n{setting}\n")).unwrap();
    server.start_again();
    server.wait_until_ready();
    assert_eq!(insist(server.port, "DBSIZE"), "1");
}
