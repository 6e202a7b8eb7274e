//! Replies, apart from any client's types, and what they say about an operation's outcome.

use crate::{Element, Outcome};

/// How the errors begin after which a command was certainly not executed.
const NOT_EXECUTED: [&str; 2] = ["CLUSTERDOWN ", "TRYAGAIN "];
/// The same for an unknown outcome. A blocked client may have been served when its leader was lost.
const UNKNOWN: [&str; 2] = ["UNKNOWN ", "UNBLOCKED "];

/// A reply in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A status, a string, or an integer in decimal.
    Text(String),
    /// An error, with its code first.
    Error(String),
    /// A null string or array.
    Null,
    /// An array.
    Array(Vec<Reply>),
}

/// Why there are no replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// Nothing was sent.
    NotSent,
    /// The requests were sent, so the outcome is unknown.
    Unanswered,
}

/// The outcome of requests of which the last has the result. If that is EXECABORT, the first error has the reason.
/// `None`: no node may answer that.
pub(crate) fn outcome(replies: &[Reply]) -> Option<Outcome> {
    let mut errors = replies.iter().filter_map(|reply| match reply {
        Reply::Error(text) => Some(text),
        _ => None,
    });
    let Some(first) = errors.next() else { return Some(Outcome::Done) };
    let is_one_of = |codes: [&str; 2]| codes.iter().any(|code| first.starts_with(code));
    match replies.last()? {
        Reply::Error(_) if is_one_of(NOT_EXECUTED) => Some(Outcome::Failed),
        Reply::Error(_) if is_one_of(UNKNOWN) => Some(Outcome::Unknown),
        _ => None,
    }
}

impl Reply {
    pub(crate) fn items(&self) -> Option<&[Reply]> {
        match self {
            Reply::Array(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn number(&self) -> Option<u64> {
        match self {
            Reply::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    pub(crate) fn elements(&self) -> Option<Vec<Element>> {
        self.items()?.iter().map(Reply::number).collect()
    }
}
