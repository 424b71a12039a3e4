//! The `ship` subcommand with a broker: moves readings from the spool to the outbox, and publishes them from there.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use bytes::Buf;
use guest_support::net::{self, Interest};
use husk_guest::{error, info, signals, warn};

use crate::mqtt::{self, Session};
use crate::outbox::Outbox;
use crate::settings::{Broker, Settings, TlsFiles};
use crate::spool;

/// Name of the outbox in the data directory.
const OUTBOX: &str = "outbox";
/// Maximum time that a reading stays in the spool, where a power cut can lose it.
const COLLECT_PERIOD: Duration = Duration::from_millis(250);
/// Timeout for resolving the name of the broker.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed for the broker to acknowledge the last readings after a stop signal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A non-blocking byte stream to the broker.
pub trait Transport: Read + Write {}

impl<T: Read + Write> Transport for T {}

/// A function that wraps a non-blocking connection in TLS. Its second argument is the name of the server.
pub type StartTls = fn(TcpStream, &str, &TlsFiles) -> Result<Box<dyn Transport>, String>;

pub(crate) fn run(settings: &Settings, broker: &Broker, start_tls: Option<StartTls>) -> Result<(), String> {
    if broker.tls.is_some() && start_tls.is_none() {
        return Err("MQTT_URL: this module has no TLS; use the image edge-gateway-tls for mqtts".into());
    }
    let dir = settings.data.join(OUTBOX);
    let outbox = fs::create_dir_all(&dir)
        .and_then(|()| fs::File::open(&settings.data)?.sync_all())
        .and_then(|()| Outbox::open(&dir, settings.outbox_bytes))
        .map_err(|error| format!("{}: {error}", dir.display()))?;
    info!("publishing to {} on {}; readings in the outbox: {}", broker.topic, broker.url, outbox.len());
    let mut publisher = Publisher {
        settings,
        broker,
        start_tls,
        outbox,
        next_collection: Instant::now(),
        failures: 0,
        last_error: String::new(),
        is_disk_failing: false,
        is_full: false,
    };
    let signal = loop {
        if let Err(error) = publisher.connect_and_publish() {
            publisher.back_off(error);
        }
        if let Some(signal) = signals::stop_requested() {
            break signal;
        }
    };
    publisher.collect();
    info!("{signal}: readings in the outbox: {}", publisher.outbox.len());
    Ok(())
}

/// Runs the `tail` subcommand, which prints the unacknowledged readings.
pub(crate) fn tail(settings: &Settings) -> Result<(), String> {
    let dir = settings.data.join(OUTBOX);
    let print = || -> io::Result<()> {
        let (outbox, mut from) = (Outbox::open(&dir, settings.outbox_bytes)?, 0);
        while let messages @ [.., last] = &outbox.read(from, 256)?[..] {
            messages.iter().try_for_each(|message| writeln!(io::stdout(), "{}", message.payload))?;
            from = last.sequence + 1;
        }
        Ok(())
    };
    print().map_err(|error| format!("{}: {error}", dir.display()))
}

struct Publisher<'a> {
    settings: &'a Settings,
    broker: &'a Broker,
    start_tls: Option<StartTls>,
    outbox: Outbox,
    next_collection: Instant,
    /// Number of failed connections since the last one that worked.
    failures: u32,
    /// The last connection error that was logged.
    last_error: String,
    is_disk_failing: bool,
    is_full: bool,
}

