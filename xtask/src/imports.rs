//! Compares the tables in ARCHITECTURE.md with the code: which crate may depend on which, according to
//! `cargo metadata`, and which module of a crate may import which.
//!
//! Each is a Markdown table after a marker comment. A dependency that the tables do not allow is an
//! error, and so is a row for a crate or module that does not exist. Unused permissions are fine.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::shell::{TaskResult, cargo, command, output, read, root};

const IMPORTS_MARKER: &str = "<!-- table: imports -->";
const FENCES_MARKER: &str = "<!-- table: fences -->";
const FLOORS_MARKER: &str = "<!-- table: floors -->";

/// A crate of the workspace, and the names of the packages that it depends on, including for tests.
struct Member {
    folder: String,
    package: String,
    depends_on: BTreeSet<String>,
}

/// Fails with a list of all dependencies that the tables do not allow.
pub(crate) fn check() -> TaskResult {
    let text = read(&root().join("ARCHITECTURE.md"))?;
    let imports = table(&text, IMPORTS_MARKER)?;
    let fences = table(&text, FENCES_MARKER)?;
    let members = members()?;

    let folders: BTreeSet<&str> = members.iter().map(|member| member.folder.as_str()).collect();
    let packages: BTreeMap<&str, &str> =
        members.iter().map(|member| (member.package.as_str(), member.folder.as_str())).collect();
    let mut wrong = Vec::new();
    for folder in imports.keys().filter(|folder| !folders.contains(folder.as_str())) {
        wrong.push(format!("the import table has a row for `{folder}`, which is no crate"));
    }
    for member in &members {
        let Some(allowed) = imports.get(&member.folder) else {
            wrong.push(format!("the import table has no row for `{}`", member.folder));
            continue;
        };
        for package in &member.depends_on {
            if let Some(&folder) = packages.get(package.as_str())
                && !allowed.contains(folder)
            {
                wrong.push(format!("`{}` must not import `{folder}`", member.folder));
            }
            if let Some(inside) = fences.get(package)
                && !inside.contains(&member.folder)
            {
                wrong.push(format!("`{}` must not depend on `{package}`", member.folder));
            }
        }
    }
    check_floors(&text, &mut wrong)?;
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// Notes every `crate::` path that leads to a higher floor.
fn check_floors(text: &str, wrong: &mut Vec<String>) -> TaskResult {
    let floors = Floors::of(rows(text, FLOORS_MARKER)?);
    let files = output(command("git").args(["ls-files", "-co", "--exclude-standard", "*.rs"]))?;
    let files: Vec<&str> = files
        .lines()
        .filter(|file| root().join(file).exists() && floors.get(file).is_some())
        .collect();
    let exists = |module: &str| files.iter().any(|file| contains(module, file));
    for (module, _) in floors.0.iter().filter(|(module, _)| !exists(module)) {
        wrong.push(format!("the table of floors names `{module}`, which does not exist"));
    }
    for file in files.iter().filter(|file| !is_test(file)) {
        let Some((source, _)) = file.split_once("/src/") else { continue };
        for name in imported(&read(&root().join(file))?) {
            let module = format!("{source}/src/{name}");
            // What is not a module is an item of the crate's root.
            let root_file = || format!("{source}/src/lib.rs");
            let module = if exists(&module) { module } else { root_file() };
            if floors.get(&module) > floors.get(file) {
                wrong.push(format!("`{file}` imports `crate::{name}` from a higher floor"));
            }
        }
    }
    Ok(())
}

/// Folders and modules with their floors, 0 being the lowest.
struct Floors(Vec<(String, usize)>);

impl Floors {
    fn of(rows: Vec<Row>) -> Floors {
        let of_row = |(floor, row): (usize, Row)| row.0.into_iter().map(move |name| (name, floor));
        Floors(rows.into_iter().enumerate().flat_map(of_row).collect())
    }

    /// The floor of a file or module: that of the longest name that contains it.
    fn get(&self, path: &str) -> Option<usize> {
        let containing = self.0.iter().filter(|(module, _)| contains(module, path));
        containing.max_by_key(|(module, _)| module.len()).map(|(_, floor)| *floor)
    }
}

/// Whether a folder or module contains a file or module, or is the same.
fn contains(module: &str, path: &str) -> bool {
    let name = |path: &str| path.strip_suffix(".rs").unwrap_or(path).to_owned();
    let rest = name(path).strip_prefix(&name(module)).map(str::to_owned);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a file is compiled only for tests.
fn is_test(file: &str) -> bool {
    ["/tests.rs", "/tests/", "/testing.rs"].iter().any(|part| file.contains(part))
}

/// The first names of all `crate::` paths, except in comments and in the tests at the end.
fn imported(code: &str) -> BTreeSet<String> {
    let code = code.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let without_comment = |line: &str| line.split("//").next().unwrap_or_default().to_owned();
    let code: Vec<String> = code.lines().map(without_comment).collect();
    code.join("\n").split("crate::").skip(1).flat_map(first_names).collect()
}

/// The first names of a path, which may be a group: `a::b`, or `{a, b::{c, d}}`.
fn first_names(path: &str) -> Vec<String> {
    let name = |path: &str| -> String {
        path.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let Some(group) = path.strip_prefix('{') else { return vec![name(path)] };
    let (mut names, mut depth, mut begins) = (Vec::new(), 0, true);
    for (index, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => begins = true,
            c if begins && !c.is_whitespace() => {
                names.push(name(&group[index..]));
                begins = false;
            }
            _ => {}
        }
    }
    names
}

fn members() -> TaskResult<Vec<Member>> {
    let text = output(cargo().args(["metadata", "--format-version=1", "--no-deps"]))?;
    let metadata: Value =
        serde_json::from_str(&text).map_err(|e| format!("cargo metadata: {e}"))?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata names no packages")?;
    let mut members = Vec::new();
    for package in packages {
        let manifest = package["manifest_path"].as_str().ok_or("a package without a manifest")?;
        let folder = std::path::Path::new(manifest)
            .parent()
            .and_then(|path| path.strip_prefix(root()).ok())
            .ok_or("a member outside the repository")?;
        let names = package["dependencies"].as_array().into_iter().flatten();
        members.push(Member {
            folder: folder.to_string_lossy().into_owned(),
            package: package["name"].as_str().unwrap_or_default().to_owned(),
            depends_on: names.filter_map(|d| d["name"].as_str()).map(str::to_owned).collect(),
        });
    }
    Ok(members)
}

/// Maps the names in the first column to those in the second.
fn table(text: &str, marker: &str) -> TaskResult<BTreeMap<String, BTreeSet<String>>> {
    let mut table = BTreeMap::new();
    for (keys, names) in rows(text, marker)? {
        for key in keys {
            table.insert(key, names.iter().cloned().collect());
        }
    }
    Ok(table)
}

/// The names in the first and in the second column of a row. Names are in backquotes.
type Row = (Vec<String>, Vec<String>);

/// The rows of the table after a marker.
fn rows(text: &str, marker: &str) -> TaskResult<Vec<Row>> {
    let after = text.split_once(marker).ok_or(format!("ARCHITECTURE.md lacks {marker}"))?.1;
    let lines = after
        .lines()
        .skip_while(|line| line.trim().is_empty())
        .take_while(|line| line.starts_with('|'))
        .skip(2);
    let mut rows = Vec::new();
    for line in lines {
        let mut columns = line.trim_matches('|').split('|');
        let (Some(key), Some(names)) = (columns.next(), columns.next()) else {
            return Err(format!("this row needs two columns: {line}"));
        };
        rows.push((quoted(key).collect(), quoted(names).collect()));
    }
    if rows.is_empty() { Err(format!("no rows after {marker}")) } else { Ok(rows) }
}

fn quoted(cell: &str) -> impl Iterator<Item = String> + '_ {
    cell.split('`').skip(1).step_by(2).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_read_after_its_marker() {
        let text = "x\n<!-- table: imports -->\n\n| a | b |\n|---|---|\n| `p`, `q` | `r`, `s` |\n| `t` | nothing |\n\n| `no` | `no` |\n";
        let table = table(text, IMPORTS_MARKER).unwrap();
        assert_eq!(table.keys().collect::<Vec<_>>(), ["p", "q", "t"]);
        assert_eq!(table["p"].iter().collect::<Vec<_>>(), ["r", "s"]);
        assert!(table["t"].is_empty());
    }
    #[test]
    fn imports_are_found_in_groups_but_not_in_comments_or_tests() {
        let code = "use crate::{a, b::{c, d},\n    e};\n// crate::no\nlet x = crate::f::g();\n\
                    #[cfg(test)]\nmod tests {\n    use crate::no;\n}\n";
        assert_eq!(imported(code).iter().collect::<Vec<_>>(), ["a", "b", "e", "f"]);
    }

    #[test]
    fn a_module_is_on_the_floor_of_the_longest_name_that_contains_it() {
        let row =
            |names: &[&str]| (names.iter().map(|&name| name.to_owned()).collect(), Vec::new());
        let floors =
            Floors::of(vec![row(&["s/src/base"]), row(&["s/src"]), row(&["s/src/cli.rs"])]);
        let all =
            ["s/src/base/a.rs", "s/src/baseless.rs", "s/src/cli", "s/src/cli/a.rs", "t/src/a.rs"];
        assert_eq!(all.map(|path| floors.get(path)), [Some(0), Some(1), Some(2), Some(2), None]);
    }
}
