//! The event loop, which moves bytes between the sockets and the [`Bridge`].

mod dial;
mod socket;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::{Duration, Instant};

use guest_support::net::{self, CHECK_PERIOD, Interest, Wakeup};
use guest_support::server::Server as HttpServer;
use husk_guest::{info, signals};

use self::dial::Dial;
use self::socket::{Interests, Listener};
use crate::bridge::Bridge;
use crate::local::ConnectionId;
use crate::metrics;
use crate::upstream::Failure;
use crate::wire::Wire;

/// Maximum number of bytes that are read from one socket before the others have their turn.
const READ_SIZE: usize = 16 << 10;
/// Unsent output, in addition to one packet, above which the broker's socket is not read.
const MAX_UPSTREAM_OUTPUT: usize = 1 << 20;
/// Maximum time for forwarding queued messages after a stop signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

enum Uplink {
    Down,
    Dialing(Dial),
    Up(TcpStream),
}

pub(crate) struct Driver {
    bridge: Bridge,
    started: Instant,
    /// The MQTT listener, or `None` after a stop signal.
    listener: Option<Listener>,
    clients: BTreeMap<ConnectionId, TcpStream>,
    uplink: Uplink,
    http: HttpServer,
    interests: Interests,
    buffer: Vec<u8>,
}

impl Driver {
    pub(crate) fn new(bridge: Bridge, mqtt: TcpListener, http: HttpServer) -> Self {
        Self {
            bridge,
            started: Instant::now(),
            listener: Some(Listener::new(mqtt)),
            clients: BTreeMap::new(),
            uplink: Uplink::Down,
            http,
            interests: Interests::new(),
            buffer: vec![0; READ_SIZE],
        }
    }

    /// Runs until a stop signal arrives, and then shuts down gracefully.
    pub(crate) fn run(mut self) {
        while signals::stop_requested().is_none() {
            self.step();
            self.wait();
        }

        // Accept what the clients have already sent.
        self.step();
        self.listener = None;

        let deadline = self.started.elapsed() + DRAIN_TIMEOUT;
        self.bridge.queue.commit(self.started.elapsed());
        self.step();
        while self.is_draining() && self.started.elapsed() < deadline {
            self.wait();
            self.step();
        }

        self.bridge.stop(self.started.elapsed());
        self.write_uplink();
        info!("stopped with {} queued messages", self.bridge.queue.len());
    }

    /// Returns whether messages are left, and the broker acknowledges them.
    fn is_draining(&self) -> bool {
        let upstream = &self.bridge.upstream;
        upstream.has_work(&self.bridge.queue) && upstream.is_delivering(self.started.elapsed())
    }

    /// Serves every socket once. Input precedes the timeouts, so a slow commit is not mistaken for a silent peer.
    fn step(&mut self) {
        let now = self.started.elapsed();
        self.interests.clear();

        self.read_clients(now);
        if let Err(failure) = self.read_uplink(now) {
            self.uplink = Uplink::Down;
            self.bridge.upstream_failed(&failure, now);
        }

        self.bridge.poll(now);

        self.write_clients();
        self.write_uplink();

        self.http.advance(|request| metrics::respond(request, &self.bridge));
    }

    fn wait(&self) {
        let now = self.started.elapsed();
        let mut wakeup = Wakeup { descriptors: self.interests.clone(), timeout: self.bridge.sleep_time(now) };
        self.http.register(&mut wakeup);
        if self.listener.as_ref().is_some_and(Listener::is_paused) {
            wakeup.within(CHECK_PERIOD);
        }

        if net::wait_or_stop(&wakeup.descriptors, wakeup.timeout).is_err() {
            std::thread::sleep(wakeup.timeout.min(CHECK_PERIOD));
        }
    }

    fn read_clients(&mut self, now: Duration) {
        let Some(listener) = &mut self.listener else { return };
        let Bridge { local, queue, settings, .. } = &mut self.bridge;

        for (&id, stream) in &mut self.clients {
            if local.clients.get(&id).is_some_and(|client| client.wants_input(settings.max_packet_size)) {
                match net::ready(stream.read(&mut self.buffer)) {
                    Ok(None) => {}
                    Ok(Some(0)) | Err(_) => local.connection_lost(id, queue, now),
                    Ok(Some(count)) => local.receive(id, &self.buffer[..count], queue, now),
                }
            }
        }

        if let Some(stream) = listener.accept(&mut self.interests, now)
            && let Some(id) = local.accept(now)
        {
            self.clients.insert(id, stream);
        }
    }

    fn write_clients(&mut self) {
        for (id, mut output) in self.bridge.local.closed.drain(..) {
            if let Some(stream) = self.clients.remove(&id) {
                // The connection ends whether or not the client gets its last response.
                let _ = socket::flush(&stream, &mut output);
            }
        }

        let now = self.started.elapsed();
        for (id, client) in &mut self.bridge.local.clients {
            let stream = &self.clients[id];
            write(stream, &mut client.wire, &mut self.interests);
            client.flushed(now);
            if self.listener.is_some() && client.wants_input(self.bridge.settings.max_packet_size) {
                self.interests.push((stream.as_raw_fd(), Interest::Read));
            }
        }
    }

    fn read_uplink(&mut self, now: Duration) -> Result<(), Failure> {
        if matches!(self.uplink, Uplink::Down) && self.bridge.upstream.should_dial(now) {
            let attempt = self.bridge.upstream.counters.failures;
            self.uplink = Uplink::Dialing(Dial::start(&self.bridge.settings, attempt).map_err(Failure::Network)?);
        }

        let wants_input = self.uplink_wants_input();
        match &mut self.uplink {
            Uplink::Dialing(dial) => {
                if let Some(stream) = dial.poll(&mut self.interests, now).map_err(Failure::Network)? {
                    self.uplink = Uplink::Up(stream);
                    self.bridge.upstream.open(now);
                }
            }
            Uplink::Up(stream) if wants_input => match net::ready(stream.read(&mut self.buffer)) {
                Ok(None) => {}
                Ok(Some(0)) => return Err(Failure::Closed),
                Ok(Some(count)) => self.bridge.receive_upstream(&self.buffer[..count], now),
                Err(error) => return Err(Failure::Network(error.into())),
            },
            Uplink::Up(_) | Uplink::Down => {}
        }
        Ok(())
    }

    fn write_uplink(&mut self) {
        let Uplink::Up(stream) = &self.uplink else { return };
        let Some(wire) = self.bridge.upstream.wire() else {
            self.uplink = Uplink::Down;
            return;
        };

        let descriptor = stream.as_raw_fd();
        write(stream, wire, &mut self.interests);
        if self.uplink_wants_input() {
            self.interests.push((descriptor, Interest::Read));
        }
    }

    fn uplink_wants_input(&mut self) -> bool {
        let limit = MAX_UPSTREAM_OUTPUT + self.bridge.settings.max_packet_size;
        self.bridge.upstream.wire().is_some_and(|wire| wire.output.len() < limit)
    }
}

/// Writes a connection's output, and registers for more room if anything may be left to send.
fn write(stream: &TcpStream, wire: &mut Wire, interests: &mut Interests) {
    let was_congested = wire.is_congested();

    if socket::flush(stream, &mut wire.output).is_err() {
        // The socket may still have input. A read reports the end of the connection after that.
        wire.output.clear();
    } else if was_congested || !wire.output.is_empty() {
        interests.push((stream.as_raw_fd(), Interest::Write));
    }
}
