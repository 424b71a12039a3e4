//! Power-off, reboot and the power button.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::Sender;

use rustix::system::{RebootCommand, reboot};

use crate::journal::log;
use crate::system::event::Event;

/// The final action of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Power {
    /// Power off.
    Off,
    /// Reboot.
    Reboot,
}

impl Power {
    /// Powers off or reboots. Never returns, because the kernel panics if PID 1 exits.
    pub(crate) fn switch(self) -> ! {
        let command = match self {
            Self::Off => RebootCommand::PowerOff,
            Self::Reboot => RebootCommand::Restart,
        };
        if let Err(error) = reboot(command) {
            log(format_args!("cannot power off or reboot: {error}; it is safe to cut the power"));
        }
        loop {
            std::thread::park();
        }
    }
}

/// Event type and key code, from linux/input-event-codes.h.
const EV_KEY: u16 = 1;
const KEY_POWER: u16 = 116;
/// Event value of a key press.
const KEY_PRESSED: i32 = 1;

/// Starts a thread per input device that waits for the power button.
pub(crate) fn watch_buttons(sender: &Sender<Event>) {
    for entry in std::fs::read_dir("/dev/input").into_iter().flatten().flatten() {
        if !entry.file_name().as_bytes().starts_with(b"event") {
            continue;
        }
        let (Ok(device), sender) = (File::open(entry.path()), sender.clone()) else { continue };
        std::thread::spawn(move || watch(device, &sender));
    }
}

fn watch(mut device: File, sender: &Sender<Event>) {
    // `struct input_event`: a two-word timestamp, then type, code and value.
    const TIME: usize = 2 * size_of::<usize>();
    let mut event = [0; TIME + 8];
    while device.read_exact(&mut event).is_ok() {
        let kind = u16::from_ne_bytes([event[TIME], event[TIME + 1]]);
        let code = u16::from_ne_bytes([event[TIME + 2], event[TIME + 3]]);
        let value = i32::from_ne_bytes([event[TIME + 4], event[TIME + 5], event[TIME + 6], event[TIME + 7]]);
        if (kind, code, value) == (EV_KEY, KEY_POWER, KEY_PRESSED) {
            let _ = sender.send(Event::Shutdown(Power::Off, "the power button was pressed"));
        }
    }
}
