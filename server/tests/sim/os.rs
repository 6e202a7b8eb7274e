//! Replaces the operating system's clocks, random numbers and TCP, so that the simulated server is the released
//! one, down to tokio's timers and sockets.
//!
//! This program defines these functions of the C library itself, and the linker prefers its definitions. On the
//! simulation's thread they answer for the machine that is currently running. On every other thread they pass
//! the call on to the kernel, except that a node's blocking work gets a simulated monotonic clock and random numbers.
//!
//! A simulated socket has a real one underneath, which is never connected. It provides the descriptor and
//! accepts the socket options.
//!
//! Safety: each function has the signature and the contract of its namesake, so its callers already guarantee
//! what it needs: pointers to as much memory as they say. The functions keep no pointers and panic only on a
//! bug of the simulation. They use thread-local values with a destructor only on the simulation's thread.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::slice::{from_raw_parts, from_raw_parts_mut};
use std::task::{Poll, Waker};

use libc::{
    c_int, c_long, c_uint, c_void, clockid_t, epoll_event, iovec, size_t, sockaddr, sockaddr_in,
    socklen_t, ssize_t, timespec,
};
use tokio::runtime::Runtime;
use tokio::task::LocalSet;

use super::net::{Host, Net};
use super::threads;
use test_support::Random;

/// After so many polls without becoming idle, a runtime counts as waiting for time to pass, like a loop that
/// reads the clock.
const POLLS_MAX: u32 = 20_000;

/// The clock of scripts stands still, since their duration is sent to other nodes. It is ahead of every machine's, so
/// that none seems to have run for long.
const SCRIPT_CLOCK_NS: u64 = 1 << 58;

/// The readings of a machine's clocks.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// Since its start, without the time asleep.
    pub monotonic_ns: u64,
    /// Since its start.
    pub boot_ns: u64,
    /// Since 1970, according to the machine.
    pub unix_ns: u64,
}

thread_local! {
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    static CLOCKS: Cell<Clocks> =
        const { Cell::new(Clocks { monotonic_ns: 0, boot_ns: 0, unix_ns: 0 }) };
    static HOST: Cell<Host> = const { Cell::new(0) };
    static POLLS: Cell<u32> = const { Cell::new(0) };
    /// Set once the runtime is idle: the milliseconds until its next timer, or -1.
    static IDLE_TIMEOUT_MS: Cell<Option<c_int>> = const { Cell::new(None) };
    static RANDOM: RefCell<Random> = const { RefCell::new(Random::new(0)) };
    static IDLE_WAKER: RefCell<Option<Waker>> = const { RefCell::new(None) };
    static NET: RefCell<Net> = RefCell::new(Net::new(0));
}

/// Makes this thread the simulation's thread.
pub fn begin(seed: u64) {
    RANDOM.set(Random::new(seed));
    NET.set(Net::new(seed));
    SIMULATES.set(true);
    raft::sim::use_boot_clock(|| CLOCKS.get().boot_ns);
}

/// Lets this thread use the real system again.
pub fn end() {
    SIMULATES.set(false);
}

/// Gives access to the simulated network.
pub fn net<R>(access: impl FnOnce(&mut Net) -> R) -> R {
    NET.with_borrow_mut(access)
}

/// The machine that is currently running.
pub fn host() -> Host {
    HOST.get()
}

/// The clocks of the running machine.
pub fn clocks() -> Clocks {
    CLOCKS.get()
}

/// Makes a machine the running one. Needed before code of its server is called from outside.
pub fn enter(host: Host, clocks: Clocks) {
    HOST.set(host);
    CLOCKS.set(clocks);
}

/// Runs a machine's runtime until it is idle. Returns the milliseconds until its next timer, if it has one.
pub fn turn(runtime: &Runtime, tasks: &LocalSet) -> Option<u64> {
    POLLS.set(0);
    IDLE_TIMEOUT_MS.set(None);
    let idle = poll_fn(|context| match IDLE_TIMEOUT_MS.get() {
        Some(timeout_ms) => Poll::Ready(u64::try_from(timeout_ms).ok()),
        None => {
            IDLE_WAKER.replace(Some(context.waker().clone()));
            Poll::Pending
        }
    });
    tasks.block_on(runtime, idle)
}

fn become_idle(timeout_ms: c_int) {
    IDLE_TIMEOUT_MS.set(Some(timeout_ms));
    let waker = IDLE_WAKER.take();
    waker.expect("a runtime becomes idle only while `turn` runs it").wake();
}

fn fail(error: c_int) -> c_int {
    // SAFETY: the C library gives each thread a place of its own for its last error.
    unsafe { *libc::__errno_location() = error };
    -1
}

