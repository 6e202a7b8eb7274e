//! Why a value or a setting is refused. No error contains a value, which may be a secret.

/// Redis' reason why a value does not fit its setting. The caller adds the setting's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(pub(crate) String);

impl From<&str> for InvalidValue {
    fn from(reason: &str) -> InvalidValue {
        InvalidValue(reason.to_owned())
    }
}

/// Why CONFIG SET is refused. Its text is the complete error reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    /// No setting has this name.
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '{0}'")]
    Unknown(String),
    /// The setting with this name does not take the value, or cannot change now.
    #[error("ERR CONFIG SET failed (possibly related to argument '{0}') - {1}")]
    Invalid(String, InvalidValue),
}

/// A setting in a TOML file or in `--set` that the operator has to correct before the node can start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigureError(pub(crate) String);