impl Publisher<'_> {
    /// Moves the spooled readings to the outbox. Logs only the first of consecutive failures.
    fn collect(&mut self) {
        let dropped = self.outbox.dropped;
        let moved = spool::pending_files(&self.settings.spool).and_then(|files| {
            files.iter().try_for_each(|file| match self.move_to_outbox(file) {
                // The writer drops the oldest files of a full spool.
                Err(_) if !file.exists() => Ok(()),
                result => result,
            })
        });
        if let (Err(error), false) = (&moved, self.is_disk_failing) {
            error!("cannot move readings to the outbox, leaving them in the spool: {error}");
        }
        self.is_disk_failing = moved.is_err();
        if self.outbox.dropped > dropped && !std::mem::replace(&mut self.is_full, true) {
            warn!("the outbox is full, dropping the oldest readings; raise OUTBOX_BYTES to keep more");
        }
        self.next_collection = Instant::now() + COLLECT_PERIOD;
    }

    fn move_to_outbox(&mut self, file: &std::path::Path) -> io::Result<()> {
        let bytes = fs::read(file)?;
        // A power cut can leave an empty file in a spool that is on disk.
        if let Some(reading) = str::from_utf8(&bytes).ok().filter(|text| text.ends_with("}\n")) {
            self.outbox.push(reading)?;
        }
        // If the process exits here, the reading is published twice but never lost.
        fs::remove_file(file)
    }

    /// Collects readings if that is due, and returns `false` after a stop signal. Every wait calls this function.
    fn tick(&mut self) -> bool {
        if Instant::now() >= self.next_collection {
            self.collect();
        }
        signals::stop_requested().is_none()
    }

    /// Logs a connection error unless it repeats the previous one, and waits until the next attempt is due.
    fn back_off(&mut self, error: String) {
        if error != self.last_error && signals::stop_requested().is_none() {
            warn!("{}: {error}; keeping readings in the outbox and retrying", self.broker.url);
            self.last_error = error;
        }
        self.failures = self.failures.saturating_add(1);
        let random = RandomState::new().hash_one(self.failures) as u8;
        let retry_at = Instant::now() + mqtt::backoff(self.failures, self.broker.max_backoff, random);
        while self.tick() && Instant::now() < retry_at {
            signals::wait_for_stop(retry_at.min(self.next_collection).saturating_duration_since(Instant::now()));
        }
    }

    /// Connects, and publishes until the connection fails or a stop signal arrives.
    fn connect_and_publish(&mut self) -> Result<(), String> {
        let broker = self.broker;
        let started = Instant::now();
        let addresses =
            net::resolve(&broker.host, &mut || self.tick() && started.elapsed() < LOOKUP_TIMEOUT).map_err(|error| {
                if matches!(error, net::Error::Cancelled) { net::Error::TEMPORARY_FAILURE } else { error }
            });
        let socket = addresses
            .and_then(|addresses| {
                net::connect(&addresses, broker.port, None, Some(broker.keep_alive), &mut || self.tick())
            })
            .map_err(|error| format!("cannot connect: {error}"))?;
        let descriptor = socket.as_raw_fd();
        let mut transport: Box<dyn Transport> = match broker.tls.as_ref().zip(self.start_tls) {
            Some((files, start_tls)) => start_tls(socket, &broker.host, files)?,
            None => Box::new(socket),
        };
        let mut session = Session::new(broker, Instant::now())?;
        let mut stop_at = None;
        loop {
            if !self.tick() && stop_at.is_none() {
                self.collect();
                stop_at = Some(Instant::now() + FLUSH_TIMEOUT);
            }
            self.exchange(&mut session, &mut *transport)?;
            if stop_at.is_some_and(|stop_at| self.outbox.len() == 0 || Instant::now() >= stop_at) {
                session.disconnect()?;
                return send(&mut session, &mut *transport).map_err(connection_failed);
            }
            // The window is smaller than a socket's buffer, so a blocked write is rare and can wait for the timeout.
            let timeout = self.next_collection.saturating_duration_since(Instant::now());
            net::wait_or_stop(&[(descriptor, Interest::Read)], timeout).map_err(connection_failed)?;
        }
    }

    /// Processes the packets that have arrived and sends those that are due. Never blocks on the network.
    fn exchange(&mut self, session: &mut Session<'_>, transport: &mut dyn Transport) -> Result<(), String> {
        let was_connected = session.is_connected;
        let mut buffer = [0; 1024];
        match net::ready(transport.read(&mut buffer)).map_err(connection_failed)? {
            Some(0) => return Err(connection_failed(io::ErrorKind::UnexpectedEof.into())),
            Some(count) => session.receive(&buffer[..count], Instant::now())?,
            None => {}
        }
        if session.is_connected && !was_connected {
            info!("connected to {}; readings in the outbox: {}", self.broker.url, self.outbox.len());
            self.last_error.clear();
        }
        // A broker that accepts connections and then drops them does not reset the back-off.
        if session.is_proven {
            self.failures = 0;
        }
        if let Some(sequence) = session.take_acknowledged() {
            // A position that cannot be saved only causes duplicates after a restart.
            let _ = self.outbox.acknowledge(sequence);
            if self.outbox.len() == 0 && std::mem::take(&mut self.is_full) {
                warn!("readings dropped from the full outbox: {}", std::mem::take(&mut self.outbox.dropped));
            }
        }
        let messages = self.outbox.read(session.next_sequence, session.window());
        for message in messages.map_err(|error| format!("cannot read the outbox: {error}"))? {
            session.publish(message, Instant::now())?;
        }
        session.keep_alive(Instant::now())?;
        send(session, transport).map_err(connection_failed)
    }
}

/// Writes as much of the session's output as the transport accepts.
fn send(session: &mut Session<'_>, transport: &mut dyn Transport) -> io::Result<()> {
    if !session.output.is_empty() {
        let count = net::ready(transport.write(&session.output))?;
        session.output.advance(count.unwrap_or(0));
    }
    net::ready(transport.flush()).map(drop)
}

fn connection_failed(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the broker closed the connection".to_owned(),
        _ => format!("the connection failed: {}", net::Error::Io(error)),
    }
}
