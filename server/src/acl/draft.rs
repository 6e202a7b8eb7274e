//! Edits a copy of the users. `shared_config` puts the result in force.

use std::sync::Arc;

use cluster::topology::{UserList, UserRecord};
use shard::DEFAULT_USER;

use super::User;
use super::configured::{Configured, digest_of_password};
use crate::catalog::Catalog;

/// A copy of the users that is being edited.
pub struct UsersDraft {
    /// The commands that rules may name.
    pub catalog: &'static Catalog,
    /// The users.
    pub list: UserList,
    /// Whether new users may use all channels (`acl-pubsub-default`).
    pub all_channels: bool,
}

impl UsersDraft {
    /// The user of that name.
    pub fn user(&self, name: &[u8]) -> Option<User> {
        let index = self.index_of(name).ok()?;
        Some(User::of_record(self.catalog, &self.list.users[index]))
    }

    /// A new user, not added yet.
    pub fn new_user(&self, name: &[u8]) -> User {
        User::new(self.catalog, name, self.list.version + 1, self.all_channels)
    }

    /// Adds a user, or replaces the one with that name.
    pub fn put(&mut self, user: &User) {
        let index = self.index_of(&user.name);
        let users = Arc::make_mut(&mut self.list.users);
        match index {
            Ok(index) => users[index] = user.to_record(),
            Err(index) => users.insert(index, user.to_record()),
        }
    }

    /// Deletes a user; returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let index = self.index_of(name);
        index.is_ok_and(|index| {
            Arc::make_mut(&mut self.list.users).remove(index);
            true
        })
    }

    /// Replaces all users by those of a configuration. Users that exist in both keep their connections.
    pub fn replace(&mut self, configured: &UserList) {
        let id_of = |user: &UserRecord| {
            let known = self.index_of(&user.name);
            known.map_or(self.list.version + 1, |index| self.list.users[index].id)
        };
        let users =
            configured.users.iter().map(|user| UserRecord { id: id_of(user), ..user.clone() });
        self.list.users = Arc::new(users.collect());
        configured.taken_in.iter().for_each(|digest| self.list.take_in(*digest));
    }

    /// Applies a node's configuration. With `keeps_default`, users that do not include the default user leave it as it
    /// is, where Redis would let everyone in.
    pub fn apply_configuration(&mut self, configured: &Configured, keeps_default: bool) {
        let is_kept = |_: &User| keeps_default && !configured.defines_default(self.catalog);
        let kept = self.user(DEFAULT_USER).filter(is_kept);
        match &configured.password {
            Some(password) => self.set_password(password),
            None => self.replace(&configured.list),
        }
        kept.iter().for_each(|default| self.put(default));
    }

    /// Sets the default user's only password, as `requirepass` does; empty: no password is needed.
    pub fn set_password(&mut self, password: &str) {
        let mut user =
            self.user(DEFAULT_USER).unwrap_or_else(|| User::default_user(self.catalog, ""));
        user.set_only_password(password);
        self.put(&user);
        self.mark_imported(digest_of_password(password));
    }

    /// Records the digest of a configuration that is imported already.
    pub fn mark_imported(&mut self, digest: u64) {
        self.list.take_in(digest);
    }

    /// All users.
    pub fn records(&self) -> &[UserRecord] {
        &self.list.users
    }

    fn index_of(&self, name: &[u8]) -> Result<usize, usize> {
        self.list.users.binary_search_by(|known| known.name[..].cmp(name))
    }
}

/// Whether the current users match this configuration.
pub fn is_in_force(catalog: &'static Catalog, configured: &Configured, now: &UserList) -> bool {
    let mut draft = UsersDraft { catalog, list: now.clone(), all_channels: false };
    draft.apply_configuration(configured, true);
    // Other versions may have written the same rules in other words.
    let users = |list: &UserList| -> Vec<User> {
        list.users.iter().map(|user| User::of_record(catalog, user)).collect()
    };
    users(&draft.list) == users(now)
}

#[cfg(test)]
mod tests {
    use settings::Settings;

    use super::*;
    use crate::commands::catalog;

    #[test]
    fn configured_users_are_in_force_until_they_are_changed() {
        let settings = Settings::default();
        settings.configure("requirepass", "one").unwrap();
        let configured = Configured::of(catalog(), &settings).unwrap();
        let mut draft =
            UsersDraft { catalog: catalog(), list: configured.list.clone(), all_channels: false };
        let other = draft.new_user(b"bo");
        draft.put(&other);
        assert!(
            is_in_force(catalog(), &configured, &draft.list),
            "requirepass concerns only the default user"
        );
        let of_file = Configured { password: None, ..configured.clone() };
        assert!(!is_in_force(catalog(), &of_file, &draft.list));
        draft.set_password("two");
        assert!(!is_in_force(catalog(), &configured, &draft.list));
    }
}
