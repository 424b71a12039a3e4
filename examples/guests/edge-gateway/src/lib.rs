//! A gateway in one module: reads a temperature over I2C, drives a relay from it, and reports metrics.
//!
//! Its pod runs the module three times. `edge-gateway calibrate` is an init container that measures the sensor's
//! offset, `ship` is a sidecar that writes the readings to rotated files, and `run` is the app container, which serves
//! `/healthz` and `/metrics`. `tail` prints the most recently shipped readings. The sensor driver is the unmodified
//! `lm75` crate, which depends only on embedded-hal.
//!
//! If `MQTT_URL` is set, `ship` publishes the readings to that broker instead. It is a separate container, so the
//! network never blocks the control loop. The module `edge-gateway-tls` is the same program with TLS.

#![forbid(unsafe_code)]

mod calibrate;
mod gateway;
mod outbox;
mod publish;
mod reading;
mod sensor;
mod settings;
mod ship;
mod spool;
mod thermostat;

use husk_guest::error;

pub use mqtt_client::link::Transport;
pub use publish::StartTls;
pub use settings::TlsFiles;
use settings::{Settings, USAGE};

/// Runs the subcommand that the arguments select, and exits. Without `start_tls`, `mqtts://` URLs are rejected.
pub fn main(start_tls: Option<StartTls>) -> ! {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--help"] => {
            println!("{USAGE}");
            Ok(())
        }
        [subcommand] => Settings::read(|name| std::env::var(name).ok()).and_then(|settings| match subcommand {
            "calibrate" => calibrate::run(&settings),
            "ship" => match &settings.broker {
                Some(broker) => publish::run(&settings, broker, start_tls),
                None => ship::run(&settings),
            },
            "run" => gateway::run(&settings),
            "tail" if settings.broker.is_some() => publish::tail(&settings),
            "tail" => ship::tail(&settings),
            other => Err(format!("{other}: unknown subcommand\n{USAGE}")),
        }),
        _ => Err(USAGE.to_owned()),
    };
    husk_guest::exit(match result {
        Ok(()) => 0,
        Err(message) => {
            error!("{message}");
            1
        }
    })
}
