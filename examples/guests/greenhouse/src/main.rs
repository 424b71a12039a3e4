//! A thermostat for microcontrollers, in two containers. Without arguments it reads an LM75 with the standard driver
//! and sends each reading to the container `heater`. Given a target in degrees Celsius, it is that heater and drives a
//! pin.

#![forbid(unsafe_code)]
#![cfg_attr(target_os = "none", no_std, no_main)]

use core::time::Duration;

use embedded_hal::digital::OutputPin;
use husk_guest::devices::{I2c, OpenError, Output};
use husk_guest::{env, error, exit, health, info, mailbox, run_until_stopped, signals};
use lm75::{Address, Lm75};

husk_guest::entry!(main);

fn main() {
    let done = match &*env::args() {
        [_, celsius] => heat(celsius.parse().unwrap_or(20)),
        _ => sense(),
    };
    if let Err(error) = done {
        error!("{error}");
        exit(1);
    }
}

fn sense() -> Result<(), OpenError> {
    let mut sensor = Lm75::new(I2c::open("bus0")?, Address::default());
    run_until_stopped(Duration::from_millis(500), || {
        let reading = sensor.read_temperature();
        health::ready(reading.is_ok());
        if let Ok(celsius) = reading {
            // A heater that is not listening does not need the reading.
            let _ = mailbox::send("heater", &(celsius as i8).to_le_bytes());
        }
    });
    Ok(())
}

fn heat(target_celsius: i32) -> Result<(), OpenError> {
    let (mut relay, mut is_on, mut buffer) = (Output::open("led")?, false, [0; _]);
    while signals::stop_requested().is_none() {
        let reading = mailbox::receive(&mut buffer, Some(Duration::from_secs(5))).and_then(<[u8]>::first);
        // Do not heat without a reading. While the heater is on, the threshold is one degree higher, for hysteresis.
        let is_cold =
            reading.is_some_and(|celsius| i32::from(celsius.cast_signed()) < target_celsius + i32::from(is_on));
        if is_cold != is_on && relay.set_state(is_cold.into()).is_ok() {
            is_on = is_cold;
            info!("{} for {target_celsius} C", if is_on { "on" } else { "off" });
        }
    }
    info!("stopped");
    Ok(())
}
