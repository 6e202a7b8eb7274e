//! What follows from each setting's [`Scope`].

use std::collections::BTreeMap;

use super::{Change, Id, Kind, ROWS, Row, Scope, Settings, files, find, startup, text_row};

/// Values by the names of their settings, as CONFIG GET shows them.
pub type Texts = BTreeMap<&'static str, String>;

/// The settings that belong to the cluster: a program would notice a difference at the next failover.
pub fn shared() -> impl Iterator<Item = Id> {
    rows().filter(|row| row.scope == Scope::Cluster).map(|row| row.id)
}

/// Whether the setting with this name belongs to the cluster.
pub fn is_shared(name: &str) -> bool {
    scope_of(name) == Some(Scope::Cluster)
}

/// `None`: there is no such setting, or it is a size of an encoding, which a shard's log has.
pub fn scope_of(name: &str) -> Option<Scope> {
    find(name).map(|row| row.scope).or_else(|| Some(text_row::find(name)?.scope))
}

/// The rows without aliases.
fn rows() -> impl Iterator<Item = &'static Row> {
    ROWS.iter().filter(|row| !matches!(row.kind, Kind::Alias(_)))
}

impl Settings {
    /// The value of a setting, as CONFIG GET shows it.
    pub fn value(&self, id: Id) -> String {
        self.text(id.row())
    }

    /// Whether the configuration names a setting.
    pub fn is_configured(&self, id: Id) -> bool {
        self.configured.read().contains(&id)
    }

    /// The value that a setting has unless something sets it.
    pub fn default_value(&self, id: Id) -> String {
        self.default_of(id.row())
    }

    /// The values that are worth comparing with other nodes': name, value, and whether that is the default.
    pub fn comparable(&self) -> Vec<(&'static str, String, bool)> {
        // All replicas of a shard have to skip the same entry.
        let is_comparable = |row: &&Row| {
            matches!(row.scope, Scope::Cluster | Scope::Replicas) || row.id == Id::SkipEntry
        };
        let described = |row: &Row| (row.name, self.text(row), self.is_default(row));
        rows().filter(is_comparable).map(described).collect()
    }

    /// The settings of a scope that have an effect, and another value than their default.
    pub fn changed(&self, scope: Scope) -> Texts {
        // This machine's limit of open files says nothing about other machines.
        let is_chosen = |row: &&Row| row.id != Id::Maxclients || !files::is_at_limit(self);
        let own =
            rows().filter(|row| row.scope == scope && !self.is_default(row)).filter(is_chosen);
        let texts = startup::ROWS.iter().map(|(row, _)| row);
        let texts = texts.filter(|row| row.scope == scope && self.text_of(row) != row.default);
        let texts = texts.map(|row| (row.name, self.text_of(row)));
        own.map(|row| (row.name, self.text(row))).chain(texts).collect()
    }

    /// The settings that CONFIG SET can change, without secrets.
    pub fn live(&self) -> Texts {
        let is_live = |change, kind| change == Change::Live && kind != Kind::Secret;
        let own = rows().filter(|row| is_live(row.change, row.kind));
        let texts = text_row::all().filter(|row| is_live(row.change, row.kind));
        let texts = texts.map(|row| (row.name, self.text_of(row)));
        own.map(|row| (row.name, self.text(row))).chain(texts).collect()
    }

    /// Those of [`Settings::live`] that the configuration names.
    pub fn live_configured(&self) -> Texts {
        let is_named = |name: &str| find(name).is_some_and(|row| self.is_configured(row.id));
        let mut live = self.live();
        live.retain(|name, _| self.given(name).is_some() || Settings::names_of(name).any(is_named));
        live
    }

    fn is_default(&self, row: &Row) -> bool {
        Settings::means_the_same(row.name, &self.text(row), &self.default_of(row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_a_scope_that_can_be_honoured() {
        for row in ROWS {
            if let Kind::Alias(id) = row.kind {
                assert_eq!(row.scope, id.row().scope, "{}", row.name);
            }
            assert!(row.scope != Scope::Cluster || row.change == Change::Live, "{}", row.name);
            assert!(row.kind != Kind::Secret || row.scope == Scope::Users, "{}", row.name);
        }
        for (row, _) in startup::ROWS.iter().filter(|(row, _)| row.scope == Scope::Replicas) {
            assert!(!startup::is_only_for_redis_format(row.name), "{}", row.name);
        }
    }
}
