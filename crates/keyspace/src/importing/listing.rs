//! Questions about a whole slot, by which an import finds keys that its source does not have.

use resp::Reply;

use crate::access::View;
use crate::command::Args;
use crate::slot_data::is_live;

/// Returns how many keys the slot has in the database, expired ones too.
pub const COUNT_KEYS: &[u8] = b"COUNT-KEYS";

/// With a cursor, at first 0. Returns the next cursor, 0 at the end, and then names of keys that have not expired.
pub const LIST_KEYS: &[u8] = b"LIST-KEYS";

/// Keys that one answer looks at, unless the next has the same hash.
const LISTED_MAX: usize = 1_000;

/// `None`: it is another command. `tag` is a key of the slot.
pub(super) fn answer(view: &View<'_>, tag: &[u8], args: Args<'_>) -> Option<Reply<'static>> {
    let table = || view.table_beside(tag);
    match *args {
        [COUNT_KEYS] => Some(Reply::Integer(table().map_or(0, |table| table.len() as i64))),
        [LIST_KEYS, cursor] => {
            let from: u32 = str::from_utf8(cursor).ok()?.parse().ok()?;
            let (mut items, mut last) = (vec![Reply::Integer(0)], from);
            for (count, (hash, packed)) in
                table().into_iter().flat_map(|table| table.iter_from(from)).enumerate()
            {
                if count >= LISTED_MAX && hash > last {
                    items[0] = Reply::Integer(hash.into());
                    break;
                }
                last = hash;
                items.extend(
                    is_live(packed, view.now_ms())
                        .then(|| Reply::Bulk(packed.key().to_vec().into())),
                );
            }
            Some(Reply::Array(items))
        }
        _ => None,
    }
}
