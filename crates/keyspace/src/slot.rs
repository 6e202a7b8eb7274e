//! A key's slot: CRC16 (XMODEM) of the key or its hash tag, modulo 16,384, as in Redis Cluster.

/// The number of slots.
pub const SLOTS: u16 = 16_384;

/// The polynomial x^16 + x^12 + x^5 + 1, its highest bit implied.
const POLYNOMIAL: u16 = 0x1021;

/// `TABLES[n][byte]` is the CRC of `byte` followed by `n` zero bytes. Eight bytes are processed at
/// a time: byte by byte, each lookup waits for the previous one, which costs 30 ns for a key of 16
/// bytes, on every command.
static TABLES: [[u16; 256]; 8] = tables();

/// The slot of `key`: only the part between the first `{` and the next `}` counts, if not empty.
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(hash_tag(key)) % SLOTS
}

/// Whether a hash tag determines the key's slot. Then the slot stays the same if text is appended.
pub(crate) fn has_hash_tag(key: &[u8]) -> bool {
    hash_tag(key).len() < key.len()
}

/// The part of `key` that determines its slot.
fn hash_tag(key: &[u8]) -> &[u8] {
    if !has_open(key) {
        return key;
    }
    let Some(open) = key.iter().position(|byte| *byte == b'{') else { return key };
    let tail = &key[open + 1..];
    match tail.iter().position(|byte| *byte == b'}') {
        None | Some(0) => key,
        Some(close) => &tail[..close],
    }
}

/// Whether the key contains a `{`. Checks eight bytes at a time, since most keys have none.
fn has_open(key: &[u8]) -> bool {
    const ONES: u64 = u64::MAX / 255;
    // Detects a zero byte: the lowest one borrows from its highest bit.
    let has = |eight: &[u8; 8]| {
        let others = u64::from_le_bytes(*eight) ^ (ONES * u64::from(b'{'));
        others.wrapping_sub(ONES) & !others & (ONES << 7) != 0
    };
    match key.last_chunk() {
        Some(last) => has(last) || key.as_chunks().0.iter().any(has),
        None => key.contains(&b'{'),
    }
}

fn crc16(bytes: &[u8]) -> u16 {
    let mut crc: u16 = 0;
    let (chunks, rest) = bytes.as_chunks::<8>();
    for chunk in chunks {
        let [high, low] = crc.to_be_bytes();
        crc = TABLES[7][usize::from(chunk[0] ^ high)]
            ^ TABLES[6][usize::from(chunk[1] ^ low)]
            ^ TABLES[5][usize::from(chunk[2])]
            ^ TABLES[4][usize::from(chunk[3])]
            ^ TABLES[3][usize::from(chunk[4])]
            ^ TABLES[2][usize::from(chunk[5])]
            ^ TABLES[1][usize::from(chunk[6])]
            ^ TABLES[0][usize::from(chunk[7])];
    }
    for byte in rest {
        let [high, low] = crc.to_be_bytes();
        crc = u16::from_be_bytes([low, 0]) ^ TABLES[0][usize::from(high ^ byte)];
    }
    crc
}

const fn tables() -> [[u16; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut n = 0;
        while n < 8 {
            let mut bit = 0;
            while bit < 8 {
                let carry = crc & 0x8000 != 0;
                crc <<= 1;
                if carry {
                    crc ^= POLYNOMIAL;
                }
                bit += 1;
            }
            tables[n][byte] = crc;
            n += 1;
        }
        byte += 1;
    }
    tables
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn crc16_has_the_check_value_of_xmodem() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn slots_are_those_of_redis() {
        let known: [(&[u8], u16); 7] = [
            (b"", 0),
            (b"foo", 12_182),
            (b"bar", 5_061),
            (b"hello", 866),
            (b"somekey", 11_058),
            (b"foo{hash_tag}", 2_515),
            (b"bar{hash_tag}", 2_515),
        ];
        for (key, slot) in known {
            assert_eq!(slot_of(key), slot, "{}", key.escape_ascii());
        }
    }

    #[test]
    fn only_the_first_tag_that_is_not_empty_counts() {
        assert_eq!(slot_of(b"{user1000}.following"), slot_of(b"user1000"));
        assert_eq!(hash_tag(b"foo{}{bar}"), b"foo{}{bar}");
        assert_eq!(hash_tag(b"foo{{bar}}zap"), b"{bar");
        assert_eq!(hash_tag(b"foo{bar}{zap}"), b"bar");
        assert_eq!(hash_tag(b"}{a"), b"}{a");
    }

    proptest! {
        #[test]
        fn crc16_equals_the_bitwise_definition(bytes: Vec<u8>) {
            let mut crc: u16 = 0;
            for byte in &bytes {
                crc ^= u16::from(*byte) << 8;
                for _ in 0..8 {
                    crc = if crc & 0x8000 != 0 { crc << 1 ^ POLYNOMIAL } else { crc << 1 };
                }
            }
            prop_assert_eq!(crc16(&bytes), crc);
        }

        #[test]
        fn an_open_brace_is_found_at_any_position(mut bytes: Vec<u8>, index: prop::sample::Index) {
            bytes.retain(|byte| *byte != b'{');
            prop_assert!(!has_open(&bytes));
            bytes.insert(index.index(bytes.len() + 1), b'{');
            prop_assert!(has_open(&bytes));
        }
    }
}
