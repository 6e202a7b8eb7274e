//! The latest slow commands, large requests and large replies, for COMMANDLOG and SLOWLOG.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use keyspace::{Args, Spec};
use parking_lot::Mutex;

use super::Metrics;
use super::table::{CommandTraits, traits_of};

/// Arguments kept per command, as in Redis; the last kept one says how many were left out.
const ARGS_MAX: usize = 32;

/// Bytes kept per argument, as in Redis.
const ARG_BYTES_MAX: usize = 128;

const REDACTED: &[u8] = b"(redacted)";

/// Why a command is logged. Each reason has a log of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It took long.
    Slow,
    /// Its arguments are large.
    LargeRequest,
    /// Its reply is large.
    LargeReply,
}

/// A command that belongs into a log.
#[derive(Debug)]
pub struct Logged {
    /// Why it is logged.
    pub reason: Reason,
    /// Its execution time in microseconds, or the bytes of its request or reply.
    pub amount: u64,
    /// Its arguments, shortened and without secrets.
    pub args: Vec<Vec<u8>>,
}

impl Metrics {
    /// The log for a reason.
    pub fn log(&self, reason: Reason) -> &CommandLog {
        &self.logs[reason as usize]
    }

    /// Adds commands of a client to their logs.
    #[cold]
    pub fn log_commands(
        &self,
        commands: impl IntoIterator<Item = Logged>,
        addr: &str,
        name: &[u8],
    ) {
        for command in commands {
            self.log(command.reason).add(command, addr, name);
        }
    }

    /// Whether this much input can contain a request that is logged for its size. Lets a connection skip
    /// [`Metrics::large_request`] for nearly all requests.
    pub fn may_log_request(&self, input_bytes: usize) -> bool {
        input_bytes >= self.thresholds.large_request_bytes()
    }

    /// The request, if it is logged for its size.
    pub fn large_request(&self, spec: &Spec, args: Args<'_>) -> Option<Logged> {
        let bytes = request_bytes(args);
        if bytes < self.thresholds.large_request_bytes() {
            return None;
        }
        logged(traits_of(spec), Reason::LargeRequest, bytes as u64, args)
    }
}

/// The latest commands with the same [`Reason`].
#[derive(Default)]
pub struct CommandLog {
    /// The next entry's id, and the entries, newest first.
    entries: Mutex<(u64, VecDeque<Entry>)>,
    len_max: AtomicUsize,
}

/// One command.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Ascending, never reset while the process lives.
    pub id: u64,
    /// Unix time in microseconds when it finished; later than the previous entry's.
    pub at_us: u64,
    /// [`Logged::amount`]
    pub amount: u64,
    /// Its arguments, shortened.
    pub args: Vec<Vec<u8>>,
    /// The client's address; empty if another node forwarded it.
    pub addr: String,
    /// The client's name.
    pub name: Vec<u8>,
}

impl CommandLog {
    fn add(&self, command: Logged, addr: &str, name: &[u8]) {
        let Logged { amount, args, .. } = command;
        let mut entries = self.entries.lock();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let after_us = entries.1.front().map_or(0, |last| last.at_us + 1);
        let (id, at_us) = (entries.0, u64::try_from(now.as_micros()).unwrap_or(0).max(after_us));
        entries.0 += 1;
        let (addr, name) = (addr.to_owned(), name.to_owned());
        entries.1.push_front(Entry { id, at_us, amount, args, addr, name });
        entries.1.truncate(self.len_max.load(Ordering::Relaxed));
    }

    /// The latest entries, newest first.
    pub fn latest(&self, count: usize) -> Vec<Entry> {
        self.entries.lock().1.iter().take(count).cloned().collect()
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.entries.lock().1.len()
    }

    /// How many it keeps.
    pub fn len_max(&self) -> usize {
        self.len_max.load(Ordering::Relaxed)
    }

    /// Forgets all.
    pub fn reset(&self) {
        self.entries.lock().1.clear();
    }

    pub(super) fn set_len_max(&self, len_max: usize) {
        self.len_max.store(len_max, Ordering::Relaxed);
    }
}

/// The length of a request as an array of bulk strings, which is how clients send it.
fn request_bytes(args: Args<'_>) -> usize {
    /// The type's character, and the line's end.
    const AROUND_NUMBER: usize = 3;
    const LINE_END: usize = 2;
    let digits = |number: usize| number.checked_ilog10().map_or(1, |log| log as usize + 1);
    let bulk = |arg: &&[u8]| AROUND_NUMBER + digits(arg.len()) + arg.len() + LINE_END;
    AROUND_NUMBER + digits(args.len()) + args.iter().map(bulk).sum::<usize>()
}

