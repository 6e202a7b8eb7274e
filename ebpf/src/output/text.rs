//! Events as lines of text: aligned, and in colour on a terminal.

use std::fmt::Write as _;
use std::rc::Rc;

use super::describe;
use crate::client::{Exchange, Kind};
use crate::grpc::{Call, PeerEvent, PeerMessage};
use crate::names::Names;
use crate::tcp::End;
use crate::wire::{Ends, Event, What};

/// Widths of columns: an IPv4 address with its port, a node's usual name, and most commands.
const CALLER_WIDTH: usize = 15;
const SERVER_WIDTH: usize = 7;
const WHAT_WIDTH: usize = 44;
const LATENCY_WIDTH: usize = 9;

const RED: &str = "31";
const YELLOW: &str = "33";
const DIM: &str = "2";

/// How lines are written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Style {
    /// With colours.
    pub colour: bool,
    /// With the values of commands and replies.
    pub values: bool,
    /// Added to an event's time to get Unix time.
    pub unix_offset_ns: u64,
}

/// An event as a line, without its line end.
pub fn line(event: &Event, names: &Names, style: Style, redirected: Option<&str>) -> String {
    let mut line = paint(style, DIM, &time_of_day(event.time_ns + style.unix_offset_ns));
    let ends = &event.ends;
    match &event.what {
        What::Command(exchange) => {
            let (caller, server) = (names.of(ends.caller), names.of(ends.server));
            columns(
                &mut line,
                &caller,
                ">",
                &server,
                &describe::request(&exchange.request, style.values),
            );
            let (answer, colour) = answer(exchange, names, style.values);
            let _ = write!(line, " {}", latency(exchange.answered_ns - exchange.asked_ns));
            let _ = write!(line, "  {}", paint(style, colour, &answer));
            if let Some(by) = redirected {
                let _ = write!(line, " {}", paint(style, DIM, &format!("(after MOVED by {by})")));
            }
        }
        What::Peer(seen) => peer(&mut line, ends, seen, names, style),
        What::Opaque => {
            let (caller, server) = (names.of(ends.caller), names.of(ends.server));
            let what = "encrypted, or another protocol: not traced";
            columns(&mut line, &caller, ">", &server, what);
        }
    }
    if ends.end == End::Caller {
        line.push_str(&paint(style, DIM, "  at the caller"));
    }
    line.truncate(line.trim_end().len());
    line
}

fn peer(line: &mut String, ends: &Ends, seen: &PeerEvent, names: &Names, style: Style) {
    let (PeerEvent::Message { call, .. } | PeerEvent::End { call, .. }) = seen;
    let (caller, server) = nodes(call, ends, names);
    match seen {
        PeerEvent::Message { message, latency_ns, .. } => {
            let arrow = if is_request(message) { ">" } else { "<" };
            let mut what = describe::message(message);
            if matches!(message, PeerMessage::Opaque) {
                what = format!("{} {what}", call.method.name());
            }
            if call.group.is_some() {
                what = format!("{}: {what}", describe::group(call.group));
            }
            columns(line, &caller, arrow, &server, &what);
            if let Some(latency_ns) = latency_ns {
                let _ = write!(line, " {}", latency(*latency_ns));
            }
        }
        PeerEvent::End { status, message, latency_ns, .. } => {
            let what = format!("{} ended", call.method.name());
            columns(line, &caller, "<", &server, &what);
            let _ = write!(line, " {}", latency_ns.map(latency).unwrap_or_default());
            let (text, colour) = match status {
                Some(0) => ("OK".to_owned(), ""),
                Some(code) => (format!("status {code} {message}"), RED),
                None => (format!("no status {message}"), YELLOW),
            };
            let text = describe::without_control_characters(text.trim_end());
            let _ = write!(line, "  {}", paint(style, colour, &text));
        }
    }
}

/// The names of the calling and the called node.
pub fn nodes(call: &Call, ends: &Ends, names: &Names) -> (Rc<str>, Rc<str>) {
    let name = |node: Option<u64>| node.and_then(|node| names.node(node)).map(|n| n.name.clone());
    let caller = name(call.from).unwrap_or_else(|| names.of(ends.caller));
    (caller, name(call.to).unwrap_or_else(|| names.of(ends.server)))
}

/// Whether the calling side sends such a message.
pub fn is_request(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Append(_)
            | PeerMessage::Vote { .. }
            | PeerMessage::Transfer(_)
            | PeerMessage::Snapshot(_)
            | PeerMessage::Execute(_)
            | PeerMessage::Publish(_)
            | PeerMessage::Parcel(_)
            | PeerMessage::Step(_)
    )
}

fn columns(line: &mut String, caller: &str, arrow: &str, server: &str, what: &str) {
    let what = describe::without_control_characters(what);
    let _ = write!(
        line,
        "  {caller:>CALLER_WIDTH$} {arrow} {server:<SERVER_WIDTH$}  {what:<WHAT_WIDTH$}"
    );
}

fn answer(exchange: &Exchange, names: &Names, values: bool) -> (String, &'static str) {
    let Some(text) = describe::reply(exchange, values) else {
        return ("no reply (CLIENT REPLY)".to_owned(), DIM);
    };
    if let Some(address) = describe::moved_to(exchange) {
        let there = address.parse().map(|address| names.of(address));
        let there = there.unwrap_or_else(|_| describe::without_control_characters(address).into());
        return (format!("moved to {there}"), YELLOW);
    }
    let failed = exchange.reply.as_ref().is_some_and(|reply| reply.kind == Kind::Error);
    (text, if failed { RED } else { "" })
}

fn paint(style: Style, colour: &str, text: &str) -> String {
    match style.colour && !colour.is_empty() && !text.is_empty() {
        true => format!("\x1b[{colour}m{text}\x1b[0m"),
        false => text.to_owned(),
    }
}

fn latency(nanoseconds: u64) -> String {
    format!("{:>LATENCY_WIDTH$}", duration(nanoseconds))
}

/// A duration with three significant digits.
pub fn duration(nanoseconds: u64) -> String {
    let (value, unit) = match nanoseconds as f64 {
        n if n < 1e6 => (n / 1e3, "µs"),
        n if n < 1e9 => (n / 1e6, "ms"),
        n => (n / 1e9, "s"),
    };
    let digits = if value < 10.0 { 2 } else { usize::from(value < 100.0) };
    format!("{value:.digits$} {unit}")
}

/// The time of day, in UTC.
fn time_of_day(unix_ns: u64) -> String {
    let (seconds, micros) = (unix_ns / 1_000_000_000, unix_ns / 1_000 % 1_000_000);
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{hour:02}:{minute:02}:{second:02}.{micros:06}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::Method;

    #[test]
    fn control_characters_from_a_node_are_replaced() {
        let method = Method::of_path("/x\x1b[2J");
        let call = Rc::new(Call { method, from: None, to: None, group: None, stream: 1 });
        let message = "a\nb".to_owned();
        let seen = PeerEvent::End { call, status: Some(2), message, latency_ns: None };
        let (server, caller) = ("10.0.0.1:1".parse().unwrap(), "10.0.0.2:2".parse().unwrap());
        let ends = Ends { cgroup: 1, server, caller, end: End::Server };
        let event = Event { ends, time_ns: 0, what: What::Peer(seen) };
        let line = line(&event, &Names::default(), Style::default(), None);
        assert!(line.ends_with("status 2 a\u{fffd}b") && !line.contains('\x1b'), "{line:?}");
    }
}
