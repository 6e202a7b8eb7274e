//! What `ringfort admin import` prints.

use std::fmt::{self, Write as _};
use std::ops::Add as _;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use serde::Serialize;

use super::compare::Comparison;
use super::lanes::Outcome;
use super::master::{Status, Switched};
use super::state::ImportState;
use super::target::Target;
use crate::args::ImportArgs;
use crate::progress::Bar;

/// Interval of the lines if the output is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Shows how far an import is: as a progress bar, or in lines from time to time, as text or JSON.
pub(super) struct ProgressDisplay {
    /// `None` before the first report and after the last.
    bar: Option<Bar>,
    is_json: bool,
    shown_at: Option<Instant>,
    writes: u64,
    last: String,
}

/// How far an import is.
#[derive(Debug, Serialize)]
struct ProgressReport {
    /// Whether the snapshot is complete, and later writes arrive.
    is_following: bool,
    /// Keys of the snapshot so far, and about how many there are; 0: unknown.
    keys: u64,
    keys_total: u64,
    /// What the cluster lacks of the source's writes.
    lag_seconds: u64,
    lag_bytes: u64,
    writes_per_second: u64,
    /// Keys that were compared at the switch, while writes at the source are paused.
    compared: Option<u64>,
    /// Commands and keys that could not be imported.
    failed: u64,
    /// Keys that have to be copied again, since the cluster could not repeat a command.
    pending: u64,
    /// Whether other keys may differ too, which only a comparison finds.
    is_in_doubt: bool,
    /// What it does before the first key arrives, or while the cluster does not answer.
    state: Option<String>,
}

impl ProgressDisplay {
    pub(super) fn new(is_json: bool) -> ProgressDisplay {
        ProgressDisplay { bar: None, is_json, shown_at: None, writes: 0, last: String::new() }
    }

    /// Prints the state if it is time to.
    pub(super) fn show(&mut self, statuses: &[Rc<Status>], target: &Target, state: &ImportState) {
        let bar = self.bar.get_or_insert_with(|| Bar::new(self.is_json, ""));
        let interval = if bar.is_visible() { Duration::ZERO } else { LINE_INTERVAL };
        let elapsed = self.shown_at.map(|at| at.elapsed());
        if elapsed.is_some_and(|elapsed| elapsed < interval) {
            return;
        }
        let mut report = ProgressReport::of(statuses, target, state);
        let writes: u64 = statuses.iter().map(|status| status.commands.get()).sum();
        report.writes_per_second = elapsed.map_or(0, |elapsed| {
            ((writes - self.writes) as f64 / elapsed.as_secs_f64().max(0.001)) as u64
        });
        (self.shown_at, self.writes) = (Some(Instant::now()), writes);
        let line = match self.is_json {
            true => serde_json::to_string(&report).expect("it is plain data"),
            false => report.to_string(),
        };
        if bar.is_visible() {
            bar.set(report.keys, if report.is_following { 0 } else { report.keys_total });
            bar.set_message(&line);
        } else if line != self.last {
            println!("{line}");
        }
        self.last = line;
    }

    /// Replaces the bar by its last message.
    pub(super) fn end(&mut self) {
        if self.bar.take().is_some_and(|bar| bar.is_visible()) {
            println!("{}", std::mem::take(&mut self.last));
        }
    }
}

impl ProgressReport {
    fn of(statuses: &[Rc<Status>], target: &Target, state: &ImportState) -> ProgressReport {
        let sum = |of: &dyn Fn(&Status) -> u64| statuses.iter().map(|status| of(status)).sum();
        let keys = sum(&|status| status.keys.get());
        let first = statuses.iter().find(|status| !status.follows.get() && status.keys.get() == 0);
        let preparing = first.map(|status| status.progress.borrow().state.clone());
        let lags = statuses.iter().map(|status| status.progress.borrow().lag_seconds);
        let waiting = target.retry_reason().map(|why| format!("waiting for the cluster: {why}"));
        ProgressReport {
            is_following: statuses.iter().all(|status| status.follows.get()),
            keys,
            keys_total: sum(&|status| status.keys_total.get().unwrap_or(0)),
            lag_seconds: lags.max().unwrap_or(0),
            lag_bytes: sum(&|status| status.progress.borrow().lag_bytes),
            writes_per_second: 0,
            compared: statuses.iter().filter_map(|status| status.compared.get()).reduce(u64::add),
            failed: state.missing().len() as u64,
            pending: state
                .masters
                .iter()
                .map(|master| master.dirty.keys(false).count() as u64)
                .sum(),
            is_in_doubt: state.masters.iter().any(|master| master.dirty.has_unnamed)
                || statuses.iter().any(|status| status.progress.borrow().is_in_doubt),
            state: waiting.or_else(|| preparing.filter(|state| !state.is_empty() && keys == 0)),
        }
    }
}

