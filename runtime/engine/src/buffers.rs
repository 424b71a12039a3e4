//! What the host keeps in memory on behalf of an instance. It counts as the instance's own (RES-04).
//!
//! Neither wasmtime-wasi nor the kernel says how full a buffer is, so streams and sockets count with what they can hold.

use std::collections::HashMap;
use std::sync::Arc;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceTable};
use wasmtime_wasi::WasiView as _;
use wasmtime_wasi::p2::bindings::filesystem::types::DirectoryEntryStream;
use wasmtime_wasi::p2::bindings::io::streams::{Host as _, HostOutputStream};
use wasmtime_wasi::p2::bindings::sockets::{tcp::TcpSocket, udp::UdpSocket};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

use crate::account::{Account, Charge, OutOfMemory};
use crate::guest::Guest;
use crate::net::PodNet;
use crate::stdio::{Sink, Stdio};

/// Bytes that a stream of wasmtime-wasi reads ahead, or has taken and not yet written.
const STREAM: u64 = 64 << 10;
/// So much is part of being an instance, as its stack is: standard streams, a file, a listener and a probe's connection.
const INCLUDED: u64 = 8 * STREAM;
/// Calls that may wait for a listener, each with a buffer in the kernel.
pub(crate) const BACKLOG: u64 = 32;
/// What a guest that takes a connection has left to answer it with.
const TO_ANSWER: u64 = 4 * STREAM;

pub(crate) const NOT_PERMITTED: &str = "more was written than check-write permits";

/// Takes the place of wasmtime-wasi's `write`, with which a stream to a file takes whatever it is given, and keeps it until it is written.
pub(crate) fn add_to_components(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(&crate::wasi::interface("io/streams"))?.func_wrap(
        "[method]output-stream.write",
        |mut store: StoreContextMut<'_, Guest>, (stream, bytes): (Resource<DynOutputStream>, Vec<u8>)| {
            if bytes.len() as u64 > STREAM {
                return Err(wasmtime::Error::msg(NOT_PERMITTED));
            }
            let table = store.data_mut().ctx().table;
            Ok((match HostOutputStream::write(table, stream, bytes) {
                Ok(()) => Ok(()),
                Err(error) => Err(table.convert_stream_error(error)?),
            },))
        },
    )
}

/// The buffers of one instance.
pub(crate) struct Buffers {
    account: Arc<Account>,
    /// Bytes that the kernel keeps for a socket, in each direction.
    pub(crate) socket: u64,
    sinks: Vec<Arc<dyn Sink>>,
    output: Charge,
    handles: Charge,
    /// Folders that are being listed, by their handle.
    listings: HashMap<u32, Charge>,
}

impl Buffers {
    pub(crate) fn new(account: Arc<Account>, socket: u64, stdio: &Stdio) -> Self {
        let mut sinks = vec![stdio.stdout.clone(), stdio.stderr.clone()];
        sinks.dedup_by(|one, other| Arc::ptr_eq(one, other));
        // Output is little and bounded: nobody is ended for a line because others have filled the node.
        let (output, handles) = (Charge::assured(account.clone()), Charge::new(account.clone()));
        Self { account, socket, sinks, output, handles, listings: HashMap::new() }
    }

    /// Counts what is held now. That is after it was written, so who meets his limit loses no line by it.
    pub(crate) fn count(&mut self, table: &mut ResourceTable, net: &PodNet) -> Result<(), OutOfMemory> {
        self.listings
            .retain(|handle, _| table.get_any_mut(*handle).is_ok_and(|held| held.is::<DirectoryEntryStream>()));
        self.handles.set(self.of_handles(table, net))?;
        self.output.set(self.sinks.iter().map(|sink| sink.held() as u64).sum())
    }

    /// Whether there is room for a connection that was just accepted. Who calls is not the guest's choice, and must not be its end.
    pub(crate) fn admit(&mut self, table: &mut ResourceTable, net: &PodNet) -> bool {
        let bytes = self.of_handles(table, net);
        self.handles.set(bytes).is_ok() && (bytes == 0 || self.account.has_room(TO_ANSWER))
    }

    fn of_handles(&self, table: &mut ResourceTable, net: &PodNet) -> u64 {
        let [mut inputs, mut outputs, mut tcp, mut udp] = [0_u64; 4];
        for held in table.iter_mut() {
            inputs += u64::from(held.is::<DynInputStream>());
            outputs += u64::from(held.is::<DynOutputStream>());
            tcp += u64::from(held.is::<TcpSocket>());
            udp += u64::from(held.is::<UdpSocket>());
        }
        // The input of a connection is read from the kernel's buffer, and has none of its own.
        let bytes = (outputs + inputs.saturating_sub(tcp)) * STREAM + (tcp + udp) * 2 * self.socket;
        bytes.saturating_sub(INCLUDED) + net.listeners().saturating_sub(1) * BACKLOG * self.socket
    }

    /// Counts so many bytes for as long as the answer lives.
    pub(crate) fn take(&self, bytes: u64) -> Result<Charge, OutOfMemory> {
        let mut charge = Charge::new(self.account.clone());
        charge.set(bytes).map(|()| charge)
    }

    /// Keeps what was taken for a listing until that is closed.
    pub(crate) fn keep(&mut self, listing: u32, charge: Charge) {
        self.listings.insert(listing, charge);
    }
}
