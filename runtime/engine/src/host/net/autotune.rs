//! Grows the kernel buffers of a TCP connection that needs more than the initial size to fill a long link.
//!
//! A connection carries at most one buffer per round trip. Linux's own autotuning would allocate megabytes without a
//! charge to the container, so the engine turns it off and does the same here, from the kernel's measurements.

mod budget;
mod tcp_info;

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::libc::{IPPROTO_TCP, SOL_SOCKET, TCP_WINDOW_CLAMP, c_int};
use rustix::net::sockopt;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::budget::BufferBudget;
use self::budget::Lease;
use self::tcp_info::TcpInfo;
use super::options::set_integer_option;
use super::{Interface, reset};

/// Maximum size of a buffer, in bytes. It is Linux's default maximum for sending.
const MAX_BUFFER: u64 = 4 << 20;
/// Round trip below which buffers keep their initial size.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(1);
/// Size of the send buffer in congestion windows. It covers the kernel's overhead and the window's next increase.
const SEND_FACTOR: u64 = 3;
/// Size of the receive buffer relative to the bytes read per round trip. The kernel may offer only half of the buffer as
/// the window, and the sender doubles its rate while the measurement lags.
const RECEIVE_FACTOR: u64 = 6;
/// Time after which a buffer that is no longer needed returns to its initial size.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
/// Interval at which the send buffer of a closed connection is checked.
const DRAIN_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time for which a closed connection keeps a grown send buffer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// The socket option of Linux 5.14 that marks buffers as fixed in size, and its flags.
const SO_BUF_LOCK: c_int = 72;
const SEND_LOCK: c_int = 1;
const RECEIVE_LOCK: c_int = 2;

/// Starts a TCP connection with a window scale that lets its receive buffer grow later.
pub(super) fn connect(socket: BorrowedFd<'_>, remote: SocketAddr) -> rustix::io::Result<()> {
    // The kernel derives the scale from the buffer if that has a fixed size, which would limit the window to 64 KiB.
    if remote.ip().is_loopback() || set_integer_option(socket, SOL_SOCKET, SO_BUF_LOCK, SEND_LOCK).is_err() {
        return rustix::net::connect(socket, &remote);
    }

    // Without the clamp, the scale is merely larger than necessary.
    let _ = set_integer_option(socket, IPPROTO_TCP, TCP_WINDOW_CLAMP, MAX_BUFFER as c_int);
    let result = rustix::net::connect(socket, &remote);
    set_integer_option(socket, SOL_SOCKET, SO_BUF_LOCK, SEND_LOCK | RECEIVE_LOCK)?;
    result
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Send,
    Receive,
}

/// The tuning state of one connection. It must be dropped with the connection.
#[derive(Debug, Default)]
pub(crate) struct Tuner(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_short_link: bool,
    /// Bytes that have been read since the receive buffer was last checked.
    unchecked: u64,
    /// Time at which the first of those bytes was read.
    unchecked_since: Option<Instant>,
    /// The buffers, once one had to grow, and the sender whose drop notifies their task.
    buffers: Option<(Arc<Buffers>, oneshot::Sender<()>)>,
}

/// The buffers of a connection that has needed a larger one.
#[derive(Debug)]
struct Buffers {
    /// A duplicate of the connection's descriptor, with which the charge can outlast the guest's socket.
    socket: OwnedFd,
    initial: u64,
    /// The growth in each [`Direction`].
    growth: Mutex<[Growth; 2]>,
}

#[derive(Debug)]
struct Growth {
    /// The bytes beyond the initial size.
    lease: Lease,
    /// Whether the buffer has been needed in the current [`IDLE_PERIOD`].
    is_needed: bool,
}

impl Tuner {
    /// Records that the send buffer had no room for a write.
    pub(crate) fn on_send_blocked(&self, interface: &Interface, socket: BorrowedFd<'_>) {
        // After an error the connection keeps its buffers, and its own calls report any fault.
        let _ = lock(&self.0).tune(interface, socket, Direction::Send);
    }

    /// Records a read.
    pub(crate) fn on_received(&self, interface: &Interface, socket: BorrowedFd<'_>, bytes: usize) {
        let mut state = lock(&self.0);
        if state.is_short_link {
            return;
        }

        state.unchecked += bytes as u64;
        state.unchecked_since.get_or_insert_with(Instant::now);

        let grown = state.buffers.as_ref().map_or(0, |(buffers, _)| buffers.grown(Direction::Receive));
        if state.unchecked >= (interface.socket_buffer / 2).max(grown / 8) {
            let _ = state.tune(interface, socket, Direction::Receive);
            (state.unchecked, state.unchecked_since) = (0, None);
        }
    }
}

