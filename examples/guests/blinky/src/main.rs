//! Toggles a pin until the container is stopped.
//!
//! Usage: `blinky PIN [MILLISECONDS]`. `PIN` is a pin that the container claims, such as `led` for `gpio.husk.dev/led`.
//! The node turns the pin off when the container exits.

#![forbid(unsafe_code)]

use std::time::Duration;

use embedded_hal::digital::StatefulOutputPin;
use husk_guest::devices::Output;
use husk_guest::{error, info, run_until_stopped};

fn main() {
    let mut args = std::env::args().skip(1);
    let (pin, period) = (args.next().unwrap_or_else(|| "led".into()), args.next());
    let period = period.and_then(|text| text.parse().ok()).map_or(Duration::from_millis(500), Duration::from_millis);
    let mut led = match Output::open(&pin) {
        Ok(led) => led,
        Err(error) => {
            error!("{error}");
            husk_guest::exit(1);
        }
    };
    info!("{pin} changes every {period:?}");
    let signal = run_until_stopped(period, || {
        if let Err(error) = led.toggle() {
            error!("{pin}: {error}");
        }
    });
    info!("{signal}: {pin} stays as the node wants it");
    husk_guest::exit(0);
}
