//! The trace of a run: the nodes' log lines, the clients' commands and answers, each fault, and a checksum that
//! includes every byte sent between machines. Two runs of a seed give the same trace.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Lines that are kept for the file of a failed run: those of some simulated minutes.
const LINES_MAX: usize = 500_000;
/// Lines that are printed with a violation.
const LAST_LINES: usize = 40;

/// Threads for blocking work write here too, while the simulation waits for them.
static TRACE: Mutex<Option<Trace>> = Mutex::new(None);

static HAS_SLOW_POPS: AtomicBool = AtomicBool::new(false);

struct Trace {
    /// Whether each line is printed.
    shown: bool,
    /// Whether what machines send is printed too, to find why two runs differ.
    shows_bytes: bool,
    now: fn() -> (u64, String),
    checksum: DefaultHasher,
    last: VecDeque<String>,
}

/// Begins the trace. `now` returns the time in microseconds and the machine that is running.
pub fn begin(shown: bool, now: fn() -> (u64, String)) {
    let shows_bytes = std::env::var_os("SIM_BYTES").is_some();
    let trace =
        Trace { shown, shows_bytes, now, checksum: DefaultHasher::new(), last: VecDeque::new() };
    *TRACE.lock() = Some(trace);
    let filter = std::env::var("RUST_LOG").ok().and_then(|text| text.parse::<Targets>().ok());
    let filter =
        filter.unwrap_or_else(|| "info,openraft=error".parse().expect("the default is valid"));
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .without_time()
        .with_ansi(false)
        .with_writer(Lines)
        .finish()
        .with(filter)
        .init();
}

/// Adds a line.
pub fn note(line: &str) {
    let mut trace = TRACE.lock();
    let Some(trace) = &mut *trace else { return };
    let (now_us, whose) = (trace.now)();
    let line = format!("{:>10.3} {whose:<8} {line}", now_us as f64 / 1000.0);
    trace.checksum.write(line.as_bytes());
    if trace.shown {
        println!("{line}");
    }
    if trace.last.len() == LINES_MAX {
        trace.last.pop_front();
    }
    trace.last.push_back(line);
}

/// Adds bytes to the checksum alone.
pub fn bytes(bytes: &[u8]) {
    if let Some(trace) = &mut *TRACE.lock() {
        trace.checksum.write(bytes);
        if trace.shows_bytes {
            println!("{}", bytes.escape_ascii());
        }
    }
}

/// The checksum of everything so far.
pub fn checksum() -> u64 {
    TRACE.lock().as_ref().map_or(0, |trace| trace.checksum.finish())
}

/// Whether a node has logged that it answers nil for pops that go on, because commits are slow.
pub fn has_slow_pops() -> bool {
    HAS_SLOW_POPS.load(Ordering::Relaxed)
}

/// The last lines.
pub fn last() -> Vec<String> {
    TRACE.lock().as_ref().map_or_else(Vec::new, |trace| {
        trace.last.range(trace.last.len().saturating_sub(LAST_LINES)..).cloned().collect()
    })
}

/// Writes the trace to a file.
pub fn keep(file: &std::path::Path) {
    let text = TRACE.lock().as_mut().map(|trace| trace.last.make_contiguous().join("\n"));
    if let Err(error) = std::fs::write(file, text.unwrap_or_default()) {
        eprintln!("cannot keep the trace in {}: {error}", file.display());
    }
}

/// Adds the nodes' log lines to the trace.
struct Lines;

impl MakeWriter<'_> for Lines {
    type Writer = Lines;

    fn make_writer(&self) -> Lines {
        Lines
    }
}

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        HAS_SLOW_POPS.fetch_or(text.contains("pops outlast their timeouts"), Ordering::Relaxed);
        note(text.trim());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
