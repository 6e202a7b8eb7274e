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
    /// A slot was replaced while its records were read. Another attempt may succeed.
    Interrupted,
}

const INTERRUPTED: &str = "TRYAGAIN the index is changing, or differs between shards: repeat the command, and if \
    that does not help, drop the index and create it again";

impl Error {
    /// The error that another node has replied with.
    pub fn of_text(text: &str) -> Error {
        if text == INTERRUPTED { Error::Interrupted } else { text.into() }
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
            Error::TooLong => Reply::error(
                "Timeout limit was reached: the query needs too much work, so narrow it with a filter",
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
