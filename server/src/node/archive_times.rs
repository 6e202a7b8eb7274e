//! Until when archives can restore a node's store (`ringfort admin backup s3://...`).
//!
//! Each backup tells the leader. The times are kept apart by the archives' addresses: a copy that somebody makes
//! elsewhere says nothing about the store's own backup.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// More archives than anybody writes continuously. A new folder for each backup would otherwise add one every day.
const ARCHIVES_MAX: usize = 16;

/// The time in Unix milliseconds, by the archive's address.
#[derive(Debug, Default)]
pub struct ArchiveTimes(Mutex<BTreeMap<String, u64>>);

impl ArchiveTimes {
    /// Records that an archive can restore the store until this time; 0: that is not known.
    pub fn record(&self, address: &str, until_ms: u64) {
        if until_ms == 0 {
            return;
        }
        let mut times = self.0.lock();
        // The latest report wins: a backup may have found that objects are gone.
        times.insert(address.to_owned(), until_ms);
        if times.len() > ARCHIVES_MAX {
            let oldest = times.iter().min_by_key(|(_, until_ms)| **until_ms);
            let oldest = oldest.map(|(address, _)| address.clone());
            oldest.and_then(|address| times.remove(&address));
        }
    }

    /// All that are known.
    pub fn all(&self) -> Vec<(String, u64)> {
        self.0.lock().iter().map(|(address, until_ms)| (address.clone(), *until_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_to_another_address_leaves_the_time_of_the_first_one() {
        let times = ArchiveTimes::default();
        let known = |address: &str| times.all().into_iter().find(|one| one.0 == address);
        times.record("s3://backups/shop", 5);
        times.record("s3://backups/once", 9);
        times.record("s3://backups/shop", 4);
        times.record("s3://backups/new", 0);
        assert_eq!(known("s3://backups/shop").map(|one| one.1), Some(4));
        assert_eq!(times.all().len(), 2);
        for day in 10..100 {
            times.record(&format!("s3://backups/{day}"), day);
        }
        assert_eq!(times.all().len(), ARCHIVES_MAX);
        assert!(known("s3://backups/99").is_some() && known("s3://backups/shop").is_none());
    }
}
