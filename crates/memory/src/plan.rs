//! How the memory of a process is divided. Pure: it follows from one measurement and the sizes of the replicas.

use bytesize::ByteSize;

use crate::margin::Margin;
use crate::system::Usage;

/// What a replica takes beside its data: its log's buffers, its threads and its tables of slots.
const REPLICA_BYTES: usize = 30 << 20;

/// What the advice adds for all clients and their work.
const CLIENTS_BYTES: usize = 256 << 20;

/// Work has this share, and clients at least as much, however full the process is.
const WORK_ONE_IN: usize = 16;
const WORK_BYTES_MIN: usize = 8 << 20;
const CLIENTS_BYTES_MIN_MAX: usize = 64 << 20;

/// The data of each replica of a full process may grow by at most so much.
const RESERVE_BYTES_MAX: usize = 8 << 20;

/// The replies that all replicas keep for other nodes may take this share of the spare memory.
const KEPT_ONE_IN: usize = 2;

/// Data without a fitting `maxmemory` come close to the limit when less than so many margins are free.
const CLOSE_MARGINS: usize = 3;

/// The tables of all replicas have this share.
const TABLES_ONE_IN: usize = 16;

/// A restart loads each replica's checkpoint and replays its log, so each passes through its largest size since. Those
/// sizes together may exceed the limit for the data by this share of the process.
const REPLAY_ONE_IN: usize = 16;

/// What one replica takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// The size of its data and indexes.
    pub bytes: usize,
    /// Its `maxmemory`; 0: none.
    pub bytes_max: usize,
    /// By how much its data have been larger since its checkpoint.
    pub shrunk_bytes: usize,
    /// One of its indexes has not fitted, and waits for room.
    pub awaits_room: bool,
    /// The replies that it keeps for other nodes.
    pub kept_bytes: usize,
    /// `None`: it has the current data of its shard.
    pub backlog: Option<Backlog>,
}

/// A replica that has yet to catch up. Its data may be far more than its shard has by now.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// The time of its last entry, in Unix milliseconds. Replicas with a later one wait for it. `None`: all do, since
    /// it is loading or dropping data.
    pub position_ms: Option<u64>,
    /// Whether it has got anywhere lately.
    pub is_moving: bool,
}

/// The memory that a process should have for replicas with these values of `maxmemory`. Checkpoints and fragmentation
/// take up to a third of the data.
pub fn advised_bytes(maxmemory: impl IntoIterator<Item = usize>) -> usize {
    let of_replica = |bytes: usize| bytes.saturating_add(bytes / 3 + REPLICA_BYTES);
    maxmemory.into_iter().map(of_replica).fold(CLIENTS_BYTES, usize::saturating_add)
}

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The measurement.
    pub usage: Usage,
    /// What is free beyond the margin.
    pub spare_bytes: usize,
    /// What is resident, but neither the data with their usual overhead nor charged. Most of it leaves within seconds,
    /// such as the old values of a checkpoint, or entries that are not applied yet.
    pub transient_bytes: usize,
    /// What would be spare without anything but the data and their usual overhead.
    pub beside_data_bytes: usize,
    /// Less than the margin is free.
    pub is_short: bool,
    /// Deleted values have to return their memory to the system, or the next ones might not fit.
    pub(crate) needs_gaps_back: bool,
    /// By how much the data of each replica may grow, if all do; 0: the process is full.
    pub growth_bytes: usize,
    /// A replica with more [`Demand::shrunk_bytes`] has to make a checkpoint, or it would soon stop all growth, or keep
    /// room from an index.
    pub shrunk_bytes_max: usize,
    /// How many replicas there are; at least 1.
    pub replicas: usize,
    /// What requests and replies may take without waiting.
    pub clients_bytes: usize,
    /// The same for those that have waited. It is more if the limit exceeds the advice.
    pub clients_bytes_max: usize,
    /// What long reads and searches may take at once.
    pub work_bytes: usize,
    pub(crate) margin: Margin,
    /// The sum of the replicas' [`Demand::kept_bytes`].
    kept_bytes: usize,
    /// The sum of the replicas' `maxmemory`, and [`advised_bytes`] for it; `None`: a replica has none.
    wanted: Option<(usize, usize)>,
}

