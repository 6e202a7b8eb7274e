//! A message on its way, and its form between processes.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint, encoded_len_varint};
use prost::{DecodeError, Message as _};
use proto::post::{Kind, Letter, Position, Source};

/// The fields of [`Letter`] that are written without a copy of their own.
const CHANNEL_TAG: u32 = 2;
const MESSAGE_TAG: u32 = 3;

/// What is published.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Publication<'a> {
    /// Never [`Kind::Pattern`].
    pub kind: Kind,
    /// The channel.
    pub channel: &'a [u8],
    /// The message.
    pub message: &'a [u8],
    /// The nodes of this shard publish it themselves.
    pub except_shard: Option<u32>,
    /// `None`: it is from no log.
    pub origin: Option<Origin>,
}

/// Where in a shard's log a message is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Origin {
    /// The log.
    pub source: Source,
    /// The place in it.
    pub position: Position,
    /// An earlier leader may have sent it.
    pub is_repeated: bool,
    /// How long ago the command of such a one was sent, at least; `None`: that is not known.
    pub age_ms: Option<u32>,
}

impl Origin {
    /// Whether it may have been published within this time before now.
    pub(super) fn is_within(&self, time: Duration) -> bool {
        // The sender's clock may run faster.
        time >= Duration::from_millis(self.age_ms.unwrap_or(0).into()) * 7 / 8
    }
}

impl<'a> Publication<'a> {
    /// For all subscribers, and from no log.
    pub fn new(kind: Kind, channel: &'a [u8], message: &'a [u8]) -> Publication<'a> {
        Publication { kind, channel, message, except_shard: None, origin: None }
    }

    pub(super) fn of_letter(letter: &'a Letter) -> Publication<'a> {
        let &Letter { except_shard, is_repeated, age_ms, .. } = letter;
        let origin = letter.source.zip(letter.position);
        let origin =
            origin.map(|(source, position)| Origin { source, position, is_repeated, age_ms });
        let plain = Publication::new(letter.kind(), &letter.channel, &letter.message);
        Publication { except_shard, origin, ..plain }
    }

    /// Appends it as a [`Letter`], after its length.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let rest = Letter {
            kind: self.kind.into(),
            except_shard: self.except_shard,
            source: self.origin.map(|origin| origin.source),
            position: self.origin.map(|origin| origin.position),
            is_repeated: self.origin.is_some_and(|origin| origin.is_repeated),
            age_ms: self.origin.and_then(|origin| origin.age_ms),
            ..Letter::default()
        };
        let field_bytes = |bytes: &[u8]| 1 + encoded_len_varint(bytes.len() as u64) + bytes.len();
        let bytes = rest.encoded_len() + field_bytes(self.channel) + field_bytes(self.message);
        out.reserve(encoded_len_varint(bytes as u64) + bytes);
        encode_varint(bytes as u64, out);
        rest.encode_raw(out);
        for (tag, bytes) in [(CHANNEL_TAG, self.channel), (MESSAGE_TAG, self.message)] {
            encode_key(tag, WireType::LengthDelimited, out);
            encode_varint(bytes.len() as u64, out);
            out.put_slice(bytes);
        }
    }
}

/// Finds the letters in the pieces of their sequence. Holds one letter and one piece at most.
#[derive(Default)]
pub(super) struct Letters {
    /// The last piece, from the beginning of a letter.
    whole: Bytes,
    /// Or else a letter that has come in several pieces.
    partial: BytesMut,
}

impl Letters {
    pub(super) fn is_empty(&self) -> bool {
        self.whole.is_empty() && self.partial.is_empty()
    }

    /// Whether [`Letters::next`] has one.
    pub(super) fn has_next(&self) -> bool {
        begins_with_letter(&self.whole)
    }

    pub(super) fn push(&mut self, piece: Bytes) {
        if self.is_empty() {
            self.whole = piece;
            return;
        }
        self.partial.extend_from_slice(&std::mem::take(&mut self.whole));
        self.partial.extend_from_slice(&piece);
        if begins_with_letter(&self.partial) {
            self.whole = std::mem::take(&mut self.partial).freeze();
        }
    }

    /// The next letter, and how many bytes it has taken.
    pub(super) fn next(&mut self) -> Result<Option<(Letter, usize)>, DecodeError> {
        if !self.has_next() {
            return Ok(None);
        }
        let before = self.whole.len();
        let letter = Letter::decode_length_delimited(&mut self.whole)?;
        let bytes = before - self.whole.len();
        if self.whole.is_empty() {
            // An empty slice would keep its whole buffer.
            self.whole = Bytes::new();
        }
        Ok(Some((letter, bytes)))
    }
}

fn begins_with_letter(mut bytes: &[u8]) -> bool {
    !bytes.is_empty() && decode_varint(&mut bytes).is_ok_and(|length| length <= bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_found_wherever_their_sequence_is_cut() {
        let source = Source { shard: 2, founding: 7, ..Source::default() };
        let position = Position { term: 1, index: 9, ordinal: 3 };
        let origin = Some(Origin { source, position, is_repeated: true, age_ms: Some(40) });
        let sent = [
            Publication::new(Kind::Channel, b"", b""),
            Publication::new(Kind::Shard, b"news", &[b'x'; 300]),
            Publication {
                origin,
                except_shard: Some(0),
                ..Publication::new(Kind::Channel, b"c", b"m")
            },
        ];
        let mut sequence = BytesMut::new();
        sent.iter().for_each(|publication| publication.encode(&mut sequence));
        for piece_bytes in 1..=sequence.len() {
            let (mut letters, mut found) = (Letters::default(), Vec::new());
            for piece in sequence.chunks(piece_bytes) {
                letters.push(Bytes::copy_from_slice(piece));
                found.extend(std::iter::from_fn(|| letters.next().unwrap()));
            }
            let got: Vec<_> = found.iter().map(|(it, _)| Publication::of_letter(it)).collect();
            assert_eq!(got, sent);
            assert_eq!(found.iter().map(|(_, bytes)| bytes).sum::<usize>(), sequence.len());
            assert!(letters.is_empty());
        }
    }
}
