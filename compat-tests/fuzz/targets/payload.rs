//! Runs RESTORE with arbitrary payloads, whose version and checksum are corrected so that the
//! content is parsed: each is refused without effect, or results in a value that DUMP and RESTORE
//! preserve.

use std::sync::{Arc, LazyLock};

use keyspace::{Call, Clock, Keyspace, NoObserver, lookup};
use resp::Reply;

/// Runs one input; panics if it finds a bug.
pub(crate) fn run(input: &[u8]) {
    // Reused, since creating a keyspace would take most of the time.
    static KEYSPACE: LazyLock<Arc<Keyspace>> = LazyLock::new(|| Arc::new(Keyspace::new(1)));
    let keyspace = &*KEYSPACE;
    call(keyspace, &[b"del", b"{k}a", b"{k}b"]);
    let payload = with_footer(input);
    let restored = call(keyspace, &[b"restore", b"{k}a", b"0", &payload]);
    if restored != Reply::OK {
        assert!(matches!(restored, Reply::Error(_)), "{restored:?}");
        assert_eq!(keyspace.len(0), 0, "a refused payload created a key");
        return;
    }
    let Reply::Bulk(dumped) = call(keyspace, &[b"dump", b"{k}a"]) else {
        panic!("a restored value can be dumped")
    };
    assert_eq!(call(keyspace, &[b"restore", b"{k}b", b"0", &dumped]), Reply::OK);
    assert_eq!(call(keyspace, &[b"dump", b"{k}b"]), Reply::Bulk(dumped));
    // Read the value with commands of every type.
    for words in [
        &[&b"sort"[..], b"{k}a", b"alpha"][..],
        &[b"hgetall", b"{k}a"],
        &[b"zrange", b"{k}a", b"0", b"-1", b"withscores"],
        &[b"xrange", b"{k}a", b"-", b"+"],
        &[b"xinfo", b"stream", b"{k}a", b"full"],
        &[b"pfcount", b"{k}a"],
        &[b"lpop", b"{k}a"],
        &[b"spop", b"{k}a"],
    ] {
        call(keyspace, words);
    }
}

fn call(keyspace: &Keyspace, args: &[&[u8]]) -> Reply<'static> {
    let command = lookup(args).expect("a command");
    let clock = Clock { now_ms: 1_700_000_000_000, seed: 7 };
    let mut answer = None;
    keyspace.write(&[Call { command, args, db: 0 }], clock, &mut NoObserver, &mut |reply| {
        answer = Some(reply.into_owned());
    });
    answer.expect("every call is answered")
}

/// Appends the footer of DUMP's payloads: version and CRC64.
fn with_footer(input: &[u8]) -> Vec<u8> {
    let mut payload = input.to_vec();
    // RDB version 10, which Redis 7.0 writes.
    payload.extend_from_slice(&10_u16.to_le_bytes());
    payload.extend_from_slice(&crc64(&payload).to_le_bytes());
    payload
}

/// CRC-64 as Redis computes it: Jones' polynomial, reflected.
fn crc64(bytes: &[u8]) -> u64 {
    const POLYNOMIAL: u64 = 0x95AC_9329_AC4B_C9B5;
    bytes.iter().fold(0, |crc, byte| {
        (0..8).fold(crc ^ u64::from(*byte), |crc, _| {
            (crc >> 1) ^ if crc & 1 == 1 { POLYNOMIAL } else { 0 }
        })
    })
}
