//! Requests to a board. One future owns the transport and sends them in turn, so any number of clients share it.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use husk_mcu_wire::frame::{self, Frame, MAX_FRAME};
use husk_mcu_wire::message::{self, Subject, Summary};
use husk_mcu_wire::node::{self, Hello, Request, Response, v3};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::transport::Transport;
use crate::parts::Part;
use crate::recovery::{Delivery, Message, Noise, Recovery};

/// Time after which a board counts as silent. Erasing a sector takes up to four seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum size of a subject in bytes, and maximum number of attempts to read it in one piece.
const MAX_SUBJECT: u32 = 128 << 10;
const MAX_READS: usize = 10;

/// The description of a line whose [`Noise`] is high.
pub(super) const NOISY: &str =
    "the line to the board damages frames, which are sent again: check its cable and its ground";

/// The firmware has only the messages of version 1.
#[derive(Debug, thiserror::Error)]
#[error("the board's firmware runs only bundles: use `husk board apply`")]
pub(super) struct NoNode;

/// A handle for requests. Each fails once the future that drives the line has ended.
#[derive(Clone)]
pub(super) struct Line {
    requests: mpsc::Sender<(Message, oneshot::Sender<Message>)>,
    /// Held during a read, because the board keeps one snapshot.
    reading: Arc<Mutex<()>>,
    noise: Arc<std::sync::Mutex<Noise>>,
}

impl Line {
    /// Returns a handle, and the future that drives the line until it fails.
    pub(super) fn new(mut transport: Transport) -> (Self, impl Future<Output = anyhow::Error>) {
        let (requests, mut queue) = mpsc::channel::<(Message, oneshot::Sender<Message>)>(1);
        let line = Self { requests, reading: Arc::default(), noise: Arc::default() };
        let noise = line.noise.clone();

        let driver = async move {
            let mut recovery = Recovery::new(super::random().map_or(0, u16::from_le_bytes), Instant::now().into_std());
            while let Some((request, reply)) = queue.recv().await {
                let result = timeout(REQUEST_TIMEOUT, exchange(&mut transport, &mut recovery, request)).await;
                *noise.lock().unwrap_or_else(PoisonError::into_inner) = recovery.noise();

                match result {
                    Ok(Ok(response)) => drop(reply.send(response)),
                    Ok(Err(error)) => return anyhow!(error).context("the connection to the board was lost"),
                    Err(_) => return anyhow!("the board does not respond: check its power and its cable"),
                }
            }
            anyhow!("the line is closed")
        };
        (line, driver)
    }

    pub(super) fn noise(&self) -> Noise {
        *self.noise.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn exchange(&self, version: u8, request: Vec<u8>) -> Result<Message> {
        let (reply, response) = oneshot::channel();
        // The driver reports the cause.
        drop(self.requests.send(((version, request), reply)).await);
        response.await.ok().context("the board does not respond")
    }

    /// Sends a request of version 2. A refusal is the error [`node::Refusal`].
    pub(super) async fn ask(&self, request: Request<'_>) -> Result<Response> {
        let (version, message) = self.exchange(node::VERSION, postcard::to_allocvec(&request)?).await?;
        ensure!(version == node::VERSION, NoNode);

        match node::read(Frame { version, sequence: 0, message: &message }) {
            Some(Response::Refused(refusal)) => Err(refusal.into()),
            response => response.context("the board's response is invalid: update the gateway"),
        }
    }

    pub(super) async fn hello(&self) -> Result<Hello> {
        let Response::Hello(hello) = self.ask(Request::Hello).await? else { bail!(node::Refusal::NotUnderstood) };
        Ok(hello)
    }

    /// Sends a request of version 3. Returns `None` if the firmware lacks that version.
    pub(super) async fn ask_v3(&self, request: v3::Request) -> Result<Option<v3::Response>> {
        let (version, message) = self.exchange(v3::VERSION, postcard::to_allocvec(&request)?).await?;
        match v3::read(Frame { version, sequence: 0, message: &message }) {
            Some(v3::Response::Refused(refusal)) => Err(refusal.into()),
            None if version == v3::VERSION => bail!("the board's response is invalid: update the gateway"),
            response => Ok(response),
        }
    }

    /// Sends a request of version 1. A refusal is the error [`message::Refusal`].
    pub(super) async fn send(&self, request: message::Request<'_>) -> Result<Part> {
        let (version, message) = self.exchange(frame::VERSION, postcard::to_allocvec(&request)?).await?;
        Ok(Part::from_frame(Frame { version, sequence: 0, message: &message })?)
    }

    /// Reads a subject. It starts again if the board loses its snapshot.
    pub(super) async fn read(&self, subject: Subject) -> Result<Vec<u8>> {
        let _turn = self.reading.lock().await;
        for _ in 0..MAX_READS {
            match self.read_once(subject).await {
                Err(error) if error.downcast_ref() == Some(&message::Refusal::Interrupted) => {}
                result => return result,
            }
        }
        Err(message::Refusal::Interrupted.into())
    }

    async fn read_once(&self, subject: Subject) -> Result<Vec<u8>> {
        let mut data = Vec::new();
        loop {
            let part = self.send(message::Request::Read { subject, offset: data.len() as u32 }).await?;
            ensure!(part.total < MAX_SUBJECT, message::Refusal::TooBig);
            if part.append_to(&mut data)? {
                return Ok(data);
            }
        }
    }

    pub(super) async fn summary(&self) -> Result<Summary> {
        Ok(postcard::from_bytes(&self.read(Subject::Summary).await?)?)
    }
}

/// Repeats a request until its response arrives.
async fn exchange(transport: &mut Transport, recovery: &mut Recovery, request: Message) -> std::io::Result<Message> {
    let (version, message) = request;
    let now = || Instant::now().into_std();

    // TCP loses nothing between its ends, and a second reset would be carried out.
    let is_reset = Frame { version, sequence: 0, message: &message }.read() == Some(message::Request::Reset);
    let is_sent_once = is_reset || matches!(transport, Transport::Secure(..));
    let delivery = if is_sent_once { Delivery::Once } else { Delivery::Repeated };
    recovery.start(version, &message, delivery, now()).ok_or(std::io::ErrorKind::InvalidInput)?;

    let mut buffer = [0; MAX_FRAME];
    loop {
        let (output, deadline) = recovery.poll(now());
        if !output.is_empty() {
            transport.send(&output).await?;
        }

        if let Ok(received) = timeout_at(deadline.into(), transport.receive(&mut buffer)).await
            && let Some(response) = recovery.receive(received?, now())
        {
            return Ok(response);
        }
    }
}
