//! Power-off, reboot and the power button.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::mpsc::Sender;

use rustix::system::{RebootCommand, reboot};

use crate::journal::{log, terminals};
use crate::system::event::Event;

/// The `tryboot` flag of a Raspberry Pi's firmware, from `boards/linux/modules/rpi-tryboot`.
const TRYBOOT_FLAG: &str = "/sys/module/rpi_tryboot/parameters/armed";
/// The file that replaces it for the vendor's kernel, which takes the flag as an argument of the reboot.
const TRYBOOT_REQUEST: &str = "/run/tryboot";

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
        terminals::flush();
        let command = match self {
            Self::Off => RebootCommand::PowerOff,
            Self::Reboot => RebootCommand::Restart,
        };
        if self == Self::Reboot && Path::new(TRYBOOT_REQUEST).exists() {
            let [first, second] = [libc::LINUX_REBOOT_MAGIC1, libc::LINUX_REBOOT_MAGIC2];
            // SAFETY: the string is valid during the call.
            unsafe {
                libc::syscall(libc::SYS_reboot, first, second, libc::LINUX_REBOOT_CMD_RESTART2, c"0 tryboot".as_ptr())
            };
        }
        if let Err(error) = reboot(command) {
            log(format_args!("cannot power off or reboot: {error}; it is safe to cut the power"));
        }
        loop {
            std::thread::park();
        }
    }
}

/// Sets or clears the flag with which the firmware of a Raspberry Pi boots the other slot once.
pub(crate) fn set_tryboot(is_armed: bool) -> io::Result<()> {
    // Only an image with a vendor's kernel has an index of its own modules.
    let has_vendor_kernel = !Path::new(TRYBOOT_FLAG).exists() && Path::new("/lib/modules/modules.softdep").exists();
    let written = match (has_vendor_kernel, is_armed) {
        (false, _) => fs::write(TRYBOOT_FLAG, if is_armed { "1" } else { "0" }),
        (true, true) => fs::write(TRYBOOT_REQUEST, ""),
        (true, false) => fs::remove_file(TRYBOOT_REQUEST).or(Ok(())),
    };
    written.map_err(|error| io::Error::other(format!("{TRYBOOT_FLAG}: cannot set the tryboot flag: {error}")))
}

/// Event type and key code, from linux/input-event-codes.h.
const EV_KEY: u16 = 1;
const KEY_POWER: u16 = 116;
/// Event value of a key press.
const KEY_PRESSED: i32 = 1;

/// Starts a thread per input device that waits for the power button.
pub(crate) fn watch_buttons(sender: &Sender<Event>) {
    for entry in fs::read_dir("/dev/input").into_iter().flatten().flatten() {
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