impl fmt::Display for ProgressReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.state {
            Some(state) => f.write_str(state)?,
            None if !self.is_following && self.keys_total > 0 => {
                write!(f, "copying: {} of about {} keys", self.keys, self.keys_total)?;
            }
            None if !self.is_following => write!(f, "copying: {} keys", self.keys)?,
            None if let Some(compared) = self.compared => {
                write!(f, "switching: {compared} keys compared")?;
            }
            None => {
                f.write_str("following: ")?;
                match self.lag_bytes {
                    0 if self.is_in_doubt => f.write_str(
                        "some changes may be unknown until the switch compares all keys",
                    )?,
                    0 if self.pending > 0 => {
                        write!(f, "{} keys have to be copied again", self.pending)?
                    }
                    0 if self.failed > 0 => f.write_str("the cluster has all that it can take")?,
                    0 => f.write_str("the cluster has everything")?,
                    bytes => write!(f, "{} s behind, {} to go", self.lag_seconds, ByteSize(bytes))?,
                }
                write!(f, ", {} writes/s", self.writes_per_second)?;
                if self.lag_seconds <= 1 {
                    f.write_str("; to switch, run this with --switch")?;
                }
            }
        }
        match self.failed {
            0 => Ok(()),
            failed => write!(f, "; {failed} commands or keys could not be imported"),
        }
    }
}

/// The result of an import that has ended.
pub(super) fn result(
    args: &ImportArgs,
    json: bool,
    statuses: &[Rc<Status>],
    outcome: &Outcome,
    ended: Vec<Switched>,
    missing: &[String],
) -> String {
    let is_unpaused = ended.iter().any(|master| master.is_unpaused);
    let took = ended.iter().map(|master| master.took).max().unwrap_or_default();
    let mut compared = Comparison::default();
    ended.into_iter().for_each(|master| compared.add(master.compared));
    if json {
        return result_json(args, statuses, outcome, (took, is_unpaused), &compared, missing);
    }
    let mut text = String::new();
    if args.switch {
        let (took, pause) = (took.as_secs_f64(), args.pause);
        let except = if missing.is_empty() { "" } else { ", except for what is named below" };
        let _ = writeln!(
            text,
            "switch your clients to the cluster now: it has every write of the source{except}"
        );
        let _ = match is_unpaused {
            true => writeln!(text, "the source cannot be paused: any later write there is lost"),
            false => writeln!(
                text,
                "the last writes took {took:.3} s; writes at the source stay paused for {pause} s"
            ),
        };
    } else {
        let keys: u64 = statuses.iter().map(|status| status.keys.get()).sum();
        let _ = writeln!(text, "{keys} keys copied");
    }
    if compared.keys > 0 || compared.repaired > 0 {
        let _ = write!(text, "{} keys compared: ", compared.keys);
        let _ = match compared.repaired {
            0 => writeln!(text, "all are equal"),
            count => {
                let names = compared.names.join(", ");
                writeln!(text, "{count} were different and have been copied again: {names}")
            }
        };
    }
    if outcome.kept.get() > 0 {
        let _ = writeln!(text, "{} keys already existed and were kept", outcome.kept.get());
    }
    text + &shown_missing(missing)
}

/// Names what cannot be imported.
pub(super) fn print_missing(missing: &[String]) {
    eprint!("{}", shown_missing(missing));
}

fn shown_missing(missing: &[String]) -> String {
    missing.iter().map(|what| ["not imported: ", what, "\n"].concat()).collect()
}

/// The result as the last line of JSON.
fn result_json(
    import: &ImportArgs,
    statuses: &[Rc<Status>],
    outcome: &Outcome,
    (took, is_unpaused): (Duration, bool),
    compared: &Comparison,
    missing: &[String],
) -> String {
    let keys: u64 = statuses.iter().map(|status| status.keys.get()).sum();
    let result = serde_json::json!({
        "is_switched": import.switch,
        "switch_seconds": took.as_secs_f64(),
        "keys": keys,
        "keys_kept": outcome.kept.get(),
        "compared": compared.keys,
        "different": compared.repaired,
        "different_names": compared.names,
        "is_paused": import.switch && !is_unpaused,
        "failed": missing.len(),
        "errors": missing,
    });
    format!("{result}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_is_one_line() {
        let mut report = ProgressReport {
            is_following: false,
            keys: 0,
            keys_total: 0,
            lag_seconds: 0,
            lag_bytes: 0,
            writes_per_second: 0,
            compared: None,
            failed: 0,
            pending: 0,
            is_in_doubt: false,
            state: Some("receiving the snapshot".into()),
        };
        assert_eq!(report.to_string(), "receiving the snapshot");
        (report.state, report.keys, report.keys_total, report.failed) = (None, 5, 10, 1);
        let copying = "copying: 5 of about 10 keys; 1 commands or keys could not be imported";
        assert_eq!(report.to_string(), copying);
        (report.is_following, report.failed, report.lag_seconds, report.lag_bytes) =
            (true, 0, 3, 20_000);
        assert_eq!(report.to_string(), "following: 3 s behind, 19.5 KiB to go, 0 writes/s");
        (report.lag_seconds, report.lag_bytes, report.writes_per_second) = (0, 0, 70);
        let hint = "to switch, run this with --switch";
        let done = format!("following: the cluster has everything, 70 writes/s; {hint}");
        assert_eq!(report.to_string(), done);
        report.pending = 2;
        assert!(report.to_string().starts_with("following: 2 keys have to be copied again"));
        report.compared = Some(20);
        assert_eq!(report.to_string(), "switching: 20 keys compared");
    }
}
