//! The payload of FUNCTION DUMP and RESTORE: the source code of each library.

use std::borrow::Cow;

use super::reader::Reader;
use super::{PayloadError, with_footer, without_footer, writer};
use crate::budget::Budget;

/// The opcode before each library.
pub(super) const LIBRARY: u8 = 245;

/// The payload of libraries, given by their source code.
pub(crate) fn dump_libraries<'l>(texts: impl Iterator<Item = &'l [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for text in texts {
        out.push(LIBRARY);
        writer::put_string(&mut out, text);
    }
    with_footer(out)
}

/// The source code of a payload's libraries.
pub(crate) fn load_libraries(payload: &[u8]) -> Result<Vec<Cow<'_, [u8]>>, PayloadError> {
    let (body, _) = without_footer(payload).ok_or(PayloadError::Footer)?;
    // This runs only on a draft, whose effects have the texts.
    let budget = Budget::new();
    let mut reader = Reader::within(body, &budget);
    let mut texts = Vec::new();
    while !reader.is_done() {
        if reader.byte().map_err(PayloadError::Value)? != LIBRARY {
            return Err(PayloadError::Value("given type is not a function"));
        }
        let text = reader.string().map(Cow::into_owned);
        let failed = |_| PayloadError::Value("failed loading the given functions payload");
        texts.push(Cow::Owned(text.map_err(failed)?));
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dumped_libraries_load_again() {
        let texts: [&[u8]; 3] = [b"#!lua name=a\n", b"", &[b'x'; 70_000]];
        let payload = dump_libraries(texts.into_iter());
        let loaded = load_libraries(&payload).unwrap();
        assert!(loaded.iter().map(|text| &text[..]).eq(texts));
        assert_eq!(load_libraries(&payload[1..]), Err(PayloadError::Footer));
        assert!(matches!(
            load_libraries(&with_footer(vec![0, 1, b'x'])),
            Err(PayloadError::Value(_))
        ));
        assert!(matches!(
            load_libraries(&with_footer(vec![LIBRARY, 9])),
            Err(PayloadError::Value(_))
        ));
    }
}
