//! Builds Lua 5.1 with one change: it hashes all bytes of a string, as Redis' Lua does.
//!
//! By itself it looks at 32 of them. Similar values of one length, such as the jobs of a queue, then collide, and a
//! script that reads many takes time by the square of their number.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const CHANGED_FILE: &str = "lstring.c";
/// How that file computes the distance of the bytes that it hashes, and what replaces that.
const SAMPLED: &str = "step = (l>>5)+1;";
const WHOLE: &str = "step = 1;";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let folder = PathBuf::from(env::var("OUT_DIR")?).join("lua");
    let mut objects = compile_unchanged(&folder)?;
    let is_replaced = |object: &PathBuf| object.to_string_lossy().ends_with("lstring.o");
    let replaced = objects.iter().position(is_replaced).ok_or("Lua has no lstring.o")?;
    let source = source_of(&objects.remove(replaced))?;
    let code = fs::read_to_string(&source)?;
    let changes = code.matches(SAMPLED).count();
    if changes != 1 {
        return Err(format!("Lua's sources have `{SAMPLED}` {changes} times, not once").into());
    }
    let changed = folder.join(CHANGED_FILE);
    fs::write(&changed, code.replace(SAMPLED, WHOLE))?;
    let mut build = cc::Build::new();
    build.objects(objects).file(changed).includes(source.parent()).warnings(false);
    // mlua's crates call it too, and come after this one among the linker's arguments.
    build.link_lib_modifier("+whole-archive").try_compile("lua")?;
    Ok(())
}

/// Returns Lua's object files. `lua-src` can neither change its sources nor tell where they are, so the compiler is
/// asked to write beside each object what it was made from.
fn compile_unchanged(folder: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    let flags = env::var("CFLAGS").unwrap_or_default();
    set_compiler_flags(&format!("{flags} -MMD"));
    let built = lua_src::Build::new().out_dir(folder).try_build(lua_src::Lua51);
    set_compiler_flags(&flags);
    let mut objects = Vec::new();
    for entry in fs::read_dir(built?.lib_dir())? {
        objects.extend(Some(entry?.path()).filter(|path| path.extension() == Some("o".as_ref())));
    }
    objects.sort();
    Ok(objects)
}

/// Reads the compiler's rule for `make`: the object, a colon, the source and its headers, with spaces escaped.
fn source_of(object: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let rule = fs::read_to_string(object.with_extension("d"))?.replace("\\ ", "\0");
    let source = rule.split_whitespace().find(|word| word.ends_with(CHANGED_FILE));
    Ok(source.ok_or("the compiler did not name Lua's sources")?.replace('\0', " ").into())
}

#[expect(unsafe_code, reason = "the environment is the only way to give `lua-src` a flag")]
fn set_compiler_flags(flags: &str) {
    // SAFETY: no other thread runs.
    unsafe { env::set_var("CFLAGS", flags) };
}
