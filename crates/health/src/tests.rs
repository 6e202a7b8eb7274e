//! Three detectors that probe each other over a modelled network.

use super::*;

const ELECTION: Duration = Duration::from_millis(450);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn node(index: usize) -> Process {
    Process::Node(index as u64)
}

/// The round trip in milliseconds between two processes, the lower one first, at a tick. `None`: there is no answer.
type Network = fn((usize, usize), u64) -> Option<u64>;

const LOCAL: Network = |_, _| Some(1);
const WITHOUT_2: Network = |(_, b), _| (b != 2).then_some(1);
const CUT: Network = |link, _| (link != (0, 1)).then_some(1);

struct Cluster {
    all: [Detector; 3],
    own: [OwnSample; 3],
    /// How late an idle thread is, and the processor time in a tick.
    scheduling: [(u64, u64); 3],
    /// Its probes take a millisecond, whatever those of the others take.
    quick_prober: Option<usize>,
    ticks: u64,
    was_degraded: [bool; 3],
    has_relayed: bool,
    /// How often process 0 has come to trust process 2 with leaders again.
    returns: u32,
}

impl Cluster {
    fn new() -> Cluster {
        let all = [0, 1, 2].map(|own| {
            let mut detector = Detector::new(own as u64);
            detector.watch(&(0..3).filter(|it| *it != own).map(|it| (node(it), true)).collect());
            // Their periods end at different ticks.
            detector.tick(OwnSample::default());
            (0..own).for_each(|_| drop(detector.tick(OwnSample::default())));
            detector
        });
        let (own, scheduling, was_degraded) = Default::default();
        let mut cluster = Cluster {
            all,
            own,
            scheduling,
            quick_prober: None,
            ticks: 0,
            was_degraded,
            has_relayed: false,
            returns: 0,
        };
        cluster.run(20_000, LOCAL);
        cluster.returns = 0;
        cluster
    }

    fn run(&mut self, for_ms: u64, network: Network) -> &mut Cluster {
        for _ in 0..for_ms / 150 {
            self.ticks += 1;
            let could_lead = self.view(0, 2).may_lead();
            for from in 0..3 {
                let (late, used) = self.scheduling[from];
                self.all[from].scheduled(ms(late), ms(used), 1);
                assert_eq!(self.all[from].tick(self.own[from]).len(), 2);
                let doubted = self.all[from].doubted();
                for to in (0..3).filter(|to| *to != from) {
                    self.has_relayed |= self.view(from, to).relay.is_some();
                    let Some(trip) = network((from.min(to), from.max(to)), self.ticks) else {
                        continue;
                    };
                    let trip = if self.quick_prober == Some(from) { 1 } else { trip };
                    let report = self.all[to].report(&doubted);
                    self.all[from].answered(&node(to), ms(trip), Some(report));
                }
                self.was_degraded[from] |= self.all[from].finding().is_some();
            }
            self.returns += u32::from(!could_lead && self.view(0, 2).may_lead());
        }
        self
    }

    fn view(&self, from: usize, of: usize) -> PeerStatus {
        self.all[from].status(&node(of)).unwrap()
    }

    #[track_caller]
    fn expect_only_2(&self, symptom: Symptom) {
        assert_eq!(self.view(0, 2).finding.map(|it| it.symptom), Some(symptom));
        assert_eq!((self.was_degraded, self.has_relayed), ([false, false, true], false));
    }

    #[track_caller]
    fn expect_no_alarm(&self) {
        assert_eq!((self.was_degraded, self.has_relayed), ([false; 3], false));
    }
}

#[test]
fn one_distant_or_lossy_process_is_degraded_within_seven_seconds() {
    let far: Network = |(_, b), _| Some(if b == 2 { 100 } else { 1 });
    Cluster::new().run(7_000, far).expect_only_2(Symptom::Distance);
    let lossy: Network = |(_, b), tick| Some(if b == 2 && tick % 4 == 0 { 200 } else { 1 });
    Cluster::new().run(7_000, lossy).expect_only_2(Symptom::Jitter);
}