impl Plan {
    /// Beside what is charged, the process holds the `resident_bytes` of reservations, such as half-read requests.
    /// `short_at_bytes` is kept from one plan to the next.
    pub(crate) fn of(
        usage: Usage,
        replicas: &[Demand],
        (charged_bytes, resident_bytes): (usize, usize),
        short_at_bytes: &mut Option<usize>,
    ) -> Plan {
        let (limit, count) = (usage.limit_bytes, replicas.len().max(1));
        let data: usize = replicas.iter().map(|it| it.bytes).sum();
        let maxmemory = || replicas.iter().map(|it| it.bytes_max);
        let wanted = (!replicas.is_empty() && maxmemory().all(|max| max > 0))
            .then(|| (maxmemory().fold(0, usize::saturating_add), advised_bytes(maxmemory())));
        let fitting = wanted.filter(|(sum, _)| fits(*sum, limit)).map_or(0, |(sum, _)| sum);
        let data_max = (limit.saturating_sub(count * REPLICA_BYTES) / 5 * 4).max(limit / 2);
        // Eviction lets the data exceed `maxmemory` for a moment, and the replies of ONCE are beside it.
        let data_max = data_max.max(fitting + fitting / 8);
        let margin = Margin::of_limit(limit);
        let spare_bytes = usage.free_bytes.saturating_sub(margin.bytes());
        let is_short = spare_bytes == 0;
        let left_by_data = usage.free_bytes.saturating_add(charged_bytes + resident_bytes);
        let is_near = is_short || left_by_data < margin.bytes() + margin.bytes() / 2;
        // A full process stays so when it only returns what it has just freed, or nobody would see its warning.
        let stays_near = is_near || left_by_data < 2 * margin.bytes() + margin.bytes() / 2;
        *short_at_bytes = short_at_bytes.filter(|_| stays_near).or(is_near.then_some(data));
        let promised = fitting + fitting / 32;
        let room = match *short_at_bytes {
            None => spare_bytes,
            Some(_) if margin.lendable_bytes(usage.free_bytes) == 0 => 0,
            // Values of other sizes do not fit into the gaps, and must not take the margin from the clients for good.
            Some(_) if left_by_data < margin.bytes() => promised.saturating_sub(data),
            // Deleted keys leave room for new ones, though the memory of small ones stays resident.
            Some(bytes) => bytes.max(promised).saturating_sub(data),
        };
        // One replica alone has had its largest size before.
        let shrunk: usize = replicas.iter().filter(|_| count > 1).map(|it| it.shrunk_bytes).sum();
        let slack = limit / REPLAY_ONE_IN;
        let room = room.min(data_max.saturating_sub(data + shrunk.saturating_sub(slack)));
        let is_awaited = shrunk > slack && replicas.iter().any(|it| it.awaits_room);
        let is_replay_tight = is_awaited || (count > 1 && data + shrunk + slack > data_max);
        let target = wanted.map_or(limit, |(_, advised)| advised.min(limit));
        let work_bytes = (target / WORK_ONE_IN).max(WORK_BYTES_MIN);
        // Half of what is left when the data have reached `maxmemory`.
        let for_clients = |spare: usize| {
            let left =
                spare.saturating_add(charged_bytes).saturating_sub(fitting.saturating_sub(data));
            (left / 2).max(work_bytes.min(CLIENTS_BYTES_MIN_MAX))
        };
        let spare_of_target =
            target.saturating_sub(usage.own_bytes + Margin::of_limit(target).bytes());
        let lasting = data + data / 4 + count * REPLICA_BYTES;
        Plan {
            usage,
            spare_bytes,
            transient_bytes: usage.own_bytes.saturating_sub(lasting + charged_bytes),
            beside_data_bytes: limit.saturating_sub(lasting + margin.bytes()),
            is_short,
            needs_gaps_back: is_near
                || (fitting == 0 && usage.free_bytes < CLOSE_MARGINS * margin.bytes()),
            growth_bytes: room / count,
            shrunk_bytes_max: if is_replay_tight { slack / count } else { usize::MAX },
            replicas: count,
            clients_bytes: for_clients(spare_bytes.min(spare_of_target)),
            clients_bytes_max: for_clients(spare_bytes),
            work_bytes,
            margin,
            kept_bytes: replicas.iter().map(|it| it.kept_bytes).sum(),
            wanted,
        }
    }

    /// What each replica may use for a table whose entries it can drop, such as the keys that its clients cache.
    pub fn table_bytes(&self) -> usize {
        self.usage.limit_bytes / TABLES_ONE_IN / self.replicas
    }

