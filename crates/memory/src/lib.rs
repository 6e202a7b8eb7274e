//! The memory budget of a process (decision 0051). All its nodes share one [`Memory`].
//!
//! Whatever grows with a client's request is held on an [`Account`], by a guard that releases it on drop. What is about
//! to be allocated is *reserved* first, which may wait. What exists already is *charged*, which never does.
//!
//! | topic | where |
//! |---|---|
//! | the limit of the process, and how much of it is in use | `system` |
//! | how that is divided between data, clients and work | `plan` |
//! | what a process may use when it has none to spare | `margin` |
//! | when freed memory is returned to the system early | `release` |
//! | reservations, and who waits for them | `pool` |
//! | what needs no reservation | `crowd` |
//! | limits that are seldom reached, and so are not reserved | `quota` |
//! | equal parts of long replies, which are stored once | `chunks` |
//! | threads for work that takes long | `lanes` |
//!
//! Invariant: whoever holds [`Account::Work`] waits for no other account, and for no client. Two processes can still
//! need the memory that each other's clients have reserved. A time limit then ends one of those requests.
//!
//! Leaves out: what is refused, and which client is closed.

mod chunks;
mod crowd;
mod lanes;
mod margin;
mod plan;
mod pool;
mod quota;
mod release;
mod system;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::chunks::CHUNK_BYTES;
pub use self::crowd::{FREE_ROOM_BYTES, UNCOUNTED_BYTES_MAX};
pub use self::lanes::{Lane, Turn};
pub use self::plan::{Backlog, Demand, Plan, advised_bytes};
pub use self::pool::{GIVE_WAY_AFTER, Held, NoRoom, SMALL_BYTES_MAX};
pub use self::quota::Quota;
pub use self::release::Release;
pub use self::system::Usage;

use self::chunks::Chunks;
use self::lanes::Lanes;
use self::pool::{Line, Pool};
use self::release::ReleaseTrigger;
use self::system::System;

/// A measurement is used for this long, unless much has been allocated since.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_millis(20);
const UNMEASURED_BYTES_MAX: usize = 4 << 20;

/// What memory is held for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    /// Commands from their first byte to their execution, with the copies on their way into the log.
    Requests,
    /// Replies and messages until their clients have read them.
    Replies,
    /// Long reads and searches while they run, and their replies until another node has them.
    Work,
    /// What connections keep between their commands, such as channels. Nobody can wait for its release, so it is in no
    /// pool.
    Names,
}

impl Account {
    /// All of them, each with its name in metrics.
    pub const ALL: [(Account, &'static str); 4] = [
        (Account::Requests, "requests"),
        (Account::Replies, "replies"),
        (Account::Work, "work"),
        (Account::Names, "names"),
    ];
}

/// A replica, whose data share the process.
pub trait Tenant: Send + Sync {
    /// What it takes now. Must be quick, and must not measure.
    fn demand(&self) -> Demand;

    /// Tells it the result of a measurement, and the demands of the `others`. The same holds for this.
    fn follow(&self, plan: &Plan, others: &mut dyn Iterator<Item = &Demand>);
}

/// Where the limit and the use of a process are read.
enum Source {
    System {
        system: System,
        trigger: ReleaseTrigger,
        release: fn(Release),
    },
    /// A simulation or a test, in which the process uses only its data and what is charged.
    Model,
}

/// See the module's documentation.
pub struct Memory {
    accounts: [AtomicUsize; Account::ALL.len()],
    /// The part of each that is reserved, and so may not be resident yet.
    reserved: [AtomicUsize; Account::ALL.len()],
    /// The part of those that is known to be resident, and so is counted twice.
    resident_bytes: AtomicUsize,
    /// The part of the reservations that is [about to be allocated](Held::imminent).
    imminent_bytes: AtomicUsize,
    /// The part of the accounts whose holders wait for more.
    waiting_bytes: AtomicUsize,
    /// What the [waiting requests](Memory::note_waiting_request) hold at least.
    waiting_requests_bytes: AtomicUsize,
    /// When the accounts exceed this, the process is measured again.
    measure_at_bytes: AtomicUsize,
    table_bytes_max: AtomicUsize,
    /// How many replicas are [being loaded](Memory::begin_loading).
    loading: AtomicUsize,
    /// How many guards are [buffers](Held::into_buffer).
    buffers: AtomicUsize,
    /// The sum of all [`Quota`]s.
    quota_bytes: AtomicUsize,
    clients: Pool,
    work: Pool,
    lines: [Line; Account::ALL.len()],
    chunks: Chunks,
    lanes: Lanes,
    state: Mutex<State>,
    pressure: Notify,
}

struct State {
    source: Source,
    /// The setting `memory-limit`; 0: none.
    configured_bytes: usize,
    tenants: Vec<Weak<dyn Tenant>>,
    plan: Plan,
    measured_at: Option<Instant>,
    /// The size of the data when the process last came close to its margin, for as long as it is.
    short_at_bytes: Option<usize>,
}

impl Default for Memory {
    /// For tests and simulations: it has no threads, and no limit until one is set.
    fn default() -> Memory {
        Memory::new(Source::Model, Lanes::inline())
    }
}

impl Memory {
    /// The memory of this process. `release` instructs its allocator after each measurement, and must not wait.
    pub fn of_process(release: fn(Release)) -> Memory {
        Memory::of_system(System::find(), release)
    }

