//! The main loop, which connects the buses, the broker, the map file and the HTTP server.

use std::error::Error;
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::time::{Duration, Instant, UNIX_EPOCH};

use guest_support::net;
use guest_support::server::Server;
use husk_guest::{error, info, signals, warn};
use mqtt_client::Client;
use mqtt_client::link::{Link, TcpLink, Wakeup};
use mqttbytes::v4::Publish;

use crate::bus::{Bus, Event, Outcome, WriteError};
use crate::command::{Clocks, Commands};
use crate::map::{Endpoint, Map, MapFile};
use crate::message;
use crate::metrics::{self, Totals};
use crate::serial::SerialLink;
use crate::settings::{Output, Settings};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Time by which a reload may be early or late, so that it shares the wake-up of a poll.
const RELOAD_SLACK: Duration = Duration::from_millis(100);

/// Time for delivering the buffered messages after a stop signal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until a stop signal arrives.
pub(crate) fn run(settings: Settings) -> Result<(), Box<dyn Error>> {
    let mut file = MapFile::new(&settings.map_file, Some(husk_guest::devices::names()));
    let map = file.load()?;
    let mut gateway = Gateway::new(settings)?;
    gateway.load(map);

    let mut last_reload = Instant::now();
    while signals::stop_requested().is_none() {
        gateway.step((RELOAD_INTERVAL + RELOAD_SLACK).saturating_sub(last_reload.elapsed()))?;

        if last_reload.elapsed() + RELOAD_SLACK >= RELOAD_INTERVAL {
            last_reload = Instant::now();
            gateway.reload(&mut file);
        }
    }
    Ok(gateway.stop()?)
}

struct Gateway {
    started: Instant,
    map: Map,
    buses: Vec<Bus>,
    /// The MQTT client, or `None` if the readings go to standard output.
    client: Option<Client>,
    topic_prefix: String,
    commands: Commands,
    server: Server,
    totals: Totals,
}

impl Gateway {
    fn new(settings: Settings) -> io::Result<Self> {
        let Settings { listen, output, broker, mqtt, topic_prefix, max_write_age, .. } = settings;
        let listener = TcpListener::bind(listen)
            .map_err(|error| io::Error::other(format!("cannot listen on {listen}: {error}; change LISTEN")))?;

        Ok(Self {
            started: Instant::now(),
            map: Map::new(),
            buses: Vec::new(),
            client: (output == Output::Mqtt).then(|| Client::new(Box::new(TcpLink::new(broker)), mqtt)),
            topic_prefix,
            commands: Commands::new(max_write_age),
            server: Server::new(listener)?,
            totals: Totals::default(),
        })
    }

    fn reload(&mut self, file: &mut MapFile) {
        let Some(result) = file.reload() else { return };

        self.totals.is_map_rejected = result.is_err();
        match result {
            Ok(map) => self.load(map),
            Err(error) => error!("{error} (the previous map stays in use)"),
        }
    }

    fn load(&mut self, map: Map) {
        let registers = map.iter().flat_map(|device| &device.registers);
        let writable = registers.clone().filter(|register| register.writable.is_some()).count();
        info!("loaded the map: devices={} registers={} writable={writable}", map.len(), registers.count());

        if let Some(client) = &mut self.client {
            client.filter = (writable > 0).then(|| format!("{}/+/set", self.topic_prefix));
        }

        for device in &map {
            if self.buses.iter().all(|bus| bus.endpoint != device.endpoint) {
                let link: Box<dyn Link> = match &device.endpoint {
                    Endpoint::Serial(name) => Box::new(SerialLink::new(name)),
                    Endpoint::Tcp(address) => Box::new(TcpLink::new(address.clone())),
                };
                self.buses.push(Bus::new(device.endpoint.clone(), link));
            }
        }

        self.buses.iter_mut().for_each(|bus| bus.configure(&map));
        self.map = map;
    }

