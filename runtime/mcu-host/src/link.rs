//! Request/response link over a board's serial line, or over TCP to an emulator or a serial bridge. Requests are
//! retransmitted until they are answered.
//!
//! [`Refusal::Interrupted`] means that an operation made of several requests could not be completed, for example
//! because the board was reset in between. The board returns it when it lacks the state from the earlier requests. This
//! module also returns it when a read never yields consistent data, or when an update did not take effect.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use husk_mcu_node::parts::Part;
use husk_mcu_node::recovery::{Delivery, Message, Recovery};
use husk_mcu_wire::frame::{self, Frame, MAX_FRAME};
use husk_mcu_wire::message::{Refusal, Request, Subject, Summary};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

const BAUD: u32 = 115_200;
/// Interval between polls of a board that switches bundles.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Overall timeout of a request. A hung board recovers within it, because its watchdog fires after eight seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response in bytes. No board produces one this large.
const MAX_RESPONSE_BYTES: u32 = 1 << 20;

/// Address of a board.
#[derive(Clone, Debug)]
pub enum Address {
    /// A serial port, such as `serial:/dev/ttyUSB0`.
    Serial(PathBuf),
    /// `tcp:HOST:PORT`: an emulator or a serial-to-TCP bridge.
    Tcp(String),
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(':') {
            Some(("serial", path)) => Ok(Self::Serial(path.into())),
            Some(("tcp", address)) => Ok(Self::Tcp(address.into())),
            _ => Err("expected serial:/dev/ttyUSB0 or tcp:HOST:PORT"),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Serial(path) => write!(f, "serial:{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp:{address}"),
        }
    }
}

/// An open connection to a board. Each request blocks for at most 30 seconds. If the board rejects it, the error is a
/// [`Refusal`].
#[derive(Debug)]
pub struct Link {
    address: Address,
    port: File,
    recovery: Recovery,
}

impl Link {
    /// Opens a connection to the board.
    pub fn open(address: &Address) -> Result<Self> {
        let open = || -> Result<File> {
            match address {
                Address::Tcp(address) => {
                    let stream = TcpStream::connect(address)?;
                    stream.set_nodelay(true)?;
                    Ok(OwnedFd::from(stream).into())
                }
                Address::Serial(path) => {
                    let port = husk_node::serial_port(path, BAUD)?;
                    port.try_lock().ok().context("in use by another program")?;
                    Ok(port)
                }
            }
        };
        let line = open().with_context(|| format!("no board at {address}"))?;
        // Start at a random sequence number, so that a response to the previous client is not mistaken for ours.
        let sequence = uuid::Uuid::new_v4().as_u128() as u16;
        Ok(Self { address: address.clone(), port: line, recovery: Recovery::new(sequence, Instant::now()) })
    }

    /// Sends a request and waits for its acknowledgement.
    pub fn send(&mut self, request: Request<'_>) -> Result<()> {
        self.exchange(request).map(drop)
    }

    /// Reads one item of the board's state, such as its summary or a container's log.
    ///
    /// The data arrives in parts of one frame each, from a snapshot that the board takes for the first part. The read
    /// starts over if the board has lost that snapshot or the checksum does not match, and fails with
    /// [`Refusal::Interrupted`] once it has been retried for 30 seconds.
    pub fn read(&mut self, subject: Subject) -> Result<Vec<u8>> {
        let start = Instant::now();
        loop {
            match self.read_once(subject) {
                Err(error) if is_refusal(&error, Refusal::Interrupted) && start.elapsed() < REQUEST_TIMEOUT => {}
                result => return result,
            }
        }
    }

    fn read_once(&mut self, subject: Subject) -> Result<Vec<u8>> {
        let mut data = Vec::new();
        loop {
            let part = self.exchange(Request::Read { subject, offset: data.len() as u32 })?;
            ensure!(part.total < MAX_RESPONSE_BYTES, "{}: the response is too large", self.address);
            if part.append_to(&mut data)? {
                return Ok(data);
            }
        }
    }

