//! What a client can do, and the requests for it. Keys have no hash tags, so they are spread over all shards.

use std::time::Duration;

use crate::Element;
use crate::lists::Key;

/// Keys that one MSET sets.
pub(crate) const GROUP_KEYS: usize = 3;
/// Queues in a ring.
pub(crate) const QUEUES: usize = 4;
/// The timeout of blocking commands: long enough that they are often woken, and short enough to keep clients busy.
const BLOCK_SECONDS: &str = "0.1";
/// From a second after that timeout, a single Redis puts back what BLPOP has removed, and answers nil.
pub(crate) const POP_LATE: Duration = Duration::from_millis(1100);

/// ARGV has a list and an element for each append, and a list and an empty string for each read.
const SCRIPT: &str = "local replies = {} \
    for i = 1, #ARGV, 2 do \
        if ARGV[i + 1] == '' then replies[#replies + 1] = redis.call('LRANGE', ARGV[i], 0, -1) \
        else replies[#replies + 1] = redis.call('RPUSH', ARGV[i], ARGV[i + 1]) end \
    end \
    return replies";

/// Something that can be attempted any number of times; each attempt writes new elements.
#[derive(Clone, Debug)]
pub struct Operation(pub(crate) Kind);

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Lists {
        accesses: Vec<(Key, Access)>,
        form: Form,
    },
    /// MSET of all keys of a group.
    Set {
        group: usize,
    },
    /// MGET of them, or GET of one.
    Get {
        group: usize,
        only: Option<usize>,
    },
    Push {
        ring: Ring,
        queue: usize,
    },
    /// LMOVE or BLMOVE.
    Move {
        ring: Ring,
        from: usize,
        to: usize,
        blocks: bool,
    },
    /// BLPOP of all queues but the first of [`Ring::Popped`].
    Pop,
    /// Reads all queues in a transaction.
    Inspect {
        ring: Ring,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Append,
    Read,
}

/// How accesses to lists are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// A single command.
    Plain,
    Multi,
    /// The first access is a read, which is sent after WATCH and before MULTI. If EXEC succeeds, it must still be true.
    Watched,
    /// A script that declares the lists of its first accesses.
    Script {
        declared: usize,
    },
}

/// A ring of queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ring {
    /// Its jobs are only moved, so no pop without a reply can hide the loss of one.
    Kept,
    Popped,
}

/// A command and its arguments.
pub(crate) type Request = Vec<String>;

impl Kind {
    /// The requests, in groups that each wait for the replies to the one before. The access with index `i` appends
    /// `element + i`.
    pub(crate) fn rounds(&self, prefix: &str, element: Element) -> Vec<Vec<Request>> {
        let register = |group: usize, key: usize| format!("{prefix}:register:{group}:{key}");
        let queue = |ring: Ring, queue: usize| format!("{prefix}:{ring:?}:{queue}");
        let value = element.to_string();
        let one = match *self {
            Kind::Lists { ref accesses, form } => return lists(prefix, accesses, form, element),
            Kind::Set { group } => {
                let pairs = (0..GROUP_KEYS).flat_map(|key| [register(group, key), value.clone()]);
                request(&["MSET"]).into_iter().chain(pairs).collect()
            }
            Kind::Get { group, only: Some(key) } => request(&["GET", &register(group, key)]),
            Kind::Get { group, only: None } => {
                let keys = (0..GROUP_KEYS).map(|key| register(group, key));
                request(&["MGET"]).into_iter().chain(keys).collect()
            }
            Kind::Push { ring, queue: to } => request(&["RPUSH", &queue(ring, to), &value]),
            Kind::Move { ring, from, to, blocks } => {
                let (from, to) = (queue(ring, from), queue(ring, to));
                match blocks {
                    true => request(&["BLMOVE", &from, &to, "LEFT", "RIGHT", BLOCK_SECONDS]),
                    false => request(&["LMOVE", &from, &to, "LEFT", "RIGHT"]),
                }
            }
            Kind::Pop => {
                let queues = (1..QUEUES).map(|from| queue(Ring::Popped, from));
                request(&["BLPOP"])
                    .into_iter()
                    .chain(queues)
                    .chain([BLOCK_SECONDS.into()])
                    .collect()
            }
            Kind::Inspect { ring } => {
                return vec![multi((0..QUEUES).map(|one| read_list(&queue(ring, one))))];
            }
        };
        vec![vec![one]]
    }
}

fn lists(
    prefix: &str,
    accesses: &[(Key, Access)],
    form: Form,
    element: Element,
) -> Vec<Vec<Request>> {
    let name = |key: Key| format!("{prefix}:list:{key}");
    let numbered = accesses.iter().zip(element..);
    let mut commands = numbered.clone().map(|(&(key, access), element)| match access {
        Access::Append => request(&["RPUSH", &name(key), &element.to_string()]),
        Access::Read => read_list(&name(key)),
    });
    match form {
        Form::Plain => vec![commands.collect()],
        Form::Multi => vec![multi(commands)],
        Form::Watched => {
            let watch = request(&["WATCH", &name(accesses[0].0)]);
            vec![[watch].into_iter().chain(commands.next()).collect(), multi(commands)]
        }
        Form::Script { declared } => {
            let mut eval = request(&["EVAL", SCRIPT, &declared.to_string()]);
            eval.extend(accesses[..declared].iter().map(|(key, _)| name(*key)));
            eval.extend(numbered.flat_map(|(&(key, access), element)| match access {
                Access::Append => [name(key), element.to_string()],
                Access::Read => [name(key), String::new()],
            }));
            vec![vec![eval]]
        }
    }
}

fn multi(commands: impl Iterator<Item = Request>) -> Vec<Request> {
    [request(&["MULTI"])].into_iter().chain(commands).chain([request(&["EXEC"])]).collect()
}

fn read_list(name: &str) -> Request {
    request(&["LRANGE", name, "0", "-1"])
}

fn request(words: &[&str]) -> Request {
    words.iter().map(|word| (*word).to_owned()).collect()
}
