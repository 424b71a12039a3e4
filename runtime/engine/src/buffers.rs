//! Accounting of host memory held on behalf of an instance, which is charged to that instance (RES-04).
//!
//! Neither wasmtime-wasi nor the kernel reports how full a buffer is, so streams and sockets are charged at their
//! capacity.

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

/// Size of a wasmtime-wasi stream's read-ahead or write buffer, in bytes.
const STREAM_BUFFER: u64 = 64 << 10;
/// Buffer space that is free of charge, like the stack. It covers the standard streams, a file, a listener and a
/// probe's connection.
const FREE_ALLOWANCE: u64 = 8 * STREAM_BUFFER;
/// Listen backlog. Each pending connection has a kernel buffer.
pub(crate) const BACKLOG: u64 = 32;
/// Memory that must remain available after accepting a connection, so that the guest can respond.
const RESPONSE_HEADROOM: u64 = 4 * STREAM_BUFFER;

pub(crate) const NOT_PERMITTED: &str = "more was written than check-write permits";

/// Overrides wasmtime-wasi's `write`, whose file streams accept and buffer writes of any size.
pub(crate) fn add_to_components(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(&crate::wasi::interface("io/streams"))?.func_wrap(
        "[method]output-stream.write",
        |mut store: StoreContextMut<'_, Guest>, (stream, bytes): (Resource<DynOutputStream>, Vec<u8>)| {
            if bytes.len() as u64 > STREAM_BUFFER {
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

/// Memory charges for the host buffers of one instance.
pub(crate) struct Buffers {
    account: Arc<Account>,
    /// Size of a socket's kernel buffer in each direction, in bytes.
    pub(crate) socket: u64,
    sinks: Vec<Arc<dyn Sink>>,
    output: Charge,
    handles: Charge,
    /// Charges for open directory listings, by handle.
    listings: HashMap<u32, Charge>,
}

impl Buffers {
    pub(crate) fn new(account: Arc<Account>, socket: u64, stdio: &Stdio) -> Self {
        let mut sinks = vec![stdio.stdout.clone(), stdio.stderr.clone()];
        sinks.dedup_by(|one, other| Arc::ptr_eq(one, other));
        // Output buffers are small and bounded, so writing a line must not kill a guest just because others have filled
        // the node.
        let (output, handles) = (Charge::assured(account.clone()), Charge::new(account.clone()));
        Self { account, socket, sinks, output, handles, listings: HashMap::new() }
    }

    /// Updates the charges to the current usage. Output is charged after it is written, so a guest that hits its limit
    /// loses no lines.
    pub(crate) fn update_charges(&mut self, table: &mut ResourceTable, net: &PodNet) -> Result<(), OutOfMemory> {
        self.listings
            .retain(|handle, _| table.get_any_mut(*handle).is_ok_and(|resource| resource.is::<DirectoryEntryStream>()));
        self.handles.set(self.handle_bytes(table, net))?;
        self.output.set(self.sinks.iter().map(|sink| sink.buffered_bytes() as u64).sum())
    }

    /// Returns whether there is memory for a newly accepted connection. Incoming connections are outside the guest's
    /// control and must not get it OOM-killed.
    pub(crate) fn admit(&mut self, table: &mut ResourceTable, net: &PodNet) -> bool {
        let bytes = self.handle_bytes(table, net);
        self.handles.set(bytes).is_ok() && (bytes == 0 || self.account.has_room(RESPONSE_HEADROOM))
    }

    fn handle_bytes(&self, table: &mut ResourceTable, net: &PodNet) -> u64 {
        let [mut inputs, mut outputs, mut tcp, mut udp] = [0_u64; 4];
        for resource in table.iter_mut() {
            inputs += u64::from(resource.is::<DynInputStream>());
            outputs += u64::from(resource.is::<DynOutputStream>());
            tcp += u64::from(resource.is::<TcpSocket>());
            udp += u64::from(resource.is::<UdpSocket>());
        }
        // A connection's input stream reads from the kernel buffer and has no buffer of its own.
        let bytes = (outputs + inputs.saturating_sub(tcp)) * STREAM_BUFFER + (tcp + udp) * 2 * self.socket;
        bytes.saturating_sub(FREE_ALLOWANCE) + net.listeners().saturating_sub(1) * BACKLOG * self.socket
    }

    /// Charges `bytes` until the returned guard is dropped.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<Charge, OutOfMemory> {
        let mut charge = Charge::new(self.account.clone());
        charge.set(bytes).map(|()| charge)
    }

    /// Holds the charge for a directory listing until the listing is closed.
    pub(crate) fn hold_listing_charge(&mut self, listing: u32, charge: Charge) {
        self.listings.insert(listing, charge);
    }
}