    fn of_system(system: System, release: fn(Release)) -> Memory {
        let source = Source::System { system, trigger: ReleaseTrigger::new(), release };
        let memory = Memory::new(source, Lanes::with_threads());
        memory.measure();
        memory
    }

    fn new(source: Source, lanes: Lanes) -> Memory {
        let plan = Plan::of(Usage::UNLIMITED, &[], (0, 0), &mut None);
        let (tenants, measured_at, short_at_bytes) = Default::default();
        let state =
            State { source, configured_bytes: 0, tenants, plan, measured_at, short_at_bytes };
        Memory {
            accounts: Default::default(),
            reserved: Default::default(),
            resident_bytes: AtomicUsize::new(0),
            imminent_bytes: AtomicUsize::new(0),
            waiting_bytes: AtomicUsize::new(0),
            waiting_requests_bytes: AtomicUsize::new(0),
            measure_at_bytes: AtomicUsize::new(UNMEASURED_BYTES_MAX),
            table_bytes_max: AtomicUsize::new(usize::MAX),
            loading: AtomicUsize::new(0),
            buffers: AtomicUsize::new(0),
            quota_bytes: AtomicUsize::new(0),
            clients: Pool::new(plan.clients_bytes, plan.margin.for_client_account()),
            work: Pool::new(plan.work_bytes, plan.margin.for_work()),
            lines: Default::default(),
            chunks: Chunks::default(),
            lanes,
            state: Mutex::new(state),
            pressure: Notify::new(),
        }
    }

    /// Sets the limit in place of the system's; 0: the system's counts.
    pub fn set_limit(&self, bytes: usize) {
        self.state.lock().configured_bytes = bytes;
        self.measure();
    }

    /// Counts a replica's data for as long as it lives.
    pub fn add_tenant(&self, tenant: Weak<dyn Tenant>) {
        self.state.lock().tenants.push(tenant);
        self.measure();
    }

    /// Tells the tenants that a replica has yet to load its data, until the result is dropped. It becomes a tenant
    /// only when its turn has come and its log is open.
    pub fn begin_loading(&self) -> impl Sized + Send {
        pool::Counted::on(&self.loading)
    }

    /// What an account holds.
    pub fn held_bytes(&self, account: Account) -> usize {
        self.accounts[account as usize].load(Ordering::Relaxed)
    }