    /// The limit of [`Demand::kept_bytes`] for a replica beside the `others`: what they leave, or an equal share.
    pub fn kept_bytes_max<'a>(&self, others: impl IntoIterator<Item = &'a Demand>) -> usize {
        let of_all = self.kept_bytes.saturating_add(self.spare_bytes) / KEPT_ONE_IN;
        let of_all = of_all.max(self.margin.for_kept_replies());
        let of_others = others.into_iter().map(|other| other.kept_bytes).sum();
        of_all.saturating_sub(of_others).max(of_all / self.replicas)
    }

    /// What each replica of a full process has for the writes that Redis allows beyond `maxmemory`.
    pub fn reserve_bytes(&self) -> usize {
        (self.margin.for_data() / self.replicas).min(RESERVE_BYTES_MAX)
    }

    /// By how much the replicas together may exceed the sizes that their shards have had at one time.
    pub fn slack_bytes(&self) -> usize {
        self.usage.limit_bytes / REPLAY_ONE_IN
    }

    /// What is free beyond half of the margin.
    pub(crate) fn lendable_bytes(&self) -> usize {
        self.margin.lendable_bytes(self.usage.free_bytes)
    }

    /// Whether the process is about to run out of memory. A full one that is busy [is short](Plan::is_short) often.
    pub fn is_critical(&self) -> bool {
        self.lendable_bytes() == 0
    }

    /// Whether commands that add data have to be refused.
    pub fn is_full(&self) -> bool {
        self.growth_bytes == 0
    }

    /// What the leaders of this process' replicas are told: [`Plan::spare_bytes`], and 0 only if it is full. If other
    /// programs have taken the machine's memory, that is no reason to refuse the writes of a whole shard.
    pub fn reported_bytes(&self) -> Option<usize> {
        let is_own_doing = self.usage.own_bytes >= self.usage.limit_bytes / 2;
        match self.is_full() {
            true => is_own_doing.then_some(0),
            false => Some(self.spare_bytes.max(1)).filter(|_| is_own_doing || !self.is_short),
        }
    }

    /// What an operator has to know, as the rest of a sentence about the process.
    pub fn warning(&self) -> Option<String> {
        let size = |bytes: usize| ByteSize(bytes as u64);
        let limit = size(self.usage.limit_bytes);
        match self.wanted {
            Some((sum, advised)) if !fits(sum, self.usage.limit_bytes) => Some(format!(
                "has {limit} of memory, but needs {} for a maxmemory of {} in all: lower maxmemory, or give it more \
                 memory",
                size(advised),
                size(sum),
            )),
            _ if self.is_full() => Some(format!(
                "has nearly used up its {limit} of memory, so commands that add data get OOM: delete keys, or give it \
                 more memory"
            )),
            _ => None,
        }
    }
}

