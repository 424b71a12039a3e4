//! The `ship` subcommand with a broker: moves readings from the spool to the outbox, and publishes them from there.

use std::collections::VecDeque;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use guest_support::net::{self, Wakeup};
use husk_guest::{error, info, signals, warn};
use mqtt_client::link::{Address, TcpLink, Transport};
use mqtt_client::{Client, Options, Timing};

use crate::outbox::{Message, Outbox};
use crate::settings::{Broker, Settings, TlsFiles};
use crate::spool;

/// Name of the outbox in the data directory.
const OUTBOX: &str = "outbox";
/// Maximum time that a reading stays in the spool, where a power cut can lose it.
const COLLECT_PERIOD: Duration = Duration::from_millis(250);
/// Maximum number of messages that await an acknowledgement.
const MAX_IN_FLIGHT: usize = 16;
/// Time allowed for the broker to acknowledge the last readings after a stop signal.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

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
        client: client(broker, start_tls),
        outbox,
        in_flight: VecDeque::new(),
        started: Instant::now(),
        next_collection: Instant::now(),
        is_disk_failing: false,
        is_outbox_unreadable: false,
        is_full: false,
    };
    let signal = loop {
        publisher.step()?;
        if let Some(signal) = signals::stop_requested() {
            break signal;
        }
    };

    publisher.collect();
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    while publisher.client.is_connected() && publisher.outbox.len() > 0 && Instant::now() < deadline {
        publisher.step()?;
    }

    publisher.client.disconnect();
    info!("{signal}: readings in the outbox: {}", publisher.outbox.len());
    Ok(())
}

fn client(broker: &Broker, start_tls: Option<StartTls>) -> Client {
    let Broker { host, port, tls, client_id, username, password, keep_alive, max_backoff, .. } = broker.clone();
    let mut link = TcpLink::new(Address { host: host.clone(), port }).with_connect_timeout(keep_alive);
    if let Some((files, start_tls)) = tls.zip(start_tls) {
        link = link.with_layer(Box::new(move |socket| start_tls(socket, &host, &files).map_err(io::Error::other)));
    }

    // Up to a quarter less, so that gateways do not all reconnect at once after an outage.
    let jittered = |delay: Duration| delay - delay * u32::from(RandomState::new().hash_one(0) as u8) / 1024;
    let timing = Timing {
        keep_alive,
        response_timeout: keep_alive,
        min_backoff: jittered(max_backoff.min(Duration::from_secs(1))),
        max_backoff: jittered(max_backoff),
    };

    // The client must drop nothing. `MAX_IN_FLIGHT` bounds its buffer.
    Client::new(Box::new(link), Options { client_id, username, password, buffer_bytes: usize::MAX }).with_timing(timing)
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
    client: Client,
    outbox: Outbox,
    /// The messages that the client has been given, from the oldest unacknowledged one.
    in_flight: VecDeque<Message>,
    started: Instant,
    next_collection: Instant,
    is_outbox_unreadable: bool,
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

    /// Makes progress, and waits until more is possible.
    fn step(&mut self) -> Result<(), String> {
        if Instant::now() >= self.next_collection {
            self.collect();
        }

        let mut wakeup = Wakeup::default();
        let was_failing = self.client.is_failing();
        self.client.advance(self.started.elapsed(), &mut wakeup);
        if self.client.is_failing() && !was_failing {
            warn!("{} is unavailable; keeping readings in the outbox and retrying", self.broker.url);
        }

        self.release_acknowledged();
        if self.client.is_connected() && self.fill_window() > 0 {
            return Ok(());
        }

        wakeup.within(self.next_collection.saturating_duration_since(Instant::now()));
        net::wait_or_stop(&wakeup.descriptors, wakeup.timeout).map_err(|error| format!("cannot poll: {error}"))
    }

    fn release_acknowledged(&mut self) {
        // Payloads are unique, because each contains its sequence number.
        let oldest = self.client.buffer.oldest();
        let acknowledged = || self.in_flight.pop_front_if(|message| Some(message.payload.as_bytes()) != oldest);
        let Some(last) = std::iter::from_fn(acknowledged).last() else { return };

        // A position that cannot be saved only causes duplicates after a restart.
        let _ = self.outbox.acknowledge(last.sequence);
        if self.outbox.len() == 0 && std::mem::take(&mut self.is_full) {
            warn!("readings dropped from the full outbox: {}", std::mem::take(&mut self.outbox.dropped));
        }
    }

    /// Passes messages from the outbox to the client, and returns their number.
    fn fill_window(&mut self) -> usize {
        let before = self.in_flight.len();
        let next = self.in_flight.back().map_or(0, |message| message.sequence + 1);
        let messages = self.outbox.read(next, MAX_IN_FLIGHT - before);
        if let (Err(error), false) = (&messages, self.is_outbox_unreadable) {
            error!("cannot read the outbox, retrying: {error}");
        }
        self.is_outbox_unreadable = messages.is_err();

        for message in messages.unwrap_or_default() {
            self.client.publish(&self.broker.topic, &message.payload);
            self.in_flight.push_back(message);
        }
        self.in_flight.len() - before
    }
}
