//! The kernel's measurements of a TCP connection (`TCP_INFO`).

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

use nix::libc;

/// The start of Linux's `struct tcp_info`, as 32-bit words. The definitions in the C libraries end at different fields.
pub(super) struct TcpInfo([u32; 38]);

/// The indices of the fields, which have the prefix `tcpi_` in `linux/tcp.h`.
const SND_MSS: usize = 4;
const UNACKED: usize = 6;
const SND_CWND: usize = 20;
const RCV_SPACE: usize = 24;
const NOTSENT_BYTES: usize = 36;
const MIN_RTT: usize = 37;

/// The state `TCP_CLOSE`.
const CLOSED: u8 = 7;

impl TcpInfo {
    pub(super) fn read(socket: BorrowedFd<'_>) -> io::Result<Self> {
        let mut info = Self([0; 38]);
        let mut length = size_of_val(&info.0) as libc::socklen_t;
        let words = info.0.as_mut_ptr().cast();

        // SAFETY: the kernel writes at most `length` bytes, which is the size of the array.
        let result =
            unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, words, &raw mut length) };
        if result == 0 { Ok(info) } else { Err(io::Error::last_os_error()) }
    }

    /// Returns the shortest round trip that has been observed.
    pub(super) fn round_trip(&self) -> Duration {
        Duration::from_micros(self.0[MIN_RTT].into())
    }

    /// Returns the congestion window, in bytes.
    pub(super) fn congestion_window(&self) -> u64 {
        u64::from(self.0[SND_CWND]) * u64::from(self.0[SND_MSS])
    }

    /// Returns an upper bound of the bytes that have been sent and not acknowledged.
    pub(super) fn in_flight(&self) -> u64 {
        u64::from(self.0[UNACKED]) * u64::from(self.0[SND_MSS])
    }

    /// Returns an upper bound of the bytes in the send buffer.
    pub(super) fn queued(&self) -> u64 {
        // A reset empties the buffer, but leaves the counters.
        let state = self.0[0].to_ne_bytes()[0];
        if state == CLOSED { 0 } else { self.in_flight() + u64::from(self.0[NOTSENT_BYTES]) }
    }

    /// Returns the largest number of bytes that the application has read in one round trip.
    pub(super) fn read_per_round_trip(&self) -> u64 {
        self.0[RCV_SPACE].into()
    }
}
