//! The log of the process: to standard error, or to the file of the setting `logfile`.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

/// Environment variable for the log format, `text` or `json`. The nodes of `ringfort up` inherit
/// it, as they inherit `RUST_LOG`.
const LOG_FORMAT: &str = "RINGFORT_LOG_FORMAT";

/// The filter if `RUST_LOG` is not set. openraft logs every step of an election, and object_store every request that it
/// repeats; our own layers log the events that matter.
const LOG_DEFAULT: &str = "info,openraft=error,object_store=warn";

/// Our crates that write log lines.
const LOGGING_CRATES: [&str; 3] = ["ringfort", "raft", "tls"];

/// The filter, which CONFIG SET loglevel changes. There is one log in a process.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Why the log cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("cannot open the log file {path}: {1}", path = .0.display())]
    File(PathBuf, io::Error),
    #[error("{LOG_FORMAT} is text or json, not '{0}'")]
    Format(String),
}

/// Starts the log. `level` is the setting `loglevel`, which `RUST_LOG` overrides.
pub fn start(file: Option<&Path>, level: Option<&str>) -> Result<(), LogError> {
    let (filter, handle) = reload::Layer::new(filter(level));
    let log = tracing_subscriber::registry().with(filter);
    match file {
        None => {
            let is_terminal = io::stderr().is_terminal();
            format(log, io::stderr, is_terminal)?;
        }
        Some(path) => {
            let file = LogFile(path.to_owned());
            file.open().map_err(|error| LogError::File(path.to_owned(), error))?;
            format(log, move || file.clone(), false)?;
            super::private::close_log(path);
        }
    }
    FILTER.get_or_init(|| handle);
    Ok(())
}

/// Adds the writer in the format that the environment asks for.
fn format<W>(
    log: Layered<reload::Layer<Targets, Registry>, Registry>,
    writer: W,
    colours: bool,
) -> Result<(), LogError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    // Otherwise tracing reports a failed write with `eprintln!`, which panics when stderr cannot be
    // written. A node must survive a full log disk.
    let lines = |is_json| {
        let writer = Labelled { writer, is_json };
        tracing_subscriber::fmt::layer().with_writer(writer).log_internal_errors(false)
    };
    match std::env::var(LOG_FORMAT).as_deref() {
        Err(_) | Ok("" | "text") => log.with(lines(false).with_ansi(colours)).init(),
        Ok("json") => log.with(lines(true).json().flatten_event(true)).init(),
        Ok(other) => return Err(LogError::Format(other.into())),
    }
    Ok(())
}

/// Adds the field `of_shard` to the lines that one of a machine's nodes writes. A span would cost every poll of its
/// tasks.
struct Labelled<W> {
    writer: W,
    is_json: bool,
}

impl<'a, W: MakeWriter<'a>> MakeWriter<'a> for Labelled<W> {
    type Writer = Labelled<W::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        Labelled { writer: self.writer.make_writer(), is_json: self.is_json }
    }
}

impl<W: Write> Write for Labelled<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let end = if self.is_json { "}\n" } else { "\n" };
        match base::Supervisor::current_shard().zip(line.strip_suffix(end.as_bytes())) {
            Some((shard, text)) => {
                let field = if self.is_json { ",\"of_shard\":" } else { " of_shard=" };
                self.writer
                    .write_all(&[text, format!("{field}{shard}{end}").as_bytes()].concat())?;
            }
            None => self.writer.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

/// Applies a changed `loglevel`.
pub fn set_level(level: &str) {
    if let Some(filter) = FILTER.get() {
        // An error means that the log has ended, with the process.
        let _ = filter.reload(of_level(level));
    }
}

/// The file of `logfile`. Opened for each line, as Redis does, so that it can be moved away at any time.
#[derive(Clone)]
struct LogFile(PathBuf);

impl LogFile {
    fn open(&self) -> io::Result<File> {
        File::options().append(true).create(true).open(&self.0)
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.open()?.write_all(line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The filter in `RUST_LOG`, or that of the level if `RUST_LOG` is empty or invalid.
fn filter(level: Option<&str>) -> Targets {
    let wanted = std::env::var("RUST_LOG").unwrap_or_default();
    match wanted.parse::<Targets>() {
        Ok(filter) if !wanted.trim().is_empty() => {
            if !covers_our_crates(&wanted) {
                print_error(&format!(
                    "RUST_LOG={wanted} names no level for ringfort, so nothing is logged: add \
                     ringfort=info"
                ));
            }
            filter
        }
        _ => of_level(level.unwrap_or_default()),
    }
}

/// The filter for a value of `loglevel`.
fn of_level(level: &str) -> Targets {
    let text = match level {
        "debug" => "info,openraft=error,object_store=warn,ringfort=debug,raft=debug,tls=debug",
        "warning" => "warn,openraft=error",
        "nothing" => "off",
        // `verbose` has nothing in between, and `notice` is the default.
        _ => LOG_DEFAULT,
    };
    let filter: Targets = text.parse().expect("the filters are valid");
    // It reports an error for each append that is in flight when a node stops as planned.
    filter.with_target("openraft::raft::stream_append", tracing::level_filters::LevelFilter::OFF)
}

/// Whether a filter sets a level, `off` included, for any of our crates. `Targets` reads a
/// misspelt level as the name of a crate.
fn covers_our_crates(filter: &str) -> bool {
    filter.split(',').any(|directive| {
        let name = directive.split(['=', '[']).next().unwrap_or_default().trim();
        let ours = |known: &&str| known.starts_with(name) || name.starts_with(*known);
        name.parse::<LevelFilter>().is_ok() || LOGGING_CRATES.iter().any(ours)
    })
}

/// Prints an error. A failure to print is ignored: stderr may be closed.
pub fn print_error(message: &str) {
    let _ = writeln!(io::stderr(), "ringfort: {message}");
}

#[cfg(test)]
mod tests {
    use super::covers_our_crates;

    #[test]
    fn a_filter_without_a_level_for_our_crates_is_detected() {
        for filter in ["debug", "OFF", "info,openraft=error", "ringfort::acl=trace", "raft=debug"] {
            assert!(covers_our_crates(filter), "{filter}");
        }
        for filter in ["inof", "openraft=debug", "hyper=info,tonic"] {
            assert!(!covers_our_crates(filter), "{filter}");
        }
    }
}
