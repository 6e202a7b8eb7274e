//! The number of databases in a standalone node's data folder. It can grow at a later start, but
//! never shrink.
//!
//! The log may refer to any database that ever existed, so the number must be known before the log
//! is replayed.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use base::atomic_file::{self, Readers};

/// The file in the data folder.
const FILE: &str = "databases";

/// Records the number of databases in the data folder; fails if the folder has more.
pub fn provide(dir: &Path, databases: u8) -> Result<(), String> {
    let file = dir.join(FILE);
    let shown = file.display();
    let recorded = match fs::read_to_string(&file) {
        Ok(text) => text.trim().parse::<u8>().map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error.to_string()),
    };
    let recorded = recorded.map_err(|why| format!("cannot read {shown}: {why}"))?;
    if databases < recorded {
        let dir = dir.display();
        return Err(format!(
            "{dir} has {recorded} databases: start with databases={recorded} or more"
        ));
    }
    if databases > recorded {
        atomic_file::write(&file, format!("{databases}\n").as_bytes(), Readers::AsBefore)
            .map_err(|error| format!("cannot write {shown}: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::provide;

    #[test]
    fn a_data_folder_can_gain_but_not_lose_databases() {
        let dir = tempfile::tempdir().unwrap();
        for databases in [4, 4, 16] {
            assert_eq!(provide(dir.path(), databases), Ok(()));
        }
        let refused = provide(dir.path(), 4).unwrap_err();
        assert!(
            refused.ends_with("has 16 databases: start with databases=16 or more"),
            "{refused}"
        );
    }
}
