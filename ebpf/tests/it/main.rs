//! What needs no permission to trace. The black-box tests do the rest with the program that is built for this test.

use std::process::Command;

#[test]
fn the_program_names_its_version() {
    let ended = Command::new(env!("CARGO_BIN_EXE_ringfort-trace")).arg("--version").output();
    let printed = String::from_utf8(ended.unwrap().stdout).unwrap();
    assert!(
        printed.starts_with(concat!("ringfort-trace ", env!("CARGO_PKG_VERSION"))),
        "{printed}"
    );
}