#[test]
fn the_jitter_of_a_long_path_is_not_taken_for_loss() {
    let far: Network = |(_, b), tick| Some(if b == 2 { 240 + tick % 5 * 25 } else { 1 });
    Cluster::new().run(30_000, far).expect_only_2(Symptom::Distance);
    let lossy: Network = |(_, b), tick| Some(if b == 2 { 100 + tick % 4 / 3 * 300 } else { 1 });
    Cluster::new().run(30_000, lossy).expect_only_2(Symptom::Jitter);
}

#[test]
fn one_starved_process_or_slow_disk_is_degraded() {
    // A twentieth of a core, and a fifth.
    for scheduling in [(50, 10), (32, 36)] {
        let mut cluster = Cluster::new();
        cluster.scheduling[2] = scheduling;
        cluster.run(7_000, LOCAL).expect_only_2(Symptom::Stall);
    }
    let mut cluster = Cluster::new();
    cluster.own[2].sync = ms(500);
    cluster.run(7_000, LOCAL).expect_only_2(Symptom::Sync);
    assert!(cluster.all[0].slack() < ms(10), "the other two are a majority");
    assert!(cluster.all[0].quorum_time(&[node(1), node(2)]) < ms(10));
    cluster.run(1_000, |link, _| (link == (0, 2)).then_some(1));
    assert!(cluster.all[0].quorum_time(&[node(1), node(2)]) > ms(500), "now they need it");
}

#[test]
fn commits_are_slow_only_if_the_majority_is() {
    let mut cluster = Cluster::new();
    cluster.own[2].sync = ms(500);
    assert_eq!(cluster.run(3_000, LOCAL).all[0].commit_time(), ms(1));
    cluster.run(2_000, |_, _| None).run(300, |_, _| Some(2_000));
    assert_eq!(cluster.all[0].commit_time(), ms(1), "an outage has held these answers up");
    assert_eq!(cluster.all[0].longest_commit_time(), ms(1));
    cluster.run(5_000, |(from, to), _| Some(if from == 2 || to == 2 { 80 } else { 1 }));
    let detector = &cluster.all[0];
    assert_eq!((detector.commit_time(), detector.longest_commit_time()), (ms(1), ms(80)));
    cluster.own[1].sync = ms(500);
    assert_eq!(cluster.run(5_000, |_, _| Some(80)).all[0].commit_time(), ms(580));
}

#[test]
fn nobody_is_degraded_when_all_slow_down_or_recover_together() {
    let mut cluster = Cluster::new();
    (cluster.scheduling, cluster.own) =
        ([(80, 10); 3], [OwnSample { sync: ms(2_000), ..OwnSample::default() }; 3]);
    cluster.run(30_000, |(a, b), tick| Some(100 * (a + b) as u64 + tick % 3 * 20));
    assert!(cluster.all[1].timeout(&node(2), ms(500)) >= ms(1_700));
    assert!(cluster.all[0].slack() >= ms(12_000));
    (cluster.scheduling, cluster.own) = Default::default();
    cluster.run(30_000, LOCAL).expect_no_alarm();
    assert_eq!(cluster.all[1].timeout(&node(2), ms(500)), ms(504));
}

#[test]
fn a_process_that_is_late_because_of_its_own_work_is_not_degraded() {
    let mut cluster = Cluster::new();
    // It also exhausts a quota of half a core.
    (cluster.scheduling[2], cluster.own[2].lag) = ((50, 100), ms(50));
    cluster.run(30_000, |(_, b), tick| Some(if b == 2 { 30 + tick % 3 * 80 } else { 1 }));
    cluster.expect_no_alarm();
}

#[test]
fn one_pause_or_a_death_degrades_nobody_and_is_not_relayed() {
    let mut cluster = Cluster::new();
    cluster.run(900, WITHOUT_2);
    assert!(!cluster.view(0, 2).is_reachable);
    cluster.run(5_000, WITHOUT_2).run(300, |(_, b), _| Some(if b == 2 { 5_000 } else { 1 }));
    cluster.run(3_000, LOCAL);
    assert!(cluster.view(0, 2).may_lead());
    cluster.run(20_000, LOCAL).expect_no_alarm();
}

