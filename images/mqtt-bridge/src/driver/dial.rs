//! Resolves the broker's name and connects to it, without blocking.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use guest_support::net::{self, Error, Interest, Lookup};

use super::socket::Interests;
use crate::settings::Settings;

/// Minimum timeout for one address.
const MIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Dial {
    /// The lookup in progress, which the node's resolver limits in time.
    lookup: Option<Lookup>,
    untried: VecDeque<IpAddr>,
    /// The connecting socket and its deadline.
    current: Option<(TcpStream, Duration)>,
    error: Option<io::Error>,
    port: u16,
    timeout: Duration,
    attempt: u64,
}

impl Dial {
    /// Starts an attempt. Its number selects the first address, so that one broken server does not hide the others.
    pub(super) fn start(settings: &Settings, attempt: u64) -> Result<Self, Error> {
        Ok(Self {
            lookup: Some(Lookup::start(&settings.host)?),
            untried: VecDeque::new(),
            current: None,
            error: None,
            port: settings.port,
            timeout: settings.keep_alive.max(MIN_TIMEOUT),
            attempt,
        })
    }

    /// Returns the connected socket, or `None` while the attempt is in progress.
    pub(super) fn poll(&mut self, interests: &mut Interests, now: Duration) -> Result<Option<TcpStream>, Error> {
        if let Some(lookup) = &mut self.lookup {
            let Some(addresses) = lookup.poll()? else { return Ok(None) };
            self.lookup = None;
            self.untried = addresses.into();
            self.untried.rotate_left(self.attempt as usize % self.untried.len().max(1));
        }

        while let Some(&address) = self.untried.front() {
            match self.poll_address(address, interests, now) {
                Ok(stream) => return Ok(stream),
                // An address family without a route is the least informative cause.
                Err(error) if self.error.is_some() && error.kind() == io::ErrorKind::NetworkUnreachable => {}
                Err(error) => self.error = Some(error),
            }
            self.untried.pop_front();
        }
        Err(self.error.take().map_or(Error::NameNotFound, Error::Io))
    }

    fn poll_address(
        &mut self,
        address: IpAddr,
        interests: &mut Interests,
        now: Duration,
    ) -> io::Result<Option<TcpStream>> {
        let (stream, deadline) = match self.current.take() {
            Some(current) => current,
            None => (net::start_connect((address, self.port).into(), None)?, now + self.timeout),
        };

        let writable = (stream.as_raw_fd(), Interest::Write);
        if net::wait(&[writable], Duration::ZERO)? {
            return stream.take_error()?.map_or(Ok(Some(stream)), Err);
        }
        if now >= deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }

        interests.push(writable);
        self.current = Some((stream, deadline));
        Ok(None)
    }
}
