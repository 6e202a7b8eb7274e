//! Requests changes from a running `ringfort up`, over a socket in its folder.
//!
//! ```text
//! request, one line:   scale SHARDS | replicas COUNT | replace NODE | restart
//! answer, in lines:    say TEXT ... then one of: done, failed TEXT
//! ```
//!
//! Anyone who may write to the folder may request changes. A change continues when the requester disconnects.

use std::io::Write as _;
use std::path::Path;

#[cfg(unix)]
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;

#[cfg(unix)]
use crate::error::Error;
use crate::error::Result;
#[cfg(unix)]
use crate::progress::Bar;

/// Limit of a request. Valid ones are far shorter.
#[cfg(unix)]
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// A change of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    /// Have this number of shards.
    Shards(u32),
    /// Have this number of replicas of each shard.
    Replicas(u32),
    /// Have a new node in place of this one.
    Replaced(u64),
    /// Start the nodes that have died.
    Restart,
}

#[cfg(unix)]
impl ClusterChange {
    fn line(self) -> String {
        match self {
            ClusterChange::Shards(count) => format!("scale {count}\n"),
            ClusterChange::Replicas(count) => format!("replicas {count}\n"),
            ClusterChange::Replaced(node) => format!("replace {node}\n"),
            ClusterChange::Restart => "restart\n".into(),
        }
    }

    fn read(line: &str) -> Option<ClusterChange> {
        if line.trim() == "restart" {
            return Some(ClusterChange::Restart);
        }
        let (word, number) = line.trim().split_once(' ')?;
        match word {
            "scale" => number.parse().ok().map(ClusterChange::Shards),
            "replicas" => number.parse().ok().map(ClusterChange::Replicas),
            "replace" => number.parse().ok().map(ClusterChange::Replaced),
            _ => None,
        }
    }
}

/// A requested change, and where to report its progress.
pub struct ChangeRequest {
    /// The change.
    pub wanted: ClusterChange,
    /// Sends progress to the requester.
    pub progress: mpsc::Sender<Progress>,
}

/// The progress of a change.
pub enum Progress {
    /// A step was finished.
    Step(String),
    /// The change is complete.
    Done,
    /// The change failed, with this message for the requester.
    Failed(String),
}

#[cfg(unix)]
impl Progress {
    fn line(&self) -> String {
        let one_line = |text: &str| text.replace(['\n', '\r'], " ");
        match self {
            Progress::Step(text) => format!("say {}\n", one_line(text)),
            Progress::Done => "done\n".into(),
            Progress::Failed(why) => format!("failed {}\n", one_line(why)),
        }
    }
}

/// Requests a change from the supervisor at this socket, and prints its progress. `None`: no supervisor listens
/// there.
#[cfg(unix)]
pub async fn request_change(
    socket: &Path,
    wanted: ClusterChange,
    is_json: bool,
) -> Option<Result<()>> {
    let mut stream = tokio::net::UnixStream::connect(socket).await.ok()?;
    let broke = |error: std::io::Error| Error::context("`ringfort up` does not answer", error);
    if let Err(error) = stream.write_all(wanted.line().as_bytes()).await {
        return Some(Err(broke(error)));
    }
    let bar = Bar::new(is_json, "changing the cluster");
    let mut lines = BufReader::new(stream).lines();
    loop {
        match lines.next_line().await {
            Ok(Some(line)) => match line.split_once(' ') {
                Some(("say", text)) => match read_slots_moved(text) {
                    Some((done, total)) if bar.is_visible() => bar.set(done, total),
                    _ => bar.suspend(|| print_progress(text)),
                },
                Some(("failed", why)) => return Some(Err(Error::Refused(why.to_owned()))),
                _ if line == "done" => return Some(Ok(())),
                _ => {
                    return Some(Err(Error::Protocol(format!(
                        "unexpected answer from `ringfort up`: {line:?}"
                    ))));
                }
            },
            Ok(None) => {
                return Some(Err(Error::Incomplete(
                    "`ringfort up` ended before the change was complete".into(),
                )));
            }
            Err(error) => return Some(Err(broke(error))),
        }
    }
}

/// The step that reports moving slots. A requester on a terminal shows it as a progress bar.
pub fn slots_moved(done: u32, total: u32) -> String {
    format!("{done} of {total} slots moved")
}

#[cfg(unix)]
fn read_slots_moved(text: &str) -> Option<(u64, u64)> {
    let (done, total) = text.strip_suffix(" slots moved")?.split_once(" of ")?;
    Some((done.parse().ok()?, total.parse().ok()?))
}

/// Without Unix sockets no supervisor listens.
#[cfg(not(unix))]
pub async fn request_change(
    _socket: &Path,
    _wanted: ClusterChange,
    _is_json: bool,
) -> Option<Result<()>> {
    None
}

/// Whether a supervisor listens at this socket.
#[cfg(unix)]
pub async fn is_listening(socket: &Path) -> bool {
    tokio::net::UnixStream::connect(socket).await.is_ok()
}

/// Without Unix sockets none does.
#[cfg(not(unix))]
pub async fn is_listening(_socket: &Path) -> bool {
    false
}

/// Takes requests at this socket.
#[cfg(unix)]
pub async fn listen(socket: &Path, requests: mpsc::Sender<ChangeRequest>) {
    // Remove the socket of a killed supervisor. None can be running, since its nodes' ports were free.
    let _ = std::fs::remove_file(socket);
    let listener = match tokio::net::UnixListener::bind(socket) {
        Ok(listener) => listener,
        Err(error) => {
            print_problem(&format!("cannot take requests at {}: {error}", socket.display()));
            return;
        }
    };
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        tokio::spawn(serve_request(stream, requests.clone()));
    }
}

/// Without Unix sockets no request arrives.
#[cfg(not(unix))]
pub async fn listen(_socket: &Path, _requests: mpsc::Sender<ChangeRequest>) {
    std::future::pending().await
}

#[cfg(unix)]
async fn serve_request(stream: tokio::net::UnixStream, requests: mpsc::Sender<ChangeRequest>) {
    use tokio::io::AsyncReadExt;
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    if BufReader::new(read.take(LINE_BYTES_MAX)).read_line(&mut line).await.is_err() {
        return;
    }
    let (progress, mut updates) = mpsc::channel(16);
    match ClusterChange::read(&line) {
        Some(wanted) => {
            if requests.send(ChangeRequest { wanted, progress }).await.is_err() {
                return;
            }
        }
        None => {
            let why = format!("unknown request {:?}", line.trim());
            let _ = progress.send(Progress::Failed(why)).await;
        }
    }
    while let Some(update) = updates.recv().await {
        // The requester may have disconnected. The change is carried out anyway.
        let _ = write.write_all(update.line().as_bytes()).await;
    }
}

/// Prints progress. An error is ignored: the cluster must not end because nobody reads its output.
pub fn print_progress(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// The same for problems.
pub fn print_problem(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn requests_survive_encoding() {
        for wanted in [
            ClusterChange::Shards(4),
            ClusterChange::Replicas(5),
            ClusterChange::Replaced(77),
            ClusterChange::Restart,
        ] {
            assert_eq!(ClusterChange::read(&wanted.line()), Some(wanted));
        }
        for garbled in ["", "scale", "scale x", "burn 3", "replicas -1"] {
            assert_eq!(ClusterChange::read(garbled), None, "{garbled}");
        }
    }

    #[test]
    fn only_the_step_about_slots_becomes_a_bar() {
        assert_eq!(read_slots_moved(&slots_moved(5, 8192)), Some((5, 8192)));
        assert_eq!(read_slots_moved("all slots have moved"), None);
    }
}
