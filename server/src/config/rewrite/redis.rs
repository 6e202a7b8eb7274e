//! CONFIG REWRITE of a file in Redis' format.
//!
//! A setting is written only if the file, with all that it includes, gives it another value than it has. So
//! the values of included files stay there.

use std::path::Path;

use settings::Settings;

use super::{RewriteError, Setting};
use crate::catalog::Catalog;
use crate::config::given::settings_of_redis_file;
use crate::redis_conf::{content, quoted, without_mark, words};

/// The comment above settings that the file did not have.
const HEADING: &[u8] = b"# Written by CONFIG REWRITE";

/// The text of the file at `path` with these settings in force.
pub(super) fn rewritten(
    catalog: &'static Catalog,
    path: &Path,
    text: &[u8],
    wanted: &[Setting],
) -> Result<Vec<u8>, RewriteError> {
    let in_file = settings_of_redis_file(catalog, path, text)?;
    let in_file = super::wanted(&in_file, super::limits_of(&in_file));
    let mut lines: Vec<Vec<u8>> = text.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    let ending: &[u8] = if lines[0].ends_with(b"\r") { b"\r" } else { b"" };
    let mut new_lines: Vec<Vec<u8>> = Vec::new();
    for (name, value, default) in wanted {
        let before = in_file.iter().find(|(known, ..)| known == name);
        let before = before.map_or(default, |(_, value, _)| value);
        if Settings::means_the_same(name, before, value) {
            continue;
        }
        let as_written = |name: &str| {
            let lines = lines_of(name, value).into_iter();
            lines.map(|line| [line.as_bytes(), ending].concat()).collect::<Vec<_>>()
        };
        match take_lines(&mut lines, name) {
            Some((at, name)) => lines.splice(at..at, as_written(&name)).for_each(drop),
            None => new_lines.extend(as_written(name)),
        }
    }
    if !new_lines.is_empty() {
        // The text after the last line's end is empty.
        match lines.last_mut() {
            Some(last) if !last.is_empty() => last.extend(ending),
            _ => drop(lines.pop()),
        }
        let heading = [HEADING, ending].concat();
        if !lines.contains(&heading) {
            lines.push(heading);
        }
        lines.append(&mut new_lines);
        lines.push(Vec::new());
    }
    Ok(lines.join(&b'\n'))
}

/// Removes all lines that set this setting. Returns where the last one was, and the name that it used;
/// `None`: there was none, or it is followed by an `include`, which may override it.
fn take_lines(lines: &mut Vec<Vec<u8>>, name: &str) -> Option<(usize, String)> {
    let first_word = |line: &[u8]| -> Option<String> {
        let word = words(content(without_mark(line))?)?.into_iter().next()?;
        String::from_utf8(word).ok()
    };
    let names: Vec<&str> = Settings::names_of(name).collect();
    let (mut last, mut index) = (None, 0);
    while index < lines.len() {
        match first_word(&lines[index]) {
            Some(word) if names.iter().any(|known| known.eq_ignore_ascii_case(&word)) => {
                lines.remove(index);
                last = Some((index, word));
                continue;
            }
            Some(word) if word.eq_ignore_ascii_case("include") => last = None,
            _ => {}
        }
        index += 1;
    }
    last
}

/// The lines that set a value. Some settings have one for each part.
fn lines_of(name: &str, value: &str) -> Vec<String> {
    let words: Vec<&str> = value.split_ascii_whitespace().collect();
    let part = match name.to_ascii_lowercase().as_str() {
        // `save ""` switches it off.
        "save" if !words.is_empty() => 2,
        "client-output-buffer-limit" => 4,
        "bind" | "oom-score-adj-values" | "latency-tracking-info-percentiles" | "replicaof" => {
            words.len()
        }
        _ => 0,
    };
    match part {
        0 => vec![format!("{name} {}", quoted(value))],
        part => words.chunks(part).map(|words| format!("{name} {}", words.join(" "))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use keyspace::limits::Limits;

    use super::*;
    use crate::commands::catalog;

    /// What CONFIG REWRITE makes of a file, after a start with it and CONFIG SET.
    fn after(text: &str, changes: &[(&str, &str)]) -> String {
        let settings =
            settings_of_redis_file(catalog(), Path::new("a.conf"), text.as_bytes()).unwrap();
        settings.set_all(changes).unwrap();
        let wanted = super::super::wanted(&settings, Limits::default());
        String::from_utf8(
            rewritten(catalog(), Path::new("a.conf"), text.as_bytes(), &wanted).unwrap(),
        )
        .unwrap()
    }

    #[test]
    fn only_what_differs_is_written_and_the_rest_stays() {
        let text = "# mine\nMaxMemory 1gb\nsave 60 1\n# why\nsave 300 10\n\nappendonly no\nloadmodule x.so y";
        assert_eq!(after(text, &[]), text);
        assert_eq!(after(text, &[("maxmemory", "1073741824")]), text);
        let new =
            after(text, &[("maxmemory", "2gb"), ("save", "5 5 6 6"), ("requirepass", "a \"b")]);
        assert_eq!(
            new,
            "# mine\nMaxMemory 2147483648\n# why\nsave 5 5\nsave 6 6\n\nappendonly no\nloadmodule x.so y\n\
             # Written by CONFIG REWRITE\nrequirepass \"a \\\"b\"\n"
        );
        assert_eq!(after(&new, &[("timeout", "3")]), new.clone() + "timeout 3\n");
        assert_eq!(after("save 60 1\r\n", &[("save", "")]), "save \"\"\r\n");
    }

    #[test]
    fn a_value_that_a_later_include_could_override_goes_to_the_end() {
        let text = "timeout 1\ninclude none*.conf\nhz 10\n";
        let new = after(text, &[("timeout", "2")]);
        assert_eq!(new, "include none*.conf\nhz 10\n# Written by CONFIG REWRITE\ntimeout 2\n");
    }

    #[test]
    fn limits_of_clients_have_a_line_for_each_class() {
        let text = "client-output-buffer-limit normal 0 0 0\n";
        let new = after(text, &[("client-output-buffer-limit", "pubsub 1 2 3")]);
        let lines: Vec<&str> = new.lines().collect();
        assert_eq!(lines.len(), 3);
        assert_eq!(lines[2], "client-output-buffer-limit pubsub 1 2 3");
    }
}
