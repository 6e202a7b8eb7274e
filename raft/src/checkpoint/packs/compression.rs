//! Compresses the chunks of a pack, as long as that pays.
//!
//! Images, encrypted values and base64 shrink by a quarter at most, and trying takes longer than everything else that a
//! checkpoint does with them. So after such chunks the compressor backs off, and the next ones are stored as they are.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io;

use zstd::bulk::Decompressor;

/// The cheapest: state is written again and again, and read rarely.
const LEVEL: i32 = 1;
/// Smaller chunks are always compressed: they shrink less whatever is in them, so they say nothing about the others.
const SAMPLE_BYTES_MIN: usize = 4 * 1024;
/// Chunks that are skipped in a row: at most a mebibyte that might have shrunk.
const SKIPPED_MAX: u32 = 16;

/// Compresses chunks, and backs off while that saves too little.
pub(super) struct Compressor {
    zstd: zstd::bulk::Compressor<'static>,
    /// Chunks to skip after the next one that shrinks too little; it doubles each time.
    backoff: u32,
    /// Chunks that are still to be skipped.
    skipping: u32,
}

impl Compressor {
    pub(super) fn new() -> io::Result<Compressor> {
        Ok(Compressor { zstd: zstd::bulk::Compressor::new(LEVEL)?, backoff: 0, skipping: 0 })
    }

    /// What to store: the chunk itself, or fewer bytes for [`decompress`].
    pub(super) fn compress<'a>(&mut self, chunk: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        let is_sample = chunk.len() >= SAMPLE_BYTES_MIN;
        if is_sample && self.skipping > 0 {
            self.skipping -= 1;
            return Ok(Cow::Borrowed(chunk));
        }
        let compressed = self.zstd.compress(chunk)?;
        if is_sample {
            let pays = compressed.len() <= chunk.len() / 3 * 2;
            (self.skipping, self.backoff) = match pays {
                true => (0, 0),
                false => (self.backoff, (self.backoff * 2).clamp(1, SKIPPED_MAX)),
            };
        }
        Ok(if compressed.len() < chunk.len() { compressed.into() } else { chunk.into() })
    }
}

/// A compressed chunk of at most `bytes_max`.
pub(super) fn decompress(stored: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    thread_local! {
        /// A new one asks the processor for its features, which takes longer in a virtual machine than a small chunk.
        static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
    }
    DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(stored, bytes_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shrinks by a quarter, as base64 does.
    fn noise(bytes: usize) -> Vec<u8> {
        let mut state = 1_u64;
        let next = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            b'0' + (state >> 58) as u8
        };
        (0..bytes).map(next).collect()
    }

    /// How many of these chunks were compressed.
    fn compressed<'a>(
        compressor: &mut Compressor,
        chunks: impl Iterator<Item = &'a [u8]>,
    ) -> usize {
        let is_compressed = |chunk: &&[u8]| match compressor.compress(chunk).unwrap() {
            Cow::Borrowed(_) => false,
            Cow::Owned(stored) => {
                assert_eq!(decompress(&stored, chunk.len()).unwrap(), *chunk);
                true
            }
        };
        chunks.filter(is_compressed).count()
    }

    #[test]
    fn chunks_that_hardly_shrink_are_only_sampled_until_others_come() {
        let (noise, text) = (noise(SAMPLE_BYTES_MIN), vec![b'x'; SAMPLE_BYTES_MIN]);
        let mut compressor = Compressor::new().unwrap();
        let mut times =
            |chunk, count| compressed(&mut compressor, std::iter::repeat_n(chunk, count));
        assert!(times(&noise[..], 200) < 20);
        assert_eq!(times(&text[..100], 10), 10, "small chunks are never skipped");
        assert!(times(&text[..], 200) >= 200 - SKIPPED_MAX as usize);
    }

    #[test]
    fn single_chunks_that_hardly_shrink_do_not_keep_others_from_it() {
        let (noise, text) = (noise(SAMPLE_BYTES_MIN), vec![b'x'; SAMPLE_BYTES_MIN]);
        let mixed = [&noise[..], &text[..]].into_iter().cycle().take(100);
        assert_eq!(compressed(&mut Compressor::new().unwrap(), mixed), 100);
    }

    #[test]
    fn a_damaged_chunk_does_not_affect_the_next_one() {
        let text = vec![b'x'; 1_000];
        let stored = Compressor::new().unwrap().compress(&text).unwrap().into_owned();
        assert!(decompress(&stored[..stored.len() - 1], text.len()).is_err());
        assert!(decompress(&stored, text.len() - 1).is_err());
        assert_eq!(decompress(&stored, text.len()).unwrap(), text);
    }
}
