//! A gateway in one module: reads a temperature over I2C, drives a relay from it, and reports metrics.
//!
//! Its pod runs the module three times. `edge-gateway calibrate` is an init container that measures the sensor's
//! offset, `ship` is a sidecar that writes the readings to rotated files, and `run` is the app container, which serves
//! `/healthz` and `/metrics`. `tail` prints the most recently shipped readings. The sensor driver is the unmodified
//! `lm75` crate, which depends only on embedded-hal.

mod calibrate;
mod gateway;
mod reading;
mod sensor;
mod settings;
mod ship;
mod spool;
mod thermostat;

use husk_guest::error;

use settings::{Settings, USAGE};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--help"] => {
            println!("{USAGE}");
            Ok(())
        }
        [subcommand] => Settings::read(|name| std::env::var(name).ok()).and_then(|settings| match subcommand {
            "calibrate" => calibrate::run(&settings),
            "ship" => ship::run(&settings),
            "run" => gateway::run(&settings),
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
