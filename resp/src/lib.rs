//! RESP2 and RESP3 codec: parses requests and encodes replies for servers, and the reverse for
//! clients. No I/O.
//!
//! Servers use [`Parser`] and [`Reply`]; clients use [`encode_request`] and [`ReplyDecoder`].
//!
//! Leaves out: sockets, the meaning of commands, and RESP3's streamed types (`$?`, `*?`), which
//! Redis never sends.

mod client;
mod double;
mod inline;
mod number;
mod parser;
mod reply;

pub use client::{DecodeError, REPLY_DEPTH_MAX, ReplyDecoder, Value, encode_request};
pub use double::DoubleText;
pub use inline::split_words;
pub use parser::{
    ARGS_MAX, ArgVec, BULK_BYTES_MAX, INLINE_BYTES_MAX, Limits, Parser, ProtocolError,
    UNAUTHENTICATED_ARGS_MAX, UNAUTHENTICATED_BULK_BYTES_MAX,
};
pub use reply::{
    Protocol, Reply, Sink, Size, encode_array_header, encode_map_header, encode_push_header,
    encode_set_header,
};
