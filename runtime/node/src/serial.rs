//! Opens serial ports, for the peripherals of a node and for the link to a microcontroller.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::OFlags;
use rustix::termios::{ControlModes, OptionalActions, QueueSelector, tcflush, tcgetattr, tcsetattr};

/// Opens a serial port in non-blocking mode.
///
/// # Errors
/// Fails if the file is not a serial port or does not support the baud rate.
pub fn serial_port(path: &Path, baud_rate: u32) -> io::Result<File> {
    // Do not wait for the modem control lines, and do not make the port the agent's controlling terminal.
    let flags = OFlags::NONBLOCK | OFlags::NOCTTY;
    let flags = i32::try_from(flags.bits()).unwrap_or_default();
    let file = File::options().read(true).write(true).custom_flags(flags).open(path)?;
    configure(&file, baud_rate).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => io::Error::other(format!("{baud_rate} baud: {error}")),
        _ => error,
    })?;
    Ok(file)
}

/// Configures the port for 8 data bits, no parity, one stop bit and raw mode.
fn configure(file: &File, baud_rate: u32) -> io::Result<()> {
    let mut mode = tcgetattr(file)?;
    mode.make_raw();
    mode.control_modes |= ControlModes::CLOCAL | ControlModes::CREAD;
    mode.control_modes -= ControlModes::CSTOPB | ControlModes::CRTSCTS;
    mode.set_speed(baud_rate)?;
    tcsetattr(file, OptionalActions::Now, &mode)?;
    // Discard stale input and unsent output.
    Ok(tcflush(file, QueueSelector::IOFlush)?)
}
