//! Runs a scenario on a new cluster, and compares the time of its fault with the time before.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::load::{self, Call, Speed};
use super::{Goal, POLL_INTERVAL, Roles, SETTLING, Scenario, Subscribers, Testbed};

/// The head of a table of [`Report::row`]s.
pub const TABLE_HEAD: &str = "| fault at one machine | throughput kept | p99 before, ms | p99 during, ms | leaders |\n\
                              |---|--:|--:|--:|---|";

const WARM_UP: Duration = Duration::from_secs(2);
const BASELINE: Duration = Duration::from_secs(8);
const P99_FACTOR_MAX: f64 = 3.0;
/// A failover may take this time and so many syncs. Two votes, the new leader's first entry and the write follow each
/// other, and each may wait for a sync that is under way. The rest allows for one split vote.
const FAILOVER_TIME: Duration = Duration::from_secs(5);
const FAILOVER_SYNCS: u32 = 12;

/// The result of a run that lost nothing.
pub struct Report {
    /// Its line in the manual's table.
    pub row: String,
    /// A sentence for each goal that it missed.
    pub missed: Vec<String>,
}

/// What was seen while the fault lasted.
struct Observed {
    window: Range<Instant>,
    /// The terms that the victim began to lead.
    returns: usize,
    /// The shards that it led in the end.
    still_led: usize,
    has_same_leaders: bool,
    /// From its death to the next write in its shard.
    failover: Option<Duration>,
    /// The machines and shards that took no write in the end.
    unwritable: Vec<(usize, usize)>,
}

struct Run<'a> {
    scenario: &'a Scenario,
    /// A shard that the victim leads.
    shard: usize,
    roles: Roles,
    healthy: Vec<usize>,
    leaders_before: Vec<BTreeMap<usize, u64>>,
}

impl Scenario {
    /// Strikes the leader of shard 0, or of the next shards in later rounds, for longer than [`SETTLING`]. Calls
    /// `judge` while the cluster exists, so that a panic keeps its logs.
    pub fn run(&self, round: usize, length: Duration, judge: impl FnOnce(Report)) {
        let mut testbed = Testbed::start(self.hosts, self.shards, &[self.fault]);
        let mut run = Run::plan(self, &testbed, round % self.shards);
        println!(
            "  {:?}; shards and terms that each machine leads: {:?}",
            run.roles, run.leaders_before
        );
        let subscribers = Subscribers::start(&testbed.machines, &run.healthy);
        let clients = load::start(&testbed.machines, &run.healthy);
        sleep(WARM_UP);
        let baseline = Instant::now()..Instant::now() + BASELINE;
        sleep(BASELINE);
        let planned = std::mem::replace(&mut run.leaders_before, testbed.leaders());
        let seen =
            self.fault.during(&mut testbed, run.roles, |testbed| run.observe(testbed, length));
        let calls: Vec<Call> = clients.stop().into_iter().flatten().collect();
        let mut report = run.report(&calls, &baseline, &seen);
        if planned != run.leaders_before {
            report
                .missed
                .push(format!("leaders changed before the fault: {:?}", run.leaders_before));
        }
        print_errors(&calls);
        testbed.wait_until_ready();
        report.missed.extend(subscribers.finish(&testbed.machines, &seen.window));
        let kept = load::expect_kept(&calls, &mut testbed.machines.client(run.roles.peer));
        testbed.machines.admin(run.roles.peer, "digest");
        println!(
            "  {kept} acknowledged keys are kept; leaders afterwards: {:?}",
            testbed.leaders()
        );
        judge(report);
    }
}