fn answer(result: Result<usize, c_int>) -> ssize_t {
    match result {
        Ok(bytes) => bytes as ssize_t,
        Err(error) => fail(error) as ssize_t,
    }
}

fn answer_none(result: Result<(), c_int>) -> c_int {
    result.map_or_else(fail, |()| 0)
}

/// Passes a call about a socket to the simulated network. `None`: the socket is not simulated.
fn simulated<R>(ask: impl FnOnce(&mut Net) -> Option<R>) -> Option<R> {
    if SIMULATES.get() { NET.with_borrow_mut(ask) } else { None }
}

unsafe fn read_address(address: *const sockaddr) -> Option<SocketAddrV4> {
    // SAFETY: the caller guarantees an address, and each begins with its family.
    unsafe {
        if c_int::from((*address).sa_family) != libc::AF_INET {
            return None;
        }
        let address = &*address.cast::<sockaddr_in>();
        let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
        Some(SocketAddrV4::new(ip, u16::from_be(address.sin_port)))
    }
}

unsafe fn write_address(from: SocketAddrV4, to: *mut sockaddr, bytes: *mut socklen_t) {
    if to.is_null() {
        return;
    }
    let address = sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: from.port().to_be(),
        sin_addr: libc::in_addr { s_addr: u32::from(*from.ip()).to_be() },
        sin_zero: [0; 8],
    };
    // SAFETY: callers that ask for an address have room for any.
    unsafe {
        to.cast::<sockaddr_in>().write_unaligned(address);
        *bytes = size_of::<sockaddr_in>() as socklen_t;
    }
}

/// Whether this is one of the server's threads for Lua, by its name.
fn runs_scripts() -> bool {
    let mut name = [0_u8; 16];
    // SAFETY: a thread's name has at most 16 bytes.
    unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    name.starts_with(b"scripts\0") || name.starts_with(b"transactions\0")
}

