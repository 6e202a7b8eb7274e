//! Every limit of the network between replicas, in one place.

use std::time::Duration;

/// Room for one largest payload with its neighbours; the log hands out batches far below it
/// unless a single entry is larger. Applies after the caller was admitted.
pub(super) const APPEND_BYTES_MAX: usize = crate::group::PAYLOAD_BYTES_MAX + 16 * 1024 * 1024;
/// Appends in flight to one follower: as many as openraft's follower takes before it waits for its disk.
pub(super) const APPENDS_UNANSWERED_MAX: u64 = 64;
/// Votes, heartbeats and all replies: a few numbers, or the addresses of some members.
pub(super) const SMALL_BYTES_MAX: usize = 64 * 1024;
/// A chunk is 64 KiB; a manifest has some 30 bytes for each unit, so that this is room for half a
/// million of them.
pub(super) const SNAPSHOT_PART_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Chunks read ahead while the network is slower than the disk, or the other way round.
pub(super) const SNAPSHOT_PARTS_IN_FLIGHT: usize = 8;

/// A peer anywhere on Earth answers a SYN within this time; one that is gone never does.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);
/// Ping a silent connection this often...
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// ...and give it up when no answer came for this long. Generous, since a machine whose
/// processors are saturated answers late, and a new connection would not be faster.
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// When a path that still works is replaced, its requests in flight have this long to get their answers, on a local
/// network with fast disks.
pub(super) const DRAIN_MAX: Duration = Duration::from_secs(2);
/// The same when a relay is left only because the link has healed. That is not urgent, and a request may wait this long
/// for memory.
pub(super) const RELAY_DRAIN_MAX: Duration = Duration::from_secs(60);
/// Bytes a stream may send before the receiver has taken them: many batches of 10 KB, so that
/// appends are never stop-and-wait, yet a bound on what a stuck follower costs.
pub(super) const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// All streams of a connection: the most that HTTP/2 allows, so that those of nodes that are stuck do not hold up the
/// others. The streams' own windows bound the memory.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = i32::MAX.unsigned_abs();
/// The longest HTTP/2 frame that a node receives. Each takes a system call on both sides, so the default of 16 KiB
/// would cost a large entry a hundred of them. The tracer has the same limit.
pub(super) const FRAME_BYTES_MAX: u32 = 256 * 1024;
/// Streams on one connection: between two machines with 256 nodes each, a few for each pair of nodes.
pub(super) const STREAMS_MAX: u32 = 256 * 256 * 4;
/// Heartbeats between two machines that wait to be sent, or answered: several for each of 257 groups.
pub(super) const HEARTBEATS_MAX: usize = 8_192;
/// Their messages that wait for the connection.
pub(super) const HEARTBEAT_BATCHES_MAX: usize = 16;
/// A group has one heartbeat in flight to each follower, and sends the next one after this time at the latest.
pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// A vote or a transfer of leadership waits for up to two syncs, each behind another one.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(12);
/// A follower that has acknowledged no entries for this long will not, although it may answer heartbeats.
pub(super) const APPEND_SILENCE_MAX: Duration = Duration::from_secs(300);
/// A group that takes longer to answer a heartbeat waits for its disk.
pub(super) const HEARTBEAT_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Calls that were cancelled before the receiver accepted them. A replica that got no processor time
/// finds many. hyper's default of 20 would end the connection, and with it the
/// streams of entries, when it is needed most.
pub(super) const PENDING_RESETS_MAX: usize = 16_384;
/// The tunnels that a process relays. A broken link takes up to six, and each buffers at most a stream's window.
pub(super) const TUNNELS_MAX: usize = 192;
/// Its tunnels for admin clients, which take one for each node of a machine. They are counted apart, since replication
/// must not wait for them.
pub(super) const ADMIN_TUNNELS_MAX: usize = 320;
