//! The link of a bus: its pauses, its echo and its reconnection.

use std::time::Duration;

use mqtt_client::link::{Link, Wakeup};

use super::frame::Request;
use super::{Failure, Response};
use crate::map::{Device, Endpoint};

/// Number of received bytes without a response at which a request fails.
const MAX_RECEIVED: usize = 2048;

pub(super) struct Line {
    link: Box<dyn Link>,
    is_serial: bool,
    is_rtu: bool,
    opened: Option<Duration>,
    last_received: Duration,
    /// The bytes that have arrived since the latest request.
    pub(super) received: Vec<u8>,
    /// The bytes that have arrived between two transactions.
    pub(super) stray: Vec<u8>,
    /// The time since which a request has been waiting for silence.
    pub(super) waiting_since: Option<Duration>,
    /// Number of responses that the TCP connection has carried.
    pub(super) responses: u64,
    /// Whether any connection has carried more than one response.
    is_persistent: bool,
    /// Whether the adapter receives its own transmissions, as some two-wire adapters do. `None` until a read shows it.
    pub(super) has_echo: Option<bool>,
    /// Number of consecutive unanswered requests on this connection.
    unanswered: u32,
}

impl Line {
    pub(super) fn new(endpoint: &Endpoint, link: Box<dyn Link>) -> Self {
        Self {
            link,
            is_serial: matches!(endpoint, Endpoint::Serial(_)),
            is_rtu: endpoint.is_rtu(),
            opened: None,
            last_received: Duration::ZERO,
            received: Vec::new(),
            stray: Vec::new(),
            waiting_since: None,
            responses: 0,
            is_persistent: false,
            has_echo: (!endpoint.is_rtu()).then_some(false),
            unanswered: 0,
        }
    }

    /// Returns whether the server may be about to close the connection, as some do after each response.
    pub(super) fn expects_close(&self) -> bool {
        self.responses == 1 && !self.is_persistent && !self.is_rtu
    }

    pub(super) fn register(&self, wakeup: &mut Wakeup) {
        self.link.register(wakeup);
    }

    /// Sets unrequested input aside, and returns whether the link is open and has been silent for long enough.
    pub(super) fn prepare(&mut self, device: &Device, now: Duration, wakeup: &mut Wakeup) -> Result<bool, Failure> {
        let since = self.waiting_since.take().unwrap_or(now);
        match self.link.receive() {
            Ok(bytes) => self.stray = bytes,
            // Reconnecting to a server that closes each new connection needs the back-off.
            Err(error) if self.responses == 0 => return Err(error.into()),
            Err(_) => self.close(),
        }
        if !self.stray.is_empty() {
            self.last_received = now;
        }

        if !self.link.open(now)? {
            self.link.register(wakeup);
            return Ok(false);
        }

        let settled_at = *self.opened.get_or_insert(now) + device.connect_delay.max(device.delay);
        if now < settled_at {
            wakeup.within(settled_at - now);
            return Ok(false);
        }

        let silent_at = self.last_received + device.delay;
        if now >= silent_at && self.stray.is_empty() {
            return Ok(true);
        }
        if now > since + device.delay + device.timeout {
            return Err(Failure::Busy);
        }

        self.waiting_since = Some(since);
        wakeup.within(silent_at.saturating_sub(now));
        Ok(false)
    }

    pub(super) fn send(&mut self, request: &Request) -> Result<(), Failure> {
        self.received.clear();
        Ok(self.link.send(&request.bytes)?)
    }

    /// Returns the result of the request once it is known.
    pub(super) fn receive(&mut self, request: &Request, deadline: Duration, now: Duration) -> Option<Response> {
        match self.link.receive() {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => {
                self.received.extend(bytes);
                self.last_received = now;
            }
            Err(error) => return Some(Err(error.into())),
        }

        let mut received = &self.received[..];
        let sent = &request.bytes;
        let echo = received.windows(sent.len()).position(|window| window == sent).filter(|_| self.is_rtu);

        // The confirmation of a write can equal the request, so only reads reveal whether the adapter has an echo.
        let is_read = request.span.is_some();
        match echo {
            Some(start) if is_read || self.has_echo == Some(true) => received = &received[start + sent.len()..],
            // The start of an echo can be a valid response too.
            None if self.has_echo == Some(true) && sent.starts_with(received) => received = &[],
            _ => {}
        }

        let failure = if received.is_empty() { Failure::Timeout } else { Failure::Invalid };
        let is_over = now >= deadline || received.len() >= MAX_RECEIVED;
        let response = request.find_response(received).or(is_over.then_some(Err(failure)))?;

        // Noise can damage an echo, so only a response without anything before it disproves one.
        let is_alone = response.is_ok() && self.received.len() == request.response_length();
        if is_read && (echo.is_some() || is_alone || self.has_echo.is_none()) {
            self.has_echo = Some(echo.is_some());
        }
        Some(response)
    }

    /// Closes the link if the result of a request casts doubt on it.
    pub(super) fn record(&mut self, response: &Response) {
        match response {
            Err(Failure::Link(_)) => self.close(),
            _ if self.is_serial => {}
            Err(Failure::Timeout | Failure::Invalid) => {
                // The connection may be half-open, or in the middle of a frame. Behind a serial server, noise is likelier.
                self.unanswered += 1;
                if !self.is_rtu || self.unanswered > 2 {
                    self.close();
                }
            }
            _ => {
                self.unanswered = 0;
                self.responses += 1;
                self.is_persistent |= self.responses > 1;
            }
        }
    }

    fn close(&mut self) {
        self.link.close();
        self.opened = None;
        self.responses = 0;
        self.unanswered = 0;

        // The adapter may be replaced with another kind.
        self.has_echo.take_if(|_| self.is_serial);
    }
}
