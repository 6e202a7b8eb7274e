//! The tokens by which clients name their commands: a Unix time in milliseconds, a hyphen, and any name that no other
//! command gets.
//!
//! The time says until when the reply is kept. After that nobody knows whether the command has run, so the token is
//! refused: it never counts as new.

use resp::Reply;

use crate::number::parse_i64;

/// How long a reply is kept, from the token's time on. Clients try again for seconds, at most for minutes.
pub(crate) const KEPT_MS: u64 = 5 * 60 * 1000;

/// The longest token: ten times a UUID and its time.
const BYTES_MAX: usize = 512;

/// The reply for a token whose first reply may be gone.
pub(super) const EXPIRED: Reply<'static> =
    Reply::error("UNKNOWN the token has expired: the command may or may not have been executed");

/// A token that is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Token {
    /// When it expires, in Unix milliseconds.
    pub(super) expires_at_ms: u64,
}

impl Token {
    pub(super) fn read(token: &[u8], now_ms: u64) -> Result<Token, Reply<'static>> {
        let time_ms = time_ms(token).ok_or(Reply::error(
            "ERR the token has to be the Unix time in milliseconds, a hyphen and a unique name",
        ))?;
        if time_ms > now_ms.saturating_add(KEPT_MS) {
            return Err(Reply::error("ERR the token's time is ahead of the server's clock"));
        }
        let expires_at_ms = time_ms.saturating_add(KEPT_MS);
        match now_ms < expires_at_ms {
            true => Ok(Token { expires_at_ms }),
            false => Err(EXPIRED),
        }
    }

    /// The time that the client gave it.
    pub(super) fn time_ms(self) -> u64 {
        self.expires_at_ms - KEPT_MS
    }
}

fn time_ms(token: &[u8]) -> Option<u64> {
    let hyphen = token.iter().position(|byte| *byte == b'-')?;
    let is_named = hyphen + 1 < token.len() && token.len() <= BYTES_MAX;
    u64::try_from(parse_i64(&token[..hyphen])?).ok().filter(|_| is_named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_for_five_minutes_around_its_time() {
        let now_ms = 1_700_000_000_000;
        let read = |time_ms: u64| Token::read(format!("{time_ms}-a").as_bytes(), now_ms);
        assert_eq!(read(now_ms), Ok(Token { expires_at_ms: now_ms + KEPT_MS }));
        assert!(read(now_ms - KEPT_MS + 1).is_ok());
        assert!(read(now_ms - KEPT_MS).is_err());
        assert!(read(now_ms + KEPT_MS).is_ok());
        assert!(read(now_ms + KEPT_MS + 1).is_err());
    }

    #[test]
    fn malformed_tokens_are_refused() {
        let long = format!("1-{}", "x".repeat(BYTES_MAX));
        for token in ["", "a", "1", "1-", "-1-a", "x-1", " 1-a", "99999999999999999999-a", &long] {
            assert!(time_ms(token.as_bytes()).is_none(), "{token}");
        }
    }
}
