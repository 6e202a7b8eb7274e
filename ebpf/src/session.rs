//! The tracer's loop: reads captured segments, and prints events in the chosen form.

use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::capture::{self, Capture, Losses, Options};
use crate::check::Check;
use crate::cli::{Cli, View};
use crate::error::TraceError;
use crate::filter::Filter;
use crate::follow::{Follow, tree};
use crate::grpc::PeerEvent;
use crate::names::{Names, Replica};
use crate::otlp::Exporter;
use crate::output::{duration, json, text};
use crate::pods::Pods;
use crate::redirects::Redirects;
use crate::tcp::Role;
use crate::top::Top;
use crate::wire::{Event, Tally, What, Wire};
use crate::{heat, pcap, topology};

/// Time between two reads of the ring buffer. The tracer polls, since wakeups by the kernel would cost the
/// nodes more than everything else.
const POLL: Duration = Duration::from_millis(10);
/// Segments read before the tracer does its periodic work.
const SEGMENTS_AT_ONCE: usize = 4096;
/// Time between two checks for losses, changes of the topology, and due output.
const PERIODIC_NS: u64 = 100_000_000;
const TABLE_NS: u64 = 1_000_000_000;
/// Longer than any event is held back.
const HELD_BACK_NS: u64 = 1_000_000_000;

/// Distance from a node's client port to its peer port, if there is no topology.
const PEER_PORT_OFFSET: u16 = 10_000;

/// The form of the output.
enum Mode {
    Lines,
    Json,
    Follow(Box<Follow>),
    Check(Box<Check>),
    Top(Box<Top>),
    /// The file, and the number of packets in it.
    Pcap(BufWriter<std::fs::File>, u64),
    Otlp(Box<Follow>, Box<Exporter>),
}

struct Session {
    capture: Capture,
    wire: Wire,
    names: Names,
    pods: Pods,
    updates: Option<Receiver<Vec<Replica>>>,
    sink: Sink,
    last_counts: (Tally, Losses),
    started_ns: u64,
}

/// Filters events and prints them.
struct Sink {
    mode: Mode,
    filter: Filter,
    style: text::Style,
    redirects: Redirects,
    out: BufWriter<Stdout>,
    violations: u64,
    /// Writing the output failed: its reader is gone, or the disk is full.
    closed: bool,
    /// The first error of writing the packet capture.
    failed: Option<io::Error>,
    table_ns: u64,
}

/// Traces until it is stopped; returns whether a violation was found.
pub fn run(cli: &Cli, stop: &Arc<AtomicBool>) -> Result<bool, TraceError> {
    if cli.heat {
        return heat::run(cli, stop).map(|()| false);
    }
    let mut session = Session::start(cli)?;
    let until_ns = cli.duration.map(|duration| session.started_ns.saturating_add(duration));
    let mut last_periodic_ns = session.started_ns;
    while !stop.load(Ordering::Relaxed) && !session.sink.closed {
        let read = session.read();
        let now_ns = Capture::now_ns();
        if now_ns - last_periodic_ns >= PERIODIC_NS {
            last_periodic_ns = now_ns;
            session.do_periodic_work(now_ns)?;
        }
        if until_ns.is_some_and(|until_ns| now_ns >= until_ns) {
            break;
        }
        if read < SEGMENTS_AT_ONCE {
            session.sink.flush();
            std::thread::sleep(POLL);
        }
    }
    session.finish()
}

/// Receives the cluster's replicas whenever they change.
type TopologyUpdates = Receiver<Vec<Replica>>;

/// Reads the cluster's replicas from a node, and follows their changes. Skipped if only ports are given.
pub fn cluster(cli: &Cli) -> Result<(Vec<Replica>, Option<TopologyUpdates>), TraceError> {
    let has_ports = !cli.ports.is_empty() || !cli.peer_ports.is_empty();
    if has_ports && cli.node.is_none() {
        return Ok((Vec::new(), None));
    }
    let (replicas, updates) = topology::follow(cli.node.as_deref())?;
    Ok((replicas, Some(updates)))
}

/// Shows a call to a machine's port as one to the node that it is for.
fn at_its_node(mut event: Event, names: &Names) -> Event {
    if let What::Peer(PeerEvent::Message { call, .. } | PeerEvent::End { call, .. }) = &event.what
        && let Some(peer) = names.carried(event.ends.server, call.to, call.group)
    {
        event.ends.server = peer;
    }
    event
}

/// The cgroup that the command line selects; `None` stands for all.
pub fn traced_cgroup(cli: &Cli) -> Result<Option<PathBuf>, TraceError> {
    let Some(uid) = &cli.pod else { return Ok(cli.cgroup.clone()) };
    let found = pods(cli).cgroup_of(uid);
    found.map(Some).ok_or_else(|| {
        TraceError::Usage(format!(
            "no cgroup of the pod {uid} was found; does --cgroup contain it?"
        ))
    })
}

