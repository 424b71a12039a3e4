//! The hardware watchdog, which resets the board unless it is fed regularly.
//!
//! It has its own feeding thread, because an SD card may stall for longer than the timeout. The thread feeds it only
//! while init makes progress, from before the data partition is mounted until the kernel restarts. While there is no
//! device, as before its driver is loaded, that thread resets a board whose init hangs.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::ioctl::{Updater, opcode};

use crate::journal::log;
use crate::settings;

/// `WDIOC_GETSUPPORT`, `WDIOC_GETTIMEOUT` and `WDIOC_SETTIMEOUT` of linux/watchdog.h.
const GET_SUPPORT: rustix::ioctl::Opcode = opcode::read::<Info>(b'W', 0);
const GET_TIMEOUT: rustix::ioctl::Opcode = opcode::read::<i32>(b'W', 7);
const SET_TIMEOUT: rustix::ioctl::Opcode = opcode::read_write::<i32>(b'W', 6);
/// Interval at which the watchdog is fed.
const FEED_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between two progress reports. Init exceeds it only if it hangs, for example on an unresponsive SD card.
const MAX_STEP_TIME: Duration = Duration::from_secs(180);
/// Maximum duration of a step that depends on the size of the card, such as a file system check.
const MAX_LONG_STEP_TIME: Duration = Duration::from_secs(1800);

/// A `watchdog_info`: two integers and the name.
type Info = [u8; 40];

static RUNNING: Mutex<Option<Running>> = Mutex::new(None);

/// The watchdog that init feeds.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) name: String,
    /// Its timeout, or 0 if the driver does not report it.
    pub(crate) seconds: i32,
}

impl Running {
    /// Returns the watchdog that is open. Older drivers, such as those of many Super I/O chips, have no entry in sysfs.
    pub(crate) fn get() -> Option<Self> {
        RUNNING.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(device: Option<&File>) {
        *RUNNING.lock().unwrap_or_else(PoisonError::into_inner) = device.map(Self::query);
    }

    fn query(device: &File) -> Self {
        let mut info: Info = [0; 40];
        let mut seconds = 0;
        // SAFETY: the kernel writes one `watchdog_info`, and one integer.
        unsafe {
            let _ = rustix::ioctl::ioctl(device, Updater::<{ GET_SUPPORT }, Info>::new(&mut info));
            let _ = rustix::ioctl::ioctl(device, Updater::<{ GET_TIMEOUT }, i32>::new(&mut seconds));
        }
        Self { name: String::from_utf8_lossy(&info[8..]).replace('\0', ""), seconds }
    }

    /// Returns whether this is `softdog`, a timer that stops when the kernel hangs.
    pub(crate) fn is_software(&self) -> bool {
        self.name == "Software Watchdog"
    }
}

/// Handle to the watchdog.
pub(crate) struct Watchdog(Arc<Mutex<State>>);

struct State {
    device: Option<File>,
    /// Time of init's last progress report.
    last_progress: Instant,
    /// Whether the board must not be reset, because it is about to halt.
    is_stopped: bool,
}

impl Watchdog {
    /// Starts the thread that monitors init's progress.
    pub(crate) fn start() -> Self {
        let state = State { device: None, last_progress: Instant::now(), is_stopped: false };
        let watchdog = Self(Arc::new(Mutex::new(state)));
        let feeder = Self(watchdog.0.clone());
        thread::spawn(move || {
            loop {
                thread::sleep(FEED_INTERVAL);
                let State { device, last_progress, is_stopped } = &mut *feeder.state();
                let is_hung = last_progress.elapsed() >= MAX_STEP_TIME;
                let _ = match device {
                    Some(device) if !is_hung => device.write_all(b"w"),
                    // Unlike reboot(2), this does not wait for a driver that hangs.
                    None if is_hung && !*is_stopped => fs::write("/proc/sysrq-trigger", "b"),
                    _ => Ok(()),
                };
            }
        });
        watchdog
    }

    /// Loads the kernel's own watchdog if no driver has found one.
    pub(crate) fn provide_device(&self) {
        if !settings::Watchdog::default().device.exists() {
            super::modules::request(&["softdog".into()]);
        }
    }

    /// Opens the device if it already exists. Its driver may still be waiting for another driver.
    pub(crate) fn arm(&self, board: &settings::Watchdog) {
        let _ = self.open(board);
    }

    /// Switches to the given device and timeout, and logs the result.
    pub(crate) fn configure(&self, board: &settings::Watchdog) {
        self.stop();
        match self.open(board) {
            Ok(seconds) => log(format_args!("{}: timeout {seconds} s", board.device.display())),
            Err(error) => log(format_args!(
                "{}: cannot set the timeout to {} s: {error}",
                board.device.display(),
                board.timeout_seconds
            )),
        }
    }

    /// Opens the device and returns its timeout in seconds. A device that rejects the requested timeout keeps running
    /// with its own.
    fn open(&self, board: &settings::Watchdog) -> io::Result<i32> {
        let mut state = self.state();
        (state.last_progress, state.is_stopped) = (Instant::now(), false);
        let device: &File = state.device.insert(OpenOptions::new().write(true).open(&board.device)?);
        let mut seconds = i32::try_from(board.timeout_seconds).unwrap_or(i32::MAX);
        // SAFETY: the kernel reads and writes one integer.
        let result = unsafe { rustix::ioctl::ioctl(device, Updater::<{ SET_TIMEOUT }, i32>::new(&mut seconds)) };

        Running::set(Some(device));
        result?;
        Ok(seconds)
    }

    /// Reports that init is making progress.
    pub(crate) fn report_progress(&self) {
        self.state().last_progress = Instant::now();
    }

    /// Reports progress until `is_done` returns true. Returns false if that takes too long.
    pub(crate) fn wait_for_long_step(&self, mut is_done: impl FnMut() -> bool) -> bool {
        let start = Instant::now();
        while !is_done() {
            if start.elapsed() > MAX_LONG_STEP_TIME {
                return false;
            }
            thread::sleep(Duration::from_millis(50));
            self.report_progress();
        }
        true
    }

    /// Disarms the watchdog with the magic close character.
    pub(crate) fn stop(&self) {
        let mut state = self.state();
        state.is_stopped = true;
        Running::set(None);
        if let Some(mut device) = state.device.take() {
            let _ = device.write_all(b"V");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
