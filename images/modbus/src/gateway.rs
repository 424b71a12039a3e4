//! The main loop, which connects the buses, the broker, the map file and the HTTP server.

use std::error::Error;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::time::{Duration, Instant, UNIX_EPOCH};

use guest_support::server::Server;
use guest_support::{net, node};
use husk_guest::{info, signals, warn};
use mqtt_client::Client;
use mqtt_client::link::{TcpLink, Wakeup};
use mqttbytes::v4::Publish;

use crate::bus::{Event, Outcome, Reading, WriteError};
use crate::buses::Buses;
use crate::command::{Clocks, Commands};
use crate::commission::control::Control;
use crate::map::{Device, Map, MapSource, Register};
use crate::message::{Encoder, Timestamp};
use crate::metrics::{self, Totals};
use crate::settings::{Output, Settings};
use crate::stream::Streams;
use crate::topics::Topics;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Time by which a reload may be early or late, so that it shares the wake-up of a poll.
const RELOAD_SLACK: Duration = Duration::from_millis(100);

/// Time for the reads in progress after a stop signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for delivering the buffered messages after a stop signal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until a stop signal arrives.
pub(crate) fn run(settings: Settings) -> Result<(), Box<dyn Error>> {
    let claims = husk_guest::devices::names();
    let opened = MapSource::open(&settings.map_file, &settings.state_dir, &claims, node::restart_count().unwrap_or(0));
    let (mut source, map) = opened.inspect_err(|error| node::warn(&error.to_string()))?;

    let mut gateway = Gateway::new(settings)?;
    gateway.totals.is_map_rejected = source.is_rejected();
    gateway.load(map);

    let mut last_reload = Instant::now();
    while signals::stop_requested().is_none() {
        gateway.step((RELOAD_INTERVAL + RELOAD_SLACK).saturating_sub(last_reload.elapsed()))?;

        if last_reload.elapsed() + RELOAD_SLACK >= RELOAD_INTERVAL {
            last_reload = Instant::now();
            gateway.reload(&mut source);
        }
    }
    Ok(gateway.stop()?)
}

struct Gateway {
    started: Instant,
    map: Map,
    buses: Buses,
    /// The MQTT client, or `None` if the readings go to standard output.
    client: Option<Client>,
    topics: Topics,
    encoder: Encoder,
    streams: Streams,
    control: Option<Control>,
    commands: Commands,
    server: Server,
    totals: Totals,
}

impl Gateway {
    fn new(settings: Settings) -> io::Result<Self> {
        let listen = settings.listen;
        let listener = TcpListener::bind(listen)
            .map_err(|error| io::Error::other(format!("cannot listen on {listen}: {error}; change LISTEN")))?;

        let control = Control::listen(&settings).inspect_err(|error| {
            info!("`modbus read`, `scan` and `trace` are unavailable: {error}; make /tmp or STATE_DIR writable");
        });

        let Settings { output, broker, mqtt, password_file, topics, format, node, max_write_age, .. } = settings;
        let connect = || Client::new(Box::new(TcpLink::new(broker)), mqtt).with_password_file(password_file);
        Ok(Self {
            started: Instant::now(),
            map: Map::new(),
            buses: Buses::default(),
            client: (output == Output::Mqtt).then(connect),
            topics,
            encoder: Encoder { format, node, run: RandomState::new().hash_one(0) as u32 },
            streams: Streams::default(),
            control: control.ok(),
            commands: Commands::new(max_write_age),
            server: Server::new(listener)?,
            totals: Totals::default(),
        })
    }

    fn reload(&mut self, source: &mut MapSource) {
        if let Some(map) = source.reload(self.started.elapsed()) {
            self.load(map);
        }
        self.totals.is_map_rejected = source.is_rejected();
    }