#[test]
fn subscribers_outwait_the_bypass_of_a_link_between_distant_regions() {
    let mut cluster = Cluster::new();
    cluster.run(20_000, |_, _| Some(300));
    // A connection through the relay takes up to six of its round trips until the first receipt.
    let (mut silence, mut relayed_for) = (Duration::ZERO, Duration::ZERO);
    while relayed_for < ms(600) * 6 {
        cluster.run(150, |link, _| (link != (0, 1)).then_some(300));
        silence += TICK;
        relayed_for += if cluster.view(0, 1).relay.is_some() { TICK } else { Duration::ZERO };
        assert!(cluster.all[0].timeout_across_reroutes(&node(1), ms(900)) > silence, "{silence:?}");
    }
}

#[test]
fn a_cut_link_is_relayed_until_it_has_worked_for_a_while() {
    let mut cluster = Cluster::new();
    cluster.run(750, CUT);
    assert!(cluster.all[0].timeout_across_reroutes(&node(1), ms(900)) > ms(2_000));
    assert_eq!(cluster.all[0].timeout(&node(1), ms(900)), ms(904));
    cluster.run(600, CUT);
    assert_eq!(
        [cluster.view(0, 1).relay, cluster.view(1, 0).relay],
        [Some(node(2)), Some(node(2))]
    );
    assert!(cluster.run(60_000, CUT).view(0, 1).may_lead());
    assert_eq!(cluster.run(10_000, LOCAL).view(0, 1).relay, Some(node(2)));
    assert_eq!(cluster.run(11_000, LOCAL).view(0, 1).relay, None);
    assert_eq!(cluster.was_degraded, [false; 3]);
}

#[test]
fn a_link_that_works_again_is_used_at_once_when_its_relay_fails() {
    let mut cluster = Cluster::new();
    let view = cluster.run(5_000, CUT).run(1_050, WITHOUT_2).view(0, 1);
    assert_eq!((view.relay, view.is_reachable), (None, true));
}

#[test]
fn one_lossy_link_is_relayed_and_degrades_no_process() {
    let mut cluster = Cluster::new();
    cluster.run(8_000, |link, tick| Some(if link == (0, 1) && tick % 3 == 0 { 250 } else { 1 }));
    assert!(matches!(cluster.view(0, 1).link, LinkState::Degraded(_)));
    assert_eq!((cluster.view(0, 1).relay, cluster.was_degraded), (Some(node(2)), [false; 3]));
}

#[test]
fn a_flapping_process_is_trusted_at_most_three_times_in_ten_minutes() {
    for (period_ms, returns) in [(8_000, 1), (30_000, 2), (60_000, 3)] {
        let mut cluster = Cluster::new();
        for _ in 0..600_000 / period_ms {
            cluster.run(1_500, WITHOUT_2).run(period_ms - 1_500, LOCAL);
            assert!(cluster.view(2, 0).may_lead(), "it does not blame the others");
        }
        assert_eq!(cluster.returns, returns);
        assert!(cluster.run(90_000, LOCAL).view(0, 2).may_lead());
        cluster.run(3_000_000, LOCAL).run(1_500, WITHOUT_2);
        assert!(cluster.run(3_000, LOCAL).view(0, 2).may_lead(), "old failures are forgotten");
    }
}

#[test]
fn a_flapping_process_is_erratic_as_soon_as_it_falls_silent_again() {
    let mut cluster = Cluster::new();
    let is_erratic = |cluster: &Cluster| cluster.all[0].is_erratic(&node(2));
    assert!(!is_erratic(cluster.run(3_000, LOCAL).run(1_500, WITHOUT_2)), "one outage is no flap");
    cluster.run(6_500, LOCAL).run(1_500, WITHOUT_2);
    assert!(!is_erratic(cluster.run(6_500, LOCAL)));
    assert!(is_erratic(cluster.run(600, WITHOUT_2)));
}

#[test]
fn planned_restarts_are_no_failures() {
    let mut cluster = Cluster::new();
    cluster.own[2].is_stopping = true;
    for boot in 10..15 {
        cluster.run(3_000, LOCAL).run(3_000, WITHOUT_2).all[2] = Detector::new(boot);
        cluster.all[2].watch(&[(node(0), true), (node(1), true)].into());
        assert!(cluster.run(300, LOCAL).view(0, 2).may_lead());
    }
}

