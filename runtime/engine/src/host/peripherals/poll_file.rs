//! The poll files of serial ports and CAN buses, such as `/dev/can.husk.dev/bus0`.
//!
//! wasi-libc's `poll` accepts only descriptors, and offers no public way to turn a pollable into one. For a file it
//! subscribes to the input stream, so a file whose stream is ready together with a peripheral stands in for it.

use std::sync::Arc;

use bytes::Bytes;
use wasmtime_wasi::p2::{DynInputStream, InputStream, Pollable, StreamError, StreamResult};

use super::claim::{Claims, Opened};
use super::hardware::Driver;
use super::peripheral::{Kind, Peripheral};
use super::{can_connection, port};

/// Returns the index and the path, relative to the root, of each peripheral that has a poll file.
pub(crate) fn paths(claimed: &[Peripheral]) -> impl Iterator<Item = (usize, String)> {
    let pollable =
        claimed.iter().enumerate().filter(|(_, peripheral)| matches!(peripheral.kind(), Kind::Serial | Kind::Can));
    pollable.map(|(index, peripheral)| (index, format!("dev/{}", peripheral.name())))
}

/// Returns the input stream of the poll file of the claimed peripheral with this index.
pub(crate) fn stream(claims: &Arc<Claims>, index: usize) -> Option<DynInputStream> {
    Some(Box::new(PollStream(Opened { claims: claims.clone(), device: claims.get(index)? })))
}

struct PollStream(Opened);

enum Source {
    Serial(Arc<port::Port>),
    Can(Arc<can_connection::Connection>),
}

#[async_trait::async_trait]
impl Pollable for PollStream {
    async fn ready(&mut self) {
        let source = self.0.claims.inspect(&self.0.device, |hardware| match &hardware.0 {
            Driver::Serial(port) => Some(Source::Serial(port.clone())),
            Driver::Can(connection) => Some(Source::Can(connection.clone())),
            _ => None,
        });

        // Without a source, the guest's next call reports the error or reconnects.
        match source.await.flatten() {
            Some(Source::Serial(port)) => drop(port.readable().await),
            Some(Source::Can(connection)) => connection.readable().await,
            None => {}
        }
    }
}

#[async_trait::async_trait]
impl InputStream for PollStream {
    /// The file is empty, because data passes through `husk:devices`.
    fn read(&mut self, _: usize) -> StreamResult<Bytes> {
        Err(StreamError::Closed)
    }
}
