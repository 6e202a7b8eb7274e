//! `golden SOURCE`: records the release whose server is `RINGFORT_BIN` in `compat-tests/golden`, or what is missing
//! there. SOURCE is the repository that it was built from.

use std::path::PathBuf;

use compat_tests::golden::{Release, folders, large_key, machines, messages, prepared, surface};
use compat_tests::loopback;
use compat_tests::standalone::program;

fn main() {
    let source = std::env::args_os().nth(1).expect("golden SOURCE");
    let release = Release::of(&program());
    // Data and messages are written once. The names are always the same.
    if !release.file(folders::STANDALONE).with_extension("txt").exists() {
        folders::make(&release);
    }
    if release.has_machines() {
        if !release.file("machines.tar.gz").exists() {
            loopback::with_recorded_ports(|| machines::make(&release));
        }
        loopback::with_recorded_ports(|| prepared::make(&release));
    }
    if !release.file("messages").exists() {
        messages::save(&release);
    }
    surface::save(&release, &PathBuf::from(source));
    if release.has_journals() && !release.file("large-key.tar.gz").exists() {
        large_key::make(&release);
    }
    println!("{} has written {}", release.version, release.file("").display());
}
