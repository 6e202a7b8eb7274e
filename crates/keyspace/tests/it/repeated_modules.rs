//! A Redis that follows by PSYNC gets the writes of JSON and the probabilistic types as commands.

use keyspace::{Call, Clock, CommandStream, Keyspace, NoObserver, lookup};
use resp::{Limits, Parser, Reply};

const CLOCK: Clock = Clock { now_ms: 1, seed: 1 };

fn call<'a>(args: &'a [&'a [u8]]) -> [Call<'a>; 1] {
    [Call { command: lookup(args).expect("a known command"), args, db: 0 }]
}

fn dump(keyspace: &Keyspace, key: &[u8]) -> Reply<'static> {
    let mut payload = Reply::Null;
    keyspace.read(&call(&[b"DUMP", key]), CLOCK.now_ms, &mut |reply| payload = reply.into_owned());
    payload
}

/// Each write, and after `->` the start of what repeats it, if that is not the same command.
const WRITES: &str = r#"JSON.SET j $ {"a":[1,2],"n":2,"s":"x"}
JSON.ARRAPPEND j $.a 3
JSON.STRAPPEND j $.s "y"
JSON.NUMINCRBY j $.n 1
JSON.NUMPOWBY j $.n 2.0 -> JSON.SET j $.n 9.0
JSON.NUMPOWBY j $.a[*] 2 -> RESTORE j
JSON.MSET j $.m 1 j $[?(@=~"y")] 2 -> RESTORE j
JSON.NUMINCRBY j $..n 1 -> RESTORE j
JSON.DEL j $.a[0]
JSON.DEL j $.none -> nothing
JSON.DEL j $.* -> RESTORE j
BF.RESERVE b 0.001 3 NONSCALING
BF.ADD b a
BF.INSERT b NOCREATE ITEMS a b -> BF.INSERT b NOCREATE ITEMS b
BF.MADD b b c d e -> BF.MADD b c
BF.MADD b a d -> nothing
CF.RESERVE c 100
CF.ADD c a
CF.INSERTNX c ITEMS a b -> CF.INSERTNX c ITEMS b
CF.INSERT c ITEMS a c
CF.DEL c a
CMS.INITBYDIM m 1000 2
CMS.INCRBY m a 2
CMS.MERGE m 1 m WEIGHTS 3
TOPK.RESERVE t 2
TOPK.ADD t a -> RESTORE t
TDIGEST.CREATE d
TDIGEST.ADD d 1 2 -> RESTORE d
TDIGEST.RESET d"#;

#[test]
fn a_follower_gets_commands_where_it_has_the_same_result() {
    let (here, there) = (Keyspace::new(1), Keyspace::new(1));
    for line in WRITES.lines() {
        let (write, expected) = line.split_once(" -> ").unwrap_or((line, line));
        let args: Vec<&[u8]> = write.split(' ').map(str::as_bytes).collect();
        let mut stream = CommandStream::default();
        here.write_streamed(&call(&args), CLOCK, &mut NoObserver, &mut |_| {}, &mut stream);
        let (mut parser, mut sent) = (Parser::new(), String::from("nothing"));
        while let Some(args) = parser.next(&stream.bytes, &Limits::authenticated(1 << 20)).unwrap()
        {
            if args[0] != b"SELECT" {
                there.write(&call(&args), CLOCK, &mut NoObserver, &mut |_| {});
                let shown = if args[0] == b"RESTORE" { &args[..2] } else { &args[..] };
                sent = String::from_utf8_lossy(&shown.join(&b' ')).into_owned();
            }
        }
        assert_eq!(sent, expected);
        assert_eq!(stream.needs.modules, sent != "nothing", "{write}");
        assert_eq!(dump(&there, args[1]), dump(&here, args[1]), "{write}");
    }
}
