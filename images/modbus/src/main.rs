//! The image `modbus`: polls the devices of a register map and publishes the readings. See `docs/guide/protocols.md#modbus`.
//!
//! One thread runs everything, so nothing may block. [`bus`] and [`mqtt_client`] are state machines that receive the
//! time as an argument and reach their peers through a [`Link`](mqtt_client::link::Link). [`gateway`] connects them to
//! the clocks and the node.

#![forbid(unsafe_code)]

mod bus;
mod command;
mod gateway;
mod map;
mod message;
mod metrics;
mod serial;
mod settings;
mod value;
mod yaml;

use std::error::Error;

use crate::map::MapFile;
use crate::settings::Settings;

const USAGE: &str = "usage: modbus [check [FILE]]";

fn main() {
    if let Err(error) = run() {
        husk_guest::error!("{error}");
        husk_guest::exit(1);
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let settings = Settings::from_variables(&husk_guest::env::var)?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();

    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => gateway::run(settings),
        ["check"] => check(&settings.map_file),
        ["check", file] => check(file),
        _ => Err(USAGE.into()),
    }
}

/// Validates a register map and prints the requests that it results in.
fn check(file: &str) -> Result<(), Box<dyn Error>> {
    for device in MapFile::new(file, None).load()? {
        for group in bus::plan::groups(&device) {
            for block in group.blocks {
                let names: Vec<_> = block.registers.iter().map(|&index| &*device.registers[index].name).collect();
                println!("{}: every {:?}: {block}: {}", device.name, group.interval, names.join(", "));
            }
        }
    }
    Ok(())
}
