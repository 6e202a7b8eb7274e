//! The Rust code of the protobuf files: generated and committed, so that building needs no protobuf
//! compiler.
//!
//! `xtask/gen/generated.sum` has the hashes of the sources and of the code generated from them, so
//! that the check needs no compiler either: building one takes four minutes.
//!
//! `crates/proto/*.proto` becomes `crates/proto/src/gen/<protobuf package>.rs`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::shell::{TaskResult, cargo, command, output, read, root, run, target};

const SOURCES: &str = "crates/proto";
const GENERATED: &str = "crates/proto/src/gen";
const SUM: &str = "xtask/gen/generated.sum";

/// Generates the code and updates the hashes.
pub(crate) fn write() -> TaskResult {
    let (committed, wanted) = (root().join(GENERATED), generated()?);
    for path in files(&committed)?.into_keys().filter(|file| !wanted.contains_key(file)) {
        std::fs::remove_file(committed.join(&path)).map_err(|e| format!("{path}: {e}"))?;
    }
    for (file, code) in wanted {
        let path = committed.join(&file);
        if read(&path).ok().as_deref() != Some(code.as_str()) {
            std::fs::write(&path, code).map_err(|e| format!("{}: {e}", path.display()))?;
            eprintln!("wrote {}", path.display());
        }
    }
    std::fs::write(root().join(SUM), sum()?).map_err(|e| format!("{SUM}: {e}"))
}

/// Fails if the protobuf files, the generator or the committed code have changed since the last
/// generation.
pub(crate) fn check() -> TaskResult {
    if read(&root().join(SUM))? == sum()? {
        return Ok(());
    }
    Err("crates/proto/src/gen is not generated from the current protobuf files: cargo xtask gen"
        .into())
}

/// The git hashes of the generator, its sources and the generated code.
fn sum() -> TaskResult<String> {
    let mut paths = vec!["xtask/gen/Cargo.toml".to_owned(), "xtask/gen/src/main.rs".to_owned()];
    for folder in [SOURCES, GENERATED] {
        paths.extend(
            files(&root().join(folder))?.into_keys().map(|file| format!("{folder}/{file}")),
        );
    }
    let names = output(command("git").args(["hash-object", "--no-filters"]).args(&paths))?;
    Ok(names.lines().zip(&paths).map(|(name, path)| format!("{name} {path}\n")).collect())
}

fn generated() -> TaskResult<BTreeMap<String, String>> {
    let sources = root().join(SOURCES);
    let protos: Vec<PathBuf> =
        files(&sources)?.into_keys().map(|file| sources.join(file)).collect();
    let out = target().join("xtask-gen").join("proto");
    if out.exists() {
        std::fs::remove_dir_all(&out).map_err(|e| format!("{}: {e}", out.display()))?;
    }
    std::fs::create_dir_all(&out).map_err(|e| format!("{}: {e}", out.display()))?;
    let mut generate = cargo();
    generate.args(["run", "--quiet", "--package", "xtask-gen", "--"]);
    run(generate.arg(&out).args(&protos))?;
    let written: Vec<PathBuf> = files(&out)?.into_keys().map(|file| out.join(file)).collect();
    let mut format = command("rustfmt");
    run(format.args(["--edition", "2024", "--config-path", "rustfmt.toml"]).args(&written))?;
    files(&out)
}

/// The protobuf and Rust files of a folder with their content; empty if the folder does not exist.
fn files(dir: &Path) -> TaskResult<BTreeMap<String, String>> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Ok(BTreeMap::new()) };
    let mut files = BTreeMap::new();
    for entry in entries {
        let path = entry.map_err(|e| format!("{}: {e}", dir.display()))?.path();
        if !path.extension().is_some_and(|extension| extension == "proto" || extension == "rs") {
            continue;
        }
        let name = path.file_name().expect("read_dir names files").to_string_lossy().into_owned();
        files.insert(name, read(&path)?);
    }
    Ok(files)
}
