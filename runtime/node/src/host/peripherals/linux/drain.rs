//! Waits until a serial port has transmitted its output.
//!
//! Only `tcdrain` covers the FIFO of every UART and USB adapter, but it blocks for as long as flow control holds back
//! the output. The kernel's queue is therefore polled, which can be cancelled, and `tcdrain` waits only for the FIFO.

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::Duration;

use husk_engine::Drain;
use rustix::io::retry_on_intr;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Mutex, oneshot};

/// The fewest bits that a byte takes on the wire, with a start bit, 5 data bits and a stop bit.
const MIN_BITS_PER_BYTE: u64 = 7;
const MIN_INTERVAL: Duration = Duration::from_millis(1);
const MAX_INTERVAL: Duration = Duration::from_millis(100);

/// Drains one port. Clones share a lock, so that a stalled port occupies one thread however often it is reopened.
#[derive(Clone, Default)]
pub(super) struct Drainer(Arc<Mutex<()>>);

impl Drainer {
    /// Returns the function that drains an open port. Its future must not be the last owner of the port, because
    /// closing one with unsent output blocks.
    pub(super) fn into_drain(self, port: Weak<AsyncFd<OwnedFd>>, baud_rate: u32) -> Drain {
        Box::new(move || Box::pin(self.clone().drain(port.clone(), baud_rate)))
    }

    async fn drain(self, port: Weak<AsyncFd<OwnedFd>>, baud_rate: u32) -> io::Result<()> {
        let open_port = || port.upgrade().ok_or(io::ErrorKind::BrokenPipe);
        loop {
            let queued = queued_bytes(open_port()?.get_ref())?;
            if queued == 0 {
                break;
            }
            let remaining = Duration::from_secs(queued * MIN_BITS_PER_BYTE) / baud_rate.max(1);
            tokio::time::sleep(remaining.clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
        }

        // Use a dedicated thread, because the runtime waits for its own threads at shutdown.
        let exclusive = self.0.lock_owned().await;
        let port = open_port()?;
        let (sender, drained) = oneshot::channel();
        std::thread::Builder::new().spawn(move || {
            let _exclusive = exclusive;
            let _ = sender.send(retry_on_intr(|| rustix::termios::tcdrain(port.get_ref())));
        })?;
        Ok(drained.await.map_err(io::Error::other)??)
    }
}

fn queued_bytes(port: &OwnedFd) -> io::Result<u64> {
    let mut count: c_int = 0;
    // SAFETY: the request writes one `int`.
    if unsafe { libc::ioctl(port.as_raw_fd(), libc::TIOCOUTQ, &raw mut count) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(count.try_into().unwrap_or(0))
}