    fn load(&mut self, map: Map) {
        let registers = map.iter().flat_map(|device| &device.registers);
        let writable = registers.clone().filter(|register| register.writable.is_some()).count();
        info!("loaded the map: devices={} registers={} writable={writable}", map.len(), registers.count());

        if let Some(client) = &mut self.client {
            client.filter = (writable > 0).then(|| self.topics.command_filter());
        }

        self.buses.configure(&map);
        self.streams.configure(&map);
        self.map = map;
    }

    /// Advances every part, and waits until one of them can continue or `timeout` expires.
    fn step(&mut self, timeout: Duration) -> io::Result<()> {
        let mut wakeup = Wakeup { descriptors: Vec::new(), timeout };
        let began = Instant::now();

        for (endpoint, event) in self.buses.advance(self.started, &mut wakeup) {
            match (event, &mut self.control) {
                (Event::Reading(reading), _) => self.publish(reading)?,
                (Event::Outcome(outcome), _) => self.report(&outcome),
                (event, Some(control)) => control.observe(&endpoint, &event, self.started.elapsed()),
                (_, None) => {}
            }
        }
        if let Some(control) = &mut self.control {
            control.advance(&self.map, &mut self.buses, self.started.elapsed(), &mut wakeup);
        }

        let messages = self.client.as_mut().map(|client| client.advance(self.started.elapsed(), &mut wakeup));
        for message in messages.unwrap_or_default() {
            self.dispatch(&message);
            wakeup.within(Duration::ZERO);
        }

        self.server.advance(|request| metrics::respond(&request.path, &self.buses, self.client.as_ref(), &self.totals));
        self.server.register(&mut wakeup);

        net::wait_or_stop(&wakeup.descriptors, wakeup.timeout.saturating_sub(began.elapsed()))
    }

    /// Passes a command to the bus of its device.
    fn dispatch(&mut self, message: &Publish) {
        // An empty message only clears a retained one.
        let Some(route) = self.topics.route(&message.topic).filter(|_| !message.payload.is_empty()) else { return };

        let values = |device: &Device, register: &Register| {
            let poller = self.buses.pollers().find(|poller| poller.device.name == device.name)?;
            poller.latest[poller.device.registers.iter().position(|other| other == register)?].clone()?.ok()
        };

        let now = self.clocks();
        match self.commands.admit(&self.map, &route, message, &values, now) {
            Some(Ok(write)) => {
                let device = &write.device;
                info!("{}: writing {:?} to {}", device.name, write.words, device.registers[write.register].name);
                self.buses.get(&device.endpoint).write(write);
            }
            Some(Err(outcome)) => self.report(&outcome),
            None => {}
        }
    }

    fn report(&mut self, outcome: &Outcome) {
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

        let now = timestamp(self.clocks());
        let payload = self.encoder.result(device, outcome.reply.id.as_deref(), status, error.as_deref(), now);
        if let Some(client) = &mut self.client {
            client.publish_urgent(&self.topics.result(device, &outcome.reply.request), &payload);
        }
    }

    fn publish(&mut self, mut reading: Reading) -> io::Result<()> {
        let now = self.clocks();
        let Some(position) = self.streams.admit(&mut reading, now) else { return Ok(()) };

        let payload = self.encoder.reading(&reading, &position, timestamp(now));
        let Some(client) = &mut self.client else { return io::stdout().write_all(format!("{payload}\n").as_bytes()) };

        client.publish(&self.topics.reading(&reading.device.name), &payload);
        Ok(())
    }

    fn clocks(&self) -> Clocks {
        Clocks { uptime: self.started.elapsed(), wall: UNIX_EPOCH.elapsed().unwrap_or_default() }
    }

    /// Finishes the requests in progress, and delivers the buffered messages.
    fn stop(mut self) -> io::Result<()> {
        self.control = None;
        self.map.clear();
        self.buses.configure(&self.map);
        self.client.iter_mut().for_each(Client::retry_now);

        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.buses.is_writing() || (!self.buses.is_finished() && Instant::now() < deadline) {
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

fn timestamp(now: Clocks) -> Timestamp {
    Timestamp { time: now.wall, is_synchronized: node::is_clock_synchronized() }
}