impl State {
    fn tune(&mut self, interface: &Interface, socket: BorrowedFd<'_>, direction: Direction) -> io::Result<()> {
        if self.is_short_link {
            return Ok(());
        }

        let info = TcpInfo::read(socket)?;
        self.is_short_link = self.buffers.is_none() && info.round_trip() < MIN_ROUND_TRIP;
        let wanted = match direction {
            // With nothing in flight, the peer has stopped reading, and a larger buffer would not help.
            Direction::Send if info.in_flight() == 0 => 0,
            Direction::Send => SEND_FACTOR * info.congestion_window(),
            Direction::Receive => {
                // The kernel's value never falls, so it would also grow the buffer of a connection that has slowed down.
                let elapsed = self.unchecked_since.map_or(0, |since| since.elapsed().as_micros() as u64);
                let recent = self.unchecked.saturating_mul(info.round_trip().as_micros() as u64) / elapsed.max(1);
                RECEIVE_FACTOR * info.read_per_round_trip().min(recent)
            }
        };
        let wanted = wanted.min(MAX_BUFFER).next_power_of_two();

        // As on Linux, a buffer that the guest has made smaller keeps its size.
        let is_reduced =
            direction.size(socket)? < interface.socket_buffer.min(crate::spec::bounds::Bounds::default().socket_buffer);
        if self.is_short_link || is_reduced || wanted <= interface.socket_buffer {
            return Ok(());
        }

        let (buffers, _) = match &mut self.buffers {
            Some(buffers) => buffers,
            none => none.insert(Buffers::start(interface, socket)?),
        };
        buffers.grow(direction, wanted)
    }
}

impl Buffers {
    fn start(interface: &Interface, socket: BorrowedFd<'_>) -> io::Result<(Arc<Self>, oneshot::Sender<()>)> {
        let budget = &interface.buffer_budget;
        let permit = budget.admit().ok_or(io::ErrorKind::QuotaExceeded)?;
        let growth = Mutex::new([(); 2].map(|()| Growth { lease: budget.lease(), is_needed: false }));
        let buffers = Arc::new(Self { socket: socket.try_clone_to_owned()?, initial: interface.socket_buffer, growth });

        let (open, closed) = oneshot::channel();
        let release = buffers.clone().release_when_unused(closed);
        budget.threads.spawn(async move {
            release.await;
            drop(permit);
        });
        Ok((buffers, open))
    }

    fn grown(&self, direction: Direction) -> u64 {
        lock(&self.growth)[direction as usize].lease.bytes()
    }

    fn grow(&self, direction: Direction, wanted: u64) -> io::Result<()> {
        let socket = self.socket.as_fd();
        let Growth { lease, is_needed } = &mut lock(&self.growth)[direction as usize];
        *is_needed = true;

        let before = lease.bytes();
        lease.grow(wanted - self.initial);
        if direction.size(socket)? < self.initial + lease.bytes() {
            direction.resize(socket, self.initial + lease.bytes())?;
            // The kernel may have granted less.
            lease.shrink(before.max(direction.size(socket)?.saturating_sub(self.initial)));
        }
        Ok(())
    }

    /// Shrinks idle buffers while the connection is open. Afterwards, holds the charge until the data has been sent.
    async fn release_when_unused(self: Arc<Self>, mut closed: oneshot::Receiver<()>) {
        while timeout(IDLE_PERIOD, &mut closed).await.is_err() {
            for direction in [Direction::Send, Direction::Receive] {
                // After an error the buffer stays charged.
                let _ = self.shrink_if_idle(direction);
            }
        }

        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.is_draining() {
            if Instant::now() >= deadline {
                return reset(&self.socket);
            }
            sleep(DRAIN_INTERVAL).await;
        }
    }

    fn shrink_if_idle(&self, direction: Direction) -> io::Result<()> {
        let socket = self.socket.as_fd();
        let Growth { lease, is_needed } = &mut lock(&self.growth)[direction as usize];
        if !std::mem::take(is_needed) && lease.bytes() > 0 && direction.queued(socket)? <= self.initial / 2 {
            direction.resize(socket, self.initial.min(direction.size(socket)?))?;
            lease.shrink(0);
        }
        Ok(())
    }

    /// Returns whether closing the socket would leave more than the initial buffer in the kernel.
    fn is_draining(&self) -> bool {
        let is_reset = sockopt::socket_linger(&self.socket) == Ok(Some(Duration::ZERO));
        !is_reset && Direction::Send.queued(self.socket.as_fd()).is_ok_and(|queued| queued > self.initial)
    }
}

impl Direction {
    /// Returns the size of the buffer, in bytes.
    fn size(self, socket: BorrowedFd<'_>) -> io::Result<u64> {
        Ok(match self {
            Self::Send => sockopt::socket_send_buffer_size(socket)?,
            Self::Receive => sockopt::socket_recv_buffer_size(socket)?,
        } as u64)
    }

    /// Returns the number of bytes in the buffer.
    fn queued(self, socket: BorrowedFd<'_>) -> io::Result<u64> {
        match self {
            Self::Send => Ok(TcpInfo::read(socket)?.queued()),
            Self::Receive => Ok(rustix::io::ioctl_fionread(socket)?),
        }
    }

    /// Sets the size of the buffer. Without `CAP_NET_ADMIN`, `net.core.wmem_max` and `rmem_max` limit it.
    fn resize(self, socket: BorrowedFd<'_>, bytes: u64) -> io::Result<()> {
        // The kernel doubles the requested size.
        let half = (bytes / 2) as usize;
        match self {
            Self::Send => sockopt::set_socket_send_buffer_size_force(socket, half)
                .or_else(|_| sockopt::set_socket_send_buffer_size(socket, half))?,
            Self::Receive => {
                sockopt::set_socket_recv_buffer_size_force(socket, half)
                    .or_else(|_| sockopt::set_socket_recv_buffer_size(socket, half))?;
                // Older kernels keep the limit on the window that they derived from the first buffer.
                set_integer_option(socket, IPPROTO_TCP, TCP_WINDOW_CLAMP, bytes as c_int)?;
            }
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
