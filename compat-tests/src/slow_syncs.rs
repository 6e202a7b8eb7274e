//! Delays every fsync and fdatasync of a process under test, by a time that can change while it runs.
//!
//! The server calls the kernel directly, so a preloaded library would miss its syncs, and not every kernel has
//! dm-delay. Instead, the process inherits a seccomp filter from the thread that starts it. The filter holds each sync
//! until another thread lets it continue; see seccomp_unotify(2). Needs root and Linux 5.8.
//!
//! Safety: each call gets a pointer to a local value of the type that it expects, and the kernel keeps none of them.

#![expect(unsafe_code, reason = "no library in the tree has seccomp")]

use std::collections::VecDeque;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::kept_logs;
use crate::process::Process;

/// The precision of a delay.
const POLL_MS: i32 = 5;

/// The arguments of [`Process::start`], and where its result goes.
type Start = (String, Command, PathBuf, SyncSender<Process>);

/// Its processes are killed on drop.
pub(crate) struct SlowSyncs {
    delay: Arc<Mutex<Duration>>,
    starts: SyncSender<Start>,
}

impl SlowSyncs {
    /// Begins without a delay.
    pub(crate) fn create() -> SlowSyncs {
        let (starts, wanted) = sync_channel::<Start>(0);
        let (sender, listener) = sync_channel(0);
        std::thread::spawn(move || {
            sender.send(filter_this_thread()).expect("the caller waits");
            for (name, mut command, dir, started) in wanted {
                started.send(Process::start(&name, &mut command, &dir)).expect("the caller waits");
            }
        });
        let listener = listener.recv().expect("the filter is installed");
        let syncs = SlowSyncs { delay: Arc::default(), starts };
        let delay = syncs.delay.clone();
        std::thread::spawn(move || hold_syncs(&listener, &delay));
        syncs
    }

    /// Applies also to the syncs that are waiting.
    pub(crate) fn set(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    /// [`Process::start`] with the filter.
    pub(crate) fn start(&self, name: String, command: Command, dir: &Path) -> Process {
        kept_logs::watch(dir);
        let (sender, started) = sync_channel(0);
        self.starts.send((name, command, dir.to_owned(), sender)).expect("the thread runs");
        started.recv().expect("the process starts")
    }
}

/// Returns the descriptor that reports the syncs.
fn filter_this_thread() -> OwnedFd {
    let step = |code: u32, k, jt| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let mut steps = [
        // Loads the number of the system call.
        step(libc::BPF_LD | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fsync as u32, 2),
        step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fdatasync as u32, 1),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    let (mode, flags) = (libc::SECCOMP_SET_MODE_FILTER, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER);
    // SAFETY: the kernel copies the program, whose length is that of its steps.
    let listener = unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &program) };
    assert!(listener >= 0, "cannot intercept syncs: {}", std::io::Error::last_os_error());
    // SAFETY: the descriptor is new, and has no other owner.
    unsafe { OwnedFd::from_raw_fd(listener as RawFd) }
}

/// Runs until no thread has the filter.
fn hold_syncs(listener: &OwnedFd, delay: &Mutex<Duration>) {
    let (fd, mut held) = (listener.as_raw_fd(), VecDeque::new());
    loop {
        let mut polled = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        // SAFETY: there is one `pollfd` at this address.
        unsafe { libc::poll(&mut polled, 1, if held.is_empty() { -1 } else { POLL_MS }) };
        if polled.revents & libc::POLLHUP != 0 {
            return;
        }
        if polled.revents & libc::POLLIN != 0 {
            held.extend(receive(fd).map(|id| (id, Instant::now())));
        }
        while let Some((id, _)) = held.pop_front_if(|(_, since)| since.elapsed() >= *delay.lock()) {
            let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
            let mut response = libc::seccomp_notif_resp { id, val: 0, error: 0, flags };
            // SAFETY: the request takes this type. It fails without harm if a signal has interrupted the sync.
            unsafe { libc::ioctl(fd, libc::SECCOMP_IOCTL_NOTIF_SEND, &mut response) };
        }
    }
}

/// The id of the next sync; `None` if a signal has interrupted it.
fn receive(listener: RawFd) -> Option<u64> {
    let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
    let mut sync = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
    // SAFETY: the request takes this type, filled with zeros.
    let result = unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &mut sync) };
    (result == 0).then_some(sync.id)
}
