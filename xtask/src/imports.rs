//! Compares the tables in ARCHITECTURE.md with the code: which crate may depend on which, according to
//! `cargo metadata`. Also checks that the modules of some crates form no circle.
//!
//! Each is a Markdown table after a marker comment. A dependency that the tables do not allow is an
//! error, and so is a row for a crate or module that does not exist. Unused permissions are fine.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::shell::{TaskResult, cargo, command, output, read, root};

const IMPORTS_MARKER: &str = "<!-- table: imports -->";
const FENCES_MARKER: &str = "<!-- table: fences -->";

/// The tests of every crate may use the packages whose names begin like this.
const FOR_ALL_TESTS: &str = "ringfort-test-";

/// The crates whose modules must not import each other in a circle. A folder counts as one module.
const ACYCLIC: [&str; 3] = ["crates/shard", "crates/routing", "server"];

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
    for name in ACYCLIC {
        let circle = find_circle(&module_imports(name)?);
        wrong.extend(
            circle.map(|circle| {
                format!("modules of `{name}` form a circle: {}", circle.join(" -> "))
            }),
        );
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// The modules at the top of a crate, each with the names that it imports from there.
type Imports = BTreeMap<String, BTreeSet<String>>;

fn module_imports(name: &str) -> TaskResult<Imports> {
    let source = format!("{name}/src/");
    let files = output(command("git").args(["ls-files", "-co", "--exclude-standard", &source]))?;
    let is_code =
        |file: &&str| file.ends_with(".rs") && !is_test(file) && root().join(file).exists();
    let mut imports = Imports::new();
    for file in files.lines().filter(is_code) {
        let path = &file[source.len()..file.len() - ".rs".len()];
        let module = path.split('/').next().unwrap_or(path);
        // In a file at the top, and in a folder's `mod.rs`, `super` is the crate.
        let is_top = path == module || path.strip_prefix(module) == Some("/mod");
        let code = read(&root().join(file))?;
        let code = if is_top { code.replace("super::", "crate::") } else { code };
        let others = imported(&code).into_iter().filter(|other| other != module);
        imports.entry(module.to_owned()).or_default().extend(others);
    }
    // What is not a module is an item of the crate's root.
    let modules: BTreeSet<String> = imports.keys().cloned().collect();
    let module_of =
        |name: &String| if modules.contains(name) { name.clone() } else { "lib".into() };
    for (module, names) in &mut imports {
        *names = names.iter().map(module_of).filter(|other| other != module).collect();
    }
    Ok(imports)
}

/// Some modules that import each other in turn, with the first one again at the end.
fn find_circle(imports: &Imports) -> Option<Vec<String>> {
    // Only circles and what leads to them remain.
    let mut left = imports.clone();
    let is_leaf = |left: &Imports, module: &String| {
        left[module].iter().all(|other| !left.contains_key(other))
    };
    while let Some(leaf) = left.keys().find(|module| is_leaf(&left, module)).cloned() {
        left.remove(&leaf);
    }
    let mut path = vec![left.keys().next()?.clone()];
    loop {
        let next = left[path.last()?].iter().find(|other| left.contains_key(*other))?.clone();
        let seen = path.iter().position(|module| *module == next);
        path.push(next);
        if let Some(first) = seen {
            return Some(path.split_off(first));
        }
    }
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
        let is_for_tests = |d: &&Value| {
            d["kind"] == "dev" && d["name"].as_str().is_some_and(|n| n.starts_with(FOR_ALL_TESTS))
        };
        let names = names.filter(|d| !is_for_tests(d));
        members.push(Member {
            folder: folder.strip_prefix("crates").unwrap_or(folder).to_string_lossy().into_owned(),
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
    fn a_circle_is_found_behind_other_modules() {
        let imports = |edges: &[(&str, &str)]| -> Imports {
            let names = |names: &str| names.split_whitespace().map(String::from).collect();
            edges.iter().map(|(module, others)| ((*module).to_owned(), names(others))).collect()
        };
        assert_eq!(find_circle(&imports(&[("a", "b c"), ("b", "c"), ("c", "")])), None);
        let circle = find_circle(&imports(&[("a", "b c"), ("b", ""), ("c", "b d"), ("d", "c")]));
        assert_eq!(circle.unwrap(), ["c", "d", "c"]);
    }
}
