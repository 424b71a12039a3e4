//! Serves the metrics and the health check, with one request per connection.

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use guest_support::http::{Rejected, Request, Response};
use guest_support::net::{self, Interest};

use super::socket::{self, Interests, Listener};
use crate::bridge::Bridge;
use crate::metrics;

const MAX_CONNECTIONS: usize = 8;

pub(super) struct HttpServer {
    listener: Listener,
    exchanges: VecDeque<Exchange>,
}

impl HttpServer {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self { listener: Listener::new(listener), exchanges: VecDeque::new() }
    }

    pub(super) fn poll(&mut self, bridge: &Bridge, interests: &mut Interests, now: Duration) {
        if let Some(stream) = self.listener.accept(interests, now) {
            // The oldest connection is closed, so idle clients cannot make a probe fail.
            self.exchanges.truncate(MAX_CONNECTIONS - 1);
            self.exchanges.push_front(Exchange { stream, request: Vec::new(), response: Vec::new() });
        }

        self.exchanges.retain_mut(|exchange| {
            let Ok(Some(interest)) = exchange.advance(bridge) else { return false };
            interests.push((exchange.stream.as_raw_fd(), interest));
            true
        });
    }
}

struct Exchange {
    stream: TcpStream,
    request: Vec<u8>,
    response: Vec<u8>,
}

impl Exchange {
    /// Returns the event to wait for, or `None` if the exchange has ended.
    fn advance(&mut self, bridge: &Bridge) -> io::Result<Option<Interest>> {
        while self.response.is_empty() {
            let mut buffer = [0; 2048];
            match net::ready(self.stream.read(&mut buffer))? {
                None => return Ok(Some(Interest::Read)),
                Some(0) => return Ok(None),
                Some(count) => self.request.extend(&buffer[..count]),
            }

            self.response = match Request::parse(&self.request) {
                Ok(None) => continue,
                Ok(Some((request, _))) => respond(&request, bridge).to_bytes(request.method != "HEAD", false),
                Err(Rejected(status)) => Response::status(status).to_bytes(true, false),
            };
        }

        socket::flush(&self.stream, &mut self.response)?;
        Ok((!self.response.is_empty()).then_some(Interest::Write))
    }
}

fn respond(request: &Request, bridge: &Bridge) -> Response {
    match (request.method.as_str(), request.path.as_str()) {
        ("GET" | "HEAD", "/metrics") => Response::new(200, "text/plain; version=0.0.4", metrics::render(bridge)),
        // Health does not depend on the broker, because clients need the bridge most during an outage.
        ("GET" | "HEAD", "/healthz") => Response::text(200, "ok\n"),
        ("GET" | "HEAD", _) => Response::status(404),
        _ => Response::status(405),
    }
}
