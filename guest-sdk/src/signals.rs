//! Signals sent by the node, such as SIGTERM when the pod is deleted.
//!
//! Receiving signals through this module makes the guest import the lifecycle interface, which declares that it handles
//! signals.

use core::fmt;
use core::sync::atomic::{AtomicU8, Ordering};
use core::time::Duration;

use crate::{sys, time};

#[cfg(not(target_family = "wasm"))]
pub use crate::sys::native;

/// A signal. The discriminants are the Linux signal numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Signal {
    /// Hangup. By convention, a request to reload the configuration.
    Hup = 1,
    /// Interrupt from the keyboard.
    Int = 2,
    /// Quit. nginx uses it for graceful shutdown.
    Quit = 3,
    /// User-defined signal 1.
    Usr1 = 10,
    /// User-defined signal 2.
    Usr2 = 12,
    /// Termination request. Sent when the pod is deleted, unless `stopSignal` specifies another signal.
    Term = 15,
    /// Window size change. Apache httpd uses it for graceful shutdown.
    Winch = 28,
}

impl Signal {
    /// All signals, in numerical order.
    pub const ALL: [Signal; 7] =
        [Signal::Hup, Signal::Int, Signal::Quit, Signal::Usr1, Signal::Usr2, Signal::Term, Signal::Winch];

    /// Returns the signal with the given Linux number, or `None` if it is not supported.
    pub fn from_number(number: i32) -> Option<Signal> {
        Signal::ALL.into_iter().find(|signal| signal.number() == number)
    }

    /// Returns the signal with the given name. The name is case-insensitive, and the `SIG` prefix is optional.
    pub fn from_name(name: &str) -> Option<Signal> {
        let name = name.to_ascii_uppercase();
        let short = name.strip_prefix("SIG").unwrap_or(&name);
        Signal::ALL.into_iter().find(|signal| signal.name() == short)
    }

    /// Returns the Linux signal number.
    pub fn number(self) -> i32 {
        i32::from(self as u8)
    }

    /// Returns the name without the `SIG` prefix.
    pub fn name(self) -> &'static str {
        match self {
            Signal::Hup => "HUP",
            Signal::Int => "INT",
            Signal::Quit => "QUIT",
            Signal::Usr1 => "USR1",
            Signal::Usr2 => "USR2",
            Signal::Term => "TERM",
            Signal::Winch => "WINCH",
        }
    }

    /// Returns the exit code of a process terminated by this signal: 128 plus the signal number.
    pub fn exit_code(self) -> i32 {
        128 + self.number()
    }

    /// Returns `true` for the stop signals, which ask the program to exit: SIGTERM, SIGINT and SIGQUIT.
    pub fn is_stop(self) -> bool {
        matches!(self, Signal::Term | Signal::Int | Signal::Quit)
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SIG{}", self.name())
    }
}

/// Removes and returns the oldest pending signal, if any. Never blocks.
pub fn next() -> Option<Signal> {
    sys::next()
}

/// Blocks until a signal is pending, then removes and returns it. Returns `None` if `timeout` expires first. A
/// `timeout` of `None` waits indefinitely.
pub fn wait(timeout: Option<Duration>) -> Option<Signal> {
    sys::wait(timeout)
}

/// Opens a file that `poll` reports as readable while a signal is pending, to wait for signals together with sockets.
/// The file is empty; [`next`] removes the signal.
///
/// # Errors
/// Fails with `Unsupported` on targets other than `wasm32-wasip2`, and with `NotFound` on older agents.
#[cfg(not(target_os = "none"))]
pub fn poll_file() -> std::io::Result<std::fs::File> {
    if cfg!(all(target_os = "wasi", target_env = "p2")) {
        std::fs::File::open("/proc/self/signals")
    } else {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

/// Blocks until a stop signal arrives and returns it, or returns `None` when `timeout` expires. Other signals are
/// discarded.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
///
/// while husk_guest::signals::wait_for_stop(Duration::from_secs(5)).is_none() {
///     husk_guest::info!("taking a sample");
/// }
/// ```
pub fn wait_for_stop(timeout: Duration) -> Option<Signal> {
    let started = time::now();
    loop {
        if let Some(signal) = stop_requested() {
            return Some(signal);
        }
        let remaining = timeout.saturating_sub(time::now() - started);
        if remaining.is_zero() {
            return None;
        }
        if let Some(signal) = wait(Some(remaining)).filter(|signal| signal.is_stop()) {
            STOPPED_BY.store(signal as u8, Ordering::Relaxed);
        }
    }
}

/// Returns the stop signal if one has arrived, without blocking. Once it has returned a signal, it keeps returning that
/// signal. Other signals are discarded.
pub fn stop_requested() -> Option<Signal> {
    if STOPPED_BY.load(Ordering::Relaxed) == 0 {
        while let Some(signal) = next() {
            if signal.is_stop() {
                STOPPED_BY.store(signal as u8, Ordering::Relaxed);
                break;
            }
        }
    }
    Signal::from_number(i32::from(STOPPED_BY.load(Ordering::Relaxed)))
}

/// Number of the stop signal that was received, or 0 if none was.
static STOPPED_BY: AtomicU8 = AtomicU8::new(0);
