//! Which settings belong to the cluster, and which the nodes of a cluster usually have alike.

use super::{Change, Id, Kind, ROWS, Row, Settings};

/// The settings that belong to the cluster: a program would notice a difference at the next failover.
pub const SHARED: [Id; 4] = [Id::Maxmemory, Id::MaxmemoryPolicy, Id::OnceMaxmemory, Id::Redirect];

/// Those that describe one node, are secret, or are compared in another way.
const OF_ONE_NODE: [Id; 7] = [
    Id::Requirepass,
    Id::Aclfile,
    Id::AvailabilityZone,
    Id::IoThreads,
    Id::Maxclients,
    Id::SingleRedis,
    Id::ClusterDatabases,
];

/// Whether the setting with this name belongs to the cluster.
pub fn is_shared(name: &str) -> bool {
    SHARED.iter().any(|id| id.row().name.eq_ignore_ascii_case(name))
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
        let is_comparable = |row: &&Row| {
            row.change != Change::Never
                && !matches!(row.kind, Kind::Alias(_))
                && !OF_ONE_NODE.contains(&row.id)
        };
        let described = |row: &Row| {
            let value = self.text(row);
            let is_default = Settings::means_the_same(row.name, &value, &self.default_of(row));
            (row.name, value, is_default)
        };
        ROWS.iter().filter(is_comparable).map(described).collect()
    }
}
