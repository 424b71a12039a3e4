//! A serial port of the node as a [`Link`].

use std::time::Duration;

use husk_guest::devices::{Serial, SerialError};

use super::{Link, LinkError, TICK, Wakeup};

pub(crate) struct SerialLink {
    name: String,
    port: Option<Serial>,
}

impl SerialLink {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), port: None }
    }

    fn error(&self, error: SerialError) -> LinkError {
        LinkError(format!("serial.husk.dev/{}: {error}", self.name).into())
    }
}

impl Link for SerialLink {
    fn open(&mut self, _: Duration) -> Result<bool, LinkError> {
        if self.port.is_none() {
            self.port = Some(Serial::open(&self.name).map_err(|error| LinkError(error.to_string().into()))?);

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
    }

    fn register(&self, wakeup: &mut Wakeup) {
        wakeup.within(TICK);
    }
}
