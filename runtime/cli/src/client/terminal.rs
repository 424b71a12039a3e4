//! The local terminal and standard input of an exec or attach session.

use std::io::{IsTerminal, Read};

use bytes::Bytes;
use crossterm::terminal::{disable_raw_mode, enable_raw_mode, size};
use tokio::sync::mpsc;

use crate::out::err;

/// Maximum number of bytes per read.
const CHUNK_SIZE: usize = 8 << 10;
/// Maximum number of queued chunks.
const MAX_QUEUED_CHUNKS: usize = 4;

/// Guard that keeps the terminal in raw mode and restores it on drop.
#[derive(Debug)]
pub(crate) struct RawMode(());

impl RawMode {
    /// Enters raw mode. Prints a warning and returns `None` if standard input is not a terminal.
    pub(crate) fn enter() -> Option<Self> {
        if !std::io::stdin().is_terminal() {
            err("Unable to use a TTY - input is not a terminal or the right kind of file");
            return None;
        }
        enable_raw_mode().ok().map(|()| Self(()))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Nothing can be done if this fails.
        let _ = disable_raw_mode();
    }
}

/// Returns the terminal size as a message for the resize channel.
pub(crate) fn size_message() -> Option<String> {
    let (width, height) = size().ok()?;
    Some(format!("{{\"Width\":{width},\"Height\":{height}}}\n"))
}

/// Returns a channel of chunks from standard input. The reader thread is detached, because a read may block forever.
pub(crate) fn stdin() -> std::io::Result<mpsc::Receiver<Bytes>> {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    std::thread::Builder::new().name("stdin".into()).spawn(move || {
        let mut stdin = std::io::stdin().lock();
        let mut chunk = vec![0; CHUNK_SIZE];
        while let Ok(count @ 1..) = stdin.read(&mut chunk) {
            if sender.blocking_send(Bytes::copy_from_slice(&chunk[..count])).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}
