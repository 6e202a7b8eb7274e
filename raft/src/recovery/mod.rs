//! Brings back a replica that lost data, without letting it harm its group.
//!
//! Raft assumes that a replica never forgets its vote or an entry that it acknowledged. One that does could help to
//! elect a leader that lacks committed entries. So it neither votes nor leads until it has caught up;
//! `group::condition` has the rules. A replica loses data in two ways, each with a part on disk and a part that runs in
//! the group:
//!
//! | cause | on disk | in the group |
//! |---|---|---|
//! | its data folder is empty or an old copy | [`marks`] detects that | [`data_loss`] fetches the entries |
//! | its state contradicts its group's | [`refill`] sets the data aside | [`starting_over`] detects that |
//!
//! Left out: a torn tail of the log, which loses nothing that was synced (`log::recovery`).

mod data_loss;
pub(crate) mod marks;
pub(crate) mod refill;
mod starting_over;

pub(crate) use self::starting_over::await_refill;