#[test]
fn late_heartbeats_make_a_follower_patient_unless_their_sender_is_degraded() {
    let mut cluster = Cluster::new();
    let wait = |cluster: &Cluster| cluster.all[0].leader_timeout(&node(2), ELECTION);
    assert_eq!(wait(&cluster), ms(451));
    cluster.all[0].heard_leader_after(&node(2), ms(400));
    assert_eq!(wait(cluster.run(7_000, LOCAL)), ms(1_200));
    assert_eq!(wait(cluster.run(10_000, LOCAL)), ms(451));
    cluster.all[0].heard_leader_after(&node(2), ms(400));
    cluster.scheduling[2] = (50, 10);
    assert_eq!(wait(cluster.run(7_000, LOCAL)), ms(451));
}

#[test]
fn a_long_election_timeout_makes_the_detector_tolerant_too() {
    let mut cluster = Cluster::new();
    cluster.all.iter_mut().for_each(|it| it.set_election_timeout(ms(9_000)));
    assert!(cluster.run(8_000, WITHOUT_2).view(0, 2).may_lead());
    cluster.run(30_000, |(_, b), _| Some(if b == 2 { 100 } else { 1 })).expect_no_alarm();
    cluster.run(30_000, BRIEF_SPIKES).expect_no_alarm();
}

#[test]
fn the_quorum_is_as_far_as_its_farthest_member_was_recently_at_best() {
    let mut cluster = Cluster::new();
    cluster.run(70_000, |(_, b), tick| Some(b as u64 * 4 + tick % 5));
    let distance = |others: &[Process]| cluster.all[0].quorum_distance(others);
    assert_eq!([distance(&[]), distance(&[node(1), node(2)])], [ms(0), ms(4)]);
    assert_eq!(distance(&[1, 2, 3, 4].map(node)), ms(8));
}

#[test]
fn a_process_whose_answers_begin_to_be_late_gets_no_leaders_before_any_verdict() {
    let mut cluster = Cluster::new();
    let view = cluster
        .run(1_050, |(_, b), tick| Some(if b == 2 && tick % 4 == 0 { 200 } else { 1 }))
        .view(0, 2);
    assert!(view.is_healthy() && !view.may_lead());
}

#[test]
fn a_runtime_that_is_late_without_working_is_stalled() {
    let mut cluster = Cluster::new();
    cluster.own[2].lag = ms(50);
    cluster.run(7_000, LOCAL).expect_only_2(Symptom::Stall);
}

#[test]
fn a_verdict_passes_around_a_cut_link() {
    let mut cluster = Cluster::new();
    cluster.run(3_000, CUT).own[1].sync = ms(500);
    assert!(cluster.run(8_000, CUT).view(0, 1).finding.is_some());
    cluster.own[1].sync = ms(1);
    assert!(cluster.run(8_000, CUT).view(0, 1).is_healthy());
}

#[test]
fn a_peer_without_a_common_shard_is_probed_rarely_unless_a_stream_needs_it() {
    let mut detector = Detector::new(0);
    detector.watch(&[(node(1), false)].into());
    let probes =
        |it: &mut Detector| (0..PERIOD_TICKS).flat_map(|_| it.tick(OwnSample::default())).count();
    assert_eq!(probes(&mut detector), 1);
    detector.attend_to(&node(1));
    assert_eq!([probes(&mut detector), probes(&mut detector)], [6, 1]);
}

#[test]
fn the_hold_doubles_with_each_relapse_into_packet_loss() {
    let mut cluster = Cluster::new();
    for hold_s in [20, 40, 80] {
        cluster.run(10_000, |(_, b), tick| Some(if b == 2 && tick % 4 == 0 { 200 } else { 1 }));
        assert_eq!(cluster.view(0, 2).hold.as_secs(), hold_s);
        assert!(cluster.run(120_000, LOCAL).view(0, 2).may_lead());
    }
}

#[test]
fn timeouts_allow_for_a_distant_process_once_the_majority_needs_it() {
    let mut cluster = Cluster::new();
    assert!(
        cluster.run(9_000, |(_, b), _| Some(if b == 2 { 250 } else { 1 })).all[0].slack() < ms(10)
    );
    assert!(cluster.run(900, |link, _| (link == (0, 2)).then_some(250)).all[0].slack() > ms(1_000));
}