impl<'a> Run<'a> {
    fn plan(scenario: &'a Scenario, testbed: &Testbed, shard: usize) -> Run<'a> {
        let (victim, hosts) = (testbed.leader_of(shard), 0..scenario.hosts);
        let without_replica = hosts.clone().find(|host| testbed.node_of(*host, shard).is_none());
        let peer = without_replica.unwrap_or((victim + 1) % scenario.hosts);
        let healthy =
            hosts.filter(|host| *host != victim || scenario.fault.leaves_victim_healthy());
        Run {
            scenario,
            shard,
            roles: Roles { victim, peer },
            healthy: healthy.collect(),
            leaders_before: testbed.leaders(),
        }
    }

    fn failover_limit(&self) -> Duration {
        FAILOVER_TIME + self.scenario.fault.sync_time() * FAILOVER_SYNCS
    }

    fn observe(&self, testbed: &Testbed, length: Duration) -> Observed {
        let (began, goals, Roles { victim, peer }) =
            (Instant::now(), self.scenario.goals, self.roles);
        let is_killed = goals.contains(&Goal::Failover);
        let failover = is_killed
            .then(|| testbed.time_to_write(peer, self.shard, self.failover_limit()))
            .flatten();
        let start = Instant::now().max(began + SETTLING);
        let window = start..start + length.saturating_sub(SETTLING);
        let mut terms = BTreeSet::new();
        while Instant::now() < window.end {
            // Only where it is needed: a page costs a throttled machine much of its time.
            if goals.iter().any(|goal| matches!(goal, Goal::Returns(_))) {
                terms.extend(testbed.led_by(victim));
            }
            sleep(POLL_INTERVAL);
        }
        terms.retain(|(shard, term)| self.leaders_before[victim].get(shard) != Some(term));
        Observed {
            window,
            returns: terms.len(),
            still_led: if is_killed { 0 } else { testbed.led_by(victim).len() },
            has_same_leaders: !is_killed && testbed.leaders() == self.leaders_before,
            failover,
            unwritable: self.unwritable(testbed),
        }
    }

    /// Writes to every shard through every healthy machine, all at once.
    fn unwritable(&self, testbed: &Testbed) -> Vec<(usize, usize)> {
        let pairs =
            self.healthy.iter().flat_map(|host| (0..testbed.shards).map(|shard| (*host, shard)));
        let fails = |&(host, shard): &(usize, usize)| {
            let limit = self.failover_limit();
            testbed.time_to_write(host, shard, limit).is_none_or(|time| time > limit)
        };
        std::thread::scope(|scope| {
            let writers: Vec<_> =
                pairs.map(|pair| scope.spawn(move || fails(&pair).then_some(pair))).collect();
            writers
                .into_iter()
                .filter_map(|writer| writer.join().expect("it does not panic"))
                .collect()
        })
    }

    fn report(&self, calls: &[Call], baseline: &Range<Instant>, seen: &Observed) -> Report {
        let (goals, mut missed) = (self.scenario.goals, Vec::new());
        // The ends of a cut link must not hide behind the other machines.
        let together =
            if self.scenario.fault.leaves_victim_healthy() { 1 } else { self.healthy.len() };
        let mut all = Vec::new();
        for hosts in self.healthy.chunks(together) {
            let [before, during] =
                [baseline, &seen.window].map(|window| Speed::of(calls, hosts, window));
            println!(
                "  machines {hosts:?}: {:.0}, then {:.0} commands a second; p99 {:.1}, then {:.1} ms",
                before.per_second, during.per_second, before.p99_ms, during.p99_ms
            );
            let change = Change { before, during };
            missed.extend(
                change.missed(goals).iter().map(|why| format!("machines {hosts:?}: {why}")),
            );
            all.push(change);
        }
        if !seen.unwritable.is_empty() {
            missed.push(format!("these machines and shards took no write: {:?}", seen.unwritable));
        }
        let (leaders, is_met) = self.judge_leaders(seen);
        if !is_met {
            missed.push(format!("leaders: {leaders}"));
        }
        let kept = all.iter().map(Change::percent_kept).fold(f64::INFINITY, f64::min);
        let slowest = all.iter().max_by(|a, b| a.p99_factor().total_cmp(&b.p99_factor()));
        let Change { before, during } = slowest.expect("some machines are healthy");
        let figures = match goals.contains(&Goal::Latency) {
            true => format!("{kept:.0} % | {:.1} | {:.1}", before.p99_ms, during.p99_ms),
            false => "| |".to_owned(),
        };
        Report { row: format!("| {} | {figures} | {leaders} |", self.scenario.about), missed }
    }

    /// What became of the leaders, and whether that meets the goal.
    fn judge_leaders(&self, seen: &Observed) -> (String, bool) {
        let (led, limit) = (self.leaders_before[self.roles.victim].len(), self.failover_limit());
        let kept = format!("it led {led}, then {}", seen.still_led);
        let judged = self.scenario.goals.iter().find_map(|goal| match *goal {
            Goal::Throughput(_) | Goal::Latency => None,
            Goal::Demoted => Some((kept.clone(), seen.still_led == 0)),
            Goal::Returns(max) => {
                let seconds = (seen.window.end - seen.window.start + SETTLING).as_secs();
                Some((format!("returns in {seconds} s: {}", seen.returns), seen.returns <= max))
            }
            Goal::Failover => Some(match seen.failover {
                Some(time) => {
                    (format!("next write after {:.1} s", time.as_secs_f64()), time <= limit)
                }
                None => (format!("no write within {limit:?}"), false),
            }),
            Goal::SameLeaders if seen.has_same_leaders => Some(("none moved".to_owned(), true)),
            Goal::SameLeaders => Some(("there was an election".to_owned(), false)),
        });
        judged.unwrap_or((kept, true))
    }
}

/// What a fault did to some machines' clients.
struct Change {
    before: Speed,
    during: Speed,
}

impl Change {
    fn percent_kept(&self) -> f64 {
        100.0 * self.during.per_second / self.before.per_second
    }

    fn p99_factor(&self) -> f64 {
        self.during.p99_ms / self.before.p99_ms
    }

    fn missed(&self, goals: &[Goal]) -> Vec<String> {
        if self.before.per_second == 0.0 || self.before.p99_ms.is_infinite() {
            return vec!["commands failed before the fault".to_owned()];
        } else if self.during.per_second == 0.0 {
            return vec!["no command succeeded".to_owned()];
        }
        let (kept, factor) = (self.percent_kept(), self.p99_factor());
        let missed = goals.iter().filter_map(|goal| match *goal {
            Goal::Throughput(min) if kept < f64::from(min) => {
                Some(format!("{kept:.1} % of the throughput is kept, not {min} %"))
            }
            Goal::Latency if factor > P99_FACTOR_MAX => {
                Some(format!("p99 is {factor:.1} times that before the fault"))
            }
            _ => None,
        });
        missed.collect()
    }
}

fn print_errors(calls: &[Call]) {
    let mut counts = BTreeMap::new();
    for error in calls.iter().filter_map(|call| call.error.as_deref()) {
        counts.entry(error.split(' ').next()).or_insert((0, error)).0 += 1;
    }
    for (count, example) in counts.values() {
        println!("  {count} commands failed like this: {example}");
    }
}
