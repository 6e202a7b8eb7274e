//! Saving and loading large filters in parts: BF.SCANDUMP, BF.LOADCHUNK.
//!
//! The first part is a header that describes all layers; their bits follow. The iterator is the offset after a part
//! in all bits, plus one.

use resp::Reply;

use super::{Bloom, Layer, Size};
use crate::access::{Txn, View};
use crate::argument::{Answer, into_reply};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Run, Spec};
use crate::number::parse_i64;
use crate::psync::Repeat;
use crate::sketch::{EXPANDING, LayerBytes, ROW, SKETCH_BYTES_MAX, number, part, write_part};
use crate::wire::WireReader;

const NOT_FOUND: Reply<'static> = Reply::error("ERR not found");
const BAD_DATA: Reply<'static> = Reply::error("ERR received bad data");

/// Redis' flags of a filter: sizes are not rounded up to powers of two, and hashes have 64 bits. Without these, a
/// filter is of an early version, and its bits are elsewhere.
pub(crate) const OPTIONS: u32 = 0b101;
pub(crate) const OPTION_NONSCALING: u32 = 0b1000;

pub(super) const BF_SCANDUMP: Command = Command {
    spec: Spec {
        name: "bf.scandump",
        group: Group::Bloom,
        complexity: "O(N) for N bytes of the part",
        summary: "Returns a part of a Bloom filter, for BF.LOADCHUNK, and the iterator for the next one.",
        arity: 3,
        flags: Flags::READONLY.and(Flags::FAST),
        args: &[Arg::key("key"), Arg::new("iterator", ArgKind::Integer)],
        ..ROW
    },
    run: Run::Read(|view, args| into_reply(scandump(view, args))),
};

fn scandump<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let filter = view.data::<Bloom>(args[1])?.ok_or(NOT_FOUND)?;
    let iterator = parse_i64(args[2]).ok_or(Reply::error("Second argument must be numeric"))?;
    if iterator == 0 {
        return Ok(Reply::Array(vec![Reply::Integer(1), Reply::Bulk(header(filter).into())]));
    }
    let iterator = u64::try_from(iterator).unwrap_or(u64::MAX);
    let part = part(filter.layers().iter().map(Layer::bits), iterator - 1);
    let next = part.as_ref().map_or(0, |part| iterator + part.len() as u64);
    Ok(Reply::Array(vec![number(next), Reply::Bulk(part.unwrap_or_default())]))
}

pub(super) const BF_LOADCHUNK: Command = Command {
    spec: Spec {
        name: "bf.loadchunk",
        group: Group::Bloom,
        complexity: "O(N) for N bytes of the part",
        summary: "Restores a part of a Bloom filter that BF.SCANDUMP returned.",
        arity: 4,
        flags: EXPANDING,
        args: &[
            Arg::key("key"),
            Arg::new("iterator", ArgKind::Integer),
            Arg::new("data", ArgKind::String),
        ],
        repeat: Repeat::Same,
        ..ROW
    },
    run: Run::Write(|txn, args| into_reply(loadchunk(txn, args))),
};

fn loadchunk(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, part) = (args[1], args[3]);
    let iterator = parse_i64(args[2]).ok_or(Reply::error("ERR Second argument must be numeric"))?;
    if txn.data::<Bloom>(key)?.is_none() {
        if iterator != 1 {
            return Err(NOT_FOUND);
        }
        txn.put_sketch(key, read_header(part).ok_or(BAD_DATA)?)?;
        return Ok(Reply::OK);
    }
    let start = u64::try_from(iterator).ok().and_then(|end| end.checked_sub(part.len() as u64));
    let start = start.ok_or(BAD_DATA)?;
    let loaded = txn.edit::<Bloom, _>(key, |filter| {
        let layers = filter.layers_mut().iter_mut().map(Layer::bits_mut);
        match start.checked_sub(1).and_then(|offset| write_part(layers, offset, part)) {
            Some(true) => Ok(()),
            Some(false) => Err(Reply::error("ERR invalid chunk - Too big for current filter")),
            None => Err(Reply::error("ERR invalid offset - no link found")),
        }
    })?;
    loaded.expect("the key exists").map(|()| Reply::OK)
}

/// The header, in the form that Redis has.
fn header(filter: &Bloom) -> Vec<u8> {
    let mut out = filter.len().to_le_bytes().to_vec();
    let (options, expansion) = redis_options(filter);
    for number in [filter.layers().len() as u32, options, expansion] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    for layer in filter.layers() {
        let (size, bytes) = (layer.size(), layer.bits().len() as u64);
        for number in [bytes, 8 * bytes, layer.len()] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&size.error_rate.to_le_bytes());
        out.extend_from_slice(&size.bits_per_item.to_le_bytes());
        out.extend_from_slice(&size.hashes().to_le_bytes());
        out.extend_from_slice(&size.capacity.to_le_bytes());
        // The logarithm of the size, if it were a power of two.
        out.push(0);
    }
    out
}

/// Redis' flags and expansion of a filter. If it does not grow, it has the default expansion.
pub(crate) fn redis_options(filter: &Bloom) -> (u32, u32) {
    match filter.expansion() {
        Some(expansion) => (OPTIONS, expansion),
        None => (OPTIONS | OPTION_NONSCALING, super::filter::EXPANSION_DEFAULT),
    }
}

/// The expansion of a filter with these flags of Redis; `None` if they are not supported.
pub(crate) fn expansion_of(options: u64, expansion: u64) -> Option<Option<u32>> {
    match options ^ u64::from(OPTIONS) {
        0 => u32::try_from(expansion).ok().map(Some),
        flags if flags == u64::from(OPTION_NONSCALING) => Some(None),
        _ => None,
    }
}

/// A filter with the layers that a header describes, all empty; `None` if it is damaged.
fn read_header(header: &[u8]) -> Option<Bloom> {
    let mut reader = WireReader::new(header);
    let len = reader.u64().ok()?;
    let (count, options) = (reader.u32().ok()?, reader.u32().ok()?);
    let expansion = expansion_of(options.into(), reader.u32().ok()?.into())?;
    let (mut layers, mut bytes_left) = (Vec::new(), SKETCH_BYTES_MAX);
    for _ in 0..count {
        let (bytes, bits, layer_len) = (reader.u64().ok()?, reader.u64().ok()?, reader.u64().ok()?);
        bytes_left = bytes_left.checked_sub(bytes)?;
        let error_rate = f64::from_bits(reader.u64().ok()?);
        let bits_per_item = f64::from_bits(reader.u64().ok()?);
        let (hashes, capacity) = (reader.u32().ok()?, reader.u64().ok()?);
        let size = Size { capacity, error_rate, bits_per_item };
        let is_rounded = reader.byte().ok()? != 0;
        if is_rounded || bits != 8 * bytes || hashes != size.hashes() {
            return None;
        }
        layers.push(Layer::from_parts(size, layer_len, LayerBytes::zeros(bytes as usize))?);
    }
    let filter = Bloom::from_layers(expansion, layers)?;
    (reader.is_done() && filter.len() == len).then_some(filter)
}
