//! The setting `single-redis`, and the other settings that follow from it.

use super::value::{self, Value};
use super::{Id, Redirect, Row, Settings};
use crate::{ConfigureError, InvalidValue};

/// The default of `forward-timeout-ms`. Programs for a single Redis know no error that means "try again", so their
/// commands wait, long enough for a machine to restart.
const FORWARD_TIMEOUT_MS: &str = "30000";

const NEEDS_FORWARD: &str = "it has to be forward, since single-redis is set";

/// The rows whose defaults it changes.
const CHANGED: [Id; 4] =
    [Id::Redirect, Id::ForwardTimeoutMs, Id::ClusterDatabases, Id::NotifyKeyspaceEventsFrom];

impl Settings {
    /// Derives the settings that depend on others, once the configuration is read. `is_clustered`: the node has
    /// peers.
    pub fn complete(&self, is_clustered: bool) -> Result<(), ConfigureError> {
        let shows_cluster = is_clustered && !self.mode().is_single_redis();
        self.store(Id::ClusterEnabled.row(), Value::Number(u64::from(shows_cluster)));
        for id in CHANGED.into_iter().filter(|id| !self.configured.read().contains(id)) {
            let row = id.row();
            let default = value::parse(row.kind, &self.default_of(row)).expect("defaults fit");
            self.store(row, default);
        }
        let redirect = Value::Number(self.number(Id::Redirect));
        let checked = self.check_single_redis(Id::Redirect, redirect);
        checked.map(drop).map_err(|why| ConfigureError(format!("setting 'redirect': {why}")))
    }

    /// Turns `single-redis` on while the node runs: a standalone node gets peers, and its clients are to notice
    /// nothing.
    pub fn become_single_redis(&self) {
        self.store(Id::SingleRedis.row(), Value::Number(1));
        self.configured.write().retain(|id| !matches!(id, Id::Redirect | Id::ClusterDatabases));
        self.complete(true).expect("redirect has its default");
    }

    /// `forward-timeout-ms` plus the `slack` that distances and slow disks call for, unless the user has set it.
    pub fn forward_timeout(&self, slack: std::time::Duration) -> std::time::Duration {
        let timeout = std::time::Duration::from_millis(self.forward_timeout_ms());
        let id = Id::ForwardTimeoutMs;
        // Every request asks, and a little slack makes no difference.
        let is_fixed = slack < timeout / 4
            || self.is_configured(id)
            || self.value(id) != self.default_of(id.row());
        if is_fixed { timeout } else { timeout + slack }
    }

    /// The value that a setting has unless the configuration names it.
    pub(super) fn default_of(&self, row: &Row) -> String {
        match row.id {
            _ if !self.mode().is_single_redis() => row.default.into(),
            Id::Redirect => "forward".into(),
            Id::ForwardTimeoutMs => FORWARD_TIMEOUT_MS.into(),
            Id::NotifyKeyspaceEventsFrom => "cluster".into(),
            Id::ClusterDatabases => self.databases().to_string(),
            _ => row.default.into(),
        }
    }

    /// Refuses a value that contradicts `single-redis`.
    pub(super) fn check_single_redis(&self, id: Id, value: Value) -> Result<Value, InvalidValue> {
        let redirects = id == Id::Redirect && value != Value::Number(Redirect::Forward as u64);
        if redirects && self.mode().is_single_redis() {
            Err(NEEDS_FORWARD.into())
        } else {
            Ok(value)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(pairs: &[(&str, &str)]) -> Result<Settings, ConfigureError> {
        let settings = Settings::default();
        pairs.iter().for_each(|(name, value)| settings.configure(name, value).unwrap());
        settings.complete(true).map(|()| settings)
    }

    fn derived(settings: &Settings) -> (Redirect, u64, u8, bool) {
        let timeout_ms = settings.forward_timeout_ms();
        (settings.redirect(), timeout_ms, settings.cluster_databases(), settings.cluster_enabled())
    }

    #[test]
    fn single_redis_changes_only_the_defaults_of_other_settings() {
        assert_eq!(derived(&completed(&[]).unwrap()), (Redirect::Moved, 1500, 1, true));
        let single = completed(&[("single-redis", "yes")]).unwrap();
        assert_eq!(derived(&single), (Redirect::Forward, 30_000, 16, false));
        assert!(single.events_of_cluster());
        let changed = single.to_keep().into_iter().filter(|(_, value, default)| value != default);
        let changed: Vec<&str> = changed.map(|(name, ..)| name).collect();
        assert!(changed.contains(&"single-redis") && !changed.contains(&"redirect"), "{changed:?}");
        let given = [("forward-timeout-ms", "1500"), ("single-redis", "yes"), ("databases", "4")];
        assert_eq!(derived(&completed(&given).unwrap()), (Redirect::Forward, 1500, 4, false));
    }

    #[test]
    fn only_a_forward_timeout_that_nobody_has_set_grows() {
        let timeout_ms =
            |it: &Settings| it.forward_timeout(std::time::Duration::from_secs(2)).as_millis();
        let settings = completed(&[]).unwrap();
        assert_eq!(timeout_ms(&settings), 3500);
        settings.set("forward-timeout-ms", "700").unwrap();
        assert_eq!(timeout_ms(&settings), 700);
        assert_eq!(timeout_ms(&completed(&[("forward-timeout-ms", "1500")]).unwrap()), 1500);
    }

    #[test]
    fn a_single_redis_never_redirects() {
        let refused =
            completed(&[("single-redis", "yes"), ("redirect", "moved")]).unwrap_err().to_string();
        assert_eq!(refused, format!("setting 'redirect': {NEEDS_FORWARD}"));
        let single = completed(&[("single-redis", "yes")]).unwrap();
        assert!(single.set("redirect", "moved").unwrap_err().to_string().ends_with(NEEDS_FORWARD));
        assert_eq!(single.set("redirect", "forward"), Ok(()));
    }
}