fn pods(cli: &Cli) -> Pods {
    let cgroups = cli.cgroup.clone().or_else(capture::cgroup_mount).unwrap_or_default();
    Pods::new(cgroups, cli.pod_logs.clone())
}

impl Session {
    fn start(cli: &Cli) -> Result<Session, TraceError> {
        let options = Options {
            cgroup: traced_cgroup(cli)?,
            callers_too: cli.both_ends,
            buffer_bytes: cli.buffer << 20,
        };
        // Load the programs first, so that missing capabilities are reported before an unreachable node.
        let mut capture = Capture::start(&options)?;
        let (replicas, updates) = cluster(cli)?;
        for port in &cli.ports {
            capture.set_role(*port, Role::Client)?;
            if cli.peer_ports.is_empty()
                && let Some(port) = port.checked_add(PEER_PORT_OFFSET)
            {
                capture.set_role(port, Role::Peer)?;
            }
        }
        for port in &cli.peer_ports {
            capture.set_role(*port, Role::Peer)?;
        }
        let started_ns = Capture::now_ns();
        let mut session = Session {
            capture,
            wire: Wire::default(),
            names: Names::default(),
            pods: pods(cli),
            updates,
            sink: Sink::new(cli, started_ns)?,
            last_counts: (Tally::default(), Losses::default()),
            started_ns,
        };
        session.set_replicas(&replicas)?;
        eprintln!("tracing {}", described_target(&replicas, cli));
        Ok(session)
    }

    /// Takes the replicas' names, and traces their ports.
    fn set_replicas(&mut self, replicas: &[Replica]) -> Result<(), TraceError> {
        for replica in replicas {
            for address in &replica.client {
                self.capture.set_role(address.port(), Role::Client)?;
            }
            for address in replica.peer.iter().chain(&replica.machine) {
                self.capture.set_role(address.port(), Role::Peer)?;
            }
        }
        self.names.set_replicas(replicas);
        Ok(())
    }

    fn read(&mut self) -> usize {
        let Session { capture, wire, names, pods, sink, .. } = self;
        capture.read(SEGMENTS_AT_ONCE, &mut |segment| {
            if let Mode::Pcap(file, packets) = &mut sink.mode {
                *packets += 1;
                let written = file.write_all(&pcap::packet(segment, sink.style.unix_offset_ns));
                return sink.note_file(written);
            }
            let connections = wire.tally().connections;
            wire.segment(segment, &mut |event| sink.event(&at_its_node(event, names), names));
            if wire.tally().connections > connections
                && let Some(pod) = pods.name(segment.cgroup)
            {
                names.add_pod(segment.local, pod);
            }
        })
    }

    fn do_periodic_work(&mut self, now_ns: u64) -> Result<(), TraceError> {
        if let Some(replicas) = self.updates.as_ref().and_then(|updates| updates.try_iter().last())
        {
            self.set_replicas(&replicas)?;
        }
        self.report_losses(now_ns);
        let Session { wire, names, sink, .. } = self;
        wire.settle(now_ns, &mut |event| sink.event(&at_its_node(event, names), names));
        sink.do_periodic_work(now_ns, false, names);
        Ok(())
    }

    /// Reports losses since the last call. `--check` must know of them before it reports a violation.
    fn report_losses(&mut self, now_ns: u64) {
        let (tally, losses) = (self.wire.tally(), self.capture.losses());
        let (old_tally, old_losses) = std::mem::replace(&mut self.last_counts, (tally, losses));
        let lost = losses.segments - old_losses.segments;
        let missed = lost > 0
            || tally.missing_bytes > old_tally.missing_bytes
            || tally.unread != old_tally.unread;
        if lost > 0 {
            eprintln!("lost {lost} segments, as the buffer was full: raise --buffer");
        }
        if missed && let Mode::Check(check) = &mut self.sink.mode {
            check.note_loss(now_ns);
        }
    }