    /// Advances every part, and waits until one of them can continue or `timeout` expires.
    fn step(&mut self, timeout: Duration) -> io::Result<()> {
        let mut wakeup = Wakeup { descriptors: Vec::new(), timeout };
        let began = Instant::now();

        for index in 0..self.buses.len() {
            for event in self.buses[index].advance(self.started.elapsed(), &mut wakeup) {
                match event {
                    Event::Reading(reading) => {
                        self.publish(&reading.device.name, &message::reading(&reading, wall_time()))?
                    }
                    Event::Outcome(outcome) => self.report(&outcome)?,
                }
            }
        }
        self.buses.retain(|bus| !bus.is_finished());

        let messages = self.client.as_mut().map(|client| client.advance(self.started.elapsed(), &mut wakeup));
        for message in messages.unwrap_or_default() {
            self.dispatch(&message)?;
            wakeup.within(Duration::ZERO);
        }

        self.server.advance(|request| metrics::respond(&request.path, &self.buses, self.client.as_ref(), &self.totals));
        self.server.register(&mut wakeup);

        net::wait_or_stop(&wakeup.descriptors, wakeup.timeout.saturating_sub(began.elapsed()))
    }

    /// Passes a command to the bus of its device.
    fn dispatch(&mut self, message: &Publish) -> io::Result<()> {
        // An unknown device may belong to another pod, and an empty message only clears a retained one.
        let name = message
            .topic
            .strip_prefix(&self.topic_prefix)
            .and_then(|rest| rest.strip_prefix('/')?.strip_suffix("/set"));
        let device = self.map.iter().find(|device| Some(&*device.name) == name);
        let Some(device) = device.filter(|_| !message.payload.is_empty()) else { return Ok(()) };

        match self.commands.admit(device, message, Clocks { uptime: self.started.elapsed(), wall: wall_time() }) {
            Ok(write) => {
                info!("{}: writing {:?} to {}", device.name, write.words, device.registers[write.register].name);
                let bus = self.buses.iter_mut().find(|bus| bus.endpoint == device.endpoint);
                bus.expect("each device of the map has a bus").write(write);
                Ok(())
            }
            Err(outcome) => self.report(&outcome),
        }
    }

    fn report(&mut self, outcome: &Outcome) -> io::Result<()> {
        let (status, counter) = match outcome.result {
            Ok(()) => ("written", &mut self.totals.written),
            Err(WriteError::Rejected(_)) => ("rejected", &mut self.totals.rejected),
            Err(WriteError::Failed(_)) => ("failed", &mut self.totals.failed),
        };
        *counter += 1;

        let device = &outcome.device.name;
        let error = outcome.result.as_ref().err().map(WriteError::to_string);
        if let Some(error) = &error {
            warn!("{device}: write {status}: {error}");
        }

        let payload = message::result(device, outcome.id.as_deref(), status, error.as_deref(), wall_time());
        self.publish(&format!("{device}/result"), &payload)
    }

    fn publish(&mut self, subtopic: &str, payload: &str) -> io::Result<()> {
        let Some(client) = &mut self.client else { return io::stdout().write_all(format!("{payload}\n").as_bytes()) };

        client.publish(&format!("{}/{subtopic}", self.topic_prefix), payload);
        Ok(())
    }

    /// Finishes the requests in progress, each within its timeout, and delivers the buffered messages.
    fn stop(mut self) -> io::Result<()> {
        self.map.clear();
        self.buses.iter_mut().for_each(|bus| bus.configure(&self.map));
        self.client.iter_mut().for_each(Client::retry_now);
        while !self.buses.is_empty() {
            self.step(net::CHECK_PERIOD)?;
        }

        let deadline = Instant::now() + FLUSH_TIMEOUT;
        while self.undelivered() > 0 && Instant::now() < deadline {
            self.step(net::CHECK_PERIOD)?;
        }

        match self.undelivered() {
            0 => info!("stopped"),
            count => warn!("stopped with {count} messages that the broker has not acknowledged"),
        }
        self.client.into_iter().for_each(Client::disconnect);
        Ok(())
    }

    fn undelivered(&self) -> usize {
        self.client.as_ref().map_or(0, |client| client.buffer.len())
    }
}

/// Returns the time since the Unix epoch.
fn wall_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
