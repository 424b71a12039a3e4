//! Serial ports, as terminals in raw mode.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use husk_engine::{Hardware, PeripheralKind, note_warning, serial_with_hang_up};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

use super::divisor::Unconfirmed;
use super::drain::Drainer;
use super::line::{self, LineError};
use super::{registered, resolve, with_path};
use crate::host::peripherals::config::SerialPort;
use crate::host::peripherals::line::LineSettings;
use crate::serial::open_unchecked;

struct Terminal(Arc<AsyncFd<OwnedFd>>);

pub(super) fn open(configuration: &SerialPort, settings: &LineSettings, drainer: Drainer) -> Result<Hardware, String> {
    let failed = with_path(&configuration.path);
    let file = open_unchecked(&configuration.path, configuration.baud_rate).map_err(&failed)?;
    line::apply(&file, configuration.baud_rate, settings).map(warn).map_err(with_path(&configuration.path))?;
    let file = Arc::new(registered(file.into()).map_err(failed)?);

    let drain = drainer.into_drain(Arc::downgrade(&file), configuration.baud_rate);

    // A terminal that has hung up reports `EPOLLERR`.
    Ok(serial_with_hang_up(Terminal(file.clone()), async move { drop(file.ready(Interest::ERROR).await) }, drain))
}

/// Returns a function that checks whether a port is usable. Opening and closing a port toggles DTR, which resets an
/// Arduino and hangs up a modem. After one successful open, the check therefore opens the port again only if its file
/// or permissions have changed. That also holds if the driver has refused the settings.
pub(super) fn availability_check(port: SerialPort, settings: LineSettings) -> impl Fn() -> Result<(), String> {
    let last_verified = Mutex::new((None, Ok(None)));
    move || {
        let path = resolve(PeripheralKind::Serial, &port.path)?;
        let failed = with_path(&path);
        let file = std::fs::metadata(&path).map_err(&failed)?;
        let identity = Some((file.ino(), file.rdev(), file.mode(), file.uid(), file.gid()));

        let (verified, result) = &mut *last_verified.lock().unwrap_or_else(PoisonError::into_inner);
        if *verified != identity {
            *result = match line::apply(
                &open_unchecked(&path, port.baud_rate).map_err(&failed)?,
                port.baud_rate,
                &settings,
            ) {
                Err(LineError::Io(error)) => return Err(failed(error)),
                applied => applied.map_err(with_path(&path)),
            };
            *verified = identity;
        }
        result.clone().map(warn)
    }
}

fn warn(unconfirmed: Option<Unconfirmed>) {
    if let Some(unconfirmed) = unconfirmed {
        note_warning(&unconfirmed);
    }
}

impl AsyncRead for Terminal {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut ready = ready!(self.0.poll_read_ready(context))?;
            let unfilled = buffer.initialize_unfilled();
            if let Ok(read) = ready.try_io(|file| Ok(rustix::io::read(file.get_ref(), &mut *unfilled)?)) {
                return Poll::Ready(read.map(|length| buffer.advance(length)));
            }
        }
    }
}

impl AsyncWrite for Terminal {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let mut ready = ready!(self.0.poll_write_ready(context))?;
            if let Ok(written) = ready.try_io(|file| Ok(rustix::io::write(file.get_ref(), bytes)?)) {
                return Poll::Ready(written);
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The kernel has buffered the data and transmits it on its own.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