    /// The part of all accounts that is reserved.
    pub fn reserved_bytes(&self) -> usize {
        self.reserved.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// The division of the memory, as of a moment ago.
    pub fn plan(&self) -> Plan {
        let state = self.state.lock();
        let is_recent = state.measured_at.is_some_and(|at| at.elapsed() < MEASUREMENT_AGE_MAX);
        if is_recent {
            return state.plan;
        }
        drop(state);
        self.measure()
    }

    /// The same as of the last measurement, which costs no system call.
    pub fn last_plan(&self) -> Plan {
        self.state.lock().plan
    }

    /// Measures the process now, and tells its tenants.
    pub fn measure(&self) -> Plan {
        let state = &mut *self.state.lock();
        let is_any_loading = self.loading.load(Ordering::SeqCst) > 0;
        state.tenants.retain(|tenant| tenant.strong_count() > 0);
        let tenants: Vec<Arc<dyn Tenant>> =
            state.tenants.iter().filter_map(Weak::upgrade).collect();
        let demands: Vec<Demand> = tenants.iter().map(|it| it.demand()).collect();
        let held = self.all_held_bytes();
        let charged = held.saturating_sub(self.reserved_bytes());
        let usage = match &mut state.source {
            Source::System { system, .. } => {
                state.measured_at = Some(Instant::now());
                system.usage(state.configured_bytes)
            }
            Source::Model => {
                let used_bytes = charged + demands.iter().map(|it| it.bytes).sum::<usize>();
                Usage::of_process(state.configured_bytes, used_bytes)
            }
        };
        let resident = self.resident_bytes.load(Ordering::Relaxed);
        let plan = Plan::of(usage, &demands, (charged, resident), &mut state.short_at_bytes);
        if let Source::System { trigger, release, .. } = &mut state.source {
            let gap_bytes_max =
                if plan.needs_gaps_back { 0 } else { release::usual_gap_bytes_max(usage) };
            release(Release { is_due: trigger.is_due(usage), gap_bytes_max });
        }
        tracing::trace!(
            target: "ringfort_memory",
            resident = usage.own_bytes,
            spare = plan.spare_bytes,
            accounts = ?self.accounts,
            unallocated = self.unallocated_bytes(),
            "measured the memory of the process"
        );
        state.plan = plan;
        self.measure_at_bytes.store(held + UNMEASURED_BYTES_MAX, Ordering::Relaxed);
        self.clients.set_sizes(plan.clients_bytes, plan.margin.for_client_account());
        self.work.set_sizes(plan.work_bytes, plan.margin.for_work());
        self.table_bytes_max.store(plan.table_bytes(), Ordering::Relaxed);
        let backlog = Some(Backlog { position_ms: None, is_moving: true });
        let loading = is_any_loading.then_some(Demand { backlog, ..Demand::default() });
        for (index, tenant) in tenants.iter().enumerate() {
            let others = demands[..index].iter().chain(&demands[index + 1..]);
            tenant.follow(&plan, &mut others.chain(&loading));
        }
        if plan.is_short {
            self.note_pressure();
        }
        plan
    }

    /// [`Plan::table_bytes`] as of the last measurement.
    #[inline]
    pub fn table_bytes_max(&self) -> usize {
        self.table_bytes_max.load(Ordering::Relaxed)
    }

    /// What may still be allocated beyond all reservations.
    pub fn spare_bytes(&self) -> usize {
        self.plan().spare_bytes.saturating_sub(self.reserved_bytes())
    }

    /// Whether clients hold all that is meant for them, so that no reply should be buffered without need.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.pool_bytes(Account::Replies) > self.clients.size()
    }

    /// Whether a client has waited for room so long that one which holds much, and has stalled, should be closed.
    /// A read that waits because other reads fill their pool does not count: closing a client would not help it.
    pub fn is_starved(&self) -> bool {
        self.clients.is_starved()
            || (self.work.is_starved() && self.held_bytes(Account::Work) < self.work.size())
    }

    /// Whether one of those waits only for replies to be read, and has done so for seconds.
    pub fn waits_for_readers(&self) -> bool {
        self.clients.waits_for_readers() || self.work.waits_for_readers()
    }

    /// How many wait for room or for a thread.
    pub fn waiters(&self) -> usize {
        self.clients.waiters() + self.work.waiters() + self.lanes.waiters()
    }

    /// Wakes [`Memory::pressure`].
    pub fn note_pressure(&self) {
        self.pressure.notify_one();
    }

    /// Resolves when clients may have to be closed. For one task.
    pub async fn pressure(&self) {
        self.pressure.notified().await;
    }

    /// What all accounts hold that will be released.
    pub fn all_held_bytes(&self) -> usize {
        [Account::Requests, Account::Replies, Account::Work]
            .into_iter()
            .map(|it| self.held_bytes(it))
            .sum()
    }
}
