//! What the host keeps in memory on behalf of an instance. It counts as the instance's own (RES-04).
//!
//! Neither wasmtime-wasi nor the kernel says how full a buffer is, so streams and sockets count with what they can hold.

use std::collections::HashMap;
use std::sync::Arc;

use wasmtime::component::ResourceTable;
use wasmtime_wasi::p2::bindings::filesystem::types::DirectoryEntryStream;
use wasmtime_wasi::p2::bindings::sockets::{tcp::TcpSocket, udp::UdpSocket};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream};

use crate::account::{Account, Charge, OutOfMemory};
use crate::stdio::{Sink, Stdio};

/// Bytes that a stream of wasmtime-wasi reads ahead, or has taken and not yet written.
const STREAM: u64 = 64 << 10;
/// So much is part of being an instance, as its stack is: standard streams, a file, a listener and a probe's connection.
const INCLUDED: u64 = 8 * STREAM;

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
    pub(crate) fn count(&mut self, table: &mut ResourceTable) -> Result<(), OutOfMemory> {
        self.listings.retain(|handle, _| table.get_any_mut(*handle).is_ok_and(|held| held.is::<DirectoryEntryStream>()));
        let [mut inputs, mut outputs, mut tcp, mut udp] = [0_u64; 4];
        for held in table.iter_mut() {
            inputs += u64::from(held.is::<DynInputStream>());
            outputs += u64::from(held.is::<DynOutputStream>());
            tcp += u64::from(held.is::<TcpSocket>());
            udp += u64::from(held.is::<UdpSocket>());
        }
        // The input of a connection is read from the kernel's buffer, and has none of its own.
        let bytes = (outputs + inputs.saturating_sub(tcp)) * STREAM + (tcp + udp) * 2 * self.socket;
        self.handles.set(bytes.saturating_sub(INCLUDED))?;
        self.output.set(self.sinks.iter().map(|sink| sink.held() as u64).sum())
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
