//! LZF, Redis' compression of strings: literal bytes, and copies of what is up to 8 KiB back.
//!
//! Leaves out compression: readers accept strings without it.

use crate::wire::Fault;

/// A control byte below this starts literal bytes: one more than its value.
const LITERALS: u8 = 1 << 5;

/// The longest copy, which takes three bytes of input.
const COPY_BYTES_MAX: usize = 264;
const COPY_INPUT_BYTES: usize = 3;

const CORRUPT: Fault = "a compressed string is corrupt";

/// Decompresses to exactly `len` bytes. Allocates nothing if the input is too short for that
/// length.
pub(super) fn decompress(mut input: &[u8], len: usize) -> Result<Vec<u8>, Fault> {
    if !may_reach(input, len) {
        return Err(CORRUPT);
    }
    let mut out = Vec::with_capacity(len);
    while let [control, rest @ ..] = input {
        if *control < LITERALS {
            let (literals, rest) =
                rest.split_at_checked(usize::from(*control) + 1).ok_or(CORRUPT)?;
            out.extend_from_slice(literals);
            input = rest;
        } else {
            input = copy_back(*control, rest, &mut out, len)?;
        }
        if out.len() > len {
            return Err(CORRUPT);
        }
    }
    if out.len() == len { Ok(out) } else { Err(CORRUPT) }
}

/// Whether the input is long enough to decompress to `len` bytes.
pub(super) fn may_reach(input: &[u8], len: usize) -> bool {
    len / COPY_BYTES_MAX <= input.len() / COPY_INPUT_BYTES + 1
}

/// Appends a copy of earlier output. Returns the rest of the input.
fn copy_back<'i>(
    control: u8,
    mut rest: &'i [u8],
    out: &mut Vec<u8>,
    len: usize,
) -> Result<&'i [u8], Fault> {
    let mut next = || {
        let (first, tail) = rest.split_first().ok_or(CORRUPT)?;
        rest = tail;
        Ok::<usize, Fault>(usize::from(*first))
    };
    let mut count = usize::from(control >> 5) + 2;
    if control >> 5 == 7 {
        count += next()?;
    }
    let back = (usize::from(control & 0x1F) << 8 | next()?) + 1;
    let start = out.len().checked_sub(back).ok_or(CORRUPT)?;
    if out.len() + count > len {
        return Err(CORRUPT);
    }
    if back >= count {
        out.extend_from_within(start..start + count);
    } else {
        // The copy may contain its own first bytes again.
        for at in start..start + count {
            out.push(out[at]);
        }
    }
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn literals_and_copies_are_decompressed() {
        assert_eq!(decompress(b"\x02abc", 3).unwrap(), b"abc");
        // A copy of six from one back, then of three from nine back.
        assert_eq!(decompress(b"\x01ab\x80\x00\x20\x07", 11).unwrap(), b"abbbbbbbabb");
        // A long copy has its length in an extra byte.
        assert_eq!(decompress(b"\x00a\xe0\xff\x00", 265).unwrap(), vec![b'a'; 265]);
        assert_eq!(decompress(b"", 0).unwrap(), b"");
    }

    #[test]
    fn corrupt_input_is_refused() {
        let table: [(&[u8], usize); 8] = [
            (b"\x02ab", 3),
            (b"\x02abc", 2),
            (b"\x02abc", 4),
            (b"\x20\x00", 3),
            (b"\x00a\x20", 4),
            (b"\x00a\xe0", 4),
            (b"\x00a\x20\x01", 4),
            (b"\x00a", usize::MAX),
        ];
        for (input, len) in table {
            assert_eq!(decompress(input, len), Err(CORRUPT), "{input:?} {len}");
        }
    }

    proptest! {
        #[test]
        fn any_input_gives_the_right_length_or_an_error(input: Vec<u8>, len in 0..10_000_usize) {
            if let Ok(out) = decompress(&input, len) {
                prop_assert_eq!(out.len(), len);
            }
        }
    }
}