/// Whether data of this size leave room for their checkpoints.
fn fits(data_bytes: usize, limit_bytes: usize) -> bool {
    data_bytes / 3 <= limit_bytes.div_ceil(4)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    fn demand(mb: usize, max_mb: usize) -> Demand {
        Demand { bytes: mb * MB, bytes_max: max_mb * MB, ..Demand::default() }
    }

    fn plan(limit_mb: usize, used_mb: usize, replicas: &[(usize, usize)]) -> Plan {
        let replicas: Vec<_> = replicas.iter().map(|(mb, max)| demand(*mb, *max)).collect();
        Plan::of(Usage::of_process(limit_mb * MB, used_mb * MB), &replicas, (0, 0), &mut None)
    }

    #[test]
    fn clients_leave_the_data_their_maxmemory() {
        let limit = advised_bytes([200 * MB; 3]) / MB;
        let empty = plan(limit, 80, &[(0, 200); 3]);
        assert!((80 + 600) * MB + empty.clients_bytes + empty.work_bytes < limit * MB * 15 / 16);
        assert!(!plan(limit, 890, &[(203, 200); 3]).is_full());
    }

    #[test]
    fn a_larger_machine_is_used_only_for_clients_that_have_waited() {
        let [advised, large] = [1146, 64_000].map(|limit| plan(limit, 80, &[(0, 200); 3]));
        assert!(large.clients_bytes.abs_diff(advised.clients_bytes) < MB);
        assert!(large.clients_bytes_max > 30_000 * MB);
    }

    #[test]
    fn data_without_maxmemory_stop_before_the_limit() {
        assert!(!plan(1030, 850, &[(790, 0)]).is_full());
        assert!(plan(1030, 860, &[(801, 0)]).is_full());
        assert!(plan(1030, 1000, &[(500, 0)]).is_full(), "whatever has taken the memory");
    }

    #[test]
    fn deleted_keys_make_room_though_the_process_stays_as_large() {
        let (usage, mut short_at) = (Usage::of_process(1024 * MB, 950 * MB), None);
        let mut is_full = |mb| Plan::of(usage, &[demand(mb, 0)], (0, 0), &mut short_at).is_full();
        assert_eq!([700, 600, 700].map(&mut is_full), [true, false, true]);
    }

    #[test]
    fn a_full_process_stays_so_until_it_has_returned_a_margin() {
        let mut short_at = None;
        let is_full = |used_mb| {
            let usage = Usage::of_process(1024 * MB, used_mb * MB);
            Plan::of(usage, &[demand(700, 0)], (0, 0), &mut short_at).is_full()
        };
        assert_eq!([900, 930, 900, 860].map(is_full), [false, true, true, false]);
    }

    #[test]
    fn new_keys_do_not_take_the_margin_unless_maxmemory_has_promised_it() {
        let is_full = |max_mb, charged_mb: usize| {
            let usage = Usage::of_process(1024 * MB, 970 * MB);
            let replicas = [demand(600, max_mb)];
            Plan::of(usage, &replicas, (charged_mb * MB, 0), &mut Some(700 * MB)).is_full()
        };
        assert_eq!([is_full(0, 0), is_full(700, 0)], [true, false]);
        assert!(!is_full(0, 20), "replies have taken it, which will leave");
    }

    #[test]
    fn requests_that_are_arriving_do_not_make_a_process_full() {
        let is_full = |resident_mb: usize| {
            let usage = Usage::of_process(1024 * MB, 940 * MB);
            Plan::of(usage, &[demand(600, 0)], (0, resident_mb * MB), &mut None).is_full()
        };
        assert_eq!([0, 100].map(is_full), [true, false]);
    }

    #[test]
    fn one_replica_gets_the_room_of_another_only_after_its_checkpoint() {
        let with_shrunk = |mb| {
            let replicas = [Demand { shrunk_bytes: mb * MB, ..demand(0, 0) }, demand(100, 0)];
            Plan::of(Usage::of_process(1024 * MB, 200 * MB), &replicas, (0, 0), &mut None)
        };
        let [before, after] = [750, 0].map(with_shrunk);
        assert_eq!((before.is_full(), before.shrunk_bytes_max), (true, 32 * MB));
        assert_eq!((after.is_full(), after.shrunk_bytes_max), (false, usize::MAX));
    }

    #[test]
    fn an_index_that_waits_for_room_hurries_the_checkpoints_that_keep_some() {
        let shrunk_bytes_max = |(mb, awaits_room): (usize, bool)| {
            let shrunk = Demand { shrunk_bytes: mb * MB, ..demand(0, 0) };
            let replicas = [shrunk, Demand { awaits_room, ..demand(60, 0) }];
            let usage = Usage::of_process(1024 * MB, 200 * MB);
            Plan::of(usage, &replicas, (0, 0), &mut None).shrunk_bytes_max
        };
        let limits = [(300, true), (300, false), (50, true)].map(shrunk_bytes_max);
        assert_eq!(limits, [32 * MB, usize::MAX, usize::MAX]);
    }

    #[test]
    fn the_kept_replies_of_all_replicas_take_half_of_the_spare_memory() {
        let limits = |kept_mb: [usize; 3]| {
            let replicas = kept_mb.map(|mb| Demand { kept_bytes: mb * MB, ..demand(250, 0) });
            let usage = Usage::of_process(1024 * MB, (900 + kept_mb.iter().sum::<usize>()) * MB);
            let plan = Plan::of(usage, &replicas, (0, 0), &mut None);
            [[1, 2], [0, 2], [0, 1]]
                .map(|others| plan.kept_bytes_max(others.map(|at| &replicas[at])) / MB)
        };
        assert_eq!(limits([30, 0, 0]), [30, 10, 10], "one alone may take it all");
        assert_eq!(limits([30, 4, 0]), [26, 10, 10], "and gives way");
        assert_eq!(limits([20, 20, 20]), [10, 10, 10]);
    }

    #[test]
    fn three_quarters_of_the_limit_fit() {
        assert_eq!(plan(400, 50, &[(0, 300)]).warning(), None);
        let warning = plan(400, 50, &[(0, 200); 2]).warning().unwrap();
        assert!(warning.starts_with("has 400.0 MiB of memory, but needs 849.3 MiB"), "{warning}");
    }

    #[test]
    fn other_programs_do_not_stop_the_writes_of_a_shard() {
        let usage = Usage { limit_bytes: 1024 * MB, free_bytes: 0, own_bytes: 100 * MB };
        let plan = Plan::of(usage, &[demand(50, 0)], (0, 0), &mut None);
        assert_eq!((plan.is_full(), plan.reported_bytes()), (true, None));
    }
}
