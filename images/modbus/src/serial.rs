//! A serial port of the node as a [`Link`].

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use guest_support::net::Interest;
use husk_guest::devices::{Serial, SerialError};
use mqtt_client::link::{Link, LinkError, Wakeup};

/// Interval for polling a port that has no poll file, as on older agents.
const TICK: Duration = Duration::from_millis(2);

pub(crate) struct SerialLink {
    name: String,
    port: Option<Serial>,
    poll_file: Option<File>,
}

impl SerialLink {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), port: None, poll_file: None }
    }

    fn error(&self, error: SerialError) -> LinkError {
        LinkError(format!("serial.husk.dev/{}: {error}", self.name).into())
    }
}

impl Link for SerialLink {
    fn open(&mut self, _: Duration) -> Result<bool, LinkError> {
        if self.port.is_none() {
            let port = Serial::open(&self.name).map_err(|error| LinkError(error.to_string().into()))?;
            self.poll_file = port.poll_file().ok();
            self.port = Some(port);

            // Opening succeeds even while the adapter is unplugged, but reading does not.
            self.receive()?;
        }
        Ok(true)
    }

    fn receive(&mut self) -> Result<Vec<u8>, LinkError> {
        let Some(port) = &mut self.port else { return Ok(Vec::new()) };

        let mut buffer = [0; 4096];
        let count = port.read_for(&mut buffer, Some(Duration::ZERO)).map_err(|error| self.error(error))?;
        Ok(buffer[..count].to_vec())
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let result = self.port.as_mut().map_or(Err(SerialError::Closed), |port| port.send(bytes));
        result.map_err(|error| self.error(error))
    }

    fn close(&mut self) {
        self.port = None;
        self.poll_file = None;
    }

    fn register(&self, wakeup: &mut Wakeup) {
        match &self.poll_file {
            Some(file) => wakeup.descriptors.push((file.as_raw_fd(), Interest::Read)),
            None => wakeup.within(TICK),
        }
    }
}