/// A command for a log, unless its row excludes it.
#[cold]
pub(super) fn logged(
    traits: CommandTraits,
    reason: Reason,
    amount: u64,
    args: Args<'_>,
) -> Option<Logged> {
    (!traits.skips_slowlog).then(|| Logged { reason, amount, args: shortened(args) })
}

/// The arguments as they are logged: the first ones, each shortened, secrets redacted.
fn shortened(args: Args<'_>) -> Vec<Vec<u8>> {
    let is_cut = args.len() > ARGS_MAX;
    let kept = if is_cut { ARGS_MAX - 1 } else { args.len() };
    let short = |(index, arg): (usize, &&[u8])| {
        if is_secret(args, index) {
            return REDACTED.to_vec();
        }
        let mut short = arg[..arg.len().min(ARG_BYTES_MAX)].to_vec();
        if arg.len() > ARG_BYTES_MAX {
            let more = arg.len() - ARG_BYTES_MAX;
            short.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
        }
        short
    };
    let mut shortened: Vec<Vec<u8>> = args[..kept].iter().enumerate().map(short).collect();
    if is_cut {
        shortened.push(format!("... ({} more arguments)", args.len() - kept).into_bytes());
    }
    shortened
}

const SECRET_SETTINGS: [&str; 5] =
    ["requirepass", "masterauth", "masteruser", "tls-key-file-pass", "tls-client-key-file-pass"];

/// Whether an argument may be a password.
fn is_secret(args: Args<'_>, index: usize) -> bool {
    let is = |at: usize, word: &str| {
        args.get(at).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    };
    let secrets = keyspace::lookup(args).and_then(|command| command.spec.secrets);
    if let Some(secrets) = secrets {
        return secrets(args).contains(&index);
    }
    if is(0, "auth") {
        return index > 0;
    }
    if is(0, "hello") {
        return (2..index).any(|at| is(at, "auth") && index - at <= 2);
    }
    if is(0, "acl") && is(1, "setuser") {
        return index > 1;
    }
    let sets_secret = |at| SECRET_SETTINGS.iter().any(|name| is(at, name));
    is(0, "config") && is(1, "set") && index > 2 && index % 2 == 1 && sets_secret(index - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let words = shortened(&args).into_iter().map(|arg| String::from_utf8(arg).unwrap());
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn secrets_are_redacted() {
        assert_eq!(kept("auth me secret"), "auth (redacted) (redacted)");
        let hello = "HELLO 3 AUTH me secret SETNAME x";
        assert_eq!(kept(hello), "HELLO 3 AUTH (redacted) (redacted) SETNAME x");
        let set = "config set timeout 1 RequirePass secret";
        assert_eq!(kept(set), "config set timeout 1 RequirePass (redacted)");
        assert_eq!(kept("acl setuser u on >p"), "acl setuser (redacted) (redacted) (redacted)");
        assert_eq!(kept("once k 1-t auth me secret"), "once k 1-t auth (redacted) (redacted)");
        assert_eq!(kept("once k 1-t incr k"), "once k 1-t incr k");
        assert_eq!(kept("config get requirepass"), "config get requirepass");
    }

    #[test]
    fn long_argument_lists_and_long_arguments_are_cut_as_in_redis() {
        let many = format!("sadd{}", " x".repeat(40));
        assert!(kept(&many).ends_with("x x ... (10 more arguments)"));
        let exact = format!("sadd{}", " x".repeat(31));
        assert_eq!(kept(&exact), exact);
        let long = kept(&format!("get {}", "a".repeat(129)));
        assert!(long.ends_with("a... (1 more bytes)"), "{long}");
    }

    #[test]
    fn only_the_latest_entries_are_kept() {
        let log = CommandLog::default();
        log.set_len_max(2);
        for amount in 1..=3 {
            log.add(Logged { reason: Reason::Slow, amount, args: Vec::new() }, "", b"");
        }
        let kept: Vec<_> =
            log.latest(9).into_iter().map(|entry| (entry.id, entry.amount)).collect();
        assert_eq!(kept, [(2, 3), (1, 2)]);
        log.reset();
        assert_eq!(log.count(), 0);
    }

    #[test]
    fn the_size_of_a_request_is_that_of_its_encoding() {
        let long = vec![b'x'; 100];
        for args in [&[&b"get"[..], b"a"][..], &[b"set", b"", &long], &[&b"mget"[..]; 12]] {
            let mut encoded = bytes::BytesMut::new();
            resp::encode_request(args, &mut encoded);
            assert_eq!(request_bytes(args), encoded.len());
        }
    }
}
