//! Disks that return other data than was written.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::FaultTest;
use crate::disk::{copy, files};
use crate::load::Load;
use crate::random::Random;
use crate::standalone::is_ready;
use crate::{http, wait};

/// Bits that are flipped in a round, one after the other.
const FLIPS: usize = 5;
/// Granularity for skipping unused space, which is zeros, and where a flipped bit proves nothing.
const BLOCK_BYTES: usize = 4096;
/// A node verifies all its data before it serves.
const START_LIMIT: Duration = Duration::from_secs(60);

pub(super) fn flip_bits(test: &mut FaultTest, load: &Load) {
    let replicas: Vec<usize> = test.replicas().collect();
    for _ in 0..FLIPS {
        let victim = *test.random.pick(&replicas);
        test.cluster.kill_node(victim);
        let data = test.disks[victim].path().join("data");
        let before = tempfile::tempdir().expect("a temporary folder");
        copy(&data, &before.path().join("data"));
        let bit = Bit::choose(&data, &mut test.random);
        bit.flip();
        test.cluster.start_node(victim);
        let port = test.cluster.nodes[victim].port;
        let is_refused = wait::until("a node to serve or to refuse", START_LIMIT, || {
            let ended = test.cluster.has_ended(victim);
            (ended || is_ready(port)).then_some(ended)
        });
        let outcome = if is_refused { "flipped bits refused" } else { "flipped bits harmless" };
        *test.outcomes.entry(outcome).or_default() += 1;
        if is_refused {
            let log = test.cluster.log(victim);
            let folder = test.disks[victim].path().display().to_string();
            let names_folder = log.lines().rev().take(10).any(|line| line.contains(&folder));
            assert!(
                names_folder,
                "a node exited without naming the damaged file ({bit:?}):\n{log}"
            );
            // Restore the whole folder, since the node may have written to it before it found the damage.
            std::fs::remove_dir_all(&data).expect("our own folder");
            copy(&before.path().join("data"), &data);
            test.cluster.start_node(victim);
            test.cluster.wait_for_node(victim);
        }
        // A node that forwards answers before its own replica has caught up, and the next flip would be a second fault.
        wait::until_true("the replica to catch up", START_LIMIT, || {
            http::get(port, "/readyz").is_some_and(|page| page.starts_with("HTTP/1.1 200"))
        });
        load.wait_for_more(super::WRITES_AFTER);
    }
}

/// A bit in a file.
#[derive(Debug)]
struct Bit {
    file: PathBuf,
    byte: u64,
    bit: u32,
}

impl Bit {
    /// Any bit of the log or the checkpoints, where there is data.
    fn choose(data: &Path, random: &mut Random) -> Bit {
        loop {
            let folder = data.join(random.pick(&["log", "packs"]));
            let mut files = files(&folder);
            if files.is_empty() {
                continue;
            }
            files.sort();
            let file = random.pick(&files).clone();
            let bytes = std::fs::read(&file).expect("our own file");
            let used: Vec<usize> = bytes
                .chunks(BLOCK_BYTES)
                .enumerate()
                .filter(|(_, block)| block.iter().any(|byte| *byte != 0))
                .map(|(number, _)| number)
                .collect();
            if used.is_empty() {
                continue;
            }
            let start = random.pick(&used) * BLOCK_BYTES;
            let byte = start + random.index(BLOCK_BYTES.min(bytes.len() - start));
            return Bit { file, byte: byte as u64, bit: random.index(8) as u32 };
        }
    }

    fn flip(&self) {
        let file = File::options().read(true).write(true).open(&self.file).expect("our own file");
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.byte).expect("a byte that was there");
        file.write_all_at(&[byte[0] ^ 1 << self.bit], self.byte).expect("our own file");
    }
}
