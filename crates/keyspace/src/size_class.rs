//! The sizes in which allocators hand out memory. Whoever asks for a whole one can grow in it for free.

/// The distance of the smallest classes.
const STEP_BYTES_MIN: usize = 16;

/// The size of the allocation that an allocator makes for this many bytes: mimalloc, like others, has a class
/// every 16 bytes up to 128, and then four between powers of two.
pub(crate) const fn size_class(bytes: usize) -> usize {
    let step = bytes.next_power_of_two() / 8;
    bytes.next_multiple_of(if step > STEP_BYTES_MIN { step } else { STEP_BYTES_MIN })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_wastes_at_most_a_fifth_or_15_bytes() {
        let classes =
            [(1, 16), (16, 16), (17, 32), (128, 128), (129, 160), (641, 768), (8193, 10240)];
        for (bytes, class) in classes {
            assert_eq!(size_class(bytes), class);
            assert_eq!(size_class(class), class);
        }
        assert!((1..70_000).all(|bytes| size_class(bytes) - bytes < 16.max(bytes / 4)));
    }
}
