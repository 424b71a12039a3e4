//! The state of the node's clock, and events of the pod.
//!
//! Both use standard interfaces, so a guest that calls them also runs on a node that lacks these features.

#[cfg(target_env = "p2")]
mod bindings {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wit_bindgen::generate!({ world: "husk:support/node", generate_all });
}

/// Returns whether the wall clock is synchronised, or `None` if the node does not report that.
pub fn is_clock_synchronized() -> Option<bool> {
    #[cfg(target_env = "p2")]
    {
        bindings::wasi::config::store::get("husk.dev/clock-synchronized").ok()??.parse().ok()
    }
    #[cfg(not(target_env = "p2"))]
    {
        None
    }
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
}
