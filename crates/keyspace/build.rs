//! Builds Lua 5.1 with one change: it hashes all bytes of a string, as Redis' Lua does.
//!
//! By itself it looks at 32 of them. Similar values of one length, such as the jobs of a queue, then collide, and a
//! script that reads many takes time by the square of their number.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// How `lstring.c` computes the distance of the bytes that it hashes, and what replaces that.
const SAMPLED: &str = "step = (l>>5)+1;";
const WHOLE: &str = "step = 1;";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let folder = PathBuf::from(env::var("OUT_DIR")?).join("lua");
    let (mut build, mut changes) = (cc::Build::new(), 0);
    for object in preprocess(&folder)? {
        let code = fs::read_to_string(&object)?;
        changes += code.matches(SAMPLED).count();
        let source = object.with_extension("i");
        fs::write(&source, code.replace(SAMPLED, WHOLE))?;
        build.file(source);
    }
    if changes != 1 {
        return Err(format!("Lua's sources have `{SAMPLED}` {changes} times, not once").into());
    }
    // mlua's crates call it too, and come after this one among the linker's arguments.
    build.warnings(false).link_lib_modifier("+whole-archive").try_compile("lua")?;
    Ok(())
}

/// Returns files with Lua's code for this platform. `lua-src` can neither change its sources nor tell where they are,
/// so it gets a compiler that only preprocesses, and leaves the result in place of object files.
fn preprocess(folder: &Path) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    let flags = env::var("CFLAGS").unwrap_or_default();
    set_compiler_flags(&format!("{flags} -E"));
    let built = lua_src::Build::new().out_dir(folder).try_build(lua_src::Lua51);
    set_compiler_flags(&flags);
    let mut objects = Vec::new();
    for entry in fs::read_dir(built?.lib_dir())? {
        objects.extend(Some(entry?.path()).filter(|path| path.extension() == Some("o".as_ref())));
    }
    objects.sort();
    Ok(objects)
}

#[expect(unsafe_code, reason = "the environment is the only way to give `lua-src` a flag")]
fn set_compiler_flags(flags: &str) {
    // SAFETY: no other thread runs.
    unsafe { env::set_var("CFLAGS", flags) };
}
