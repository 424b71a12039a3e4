//! SDK for *guests*: WebAssembly programs that run as containers in Husk pods.
//!
//! | Task | API |
//! |---|---|
//! | Shut down gracefully | [`run_until_stopped`], or [`signals::stop_requested`] in your own loop |
//! | Handle individual signals | [`signals::next`] (non-blocking), [`signals::wait`] (blocking, with a timeout) |
//! | Report readiness | [`health::ready`] |
//! | Exit with a specific code | [`exit`] |
//! | Use pins and buses | [`devices`], with drivers for embedded-hal 1.0 and embedded-io |
//! | Run async drivers | [`devices::asynch`] |
//! | Receive a datagram with a timeout | `net::wait_readable` |
//! | Connect from a microcontroller | [`socket`] |
//! | Get the time of day, or random bytes | [`time::since_epoch`], [`random::fill`] |
//! | Write log lines | [`info!`], [`warn!`], [`error!`] |
//!
//! A module declares that it handles stop signals by importing the lifecycle interface. The import is present only if
//! the program calls a function in [`signals`], because the linker removes unused imports. A program without it is
//! terminated immediately when its container is stopped (exit code 143), like a Unix process without a signal handler.
//!
//! The crate supports these targets:
//!
//! - `wasm32-wasip2`: components, which use the interfaces in `wit/`.
//! - `wasm32-wasip1`: core modules, which import functions from `husk:lifecycle` and `husk:devices`. C headers for
//!   these are in `include/`.
//! - `wasm32v1-none`: microcontrollers, without `std`. The crate provides a global allocator and a panic handler. See
//!   [`entry!`], [`mod@env`], [`time`], [`mailbox`] and [`socket`]. Such a module also runs on Linux.
//! - The host, so that a guest's unit tests run natively. See [`signals::native`] and [`devices::native`].
//!
//! ```no_run
//! use std::process::ExitCode;
//! use std::time::Duration;
//!
//! fn main() -> ExitCode {
//!     husk_guest::health::ready(true);
//!     let signal = husk_guest::run_until_stopped(Duration::from_secs(1), || husk_guest::info!("measuring"));
//!     husk_guest::info!("stopped by {signal}, values saved");
//!     ExitCode::SUCCESS
//! }
//! ```

#![cfg_attr(target_os = "none", no_std)]

extern crate alloc;

pub mod devices;
pub mod env;
mod exit;
pub mod health;
pub mod log;
pub mod mailbox;
#[cfg(any(unix, all(target_os = "wasi", target_env = "p2")))]
pub mod net;
pub mod random;
pub mod signals;
pub mod socket;
mod sys;
pub mod time;

use core::time::Duration;

pub use exit::exit;
pub use signals::Signal;

/// Defines the entry point of a microcontroller guest. On other targets the macro has no effect, and `main` is the
/// entry point.
///
/// A microcontroller guest also needs `#![cfg_attr(target_os = "none", no_std, no_main)]`, and is linked with
/// `--page-size=1` and `-zstack-size=8192`. `husk new --template mcu-rust` creates such a project.
#[macro_export]
macro_rules! entry {
    ($main:path) => {
        #[cfg(target_os = "none")]
        #[unsafe(no_mangle)]
        extern "C" fn _start() {
            $main()
        }
    };
}

/// Calls `work` once per `period` until a stop signal arrives, and returns that signal.
///
/// A stop signal interrupts the sleep between calls, but never a call in progress. If `work` takes longer than
/// `period`, it is called again immediately.
pub fn run_until_stopped(period: Duration, mut work: impl FnMut()) -> Signal {
    loop {
        let started = time::now();
        work();
        let pause = period.saturating_sub(time::now() - started);
        if let Some(signal) = signals::wait_for_stop(pause) {
            return signal;
        }
    }
}
