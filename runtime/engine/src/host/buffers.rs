//! Accounting of host memory held on behalf of an instance, which is charged to that instance (RES-04).
//!
//! Neither wasmtime-wasi nor the kernel reports how full a buffer is, so streams and sockets are charged at their
//! capacity.

use std::any::Any;
use std::sync::Arc;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource, ResourceTable};
use wasmtime_wasi::p2::bindings::io::streams::{Host as _, HostOutputStream};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

use crate::host::abi::{NOT_PERMITTED, STREAM_BUFFER, WasiState};
use crate::host::net::BACKLOG;
use crate::host::stdio::{Sink, Stdio};
use crate::limits::account::{Account, Charge, OutOfMemory};
use crate::limits::handles::{Lease, Margin};

/// Buffer space that is free of charge, like the stack. It covers the standard streams, a file, a listener and a
/// probe's connection.
const FREE_ALLOWANCE: u64 = 8 * STREAM_BUFFER;
/// Memory that must remain available after accepting a connection, so that the guest can respond.
const RESPONSE_HEADROOM: u64 = 4 * STREAM_BUFFER;
/// Number of handles that wasi-libc uses for a connection: the socket, two streams, and a pollable for each.
const HANDLES_PER_CONNECTION: usize = 6;
/// Number of handles that must remain available after accepting a connection.
const HANDLE_HEADROOM: usize = 32;

/// Causes, with their remedies, for which an incoming connection is rejected.
pub(crate) const OUT_OF_MEMORY: &str = "the container's connections have reached its memory limit; raise the limit";
pub(crate) const OUT_OF_HANDLES: &str = "the container has too many open; raise husk.guestOpenFiles";
pub(crate) const OUT_OF_DESCRIPTORS: &str = "the node is low on file descriptors; raise the agent's limit";

/// Overrides wasmtime-wasi's `write`, whose file streams accept and buffer writes of any size.
pub(crate) fn add_to_components<G: WasiState>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    linker.instance(&crate::host::abi::interface("io/streams"))?.func_wrap(
        "[method]output-stream.write",
        |mut store: StoreContextMut<'_, G>, (stream, bytes): (Resource<DynOutputStream>, Vec<u8>)| {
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

/// The kernel resources behind an entry of a resource table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SocketUse {
    /// A TCP socket that does not listen.
    Tcp,
    /// A listening TCP socket.
    Listener,
    /// A UDP socket, with the bytes that it occupies if it is bound.
    Udp(Option<u64>),
}

/// The functions that recognise the table entries of other parts of the host.
#[derive(Clone, Copy)]
pub(crate) struct EntryKinds {
    /// Returns the kernel resources of an entry, or `None` if it is not a socket.
    pub(crate) socket_use: fn(&dyn Any) -> Option<SocketUse>,
    /// Returns the host memory behind an entry, or 0 if it does not belong to `wasi:http`.
    pub(crate) http_bytes: fn(&mut dyn Any) -> u64,
}

/// Memory charges for the host buffers of one instance.
pub(crate) struct Buffers {
    pub(crate) account: Arc<Account>,
    /// Size of a socket's kernel buffer in each direction, in bytes.
    socket: u64,
    kinds: EntryKinds,
    sinks: Vec<Arc<dyn Sink>>,
    output: Charge,
    handles: Charge,
}

/// The totals of a resource table.
struct Held {
    /// Chargeable host memory, in bytes.
    bytes: u64,
    entries: usize,
    connections: usize,
}

impl Buffers {
    pub(crate) fn new(account: Arc<Account>, socket: u64, stdio: &Stdio, kinds: EntryKinds) -> Self {
        let mut sinks = vec![stdio.stdout.clone(), stdio.stderr.clone()];
        sinks.dedup_by(|one, other| Arc::ptr_eq(one, other));
        // Output buffers are small and bounded, so writing a line must not kill a guest just because others have filled
        // the node.
        let (output, handles) = (Charge::assured(account.clone()), Charge::new(account.clone()));
        Self { account, socket, kinds, sinks, output, handles }
    }

    /// Updates the charges to the current usage. Output is charged after it is written, so a guest that hits its limit
    /// loses no lines.
    pub(crate) fn update_charges(&mut self, table: &mut ResourceTable) -> Result<(), OutOfMemory> {
        self.handles.set(self.count(table, 0).bytes)?;
        self.output.set(self.sinks.iter().map(|sink| sink.buffered_bytes() as u64).sum())
    }

    /// Charges an incoming connection before it is added to the table, if there are memory and handles for it. The
    /// error is a cause with its remedy.
    pub(crate) fn admit_connection(
        &mut self,
        table: &mut ResourceTable,
        lease: &mut Lease,
    ) -> Result<(), &'static str> {
        let Held { bytes, entries, connections } = self.count(table, 1);
        // A guest may create a connection's pollables long after it has accepted it.
        if connections > 1 && !lease.reserve(entries.max(connections * HANDLES_PER_CONNECTION) + HANDLE_HEADROOM) {
            return Err(OUT_OF_HANDLES);
        }
        Margin::for_connection(connections).check().map_err(|_| OUT_OF_DESCRIPTORS)?;

        let fits = self.handles.set(bytes).is_ok() && (bytes == 0 || self.account.has_room(RESPONSE_HEADROOM));
        if fits { Ok(()) } else { Err(OUT_OF_MEMORY) }
    }

    /// Adds up the entries of a table, as if it had `more` additional connections.
    fn count(&self, table: &mut ResourceTable, more: u64) -> Held {
        let [mut inputs, mut outputs, mut tcp] = [more; 3];
        let [mut listeners, mut udp, mut http] = [0_u64; 3];
        let mut entries = 0;
        for resource in table.iter_mut() {
            entries += 1;
            inputs += u64::from(resource.is::<DynInputStream>());
            outputs += u64::from(resource.is::<DynOutputStream>());
            match (self.kinds.socket_use)(resource) {
                Some(SocketUse::Tcp) => tcp += 1,
                Some(SocketUse::Listener) => listeners += 1,
                Some(SocketUse::Udp(bytes)) => udp += bytes.unwrap_or(2 * self.socket),
                None => http += (self.kinds.http_bytes)(resource),
            }
        }
        // A connection's input stream reads from the kernel buffer and has no buffer of its own.
        let streams = (outputs + inputs.saturating_sub(tcp)) * STREAM_BUFFER;
        let bytes = streams + (tcp + listeners) * 2 * self.socket + udp + http;
        let backlogs = listeners.saturating_sub(1) * u64::from(BACKLOG) * self.socket;
        Held { bytes: bytes.saturating_sub(FREE_ALLOWANCE) + backlogs, entries, connections: tcp as usize }
    }

    /// Charges `bytes` until the returned guard is dropped.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<Charge, OutOfMemory> {
        let mut charge = Charge::new(self.account.clone());
        charge.set(bytes).map(|()| charge)
    }
}
