//! Finds the setting that a mistyped name probably means.

use keyspace::limits::LIMITS;

use crate::text_row::{self, TextRow};
use crate::{ROWS, limits};

/// Most edits between a typo and its setting. With more, unrelated settings begin to match.
const EDITS_MAX: usize = 2;
/// Short names allow fewer edits: one for each three characters.
const CHARACTERS_PER_EDIT: usize = 3;

/// The end of an error about an unknown setting: `: did you mean 'maxmemory'?`, or nothing.
pub fn did_you_mean(name: &str) -> String {
    closest(name).map(|known| format!(": did you mean '{known}'?")).unwrap_or_default()
}

fn closest(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let edits_max = EDITS_MAX.min(name.len() / CHARACTERS_PER_EDIT);
    let known = ROWS
        .iter()
        .map(|row| row.name)
        .chain(LIMITS.iter().flat_map(limits::names))
        .chain(text_row::all().flat_map(TextRow::names));
    known
        .filter(|known| known.len().abs_diff(name.len()) <= edits_max)
        .map(|known| (strsim::osa_distance(&name, known), known))
        .filter(|(edits, _)| *edits <= edits_max)
        .min()
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion_and_an_unrelated_name_gets_none() {
        assert_eq!(did_you_mean("maxmemroy"), ": did you mean 'maxmemory'?");
        assert_eq!(closest("MAXMEMORY_POLICY"), Some("maxmemory-policy"));
        assert_eq!(closest("hash-max-listpack-entrys"), Some("hash-max-listpack-entries"));
        assert_eq!(closest("prot"), Some("port"));
        for unrelated in ["", "x", "nosuch"] {
            assert_eq!(did_you_mean(unrelated), "");
        }
    }
}
