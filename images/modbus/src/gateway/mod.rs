//! The main loop, which connects the buses, the broker, the map file and the HTTP server.

mod alarms;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod work;

use std::error::Error;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::rc::Rc;
use std::time::{Duration, Instant};

use guest_support::server::Server;
use guest_support::{net, node};
use husk_guest::{info, signals, warn};
use mqtt_client::Client;
use mqtt_client::link::Wakeup;
use mqttbytes::v4::Publish;

use self::alarms::Alarms;
use self::work::Work;
use crate::bus::{Event, Outcome, Reading, WriteError};
use crate::buses::Buses;
use crate::command::{Clocks, Commands};
use crate::commission::control::Control;
use crate::host::{Host, Node};
use crate::map::{Device, Endpoint, Map, MapSource, Register};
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

/// The part of that time for connecting to the broker. No device is polled meanwhile.
const LAST_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until a stop signal arrives.
pub(crate) fn run(settings: Settings) -> Result<(), Box<dyn Error>> {
    let claims = husk_guest::devices::names();
    let opened = MapSource::open(&settings.map_file, &settings.state_dir, &claims, node::restart_count().unwrap_or(0));
    let (mut source, map) = opened.inspect_err(|error| node::warn(&error.to_string()))?;

    if let Some(advice) = settings.topics.advice() {
        node::warn(&advice);
    }

    let listen = settings.listen;
    let listener =
        TcpListener::bind(listen).map_err(|error| format!("cannot listen on {listen}: {error}; change LISTEN"))?;
    let control = Control::listen(&settings).inspect_err(|error| {
        info!("`modbus read`, `scan` and `trace` are unavailable: {error}; make /tmp or STATE_DIR writable");
    });

    let mut gateway = Gateway::new(settings, Rc::new(Node { started: Instant::now() }));
    gateway.server = Some(Server::new(listener)?);
    gateway.control = control.ok();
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

    gateway.stop()?;
    gateway.client.into_iter().for_each(Client::disconnect);
    Ok(())
}

struct Gateway {
    host: Rc<dyn Host>,
    map: Map,
    buses: Buses,
    /// The MQTT client, or `None` if the readings go to standard output.
    client: Option<Client>,
    topics: Topics,
    encoder: Encoder,
    streams: Streams,
    control: Option<Control>,
    commands: Commands,
    server: Option<Server>,
    alarms: Alarms,
    work: Work,
    totals: Totals,
}

impl Gateway {
    fn new(settings: Settings, host: Rc<dyn Host>) -> Self {
        let Settings { output, broker, mqtt, password_file, topics, format, node, max_write_age, .. } = settings;
        let connect = || Client::new(host.link(&Endpoint::Tcp(broker)), mqtt).with_password_file(password_file);
        Self {
            map: Map::new(),
            buses: Buses::new(host.clone()),
            client: (output == Output::Mqtt).then(connect),
            topics,
            encoder: Encoder { format, node, run: RandomState::new().hash_one(0) as u32 },
            streams: Streams::default(),
            control: None,
            commands: Commands::new(max_write_age),
            server: None,
            alarms: Alarms::default(),
            work: Work::default(),
            totals: Totals::default(),
            host,
        }
    }

    fn reload(&mut self, source: &mut MapSource) {
        if let Some(map) = source.reload(self.host.uptime()) {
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
        self.work.map_loaded(self.host.uptime());
    }

    /// Advances every part, and waits until one of them can continue or `timeout` expires.
    fn step(&mut self, timeout: Duration) -> io::Result<()> {
        let mut wakeup = Wakeup { descriptors: Vec::new(), timeout };
        let began = self.host.uptime();

        for (endpoint, event) in self.buses.advance(&mut wakeup) {
            match (event, &mut self.control) {
                (Event::Reading(reading), _) => self.publish(reading)?,
                (Event::Outcome(outcome), _) => self.report(&outcome),
                (event, Some(control)) => control.observe(&endpoint, &event, self.host.uptime()),
                (_, None) => {}
            }
        }
        if let Some(control) = &mut self.control {
            control.advance(&self.map, &mut self.buses, self.host.uptime(), &mut wakeup);
        }

        let messages = self.client.as_mut().map(|client| client.advance(self.host.uptime(), &mut wakeup));
        for message in messages.unwrap_or_default() {
            self.dispatch(&message);
            wakeup.within(Duration::ZERO);
        }

        if let Some(server) = &mut self.server {
            server.advance(|request| metrics::respond(&request.path, &self.buses, self.client.as_ref(), &self.totals));
            server.register(&mut wakeup);
        }

        self.alarms.update(&self.buses, began);
        self.client.iter_mut().for_each(|client| client.report(began));
        self.report_work(began);

        wakeup.timeout = wakeup.timeout.saturating_sub(self.host.uptime() - began);
        self.host.wait(&wakeup)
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

        let now = timestamp(self.host.wall());
        let payload = self.encoder.result(device, outcome.reply.id.as_deref(), status, error.as_deref(), now);
        if let Some(client) = &mut self.client {
            client.publish_urgent(&self.topics.result(device, &outcome.reply.request), &payload);
        }
    }

    fn publish(&mut self, mut reading: Reading) -> io::Result<()> {
        self.alarms.count(&reading);

        let now = self.clocks();
        let Some(position) = self.streams.admit(&mut reading, now) else { return Ok(()) };

        let time = now.wall.saturating_sub(now.uptime - reading.time);
        let payload = self.encoder.reading(&reading, &position, timestamp(time));
        let Some(client) = &mut self.client else { return io::stdout().write_all(format!("{payload}\n").as_bytes()) };

        client.publish(&self.topics.reading(&reading.device.name), &payload);
        Ok(())
    }

    fn clocks(&self) -> Clocks {
        Clocks { uptime: self.host.uptime(), wall: self.host.wall() }
    }

    /// Finishes the requests in progress, and delivers the buffered messages.
    fn stop(&mut self) -> io::Result<()> {
        self.control = None;
        self.work.stop();
        self.map.clear();
        self.buses.configure(&self.map);
        self.client.iter_mut().for_each(Client::retry_now);

        let deadline = self.host.uptime() + STOP_TIMEOUT;
        while self.buses.is_writing() || (!self.buses.is_finished() && self.host.uptime() < deadline) {
            self.step(net::CHECK_PERIOD)?;
        }

        let began = self.host.uptime();
        while self.undelivered() > 0 && self.may_deliver(began) {
            self.step(net::CHECK_PERIOD)?;
        }

        self.alarms.report_losses(Duration::MAX);
        self.client.iter_mut().for_each(|client| client.report(Duration::MAX));
        match self.undelivered() {
            0 => info!("stopped"),
            count => node::warn(&format!("stopped with {count} messages that the broker has not acknowledged")),
        }
        Ok(())
    }

    /// Returns whether the flush that started at `began` can still succeed. It ends with the first failed connection.
    fn may_deliver(&self, began: Duration) -> bool {
        let now = self.host.uptime();
        self.client.as_ref().is_some_and(|client| {
            let timeout = if client.is_connected() { FLUSH_TIMEOUT } else { LAST_CONNECT_TIMEOUT };
            now < began + timeout && !client.is_backing_off(now)
        })
    }

    fn undelivered(&self) -> usize {
        self.client.as_ref().map_or(0, |client| client.buffer.len())
    }
}

fn timestamp(time: Duration) -> Timestamp {
    Timestamp { time, is_synchronized: node::is_clock_synchronized() }
}