    /// Reads the rest of the buffer and prints a summary; returns whether there was a violation.
    fn finish(mut self) -> Result<bool, TraceError> {
        // Stop capturing first: a busy cluster would fill the buffer faster than it is read.
        self.capture.stop();
        while self.read() == SEGMENTS_AT_ONCE {}
        let now_ns = Capture::now_ns();
        let Session { wire, names, sink, .. } = &mut self;
        wire.settle(now_ns + HELD_BACK_NS, &mut |event| {
            sink.event(&at_its_node(event, names), names)
        });
        self.report_losses(now_ns);
        let Session { wire, names, sink, .. } = &mut self;
        sink.do_periodic_work(now_ns, true, names);
        sink.flush();
        if let Some(error) = sink.failed.take() {
            return Err(TraceError::Io("cannot write the packets".into(), error));
        }
        let tally = wire.tally();
        if let Mode::Check(check) = &sink.mode {
            let (Check { checked, unchecked, .. }, violations) = (&**check, sink.violations);
            eprintln!(
                "writes checked: {checked}, not checked: {unchecked}, violations: {violations}"
            );
        }
        let seen = match &sink.mode {
            // Packets are written without being parsed.
            Mode::Pcap(_, packets) => format!("{packets} packets written"),
            _ => {
                let Tally { segments, bytes, connections, .. } = tally;
                format!("{segments} segments with {bytes} bytes on {connections} connections")
            }
        };
        eprintln!("{seen} in {}", duration(now_ns - self.started_ns));
        eprint!("{}", losses_summary(&tally, self.capture.losses()));
        let violations = self.sink.violations > 0;
        if let Mode::Otlp(_, exporter) = self.sink.mode {
            match exporter.finish() {
                0 => {}
                lost => eprintln!("  {lost} spans were not accepted by the collector"),
            }
        }
        Ok(violations)
    }
}

impl Sink {
    fn new(cli: &Cli, now_ns: u64) -> Result<Sink, TraceError> {
        let unix_ns = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let colour = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        let style = text::Style {
            colour,
            values: cli.values,
            unix_offset_ns: (unix_ns as u64).saturating_sub(now_ns),
        };
        let filter = Filter {
            shards: cli.shards.clone(),
            replicas: cli.replicas.clone(),
            keys: cli.keys.clone(),
            commands: cli.commands.clone(),
            slow_ns: cli.slow,
            heartbeats: cli.heartbeats,
        };
        Ok(Sink {
            mode: mode(&cli.view, now_ns)?,
            filter,
            style,
            redirects: Redirects::default(),
            out: BufWriter::with_capacity(1 << 16, io::stdout()),
            violations: 0,
            closed: false,
            failed: None,
            table_ns: now_ns,
        })
    }

    fn event(&mut self, event: &Event, names: &Names) {
        let Sink { mode, filter, style, redirects, .. } = self;
        let line = match mode {
            Mode::Check(check) => return check.note(event, names),
            Mode::Follow(follow) | Mode::Otlp(follow, _) => {
                return follow.note(event, filter.shows(event, names), names);
            }
            Mode::Top(top) => {
                if let What::Command(exchange) = &event.what
                    && filter.shows(event, names)
                {
                    top.note(exchange);
                }
                return;
            }
            Mode::Pcap(..) => return,
            Mode::Lines | Mode::Json => {
                let redirected = redirects.note(event, names);
                if !filter.shows(event, names) {
                    return;
                }
                match mode {
                    Mode::Json => {
                        json::object(event, names, *style, redirected.as_deref()).to_string()
                    }
                    _ => text::line(event, names, *style, redirected.as_deref()),
                }
            }
        };
        self.print(&line);
    }

    fn do_periodic_work(&mut self, now_ns: u64, ends: bool, names: &Names) {
        for line in self.due(now_ns, ends, names) {
            self.print(&line);
        }
    }

    /// The output that is due by now; at the end, also what is still held back.
    fn due(&mut self, now_ns: u64, ends: bool, names: &Names) -> Vec<String> {
        let complete_until_ns = if ends { now_ns + HELD_BACK_NS } else { now_ns };
        // Omit a last table that covers hardly any time: it would replace a better one.
        let table_ns = if ends { PERIODIC_NS } else { TABLE_NS };
        match &mut self.mode {
            Mode::Check(check) => {
                let violations = check.violations(complete_until_ns);
                self.violations += violations.len() as u64;
                violations.into_iter().map(|violation| format!("VIOLATION: {violation}")).collect()
            }
            Mode::Follow(follow) => {
                let completed = follow.completed(complete_until_ns);
                completed.iter().filter_map(|trace| tree(trace, names, self.style.values)).collect()
            }
            Mode::Otlp(follow, exporter) => {
                for trace in follow.completed(complete_until_ns) {
                    exporter.send(&trace, names, self.style.unix_offset_ns);
                }
                Vec::new()
            }
            Mode::Top(top) if now_ns - self.table_ns >= table_ns => {
                let table = top.table((now_ns - self.table_ns) as f64 / 1e9);
                self.table_ns = now_ns;
                // On a terminal, the new table replaces the old one.
                vec![if self.style.colour { format!("\x1b[2J\x1b[H{table}") } else { table }]
            }
            Mode::Lines | Mode::Json | Mode::Top(_) | Mode::Pcap(..) => Vec::new(),
        }
    }

