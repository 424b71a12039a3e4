//! Verifies a backup while it is copied.

use std::io::{self, Read, Write};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use husk_agent::{BackupSummary, verify_backup};
use hyper::body::Incoming;
use tokio::sync::mpsc;

use crate::client::failure::Failure;
use crate::client::upload::in_time;

/// Number of parts of a download that wait in memory, as while an encryption tool prompts for its passphrase.
const BUFFERED_PARTS: usize = 256;

pub(super) enum CopyError {
    /// The input is not a usable backup.
    Input(io::Error),
    Output(io::Error),
}

/// Copies a backup, and returns its summary if it is usable.
pub(super) fn copy_verified(input: &mut dyn Read, output: &mut dyn Write) -> Result<BackupSummary, CopyError> {
    let mut tee = Tee { input, output, output_error: None };
    let verified = verify_backup(&mut tee);

    match tee.output_error {
        Some(error) => Err(CopyError::Output(error)),
        None => verified.map_err(CopyError::Input),
    }
}

/// Passes the body of a response to `consume`, which runs on a thread that may block.
pub(super) async fn download<T: Send + 'static>(
    mut body: Incoming,
    consume: impl FnOnce(&mut dyn Read) -> T + Send + 'static,
) -> Result<T, Failure> {
    let (sender, receiver) = mpsc::channel(BUFFERED_PARTS);
    let consuming = tokio::task::spawn_blocking(move || consume(&mut Parts { receiver, current: Bytes::new() }));

    while let Some(frame) = in_time(body.frame()).await? {
        let frame = frame.map_err(|error| Failure::Other(format!("the download failed: {error}; try again")))?;
        if sender.send(frame.into_data().unwrap_or_default()).await.is_err() {
            break;
        }
    }

    drop(sender);
    consuming.await.map_err(Failure::other)
}

struct Tee<'a> {
    input: &'a mut dyn Read,
    output: &'a mut dyn Write,
    output_error: Option<io::Error>,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        match self.output.write_all(&buffer[..length]) {
            Ok(()) => Ok(length),
            Err(error) => Err(self.output_error.insert(error).kind().into()),
        }
    }
}

struct Parts {
    receiver: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl Read for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(part) = self.receiver.blocking_recv() else { return Ok(0) };
            self.current = part;
        }
        self.current.split_to(buffer.len().min(self.current.len())).as_ref().read(buffer)
    }
}
