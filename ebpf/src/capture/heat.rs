//! Loads `bpf/heat.c`, which counts in the kernel how often clients access each slot, and reads its counts.

use std::path::Path;

use aya::maps::{Array, HashMap, MapData, PerCpuArray};
use aya::programs::CgroupSkbAttachType;
use aya::{Ebpf, EbpfLoader};

use super::kernel::{attach, explain, open};
use crate::client::{SLOTS, crc16, first_key_positions};
use crate::error::TraceError;
use crate::tcp::Role;

static OBJECT: &[u8] = aya::include_bytes_aligned!("../../bpf/heat.o");

/// The loaded program; it counts until this is dropped.
pub struct Heat {
    counts: PerCpuArray<MapData, u64>,
    roles: Array<MapData, u8>,
    _programs: Ebpf,
}

impl Heat {
    /// Loads and attaches the program; it counts nothing until [`Heat::add_port`].
    pub fn start(cgroup: Option<&Path>) -> Result<Heat, TraceError> {
        let (path, cgroup) = open(cgroup)?;
        // The CRC's lookup table, so that the kernel needs one step per byte.
        let steps: [u16; 256] = std::array::from_fn(|byte| crc16(&[byte as u8]));
        let loaded = EbpfLoader::new().override_global("crc16", &steps, true).load(OBJECT);
        let mut programs = loaded.map_err(explain)?;
        let mut positions: HashMap<_, u64, u32> =
            programs.take_map("key_places").expect("heat.c has it").try_into().map_err(explain)?;
        for (name, position) in first_key_positions() {
            positions.insert(hash_of_name(name), position, 0).map_err(explain)?;
        }
        attach(&mut programs, "heat", CgroupSkbAttachType::Ingress, &cgroup, &path)?;
        let mut map = |name| programs.take_map(name).expect("heat.c has it");
        Ok(Heat {
            counts: map("heat_of_slots").try_into().map_err(explain)?,
            roles: map("roles").try_into().map_err(explain)?,
            _programs: programs,
        })
    }

    /// Counts the commands that arrive on this port from now on.
    pub fn add_port(&mut self, port: u16) -> Result<(), TraceError> {
        self.roles.set(port.into(), Role::Client.number(), 0).map_err(explain)
    }

    /// Commands on each slot since the start.
    pub fn read(&self) -> Vec<u64> {
        let sum =
            |slot| self.counts.get(&slot, 0).map(|counts| counts.iter().sum()).unwrap_or_default();
        (0..SLOTS).map(sum).collect()
    }
}

/// The hash that `find_key_place` in `bpf/heat.c` computes.
fn hash_of_name(name: &str) -> u64 {
    let step = |hash: u64, byte: u8| hash.wrapping_mul(31).wrapping_add(u64::from(byte | 0x20));
    name.bytes().take(16).fold(name.len() as u64, step)
}
