//! The commands by which a source's query engine replicates its definitions.

use bytes::Bytes;

use super::Plan;

/// The internal command that changes definitions.
pub(in crate::import) const INDEX: &str = "ringfort.index";

/// `None`: it is another command.
pub(super) fn plan(database: u8, args: &[Bytes]) -> Option<Plan> {
    let (name, rest) = args.split_first()?;
    let name = String::from_utf8_lossy(name).to_ascii_uppercase();
    let name = name.strip_prefix("_").unwrap_or(&name).strip_prefix("FT.")?.trim_start_matches('_');
    let has = |keyword: &str| {
        rest.iter().skip(1).any(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    };
    let (head, rest): (&[&str], _) = match name.trim_end_matches("IFNX").trim_end_matches("IFX") {
        "CREATE" => (&[INDEX, "put"], rest),
        "ALTER" => (&["FT.ALTER"], rest),
        "ALIASADD" | "ALIASUPDATE" => (&[INDEX, "alias"], rest),
        "ALIASDEL" => (&[INDEX, "unalias"], rest),
        // An import that resumes would repeat it, and delete later keys. A snapshot says which are gone.
        "DROPINDEX" if has("DD") => return Some(Plan::FullResync),
        "DROP" if !has("KEEPDOCS") => return Some(Plan::FullResync),
        "DROP" | "DROPINDEX" => (&[INDEX, "drop"], rest.get(..1)?),
        "SYNUPDATE" | "DICTADD" => {
            return Some(Plan::Refused(format!("FT.{name}: it is not supported")));
        }
        _ => return None,
    };
    Some(Plan::OnAllShards(
        database,
        head.iter().map(|word| Bytes::from(*word)).chain(rest.iter().cloned()).collect(),
    ))
}

/// A command for all shards, as a report names it.
pub(in crate::import) fn describe(args: &[Bytes]) -> String {
    let words: Vec<_> = args.iter().take(4).map(|arg| String::from_utf8_lossy(arg)).collect();
    match words.iter().map(|word| &word[..]).collect::<Vec<_>>()[..] {
        [INDEX, "new", _, name] | [INDEX, _, name, ..] => format!("search index \"{name}\""),
        _ => words[..words.len().min(2)].join(" "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicated_commands_become_changes_of_definitions() {
        let words = |line: &str| {
            line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Vec<_>>()
        };
        for (sent, run) in [
            ("FT._CREATEIFNX i SCHEMA a TAG", "ringfort.index put i SCHEMA a TAG"),
            ("FT._ALTERIFNX i SCHEMA ADD b TAG", "FT.ALTER i SCHEMA ADD b TAG"),
            ("_FT._ALIASADDIFNX a i", "ringfort.index alias a i"),
            ("FT._ALIASDELIFX a", "ringfort.index unalias a"),
            ("FT._DROPINDEXIFX dd", "ringfort.index drop dd"),
            ("FT._DROPIFX i KEEPDOCS", "ringfort.index drop i"),
        ] {
            assert_eq!(plan(2, &words(sent)), Some(Plan::OnAllShards(2, words(run))), "{sent}");
        }
        assert_eq!(plan(0, &words("FT._DROPINDEXIFX i DD")), Some(Plan::FullResync));
        assert_eq!(plan(0, &words("FT.SUGADD key word 1")), None);
    }
}