#[test]
fn a_relay_that_opens_no_tunnel_is_replaced() {
    let mut detector = Detector::new(0);
    detector.watch(&(1..=3).map(|it| (node(it), true)).collect());
    let sighting =
        Sighting { of: node(1), round_trip: ms(1), heard_ago: ms(0), finding: None, spikes: 0 };
    let report = Report { sightings: vec![sighting], ..Report::default() };
    for expected in [2, 3] {
        for _ in 0..10 {
            detector.tick(OwnSample::default());
            (2..=3).for_each(|it| detector.answered(&node(it), ms(1), Some(report.clone())));
        }
        assert_eq!(detector.status(&node(1)).unwrap().relay, Some(node(expected)));
        detector.relay_failed(&node(1));
    }
}

#[test]
fn a_link_that_is_cut_again_and_again_is_no_failure_of_its_ends() {
    let mut cluster = Cluster::new();
    for _ in 0..3 {
        assert!(cluster.run(3_000, CUT).view(0, 1).may_lead());
        assert_eq!(cluster.run(90_000, LOCAL).view(0, 1).relay, None);
    }
    let lossy: Network = |link, tick| Some(if link == (0, 1) && tick % 3 == 0 { 250 } else { 1 });
    assert!(cluster.run(12_000, lossy).view(0, 1).may_lead());
}

#[test]
fn a_lossy_link_is_relayed_also_between_busy_processes() {
    let mut cluster = Cluster::new();
    cluster.run(8_000, |link, tick| Some(if link == (0, 1) && tick % 3 == 0 { 215 } else { 10 }));
    assert_eq!(cluster.view(0, 1).relay, Some(node(2)));
}

/// The heartbeats on its connection make TCP notice a loss soon, so the mean round trip is only 25 ms.
const BRIEF_SPIKES: Network =
    |link, tick| Some(if link == (0, 1) && tick % 4 == 0 { 75 } else { 8 });

#[test]
fn a_link_with_brief_spikes_is_relayed_within_five_seconds() {
    let mut cluster = Cluster::new();
    for for_ms in [5_000, 60_000] {
        cluster.run(for_ms, BRIEF_SPIKES);
        assert_eq!(
            [(0, 1), (1, 0)].map(|(a, b)| cluster.view(a, b).relay),
            [const { Some(Process::Node(2)) }; 2]
        );
    }
    assert_eq!(cluster.was_degraded, [false; 3]);
    assert_eq!(cluster.run(30_000, LOCAL).view(0, 1).relay, None);
}

#[test]
fn spikes_are_no_reason_for_a_detour_that_has_them_too_or_is_long() {
    // Both links of process 2 have them, but for twelve seconds in turn one has nearly all.
    let by_turns: Network = |(a, b), tick| {
        let every = if tick / 80 % 2 == a as u64 { 8 } else { 80 };
        Some(if b == 2 && tick % every == 0 { 75 } else { 1 })
    };
    let mut cluster = Cluster::new();
    cluster.run(9_000, |(_, b), tick| Some(if b == 2 && tick % 8 == 0 { 75 } else { 1 }));
    cluster.run(120_000, by_turns).expect_no_alarm();

    let far: Network =
        |link, tick| if link == (0, 1) { BRIEF_SPIKES(link, tick) } else { Some(40) };
    assert!(!Cluster::new().run(30_000, far).has_relayed);
    let step: Network = |link, _| Some(if link == (0, 1) { 70 } else { 20 });
    assert!(!Cluster::new().run(30_000, step).has_relayed, "a longer distance is one spike");
}

