//! Reads an LM75 once per second, and publishes the degrees Celsius to `mqtt-bridge` with MQTT 3.1.1. Its argument is the
//! topic, which also serves as the client's ID. It is ready while its readings are acknowledged.

#![forbid(unsafe_code)]
#![cfg_attr(target_os = "none", no_std, no_main)]

extern crate alloc;

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use husk_guest::devices::I2c;
use husk_guest::socket::{Error, Protocol, Socket};
use husk_guest::{env, error, exit, health, info, run_until_stopped, warn};
use lm75::{Address, Lm75};

/// A packet whose length takes one byte has at most 127 bytes after it.
const MAX_TOPIC: usize = 100;
const TIMEOUT: Duration = Duration::from_secs(10);

const CONNECT: u8 = 0x10;
const PUBLISH_AT_LEAST_ONCE: u8 = 0x32;
/// Protocol name and level, a clean session, and a keep-alive of 60 seconds.
const SESSION: &[u8] = b"\0\x04MQTT\x04\x02\0\x3c";
/// One packet is in flight at a time, so all have the same identifier.
const PACKET_ID: [u8; 2] = [0, 1];
const ACCEPTED: [u8; 4] = [0x20, 2, 0, 0];
const ACKNOWLEDGED: [u8; 4] = [0x40, 2, 0, 1];

husk_guest::entry!(main);

fn main() {
    let Some(topic) = env::args().into_iter().nth(1).filter(|topic| topic.len() <= MAX_TOPIC) else {
        error!("pass a topic of at most {MAX_TOPIC} bytes");
        exit(2)
    };
    let bus = I2c::open("bus0").unwrap_or_else(|error| {
        error!("{error}");
        exit(1)
    });
    let mut sensor = Lm75::new(bus, Address::default());

    let mut broker = None;
    run_until_stopped(Duration::from_secs(1), || {
        let Ok(celsius) = sensor.read_temperature() else { return health::ready(false) };

        let session = broker.take().map_or_else(|| connect(&topic), Ok);
        let published = session.and_then(|mut socket| publish(&mut socket, &topic, celsius as i32).map(|()| socket));
        health::ready(published.is_ok());
        broker = published.inspect_err(|error| warn!("cannot publish: {error}")).ok();
    });
}

fn connect(id: &str) -> Result<Socket, Error> {
    let mut socket = Socket::open(Protocol::Tcp, "mqtt-bridge", 1883)?;
    exchange(&mut socket, CONNECT, &[SESSION, &[0, id.len() as u8], id.as_bytes()], ACCEPTED)?;
    info!("connected");
    Ok(socket)
}

fn publish(socket: &mut Socket, topic: &str, celsius: i32) -> Result<(), Error> {
    let payload = format!("{celsius}");
    let parts = [&[0, topic.len() as u8], topic.as_bytes(), &PACKET_ID, payload.as_bytes()];
    exchange(socket, PUBLISH_AT_LEAST_ONCE, &parts, ACKNOWLEDGED)
}

/// Sends a packet, and checks the response.
fn exchange(socket: &mut Socket, kind: u8, parts: &[&[u8]], expected: [u8; 4]) -> Result<(), Error> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut packet = Vec::with_capacity(2 + length);
    packet.extend([kind, length as u8]);
    parts.iter().for_each(|part| packet.extend_from_slice(part));
    socket.send(&packet)?;

    let mut response = [0; 4];
    socket.receive_exact(&mut response, Some(TIMEOUT))?;
    if response == expected { Ok(()) } else { Err(Error::Refused) }
}
