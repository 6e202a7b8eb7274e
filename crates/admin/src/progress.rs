//! Progress bars for long work. They appear only on a terminal: pipes, logs and `--json` never get one.

use std::fmt;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use indicatif::{HumanDuration, ProgressBar, ProgressState, ProgressStyle};

/// Interval at which a bar is redrawn while nothing changes, so that its clock runs.
pub(crate) const TICK_INTERVAL: Duration = Duration::from_millis(125);

/// The layouts without and with a known total. `wide_msg` is cut to the terminal's width.
const SPINNER: &str = "{spinner} {elapsed} {wide_msg}";
const BAR: &str = "{bar:20} {percent:>3} %{left}  {wide_msg}";

/// One line on standard error, which is erased when the value is dropped.
pub(crate) struct Bar(ProgressBar);

impl Bar {
    /// Starts as a spinner; [`Bar::set`] makes it a bar.
    pub(crate) fn new(is_json: bool, message: impl Into<String>) -> Bar {
        // A pager or `tee` that reads the output writes to the same terminal.
        let is_terminal = io::stdout().is_terminal() && io::stderr().is_terminal();
        if is_json || !is_terminal {
            return Bar(ProgressBar::hidden());
        }
        let bar = ProgressBar::no_length().with_style(style(SPINNER)).with_message(message.into());
        bar.enable_steady_tick(TICK_INTERVAL);
        Bar(bar)
    }

    /// If not, a caller may print its progress as lines instead.
    pub(crate) fn is_visible(&self) -> bool {
        !self.0.is_hidden()
    }

    /// Shows how much is done. A `total` of 0 is unknown.
    pub(crate) fn set(&self, done: u64, total: u64) {
        self.0.set_style(style(if total == 0 { SPINNER } else { BAR }));
        // Totals are estimates while clients write.
        self.0.set_length(total.max(done));
        self.0.set_position(done);
    }

    pub(crate) fn set_message(&self, message: impl Into<String>) {
        self.0.set_message(message.into());
    }

    /// Hides the bar while `print` writes lines.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).expect("the templates are constants");
    style.with_key("left", write_time_left)
}

/// Writes nothing until there is a rate to estimate from.
fn write_time_left(state: &ProgressState, out: &mut dyn fmt::Write) {
    if state.pos() > 0 && !state.eta().is_zero() {
        let _ = write!(out, ", {:#} left", HumanDuration(state.eta()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_output_has_no_bar_and_keeps_its_lines() {
        let bar = Bar::new(true, "working");
        bar.set(0, 0);
        bar.set(3, 2);
        let mut has_printed = false;
        bar.suspend(|| has_printed = true);
        assert!(has_printed && !bar.is_visible());
    }
}
