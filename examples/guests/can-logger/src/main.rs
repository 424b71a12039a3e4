//! Publishes each frame of a CAN bus over MQTT, as JSON with the time of its arrival.
//!
//! | Variable | Default | Meaning |
//! |---|---|---|
//! | `CAN_BUS` | none | The claimed bus: `bus0` for `can.husk.dev/bus0` |
//! | `MQTT_URL` | `mqtt://mqtt-bridge` | The broker |
//! | `MQTT_TOPIC` | `can` | A frame goes to `MQTT_TOPIC/ID`, with the ID as 3 hexadecimal digits, or 8 if it is extended |
//!
//! `MQTT_CLIENT_ID`, `MQTT_USERNAME`, `MQTT_PASSWORD` and `BUFFER_BYTES` are those of `modbus`. One `poll` waits for both
//! the bus and the broker's socket.

#![forbid(unsafe_code)]

mod message;

use std::error::Error;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant, SystemTime};

use guest_support::net::{self, Interest};
use guest_support::node;
use husk_guest::devices::{Can, CanError};
use husk_guest::{env, error, info, signals, warn};
use mqtt_client::link::{TcpLink, Wakeup};
use mqtt_client::{Client, settings};

/// Maximum number of frames per pass, so that a busy bus cannot starve the broker's connection.
const BATCH: usize = 64;

/// Time for delivering the buffered messages after a stop signal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

fn main() {
    if let Err(error) = run() {
        error!("{error}");
        husk_guest::exit(1);
    }
}

fn run() -> Result<(), Box<dyn Error>> {
    let name = env::var("CAN_BUS").filter(|name| !name.is_empty());
    let name = name.ok_or("the variable CAN_BUS is not set: for the claim can.husk.dev/bus0, set it to bus0")?;
    let prefix = settings::topic_prefix(&env::var, "MQTT_TOPIC", "can")?;
    let (broker, options) = settings::connection(&env::var, "can-logger")?;

    let bus = Can::open(name.strip_prefix("can.husk.dev/").unwrap_or(&name))?;
    let mut logger = Logger { poll_file: bus.poll_file()?, bus, prefix, logged: None };
    let mut client = Client::new(Box::new(TcpLink::new(broker)), options);
    info!("publishing the frames of {name} to {}/ID", logger.prefix);

    let started = Instant::now();
    let step = |client: &mut Client, logger: Option<&mut Logger>| {
        let mut wakeup = Wakeup::default();
        if let Some(logger) = logger {
            logger.forward(client, &mut wakeup);
        }
        client.advance(started.elapsed(), &mut wakeup);
        client.report(started.elapsed());
        net::wait_or_stop(&wakeup.descriptors, wakeup.timeout)
    };
    while signals::stop_requested().is_none() {
        step(&mut client, Some(&mut logger))?;
    }

    let deadline = Instant::now() + FLUSH_TIMEOUT;
    client.retry_now();
    while !client.buffer.is_empty() && Instant::now() < deadline {
        step(&mut client, None)?;
    }
    if !client.buffer.is_empty() {
        node::warn(&format!("stopped with {} messages that the broker has not acknowledged", client.buffer.len()));
    }
    client.report(Duration::MAX);
    client.disconnect();
    Ok(())
}

struct Logger {
    bus: Can,
    poll_file: File,
    prefix: String,
    /// The error that was logged last, which is not logged again before the next frame.
    logged: Option<CanError>,
}

impl Logger {
    /// Publishes the frames that have arrived, and adds the bus to the next wait.
    fn forward(&mut self, client: &mut Client, wakeup: &mut Wakeup) {
        for _ in 0..BATCH {
            match self.bus.receive_for(Some(Duration::ZERO)) {
                Ok(None) => break,
                Ok(Some(frame)) => {
                    self.logged = None;
                    client.publish(&message::topic(&self.prefix, &frame), &message::payload(&frame, SystemTime::now()));
                }
                Err(error) => {
                    if self.logged.replace(error) != Some(error) {
                        warn!("{error}");
                    }
                    // A bus that is down is always ready, so the wait's timeout paces the next attempt.
                    if !matches!(error, CanError::Overrun | CanError::BusOff) {
                        return wakeup.within(net::CHECK_PERIOD);
                    }
                }
            }
        }
        wakeup.descriptors.push((self.poll_file.as_raw_fd(), Interest::Read));
    }
}
