//! For programs that run as containers in Husk pods.
//!
//! | I want to | use |
//! |---|---|
//! | finish my work when the pod is stopped | [`run_until_stopped`], or [`signals::stop_requested`] in a loop of my own |
//! | handle each signal myself | [`signals::next`] (never blocks), [`signals::wait`] (sleeps until a signal or a timeout) |
//! | say when I can do my work | [`health::ready`] |
//! | end with an exit code of my own | [`exit`] |
//! | drive pins and buses | [`devices`], with any driver that is made for embedded-hal 1.0 |
//! | write log lines | [`info!`], [`warn!`], [`error!`] |
//!
//! A module *declares* that it handles stop signals by importing the lifecycle interface, and it imports the interface
//! when it calls something in [`signals`]: the linker drops what isn't called. A program that calls nothing there ends
//! at once when it is stopped (exit code 143), as a Unix process without a handler does.
//!
//! The crate builds for `wasm32-wasip2` (components, the interface in `wit/`), for `wasm32-wasip1` (core modules, plain
//! imports of the modules `husk:lifecycle` and `husk:devices`, for C in `include/`), and for the host, so that a guest's own tests
//! run natively; see [`signals::native`] and [`devices::native`].
//!
//! For microcontrollers it builds for `wasm32v1-none`, without `std`: see [`entry!`], [`mod@env`], [`time`] and [`mailbox`]. There it brings
//! an allocator and a handler of panics.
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
pub mod signals;
mod sys;
pub mod time;

use core::time::Duration;

pub use exit::exit;
pub use signals::Signal;

/// Makes a function where a guest of a microcontroller begins; elsewhere `main` is that anyway.
///
/// Such a guest says `#![cfg_attr(target_os = "none", no_std, no_main)]`, and is linked with `--page-size=1` and a small stack.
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

/// Calls `work` once per `period` until the pod is stopped, and returns the signal that stopped it.
///
/// A stop signal cuts the pause short, never the work: what `work` has begun it ends. When `work` takes longer than
/// `period` it is called again at once.
pub fn run_until_stopped(period: Duration, mut work: impl FnMut()) -> Signal {
    loop {
        let begun = time::now();
        work();
        let pause = period.saturating_sub(time::now() - begun);
        if let Some(signal) = signals::wait_for_stop(pause) {
            return signal;
        }
    }
}
