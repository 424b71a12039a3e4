//! Backend for core modules (wasm32-wasip1, wasm32v1-none), which uses the imports that `include/husk.h` declares for
//! C.

use core::time::Duration;

use super::signal::Signal;

#[link(wasm_import_module = "husk:lifecycle")]
unsafe extern "C" {
    safe fn signal_next() -> i32;
    safe fn signal_wait(timeout_ms: i64) -> i32;
    #[link_name = "ready"]
    safe fn set_ready(is_ready: i32);
}

pub(crate) fn next() -> Option<Signal> {
    Signal::from_number(signal_next())
}

pub(crate) fn wait(timeout: Option<Duration>) -> Option<Signal> {
    Signal::from_number(signal_wait(crate::sys::milliseconds(timeout)))
}

pub(crate) fn ready(is_ready: bool) {
    set_ready(i32::from(is_ready));
}

pub(crate) fn exit(code: u8) -> ! {
    #[cfg(target_os = "none")]
    super::system::proc_exit(i32::from(code));
    #[cfg(not(target_os = "none"))]
    std::process::exit(i32::from(code))
}
