//! Runs a fuzz target as an ordinary test: with its committed corpus and random mutations of it,
//! the same in every run. `cargo xtask fuzz` searches for new inputs.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Random;

/// Seed of the mutations. Fixed, so that a failure is caused by a change of the code.
const SEED: u64 = 0x5EED_0F1A_57F0_A75E;
/// Maximum number of bytes that one mutation adds or removes.
const PIECE_BYTES_MAX: usize = 16;

/// Runs `target` with each input in `compat-tests/fuzz/corpus/NAME.tar.gz`, then with `variants` mutated ones.
pub fn replay(name: &str, variants: usize, target: impl Fn(&[u8])) {
    let inputs = corpus(name);
    assert!(inputs.len() > 100, "{name} has only {} inputs", inputs.len());
    let run_and_print = |input: &[u8]| {
        let guard = PrintOnPanic(input);
        target(input);
        std::mem::forget(guard);
    };
    inputs.iter().for_each(|input| run_and_print(input));
    let mut random = Random::new(SEED);
    for _ in 0..variants {
        let one = &inputs[random.index(inputs.len())];
        let other = &inputs[random.index(inputs.len())];
        run_and_print(&mutate(one, other, &mut random));
    }
}

/// Prints the input if the target panics.
struct PrintOnPanic<'i>(&'i [u8]);

impl Drop for PrintOnPanic<'_> {
    fn drop(&mut self) {
        eprintln!("failing input: {:?}", self.0);
    }
}

fn corpus(name: &str) -> Vec<Vec<u8>> {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz");
    let folder = std::env::temp_dir().join(format!("ringfort-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a temporary folder");
    let archive = fuzz.join("corpus").join(name).with_extension("tar.gz");
    let mut tar = Command::new("tar");
    tar.arg("--extract").arg("--file").arg(archive).arg("--directory").arg(&folder);
    assert!(tar.status().expect("tar runs").success(), "the corpus of {name} cannot be read");
    let entries = std::fs::read_dir(&folder).expect("it was just made");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("a file").path()).collect();
    files.sort();
    let inputs = files.iter().map(|file| std::fs::read(file).expect("a file of the corpus"));
    let inputs = inputs.collect();
    std::fs::remove_dir_all(&folder).expect("it is ours");
    inputs
}

/// Mutates an input: changes, adds or removes some bytes, or copies some from another input.
fn mutate(one: &[u8], other: &[u8], random: &mut Random) -> Vec<u8> {
    let mut bytes = one.to_vec();
    for _ in 0..=random.index(4) {
        let at = random.index(bytes.len() + 1);
        let end = (at + 1 + random.index(PIECE_BYTES_MAX)).min(bytes.len());
        match random.index(5) {
            0 => bytes.extend_from_within(at..end),
            1 => drop(bytes.drain(at..end)),
            2 => bytes.insert(at, random.index(256) as u8),
            3 => bytes.truncate(at),
            _ if at < bytes.len() => bytes[at] ^= 1 << random.index(8),
            _ => {}
        }
        if random.index(4) == 0 {
            bytes.extend_from_slice(&other[random.index(other.len() + 1)..]);
        }
    }
    bytes
}
