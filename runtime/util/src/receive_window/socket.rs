//! Access to a TCP socket that an HTTP library owns and does not expose.

use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd as _, FromRawFd as _, RawFd};
use std::time::Duration;

/// Number of descriptors that are searched. A confined process cannot list its own.
const MAX_DESCRIPTORS: RawFd = 16_384;
/// Position of `tcpi_rtt` among the 32-bit words of `struct tcp_info`.
const ROUND_TRIP_WORD: usize = 17;

/// A duplicate of a connected socket.
#[derive(Debug)]
pub(super) struct Socket {
    stream: TcpStream,
    /// The round-trip time of the handshake and the request.
    pub(super) round_trip: Duration,
}

impl Socket {
    /// Returns this process's connection between two addresses.
    pub(super) fn find(local: SocketAddr, remote: SocketAddr) -> Option<Self> {
        (0..MAX_DESCRIPTORS).find_map(|descriptor| {
            let round_trip = round_trip(descriptor)?;

            // Another thread may reuse the number at any time, so the addresses are checked on a duplicate.
            // SAFETY: the call takes no pointer, and fails if the descriptor is closed.
            let duplicate = unsafe { libc::fcntl(descriptor, libc::F_DUPFD_CLOEXEC, 0) };
            // SAFETY: the duplicate is open and has no other owner.
            let stream = (duplicate >= 0).then(|| unsafe { TcpStream::from_raw_fd(duplicate) })?;

            let is_wanted = stream.local_addr().ok()? == local && stream.peer_addr().ok()? == remote;
            is_wanted.then_some(Self { stream, round_trip })
        })
    }

    /// Limits the advertised window. A failure leaves the download as it is.
    pub(super) fn clamp_window(&self, bytes: u64) {
        let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
        let length = size_of_val(&bytes) as libc::socklen_t;
        let descriptor = self.stream.as_raw_fd();

        // SAFETY: the pointer and the length are those of `bytes`.
        unsafe {
            libc::setsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_WINDOW_CLAMP, (&raw const bytes).cast(), length)
        };
    }
}

/// Returns the smoothed round-trip time, or `None` if the descriptor is not a TCP socket.
fn round_trip(descriptor: RawFd) -> Option<Duration> {
    let mut info = [0_u32; ROUND_TRIP_WORD + 1];
    let mut length = size_of_val(&info) as libc::socklen_t;

    // SAFETY: the kernel writes at most `length` bytes to `info`, and changes nothing else.
    let result = unsafe {
        libc::getsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &raw mut length)
    };
    (result == 0).then(|| Duration::from_micros(info[ROUND_TRIP_WORD].into()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn connection_is_found_by_both_addresses() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let remote = listener.local_addr().expect("an address");
        let streams = [(); 2].map(|()| TcpStream::connect(remote).expect("connected"));
        let local = streams[1].local_addr().expect("an address");

        assert_eq!(Socket::find(local, remote).and_then(|found| found.stream.local_addr().ok()), Some(local));
        assert!(Socket::find(local, local).is_none());
    }
}
