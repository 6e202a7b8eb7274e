//! The key with which an archive is encrypted.

use std::fmt;
use std::path::Path;

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};

use crate::ArchiveError;

/// The length of a random 128-bit key in hexadecimal. Shorter secrets could be guessed.
const CHARACTERS_MIN: usize = 32;
/// Makes the keys of archives differ from others that are derived from the same secret.
const PURPOSE: &[u8] = b"ringfort archive 1";

/// The secret of an archive. Each object is encrypted with a key of its own, derived from it.
#[derive(Clone)]
pub struct Key {
    secret: Prk,
    /// Whether its file begins with a byte order mark.
    has_mark: bool,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// The length of a derived value.
struct Bytes16;

impl KeyType for Bytes16 {
    fn len(&self) -> usize {
        16
    }
}

impl Key {
    /// Reads a key from a file. White space at its ends does not count.
    pub fn read(path: &Path) -> Result<Key, ArchiveError> {
        let refused = |why: String| ArchiveError::Refused(format!("{}: {why}", path.display()));
        let text = std::fs::read(path).map_err(|error| refused(error.to_string()))?;
        Key::new(text.trim_ascii()).ok_or_else(|| {
            refused(format!(
                "a key has at least {CHARACTERS_MIN} random characters; `openssl rand -hex 32` makes one"
            ))
        })
    }

    /// `None`: it is too short.
    pub(crate) fn new(secret: &[u8]) -> Option<Key> {
        let is_long = secret.len() >= CHARACTERS_MIN;
        let marks: [&[u8]; 3] = [b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];
        let has_mark = marks.iter().any(|mark| secret.starts_with(mark));
        is_long.then(|| Key { secret: Salt::new(HKDF_SHA256, PURPOSE).extract(secret), has_mark })
    }

    /// The rest of a sentence which says that it is the wrong key.
    pub(crate) fn hint(&self) -> &'static str {
        match self.has_mark {
            true => "; the key's file begins with a byte order mark: save it as plain ASCII",
            false => "",
        }
    }

    /// Identifies the key without revealing it.
    pub(crate) fn check_value(&self) -> String {
        let mut value = [0; 16];
        let derived = self.secret.expand(&[b"check"], Bytes16).and_then(|okm| okm.fill(&mut value));
        derived.expect("16 bytes are not too many");
        value.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The key of the object with this salt and name.
    pub(crate) fn of_object(&self, salt: &[u8], name: &str) -> LessSafeKey {
        let info = [b"object", salt, name.as_bytes()];
        let derived = self.secret.expand(&info, &AES_256_GCM).expect("32 bytes are not too many");
        LessSafeKey::new(UnboundKey::from(derived))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_can_be_guessed_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "secret\n").unwrap();
        let refused = Key::read(file.path()).unwrap_err().to_string();
        assert!(refused.contains("at least 32 random characters"), "{refused}");
        std::fs::write(file.path(), format!("{}\r\n", "k".repeat(32))).unwrap();
        let key = Key::read(file.path()).unwrap();
        assert_eq!(key.check_value(), Key::new(&[b'k'; 32]).unwrap().check_value());
        assert_ne!(key.check_value(), Key::new(&[b'j'; 32]).unwrap().check_value());
    }
}
