//! Replaces this process by a new run of the same program, since there may be no supervisor that restarts it.
#![cfg_attr(unix, allow(unsafe_code))]

use std::io;

/// The path with which this program can be run again.
pub fn own_program() -> std::path::PathBuf {
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    // If an upgrade has replaced the file, this link still runs the old version.
    program.unwrap_or_else(|| "/proc/self/exe".into())
}

/// Restarts the process. Returns only if that fails.
///
/// Calls `execv` itself: the standard library's `exec` first lets SIGPIPE end the process again, and other threads
/// still write to their sockets.
#[cfg(unix)]
pub fn restart() -> io::Error {
    use std::ffi::CString;
    use std::os::unix::ffi::OsStringExt;
    let c_string =
        |text: std::ffi::OsString| CString::new(text.into_vec()).expect("arguments have no NUL");
    let program = c_string(own_program().into());
    let args: Vec<CString> = std::env::args_os().map(c_string).collect();
    let mut pointers: Vec<*const libc::c_char> = args.iter().map(|arg| arg.as_ptr()).collect();
    pointers.push(std::ptr::null());
    super::private::end();
    // SAFETY: the program and the arguments are C strings that live until the call returns, and the array of
    // pointers ends with null.
    unsafe { libc::execv(program.as_ptr(), pointers.as_ptr()) };
    io::Error::last_os_error()
}

#[cfg(not(unix))]
pub fn restart() -> io::Error {
    io::Error::other("it cannot restart itself on this platform")
}
