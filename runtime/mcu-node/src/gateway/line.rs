//! Requests to a board. One future owns the transport and sends them in turn, so any number of clients share it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::frame::{self, Frame, MAX_FRAME, MAX_PART, Reader};
use husk_mcu_wire::message::{self, Subject, Summary};
use husk_mcu_wire::node::{self, Area, Hello, Request, Response};
use serde::Serialize;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::transport::Transport;
use crate::parts::Part;

/// Initial and maximum retransmission timeout.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which a board counts as silent. Erasing a sector takes up to four seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum size of a subject in bytes, and maximum number of attempts to read it in one piece.
const MAX_SUBJECT: u32 = 128 << 10;
const MAX_READS: usize = 10;

/// A message with its version.
type Message = (u8, Vec<u8>);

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
}

impl Line {
    /// Returns a handle, and the future that drives the line until it fails.
    pub(super) fn new(mut transport: Transport) -> (Self, impl Future<Output = anyhow::Error>) {
        let (requests, mut queue) = mpsc::channel::<(Message, oneshot::Sender<Message>)>(1);
        let driver = async move {
            let mut reader = Reader::default();
            // A response to the previous client must not be mistaken for ours.
            let mut sequence = super::random().map_or(0, u16::from_le_bytes);

            while let Some(((version, message), reply)) = queue.recv().await {
                sequence = sequence.wrapping_add(1);
                let exchange = exchange(&mut transport, &mut reader, Frame { version, sequence, message: &message });
                match timeout(REQUEST_TIMEOUT, exchange).await {
                    Ok(Ok(response)) => drop(reply.send(response)),
                    Ok(Err(error)) => return anyhow!(error).context("the connection to the board was lost"),
                    Err(_) => return anyhow!("the board does not respond: check its power and its cable"),
                }
            }
            anyhow!("the line is closed")
        };
        (Self { requests, reading: Arc::default() }, driver)
    }

    async fn exchange(&self, version: u8, request: &impl Serialize) -> Result<Message> {
        let (reply, response) = oneshot::channel();
        // The driver reports the cause.
        drop(self.requests.send(((version, postcard::to_allocvec(request)?), reply)).await);
        response.await.ok().context("the board does not respond")
    }

    /// Sends a request of version 2. A refusal is the error [`node::Refusal`].
    pub(super) async fn ask(&self, request: Request<'_>) -> Result<Response> {
        let (version, message) = self.exchange(node::VERSION, &request).await?;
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

    /// Erases as much of an area as `bytes` take, and writes them.
    pub(super) async fn upload(&self, area: Area, bytes: &[u8]) -> Result<()> {
        for offset in (0..u32::try_from(bytes.len())?).step_by(SECTOR) {
            self.ask(Request::Erase { area, offset }).await?;
        }
        for (offset, bytes) in (0..).step_by(MAX_PART).zip(bytes.chunks(MAX_PART)) {
            self.ask(Request::Write { area, offset, bytes }).await?;
        }
        Ok(())
    }

    /// Sends a request of version 1. A refusal is the error [`message::Refusal`].
    pub(super) async fn send(&self, request: message::Request<'_>) -> Result<Part> {
        let (version, message) = self.exchange(frame::VERSION, &request).await?;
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
async fn exchange(transport: &mut Transport, reader: &mut Reader, request: Frame<'_>) -> std::io::Result<Message> {
    let mut encoded = [0; MAX_FRAME];
    let encoded = request.write(&mut encoded).ok_or(std::io::ErrorKind::InvalidInput)?;
    let mut buffer = [0; MAX_FRAME];
    // TCP loses nothing between its ends, and a second reset would be carried out.
    let is_sent_once = matches!(transport, Transport::Secure(..)) || request.read() == Some(message::Request::Reset);
    let mut wait = if is_sent_once { REQUEST_TIMEOUT } else { RETRY_INTERVAL };

    loop {
        transport.send(encoded).await?;
        let deadline = Instant::now() + wait;
        while let Ok(received) = timeout_at(deadline, transport.receive(&mut buffer)).await {
            for byte in received? {
                if let Some(frame) = reader.feed(*byte).filter(|frame| frame.sequence == request.sequence) {
                    return Ok((frame.version, frame.message.to_vec()));
                }
            }
        }
        wait = (wait * 2).min(MAX_RETRY_INTERVAL);
    }
}
