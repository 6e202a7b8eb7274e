//! LOLWUT: draws the ring of slots, with a character for each owning shard.

use std::sync::Arc;

use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::slot::SLOTS;
use keyspace::{Args, Spec};
use resp::Reply;

use super::server::BASE;
use super::{ServerCommand, ServerRun};
use crate::node::Node;

/// The row.
pub(super) const LOLWUT: ServerCommand = ServerCommand {
    spec: Spec {
        name: "lolwut",
        since: "5.0.0",
        summary: "Draws the ring of slots, and returns the version.",
        arity: -1,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::new("version", ArgKind::Integer).after("VERSION").optional()],
        ..BASE
    },
    run: ServerRun::Node(lolwut),
};

/// Columns and rows. A character is about twice as high as wide.
const SIZE: (i32, i32) = (57, 25);

/// The characters for the shards, reused when there are more shards.
const SHARD_CHARS: &[u8] = b"#o+x*=%@";

fn lolwut(node: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    let topology = node.router.topology();
    let sign = |slot| char::from(SHARD_CHARS[topology.owner(slot) as usize % SHARD_CHARS.len()]);
    let picture = ring(sign);
    let version = env!("CARGO_PKG_VERSION");
    let redis_version = node.shard.keyspace().redis_version();
    let text = format!("{picture}\nRingfort {version}. Redis ver. {redis_version}\n");
    Reply::Verbatim("txt", text.into())
}

/// Draws a ring of slots, clockwise, with slot 0 at the top.
fn ring(sign: impl Fn(u16) -> char) -> String {
    let (width, height) = SIZE;
    let line = |row: i32| {
        let cell = |column: i32| {
            let x = f64::from(column * 2 - width + 1) / f64::from(width - 1);
            let y = f64::from(height - 1 - row * 2) / f64::from(height - 1);
            let turn = x.atan2(y).rem_euclid(std::f64::consts::TAU) / std::f64::consts::TAU;
            let is_ring = (0.72..1.01).contains(&x.hypot(y));
            if is_ring { sign((turn * f64::from(SLOTS)) as u16 % SLOTS) } else { ' ' }
        };
        let line: String = (0..width).map(cell).collect();
        line.trim_end().to_owned() + "\n"
    };
    (0..height).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_starts_at_the_top_and_runs_clockwise() {
        let picture = ring(|slot| char::from(b'0' + (slot / (SLOTS / 4)) as u8));
        let middle = picture.lines().nth(SIZE.1 as usize / 4).unwrap();
        assert!(middle.starts_with("    ") && middle.contains('3'), "{picture}");
        assert_eq!(middle.find('0').map(|at| at > 28), Some(true), "{picture}");
        let low = picture.lines().nth(SIZE.1 as usize * 3 / 4).unwrap();
        assert!(low.find('2') < low.find('1'), "{picture}");
    }
}