    /// Reads the board's status summary.
    pub fn summary(&mut self) -> Result<Summary> {
        Ok(postcard::from_bytes(&self.read(Subject::Summary)?)?)
    }

    /// Resets the board. The request is not retransmitted, because that could reset twice, so this first checks that
    /// the board responds.
    pub fn reset(&mut self) -> Result<()> {
        self.summary().and_then(|_| self.send(Request::Reset))
    }

    /// Writes a bundle to the inactive slot, and calls `progress` with the number of bytes written.
    pub fn upload(&mut self, bundle: &[u8], progress: &mut dyn FnMut(usize)) -> Result<()> {
        let bundle = crate::sources::flashed_part(bundle);
        self.send(Request::Begin(bundle.len().try_into()?))?;

        let mut written = 0;
        while written < bundle.len() {
            let end = bundle.len().min(written + self.recovery.noise().part_size());
            self.send(Request::Write { offset: written as u32, bytes: &bundle[written..end] })?;
            written = end;
            progress(written);
        }
        Ok(())
    }

    /// Activates the uploaded bundle and waits until the board has accepted it or rolled back. Returns `true` if the
    /// new bundle runs, and `false` after a rollback.
    ///
    /// The board rolls back unless all pods are Ready or have Succeeded within `ready_within_secs` seconds. 0 disables
    /// the rollback. Fails with [`Refusal::Interrupted`] if the board ends up without a bundle or never switched
    /// bundles.
    pub fn apply(&mut self, ready_within_secs: u32) -> Result<bool> {
        let before = self.summary()?.bundle.map(|bundle| (bundle.generation, bundle.slot));
        // If the first response was lost, the retransmission is rejected as `Interrupted`. The board's state then shows
        // the outcome.
        self.send(Request::Apply { ready_within: ready_within_secs })
            .or_else(|error| is_refusal(&error, Refusal::Interrupted).then_some(()).ok_or(error))?;
        loop {
            let current = self.summary()?.bundle.ok_or(Refusal::Interrupted)?;
            if current.is_settled {
                ensure!(before != Some((current.generation, current.slot)), Refusal::Interrupted);
                return Ok(before.is_none_or(|(_, slot)| slot != current.slot));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends a request, and retransmits it until the board responds or the request times out.
    fn exchange(&mut self, request: Request<'_>) -> Result<Part> {
        let start = Instant::now();
        let delivery = match request {
            Request::Reset => Delivery::Once,
            Request::Write { .. } => Delivery::Repeated,
            _ => Delivery::Timed,
        };
        let message = postcard::to_allocvec(&request)?;
        self.recovery.start(frame::VERSION, &message, delivery, start).ok_or(Refusal::TooBig)?;

        while start.elapsed() < REQUEST_TIMEOUT {
            let received = self.transfer().with_context(|| format!("the connection to {} was lost", self.address))?;
            if let Some((version, message)) = received {
                return Ok(Part::from_frame(Frame { version, sequence: 0, message: &message })?);
            }
        }
        bail!(
            "{} does not respond: check that the board is on, runs Husk's firmware and has no other client",
            self.address
        )
    }

    /// Sends the bytes that are due, and waits for the next ones from the board. Returns the response if it is complete.
    fn transfer(&mut self) -> Result<Option<Message>> {
        let (output, deadline) = self.recovery.poll(Instant::now());
        self.port.write_all(&output)?;

        let remaining = Timespec::try_from(deadline.saturating_duration_since(Instant::now()))?;
        let wait = || poll(&mut [PollFd::new(&self.port, PollFlags::IN)], Some(&remaining));
        if rustix::io::retry_on_intr(wait).map_err(io::Error::from)? == 0 {
            return Ok(None);
        }

        let mut bytes = [0; MAX_FRAME];
        let length @ 1.. = self.port.read(&mut bytes)? else { bail!(io::Error::from(io::ErrorKind::UnexpectedEof)) };
        Ok(self.recovery.receive(&bytes[..length], Instant::now()))
    }
}

pub(crate) fn is_refusal(error: &anyhow::Error, refusal: Refusal) -> bool {
    error.downcast_ref() == Some(&refusal)
}
