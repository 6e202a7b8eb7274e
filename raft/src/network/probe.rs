//! Probes on the wire: one stream to each watched process, on the connection of the heartbeats.
//!
//! A path with a wrong MTU delivers small packets and drops full ones, so it would pass heartbeats but no entries. Some
//! probes and their answers therefore fill a packet. TCP delivers nothing behind a packet that is lost for good, so
//! such a link falls silent like a cut one.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use health::{DOUBTED_MAX, Finding, Process, Report, Sighting, Symptom, Vitals};
use tokio::sync::watch;
use tonic::{Code, Status};

use super::Health;
use super::channel::Class;
use super::neighbor::Neighbor;
use crate::{pb, uptime};

static PADDING: [u8; tls::SEGMENT_BYTES_MAX] = [0; _];
/// The first probe of a stream is padded, so that a broken link does not look healed on a new connection, and then one
/// in so many: between partners, every 2.4 s.
const PADDED_ONE_IN: usize = 16;

/// Changes whenever a probe is due, to the processes that it is to ask about.
type Due = watch::Receiver<Vec<pb::ProcessName>>;

/// Probes a process, and gives its answers to the detector. Ends when the sender of `due` is dropped.
pub(super) async fn run(health: Health, peer: Process, neighbor: Neighbor, mut due: Due) {
    while due.changed().await.is_ok() {
        let begun = uptime();
        let (mut client, request) = neighbor.call(Class::Urgent, probes(due.clone()));
        let listening = async {
            let mut replies = client.probe(request).await?.into_inner();
            while let Some(reply) = replies.message().await? {
                let round_trip = uptime().saturating_sub(Duration::from_micros(reply.sent_at_us));
                health.detector().answered(&peer, round_trip, Some(read_report(reply)));
            }
            Ok::<(), Status>(())
        };
        if listening.await.is_err_and(|status| status.code() == Code::Unimplemented) {
            // The refusal of an older version is an answer too.
            health.detector().answered(&peer, uptime().saturating_sub(begun), None);
        }
    }
}

/// A probe gets its time when the connection takes it, so that connecting does not count as a round trip.
fn probes(mut due: Due) -> impl Stream<Item = pb::ProbeRequest> + Send {
    due.mark_changed();
    stream::unfold((due, 0), |(mut due, number)| async move {
        due.changed().await.ok()?;
        let (doubted, sent_at_us) = (due.borrow().clone(), uptime().as_micros().try_into().ok()?);
        let padding =
            Bytes::from_static(&PADDING[..if number == 0 { tls::segment_bytes() } else { 0 }]);
        Some((
            pb::ProbeRequest { sent_at_us, doubted, padding },
            (due, (number + 1) % PADDED_ONE_IN),
        ))
    })
}

/// The receiving side.
pub(super) fn answer(health: &Health, probe: pb::ProbeRequest) -> pb::ProbeReply {
    let doubted: Vec<Process> =
        probe.doubted.into_iter().take(DOUBTED_MAX).map(read_name).collect();
    let Report { boot, vitals, finding, is_stopping, sightings } =
        health.detector().report(&doubted);
    let us = |time: Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    let encode = |it: Finding| pb::Finding {
        symptom: it.symptom.name().into(),
        measured_us: us(it.measured),
        usual_us: us(it.usual),
    };
    let sighting = |it: &Sighting| pb::Sighting {
        of: Some(name(&it.of)),
        round_trip_us: us(it.round_trip),
        heard_ago_us: us(it.heard_ago),
        finding: it.finding.map(encode),
        spikes: it.spikes,
    };
    pb::ProbeReply {
        sent_at_us: probe.sent_at_us,
        boot,
        distance_us: us(vitals.distance),
        jitter_us: us(vitals.jitter),
        stall_us: us(vitals.stall),
        sync_us: us(vitals.sync),
        finding: finding.map(encode),
        is_stopping,
        sightings: sightings.iter().map(sighting).collect(),
        padding: Bytes::from_static(&PADDING[..probe.padding.len().min(PADDING.len())]),
    }
}

fn read_report(reply: pb::ProbeReply) -> Report {
    let time = |us: u32| Duration::from_micros(us.into());
    let [distance, jitter, stall, sync] =
        [reply.distance_us, reply.jitter_us, reply.stall_us, reply.sync_us].map(time);
    let finding = |it: pb::Finding| Finding {
        symptom: Symptom::ALL
            .into_iter()
            .find(|known| known.name() == it.symptom)
            .unwrap_or(Symptom::Jitter),
        measured: time(it.measured_us),
        usual: time(it.usual_us),
    };
    let sighting = |it: pb::Sighting| {
        Some(Sighting {
            of: read_name(it.of?),
            round_trip: time(it.round_trip_us),
            heard_ago: time(it.heard_ago_us),
            finding: it.finding.map(finding),
            spikes: it.spikes,
        })
    };
    Report {
        boot: reply.boot,
        vitals: Vitals { distance, jitter, stall, sync },
        finding: reply.finding.map(finding),
        is_stopping: reply.is_stopping,
        sightings: reply.sightings.into_iter().take(DOUBTED_MAX).filter_map(sighting).collect(),
    }
}

pub(super) fn name(process: &Process) -> pb::ProcessName {
    match process {
        Process::Machine(id) => pb::ProcessName { machine: id.to_string(), node: 0 },
        Process::Node(id) => pb::ProcessName { machine: String::new(), node: *id },
    }
}

pub(super) fn read_name(pb::ProcessName { machine, node }: pb::ProcessName) -> Process {
    if machine.is_empty() { Process::Node(node) } else { Process::Machine(machine.into()) }
}
