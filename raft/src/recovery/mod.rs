//! Brings back a replica that lost data, without letting it harm its group.
//!
//! Raft assumes that a replica never forgets its vote or an entry that it acknowledged. One that does could help to
//! elect a leader that lacks committed entries. So it neither votes nor leads until it has caught up;
//! `group::condition` has the rules. A replica loses data in three ways, each with a part on disk and a part that runs
//! in the group:
//!
//! | cause | on disk | in the group |
//! |---|---|---|
//! | its data folder is empty or an old copy | [`marks`] detects that | [`data_loss`] fetches the entries |
//! | its data folder was copied or moved | [`site`] detects that | the same, after the original is shut out |
//! | its state contradicts its group's | [`refill`] sets the data aside | [`starting_over`] detects that |
//!
//! Left out: a torn tail of the log, which loses nothing that was synced (`log::recovery`).

mod data_loss;
pub(crate) mod folder;
pub(crate) mod marks;
pub(crate) mod refill;
pub(crate) mod site;
mod starting_over;

pub(crate) use self::starting_over::await_refill;
