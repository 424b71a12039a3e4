//! Socket operations that the standard library lacks on WASI.

use std::ffi::{c_int, c_short, c_ulong};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

/// `struct pollfd`. Its layout and the value of `POLLIN` are the same in wasi-libc and on Linux.
#[repr(C)]
struct PollFd {
    fd: c_int,
    events: c_short,
    revents: c_short,
}

const POLLIN: c_short = 1;

unsafe extern "C" {
    fn poll(fds: *mut PollFd, count: c_ulong, timeout: c_int) -> c_int;
}

/// Blocks until `socket` has data, a connection or an error to return. Returns `false` if `timeout` expires first.
///
/// Signals do not interrupt the wait. A timeout of more than 24 days is shortened to that.
///
/// # Examples
///
/// ```
/// use std::net::UdpSocket;
/// use std::time::Duration;
///
/// let socket = UdpSocket::bind("127.0.0.1:0")?;
/// assert!(!husk_guest::net::wait_readable(&socket, Duration::from_millis(10))?);
/// socket.send_to(b"ping", socket.local_addr()?)?;
/// assert!(husk_guest::net::wait_readable(&socket, Duration::from_secs(60))?);
/// # std::io::Result::Ok(())
/// ```
pub fn wait_readable(socket: &impl AsFd, timeout: Duration) -> io::Result<bool> {
    let mut polled = PollFd { fd: socket.as_fd().as_raw_fd(), events: POLLIN, revents: 0 };
    let millis = c_int::try_from(timeout.as_nanos().div_ceil(1_000_000)).unwrap_or(c_int::MAX);
    // SAFETY: the pointer refers to one `pollfd` that outlives the call.
    match unsafe { poll(&raw mut polled, 1, millis) } {
        -1 => Err(io::Error::last_os_error()),
        ready => Ok(ready > 0),
    }
}
