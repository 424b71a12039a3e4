//! The command `poll`.

use std::time::Duration;

/// Prints `ready` when a peripheral has input, or `timeout`.
#[cfg(target_env = "p2")]
pub(crate) fn run(resource: &str, timeout: Duration) -> Result<(), String> {
    use husk_guest::devices::{Can, Serial};

    use crate::error_text;

    let file = match resource.split_once('/') {
        Some(("serial.husk.dev", name)) => Serial::open(name).map_err(error_text)?.poll_file(),
        Some(("can.husk.dev", name)) => Can::open(name).map_err(error_text)?.poll_file(),
        _ => return Err(format!("'{resource}' cannot be polled: use serial.husk.dev/NAME or can.husk.dev/NAME")),
    };
    let is_ready = file.and_then(|file| husk_guest::net::wait_readable(&file, timeout)).map_err(error_text)?;
    println!("{}", if is_ready { "ready" } else { "timeout" });
    Ok(())
}

#[cfg(not(target_env = "p2"))]
pub(crate) fn run(_: &str, _: Duration) -> Result<(), String> {
    Err("poll needs WASI 0.2: use the component".into())
}
