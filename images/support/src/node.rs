//! The state that the node reports, and events of the pod.
//!
//! The functions use standard interfaces, so a guest that calls them also runs on a node that lacks these features.

#[cfg(target_env = "p2")]
mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wit_bindgen::generate!({ world: "husk:support/node", generate_all });
}

/// Returns whether the wall clock is synchronised, or `None` if the node does not report that.
pub fn is_clock_synchronized() -> Option<bool> {
    value("husk.dev/clock-synchronized")?.parse().ok()
}

/// Returns the number of times that the container has restarted, or `None` if the node does not report that.
pub fn restart_count() -> Option<u32> {
    value("husk.dev/restart-count")?.parse().ok()
}

/// Returns the baud rate of the claimed port `serial.husk.dev/PORT`, or `None` if the node does not report that.
pub fn baud_rate(port: &str) -> Option<u32> {
    let ports = std::env::var("HUSK_SERIAL").ok()?;
    ports.split(',').find_map(|entry| entry.strip_prefix(port)?.strip_prefix('=')?.parse().ok())
}

#[cfg(target_env = "p2")]
fn value(key: &str) -> Option<String> {
    bindings::wasi::config::store::get(key).ok()?
}

#[cfg(not(target_env = "p2"))]
fn value(_: &str) -> Option<String> {
    None
}

/// Logs a warning, which the node also records as an event of the pod. Events expire, so repeat it while a fault lasts.
pub fn warn(message: &str) {
    #[cfg(target_env = "p2")]
    {
        use bindings::wasi::logging::logging::{Level, log};
        log(Level::Warn, "husk.dev/event", message);
    }
    #[cfg(not(target_env = "p2"))]
    husk_guest::warn!("{message}");
    #[cfg(not(target_family = "wasm"))]
    WARNINGS.with_borrow_mut(|warnings| warnings.push(message.into()));
}

#[cfg(not(target_family = "wasm"))]
thread_local!(static WARNINGS: std::cell::RefCell<Vec<String>> = Default::default());

/// Removes and returns the messages that this thread has passed to [`warn`], for native tests.
#[cfg(not(target_family = "wasm"))]
pub fn take_warnings() -> Vec<String> {
    WARNINGS.take()
}
