//! Decodes arbitrary messages between replicas: each is refused, or keeps its meaning when it is
//! encoded again.

use std::fmt::Debug;

use prost::Message;

use crate::pb;
use crate::wire::{self, Malformed};

/// Runs one input; panics if it finds a bug.
pub(crate) fn run(input: &[u8]) {
    match input.split_first() {
        Some((0..=127, bytes)) => {
            let read = wire::read_append_request;
            assert_round_trip(bytes, read, wire::append_request);
        }
        Some((128..=159, bytes)) => {
            assert_round_trip(bytes, wire::read_append_reply, wire::append_reply);
        }
        Some((160..=191, bytes)) => {
            let read = |request| {
                wire::read_vote_request(request, openraft::impls::Vote::new_committed(1, 1))
            };
            assert_round_trip(bytes, read, |read| wire::vote_request(&read));
        }
        Some((192..=223, bytes)) => {
            assert_round_trip(bytes, wire::read_vote_reply, |read| wire::vote_reply(&read));
        }
        Some((224.., bytes)) => {
            let read = |manifest: pb::Manifest| {
                wire::read_stored_membership(manifest.membership_id, manifest.membership)
            };
            assert_round_trip(bytes, read, |stored| {
                let (membership_id, membership) = wire::stored_membership(&stored);
                pb::Manifest { membership_id, membership, ..pb::Manifest::default() }
            });
        }
        None => {}
    }
}

fn assert_round_trip<M: Message + Clone + Default + PartialEq + Debug, T>(
    bytes: &[u8],
    read: impl Fn(M) -> Result<T, Malformed>,
    write: impl Fn(T) -> M,
) {
    let Ok(decoded) = M::decode(bytes).map_err(drop).and_then(|sent| read(sent).map_err(drop))
    else {
        return;
    };
    let sent = write(decoded);
    let again = read(sent.clone()).map(write);
    assert_eq!(again, Ok(sent));
}