fn kernel_monotonic_ns() -> u64 {
    let (clock, mut now) = (libc::CLOCK_MONOTONIC, timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: `now` has room for the answer.
    unsafe { libc::syscall(libc::SYS_clock_gettime, c_long::from(clock), &raw mut now) };
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, now: *mut timespec) -> c_int {
    let clocks = CLOCKS.get();
    let ns = match clock {
        libc::CLOCK_MONOTONIC if !SIMULATES.get() && runs_scripts() => Some(SCRIPT_CLOCK_NS),
        libc::CLOCK_MONOTONIC if !SIMULATES.get() => {
            // The kernel gets this thread's deadlines, and would wait for one that is ahead of its own clock.
            threads::monotonic_ns().map(|ns| ns.min(kernel_monotonic_ns()))
        }
        _ if !SIMULATES.get() => None,
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(clocks.unix_ns),
        libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_MONOTONIC_RAW => {
            Some(clocks.monotonic_ns)
        }
        libc::CLOCK_BOOTTIME => Some(clocks.boot_ns),
        _ => None,
    };
    // SAFETY: as promised by the caller.
    unsafe {
        let Some(ns) = ns else {
            return libc::syscall(libc::SYS_clock_gettime, c_long::from(clock), now) as c_int;
        };
        let (tv_sec, tv_nsec) = ((ns / 1_000_000_000) as i64, (ns % 1_000_000_000) as i64);
        now.write(timespec { tv_sec, tv_nsec });
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, bytes: size_t, flags: c_uint) -> ssize_t {
    // SAFETY: as promised by the caller.
    unsafe {
        let mut held = threads::random();
        if !(SIMULATES.get() || held.is_some()) || bytes == 0 {
            return libc::syscall(libc::SYS_getrandom, buffer, bytes, c_long::from(flags))
                as ssize_t;
        }
        RANDOM.with_borrow_mut(|random| {
            let random = held.as_mut().unwrap_or(random);
            for some in from_raw_parts_mut(buffer.cast::<u8>(), bytes).chunks_mut(8) {
                some.copy_from_slice(&random.bits().to_le_bytes()[..some.len()]);
            }
        });
    }
    bytes as ssize_t
}

/// Whether this thread runs a simulated node, or its blocking work.
fn is_of_a_node() -> bool {
    SIMULATES.get() || threads::monotonic_ns().is_some()
}

/// A node's run id contains the process id, and is sent to other nodes. The simulated one is above any real one.
#[unsafe(no_mangle)]
extern "C" fn getpid() -> libc::pid_t {
    if is_of_a_node() {
        return libc::pid_t::MAX;
    }
    // SAFETY: it has no arguments.
    unsafe { libc::syscall(libc::SYS_getpid) as libc::pid_t }
}

/// A node's small files are real, but need not survive a real crash.
#[unsafe(no_mangle)]
extern "C" fn fsync(descriptor: c_int) -> c_int {
    if is_of_a_node() {
        return 0;
    }
    // SAFETY: the kernel checks the descriptor.
    unsafe { libc::syscall(libc::SYS_fsync, c_long::from(descriptor)) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    poll: c_int,
    events: *mut epoll_event,
    events_max: c_int,
    timeout_ms: c_int,
) -> c_int {
    if !SIMULATES.get() {
        let (poll, max, timeout) = (c_long::from(poll), c_long::from(events_max), timeout_ms);
        // SAFETY: as promised by the caller; without a mask of signals this is epoll_wait.
        return unsafe {
            let (timeout, none) = (c_long::from(timeout), std::ptr::null::<c_void>());
            libc::syscall(libc::SYS_epoll_pwait, poll, events, max, timeout, none, 0_usize) as c_int
        };
    }
    let ready = NET.with_borrow_mut(|net| net.take_ready(HOST.get(), events_max as usize));
    for (index, (token, what)) in ready.iter().enumerate() {
        // SAFETY: the caller has room for as many as it says.
        unsafe { events.add(index).write_unaligned(epoll_event { events: *what, u64: *token }) };
    }
    if !ready.is_empty() {
        return ready.len() as c_int;
    }
    POLLS.set(POLLS.get() + 1);
    if timeout_ms == 0 {
        if POLLS.get() == POLLS_MAX {
            become_idle(1);
        }
    } else if !threads::run_held() {
        become_idle(timeout_ms);
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_ctl(
    poll: c_int,
    operation: c_int,
    socket: c_int,
    event: *mut epoll_event,
) -> c_int {
    // SAFETY: as promised by the caller; only a removal comes without an event.
    let token = (!event.is_null()).then(|| unsafe { event.read_unaligned().u64 });
    if simulated(|net| net.watch(socket, token)).is_some() {
        return 0;
    }
    let (poll, operation) = (c_long::from(poll), c_long::from(operation));
    // SAFETY: as promised by the caller.
    unsafe {
        libc::syscall(libc::SYS_epoll_ctl, poll, operation, c_long::from(socket), event) as c_int
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn connect(socket: c_int, to: *const sockaddr, bytes: socklen_t) -> c_int {
    // SAFETY: as promised by the caller.
    unsafe {
        if SIMULATES.get()
            && let Some(to) = read_address(to)
        {
            NET.with_borrow_mut(|net| net.connect(socket, HOST.get(), to));
            return fail(libc::EINPROGRESS);
        }
        libc::syscall(libc::SYS_connect, c_long::from(socket), to, c_long::from(bytes)) as c_int
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn bind(socket: c_int, to: *const sockaddr, bytes: socklen_t) -> c_int {
    // SAFETY: as promised by the caller.
    unsafe {
        if SIMULATES.get()
            && let Some(to) = read_address(to)
        {
            return answer_none(NET.with_borrow_mut(|net| net.bind(socket, to)));
        }
        libc::syscall(libc::SYS_bind, c_long::from(socket), to, c_long::from(bytes)) as c_int
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn listen(socket: c_int, backlog: c_int) -> c_int {
    match simulated(|net| net.listen(socket, HOST.get())) {
        Some(()) => 0,
        // SAFETY: it takes numbers alone.
        None => unsafe {
            libc::syscall(libc::SYS_listen, c_long::from(socket), c_long::from(backlog)) as c_int
        },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn accept4(
    socket: c_int,
    from: *mut sockaddr,
    bytes: *mut socklen_t,
    flags: c_int,
) -> c_int {
    // SAFETY: as promised by the caller; a new socket belongs to whoever accepts.
    unsafe {
        let Some(accepted) = simulated(|net| net.accept(socket)) else {
            let (socket, flags) = (c_long::from(socket), c_long::from(flags));
            return libc::syscall(libc::SYS_accept4, socket, from, bytes, flags) as c_int;
        };
        let Some((connection, peer)) = accepted else { return fail(libc::EAGAIN) };
        let underneath = libc::socket(libc::AF_INET, libc::SOCK_STREAM | flags, 0);
        NET.with_borrow_mut(|net| net.accepted(connection, underneath));
        write_address(peer, from, bytes);
        underneath
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn recv(
    socket: c_int,
    buffer: *mut c_void,
    bytes: size_t,
    flags: c_int,
) -> ssize_t {
    // SAFETY: as promised by the caller.
    unsafe {
        let received = simulated(|net| {
            let buffer = from_raw_parts_mut(buffer.cast::<u8>(), bytes);
            net.receive(socket, buffer, flags & libc::MSG_PEEK != 0)
        });
        let Some(received) = received else {
            let (socket, flags) = (c_long::from(socket), c_long::from(flags));
            let none = std::ptr::null::<c_void>();
            return libc::syscall(libc::SYS_recvfrom, socket, buffer, bytes, flags, none, none)
                as ssize_t;
        };
        answer(received)
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn send(
    socket: c_int,
    buffer: *const c_void,
    bytes: size_t,
    flags: c_int,
) -> ssize_t {
    // SAFETY: as promised by the caller.
    unsafe {
        match simulated(|net| net.send(socket, &[from_raw_parts(buffer.cast::<u8>(), bytes)])) {
            Some(sent) => answer(sent),
            None => {
                let (socket, flags) = (c_long::from(socket), c_long::from(flags));
                let none = std::ptr::null::<c_void>();
                libc::syscall(libc::SYS_sendto, socket, buffer, bytes, flags, none, 0_usize)
                    as ssize_t
            }
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn writev(socket: c_int, parts: *const iovec, count: c_int) -> ssize_t {
    // SAFETY: as promised by the caller.
    unsafe {
        let sent = simulated(|net| {
            let parts = from_raw_parts(parts, count as usize).iter();
            let slice = |part: &iovec| from_raw_parts(part.iov_base.cast::<u8>(), part.iov_len);
            let slices: Vec<&[u8]> = parts.filter(|part| part.iov_len > 0).map(slice).collect();
            net.send(socket, &slices)
        });
        match sent {
            Some(sent) => answer(sent),
            None => {
                let (socket, count) = (c_long::from(socket), c_long::from(count));
                libc::syscall(libc::SYS_writev, socket, parts, count) as ssize_t
            }
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockname(
    socket: c_int,
    address: *mut sockaddr,
    bytes: *mut socklen_t,
) -> c_int {
    // SAFETY: as promised by the caller.
    unsafe {
        let Some((own, _)) = simulated(|net| net.addresses(socket)) else {
            return libc::syscall(libc::SYS_getsockname, c_long::from(socket), address, bytes)
                as c_int;
        };
        write_address(own, address, bytes);
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getpeername(
    socket: c_int,
    address: *mut sockaddr,
    bytes: *mut socklen_t,
) -> c_int {
    // SAFETY: as promised by the caller.
    unsafe {
        match simulated(|net| net.addresses(socket)) {
            Some((_, Some(peer))) => write_address(peer, address, bytes),
            Some((_, None)) => return fail(libc::ENOTCONN),
            None => {
                let socket = c_long::from(socket);
                return libc::syscall(libc::SYS_getpeername, socket, address, bytes) as c_int;
            }
        }
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getsockopt(
    socket: c_int,
    level: c_int,
    name: c_int,
    value: *mut c_void,
    bytes: *mut socklen_t,
) -> c_int {
    // SAFETY: as promised by the caller; the error of a socket is one number.
    unsafe {
        if (level, name) == (libc::SOL_SOCKET, libc::SO_ERROR)
            && let Some(error) = simulated(|net| net.take_error(socket))
        {
            value.cast::<c_int>().write_unaligned(error);
            return 0;
        }
        let (socket, level, name) = (c_long::from(socket), c_long::from(level), c_long::from(name));
        libc::syscall(libc::SYS_getsockopt, socket, level, name, value, bytes) as c_int
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn shutdown(socket: c_int, how: c_int) -> c_int {
    match simulated(|net| net.shut(socket, how != libc::SHUT_WR, how != libc::SHUT_RD)) {
        Some(()) => 0,
        // SAFETY: it takes numbers alone.
        None => unsafe {
            libc::syscall(libc::SYS_shutdown, c_long::from(socket), c_long::from(how)) as c_int
        },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    simulated(|net| net.close(descriptor));
    // SAFETY: it takes a number alone.
    unsafe { libc::syscall(libc::SYS_close, c_long::from(descriptor)) as c_int }
}

/// Its namesake is variadic, with one more argument at most. On Linux, that is passed like any other.
#[unsafe(no_mangle)]
unsafe extern "C" fn fcntl(descriptor: c_int, command: c_int, argument: c_long) -> c_int {
    // SAFETY: as promised by the caller.
    let answer = unsafe {
        libc::syscall(libc::SYS_fcntl, c_long::from(descriptor), c_long::from(command), argument)
            as c_int
    };
    if command == libc::F_DUPFD_CLOEXEC && answer >= 0 {
        simulated(|net| net.duplicate(descriptor, answer));
    }
    answer
}
