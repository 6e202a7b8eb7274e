//! Why a command fails.

use resp::Reply;

/// A result of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a command fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The client's mistake. The text is Redis' where that has one, which mostly has no code such as `ERR`.
    Refused(String),
    /// The work exceeds the [`Budget`](crate::Budget).
    TooLong,
    /// It needs more memory than its caller has allowed, though not more than any query may have.
    TooLarge,
    /// A slot was replaced while its records were read. Another attempt may succeed.
    Interrupted,
}

const INTERRUPTED: &str = "TRYAGAIN the index is changing, or differs between shards: repeat the command, and if \
    that does not help, drop the index and create it again";

const TOO_LONG: &str =
    "Timeout limit was reached: the query needs too much work, so narrow it with a filter";

/// The error of every search in an index that did not fit, and its last indexing error.
pub(crate) const INDEX_TOO_LARGE: &str = "OOM the index does not fit into maxmemory or the machine's memory, and is \
    built when there is room: raise the limit, or delete keys or another index";

impl Error {
    /// The error that another node has replied with.
    pub fn of_text(text: &str) -> Error {
        match text {
            INTERRUPTED => Error::Interrupted,
            TOO_LONG => Error::TooLong,
            _ => text.into(),
        }
    }

    /// The error for something of Redis' query engine that is left out.
    pub(crate) fn unsupported(what: impl std::fmt::Display) -> Error {
        Error::Refused(format!("ERR {what} is not supported: do without it"))
    }

    /// The error for a user who may not read all keys of an index.
    pub(crate) fn no_permission() -> Error {
        "NOPERM User does not have the required permissions to query the index".into()
    }

    /// The error for what another node sent.
    pub(crate) fn malformed() -> Error {
        "ERR another node sent a malformed part of a search".into()
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Error {
        Error::Refused(text.to_owned())
    }
}

impl From<String> for Error {
    fn from(text: String) -> Error {
        Error::Refused(text)
    }
}

impl From<Error> for Reply<'static> {
    fn from(error: Error) -> Reply<'static> {
        match error {
            Error::Refused(text) => Reply::Error(text.into()),
            Error::TooLong => Reply::error(TOO_LONG),
            Error::TooLarge => Reply::error(
                "OOM the machine has too little memory left for this query: ask for fewer results or fields",
            ),
            Error::Interrupted => Reply::error(INTERRUPTED),
        }
    }
}

/// A client's bytes in the text of an error.
pub(crate) fn shown(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    const SHOWN_BYTES_MAX: usize = 200;
    String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES_MAX)])
}
