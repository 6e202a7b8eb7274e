//! Names of users, as sessions, scripts and the log of permissions hold them.

/// The user of connections that have not logged in.
pub const DEFAULT_USER: &[u8] = b"default";

/// Identifies a user, without its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserName {
    /// The name.
    pub name: Vec<u8>,
    /// Distinguishes a deleted user from a new one of the same name.
    pub id: u64,
}

impl Default for UserName {
    fn default() -> UserName {
        UserName { name: DEFAULT_USER.into(), id: 0 }
    }
}

/// The user that a script runs as.
#[derive(Clone, Debug)]
pub struct ScriptUser {
    /// The user.
    pub user: UserName,
    /// The client, if it is connected to this node.
    pub client: Option<u64>,
}