    fn print(&mut self, line: &str) {
        self.closed |= writeln!(self.out, "{line}").is_err();
    }

    fn flush(&mut self) {
        self.closed |= self.out.flush().is_err();
        if let Mode::Pcap(file, _) = &mut self.mode {
            let written = file.flush();
            self.note_file(written);
        }
    }

    /// Ends the session if the packet capture could not be written.
    fn note_file(&mut self, written: io::Result<()>) {
        if let Err(error) = written {
            self.closed = true;
            self.failed.get_or_insert(error);
        }
    }
}

fn mode(view: &View, now_ns: u64) -> Result<Mode, TraceError> {
    Ok(match view {
        View { json: true, .. } => Mode::Json,
        View { follow: true, .. } => Mode::Follow(Box::default()),
        View { check: true, .. } => Mode::Check(Box::new(Check::new(now_ns))),
        View { top: true, .. } => Mode::Top(Box::default()),
        View { pcap: Some(path), .. } => Mode::Pcap(create(path)?, 0),
        View { otlp: Some(endpoint), .. } => {
            Mode::Otlp(Box::default(), Box::new(Exporter::start(endpoint)?))
        }
        _ => Mode::Lines,
    })
}

fn create(path: &Path) -> Result<BufWriter<std::fs::File>, TraceError> {
    let failed = |error| TraceError::Io(path.display().to_string(), error);
    let mut options = std::fs::OpenOptions::new();
    // Packets may contain passwords.
    options.write(true).create(true).truncate(true).mode(0o600);
    let file = options.open(path).map_err(failed)?;
    // `mode` does not apply to a file that existed before.
    if file.metadata().is_ok_and(|known| known.is_file()) {
        file.set_permissions(std::fs::Permissions::from_mode(0o600)).map_err(failed)?;
    }
    let mut file = BufWriter::new(file);
    file.write_all(&pcap::header()).map_err(failed)?;
    Ok(file)
}

fn described_target(replicas: &[Replica], cli: &Cli) -> String {
    match replicas.len() {
        0 => {
            let ports: Vec<String> =
                cli.ports.iter().chain(&cli.peer_ports).map(u16::to_string).collect();
            format!("port {}", ports.join(", "))
        }
        1 => "1 node".to_owned(),
        count => format!("{count} nodes"),
    }
}

/// Lists everything that the trace lacks.
fn losses_summary(tally: &Tally, losses: Losses) -> String {
    let Tally { mid_stream, opaque, .. } = tally;
    let mut text = String::new();
    let mut note = |count: u64, what: &str| {
        if count > 0 {
            text.push_str(&format!("  {count} {what}\n"));
        }
    };
    note(*mid_stream, "connections were older than the tracer");
    note(*opaque, "connections were encrypted or of another protocol");
    note(losses.segments, "segments were lost, as the buffer was full: raise --buffer");
    note(losses.bytes, "bytes were in them");
    note(losses.unreadable, "fragments could not be read");
    note(tally.missing_bytes, "bytes of connections were missing");
    note(tally.unpaired.requests, "commands could not be paired with a reply");
    note(tally.unpaired.breaks, "times the tracer lost its position in a client's connection");
    note(tally.unread.messages, "messages between nodes could not be decoded");
    note(tally.unread.breaks, "times the tracer lost its position in a node's connection");
    text
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use clap::Parser;

    use super::*;
    use crate::client::{Exchange, Request};

    fn sink(arguments: &[&str]) -> Sink {
        let program = ["ringfort-trace"];
        Sink::new(&Cli::parse_from(program.iter().chain(arguments)), 0).unwrap()
    }

    #[test]
    fn the_last_table_covers_the_time_since_the_one_before() {
        let (mut sink, names) = (sink(&["--top"]), Names::default());
        let Mode::Top(top) = &mut sink.mode else { panic!("a table was asked for") };
        let (request, queued) = (Request::default(), Vec::new());
        top.note(&Exchange { request, queued, reply: None, asked_ns: 0, answered_ns: 1 });
        assert!(sink.due(TABLE_NS / 2, false, &names).is_empty());
        let table = sink.due(TABLE_NS / 2, true, &names).concat();
        assert_eq!(table.lines().nth(1).unwrap().split_whitespace().nth(1), Some("2"), "{table}");
        assert!(sink.due(TABLE_NS / 2 + 1, true, &names).is_empty());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_full_disk_ends_the_packet_capture_with_an_error() {
        let mut sink = sink(&["--pcap", "/dev/full"]);
        sink.flush();
        assert!(sink.closed);
        assert_eq!(sink.failed.unwrap().kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn only_the_owner_can_read_a_packet_capture() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("trace.pcap");
        create(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