#[test]
fn subscribers_outwait_a_lossy_link_but_no_dead_or_degraded_peer() {
    let wait = |cluster: &Cluster| cluster.all[0].timeout_across_reroutes(&node(1), ms(900));
    let lossy: Network = |link, tick| Some(if link == (0, 1) && tick % 3 == 0 { 215 } else { 1 });
    let mut cluster = Cluster::new();
    cluster.run(300, lossy);
    // Before the bypass and after it, also while the probes themselves are held up.
    for (network, ticks) in [(lossy, 15), (CUT, 10), (lossy, 50)] {
        for _ in 0..ticks {
            assert!(wait(cluster.run(150, network)) > ms(7_000), "at tick {}", cluster.ticks);
        }
    }
    assert_eq!(wait(cluster.run(60_000, LOCAL)), ms(904));

    let without_1: Network = |link, _| (link == (0, 2)).then_some(1);
    assert_eq!(wait(Cluster::new().run(900, lossy).run(1_200, without_1)), ms(904));
    let lossy_1: Network = |link, tick| Some(if link != (0, 2) && tick % 3 == 0 { 215 } else { 1 });
    assert_eq!(wait(Cluster::new().run(7_000, lossy_1)), ms(904));
}

#[test]
fn a_stream_that_stalls_before_any_probe_is_awaited_until_losses_have_shown() {
    let wait = |cluster: &Cluster| cluster.all[0].stream_timeout(&node(1), ms(900));
    let mut cluster = Cluster::new();
    assert_eq!(wait(&cluster), ms(2_700));
    for _ in 0..10 {
        assert!(wait(cluster.run(150, CUT)) >= ms(2_700), "at tick {}", cluster.ticks);
    }
    assert!(wait(Cluster::new().run(600, BRIEF_SPIKES)) > ms(7_000));

    assert_eq!(wait(Cluster::new().run(750, |link, _| (link == (0, 2)).then_some(1))), ms(904));
    let mut cluster = Cluster::new();
    cluster.scheduling[1] = (50, 10);
    assert_eq!(wait(cluster.run(7_000, LOCAL)), ms(904));
}

#[test]
fn a_peer_is_not_given_up_while_its_streams_leave_a_dead_relay() {
    let mut cluster = Cluster::new();
    cluster.run(5_000, CUT).run(3_000, LOCAL).run(300, WITHOUT_2);
    for _ in 0..10 {
        assert!(
            cluster.run(150, WITHOUT_2).all[0].timeout_across_reroutes(&node(1), ms(900))
                > ms(2_000)
        );
    }
    assert_eq!(
        cluster.run(3_000, WITHOUT_2).all[0].timeout_across_reroutes(&node(1), ms(900)),
        ms(904)
    );
}

#[test]
fn the_ends_of_a_cut_link_are_not_degraded_by_the_pauses_of_their_relay() {
    let mut cluster = Cluster::new();
    cluster.scheduling[2] = (50, 10);
    // Its own probes are sent after a pause, and answered before the next.
    let starved: Network = |(_, b), tick| (b == 2).then_some(if tick % 2 == 0 { 95 } else { 1 });
    cluster.quick_prober = Some(2);
    cluster.run(7_000, LOCAL).run(30_000, starved);
    assert_eq!(cluster.was_degraded, [false, false, true]);
}

#[test]
fn a_process_whose_answers_come_in_rare_bursts_is_degraded_but_not_relayed() {
    let mut cluster = Cluster::new();
    // TCP's timeouts have doubled on one link, so that few periods have an answer.
    let lossy: Network = |link, tick| match link {
        (0, 2) => (tick % 4 < 2).then_some(1),
        (1, 2) => matches!(tick % 133, 0 | 3 | 6 | 22 | 38 | 54).then_some(1),
        _ => Some(1),
    };
    cluster.run(7_000, lossy).expect_only_2(Symptom::Jitter);
}

#[test]
fn a_cut_link_between_two_regions_does_not_degrade_the_third() {
    let mut cluster = Cluster::new();
    cluster.run(20_000, |_, _| Some(100)).run(30_000, |link, _| (link != (0, 1)).then_some(100));
    assert_eq!((cluster.view(0, 1).relay, cluster.was_degraded), (Some(node(2)), [false; 3]));
}

#[test]
fn a_link_that_works_again_is_used_at_once_when_its_relay_is_far_away() {
    let far: Network = |(_, b), _| Some(if b == 2 { 100 } else { 1 });
    let mut cluster = Cluster::new();
    cluster.run(10_000, far).run(3_000, |(_, b), _| (b == 2).then_some(100));
    assert_eq!(cluster.view(0, 1).relay, Some(node(2)));
    assert_eq!(cluster.run(600, far).view(0, 1).relay, None);
}
