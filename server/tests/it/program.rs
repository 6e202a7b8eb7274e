//! Runs the program for tests: with a deadline for every wait, and killed after the test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Longest wait for anything: an unoptimised cluster on a loaded machine takes some seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until `look` returns a value; panics with `what` after [`TIMEOUT`].
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "no {what} within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The program with these arguments.
pub(crate) fn ringfort(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringfort"));
    command.args(args).env("NO_COLOR", "1").stdin(Stdio::null());
    command
}

/// Runs the program until it exits by itself. Returns its status and all output.
pub(crate) fn run(args: &[&str]) -> (ExitStatus, String) {
    let Output { status, stdout, stderr } = ringfort(args).output().unwrap();
    (status, String::from_utf8([stdout, stderr].concat()).unwrap())
}

/// A process that keeps running, and is killed when the test ends.
pub(crate) struct Running {
    child: Child,
    lines: mpsc::Receiver<String>,
    said: Mutex<String>,
}

impl Running {
    pub(crate) fn start(args: &[&str]) -> Running {
        Running::spawn(&mut ringfort(args))
    }

    pub(crate) fn spawn(command: &mut Command) -> Running {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (sender, lines) = mpsc::channel();
        let pipes: [Box<dyn Read + Send>; 2] =
            [Box::new(child.stdout.take().unwrap()), Box::new(child.stderr.take().unwrap())];
        for pipe in pipes {
            let sender = sender.clone();
            std::thread::spawn(move || {
                for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                    if sender.send(line).is_err() {
                        return;
                    }
                }
            });
        }
        Running { child, lines, said: Mutex::default() }
    }

    /// Waits for a line that has `part` in it.
    pub(crate) fn wait_for(&self, part: &str) -> String {
        let mut said = self.said.lock().unwrap();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    said.push_str(&line);
                    said.push('\n');
                    if line.contains(part) {
                        return line;
                    }
                }
                Err(_) => panic!("no line with {part:?} in:\n{said}"),
            }
        }
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        signal_process(self.child.id(), signal);
    }

    /// Waits until it has exited.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        until("end of the process", || self.child.try_wait().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn signal_process(pid: u32, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

/// Sends bytes, and reads until the other side closes the connection or the answer ends with `end`.
pub(crate) fn exchange(port: u16, bytes: &[u8], end: Option<&[u8]>) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(bytes)?;
    let mut answer = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let count = stream.read(&mut piece)?;
        answer.extend_from_slice(&piece[..count]);
        if count == 0 || end.is_some_and(|end| answer.ends_with(end)) {
            return Ok(String::from_utf8_lossy(&answer).into_owned());
        }
    }
}

/// The reply to one inline command, however many lines it has: an ECHO after it marks its end.
pub(crate) fn call(port: u16, command: &str) -> std::io::Result<String> {
    const MARK: &str = "$7\r\n-mark-!\r\n";
    let request = format!("{command}\r\nECHO -mark-!\r\n");
    let answer = exchange(port, request.as_bytes(), Some(MARK.as_bytes()))?;
    let answer = answer.strip_suffix(MARK).ok_or(std::io::ErrorKind::UnexpectedEof)?;
    Ok(answer.trim_end().to_owned())
}
