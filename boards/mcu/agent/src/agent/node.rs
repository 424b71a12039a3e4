//! The board as a node of a gateway, which [orders](orders) single pods into [places], serves their [sockets] and
//! updates the [firmware].
//!
//! The pods in places run beside those of the bundle, in the part of the pool that it leaves.

mod firmware;
mod orders;
mod places;
mod sockets;

use alloc::vec::Vec;

use embedded_storage_async::nor_flash::NorFlashErrorKind;
use husk_mcu_wire::frame::{Frame, MAX_FRAME, Reader};
use husk_mcu_wire::node::{self, FIRST_PLACE, Hello, Identity, MAX_PLACES, Refusal, Request, Response};
use sequential_storage::Error;
use serde::{Deserialize, Serialize};

use self::places::{Place, Stage};
pub(crate) use self::sockets::Caller;
use crate::agent::Agent;
use crate::agent::state::write;
use crate::heap::Heap;
use crate::{FlashError, NodeHardware};

/// Log key of the [`Table`].
const TABLE: u8 = u8::MAX - 1;
/// Interval at which an uplink is polled, in milliseconds.
const UPLINK_INTERVAL_MS: u64 = 5;
/// Size in bytes below which the rest of the pool is not worth a heap.
const MIN_HEAP: usize = 1024;

/// The persistent state. It is one entry of the log, so a power cut leaves the old set of pods or the new one.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Table {
    boot: u32,
    /// Serial of the last order.
    serial: u32,
    /// Serial of the pod in each place, or 0.
    pods: [u32; MAX_PLACES],
}

/// The state of a node.
pub(crate) struct Gateway<'a> {
    hardware: NodeHardware<'a>,
    /// `None` unless the board has been flashed as a node.
    identity: Option<Identity>,
    table: Table,
    /// The memory for the pods in places, and for their engines.
    heap: Option<&'static Heap>,
    /// The places that are not free, oldest first.
    places: Vec<Place>,
    /// Whether a waiting or rejected pod may fit now.
    should_admit: bool,
    /// A counter of the changes of `places`.
    revision: u32,
    last_call: u32,
    /// Node time of the gateway's last poll, in milliseconds.
    last_poll: u64,
    is_firmware_on_trial: bool,
}

impl<'a> Gateway<'a> {
    pub(crate) fn new(hardware: NodeHardware<'a>) -> Self {
        Self {
            hardware,
            identity: None,
            table: Table::default(),
            heap: None,
            places: Vec::new(),
            should_admit: false,
            revision: 0,
            last_call: 0,
            last_poll: 0,
            is_firmware_on_trial: false,
        }
    }

    /// Returns the gateway's own description of the pod with this number.
    pub(crate) fn object(&self, number: u8) -> Option<&'static [u8]> {
        Some(self.places.iter().find(|place| place.index + FIRST_PLACE == number)?.entry()?.object)
    }

    /// Returns whether the pod with this number has left the table, so that no boot reads its record again.
    pub(crate) fn is_removed(&self, number: u8) -> bool {
        number.checked_sub(FIRST_PLACE).is_some_and(|index| self.table.pods.get(usize::from(index)) == Some(&0))
    }

    /// Records that the core is done with a pod. Its entries stay until the main loop can renumber the others.
    pub(crate) fn forget(&mut self, number: u8) {
        for place in self.places.iter_mut().filter(|place| place.index + FIRST_PLACE == number) {
            place.is_forgotten = true;
        }
    }

    /// Returns the maximum time of a sleep in milliseconds, if the node needs one.
    pub(crate) fn poll_interval(&self) -> Option<u64> {
        let has_uplink = self.identity.is_some_and(|identity| identity.gateway_address.is_some());
        (has_uplink && self.hardware.uplink.is_some()).then_some(UPLINK_INTERVAL_MS)
    }
}

impl From<FlashError> for Refusal {
    fn from(FlashError: FlashError) -> Self {
        Self::Flash
    }
}

impl Agent<'_> {
    /// Admits the pods in places, in the pool from the offset `used` on, and starts the uplink.
    #[inline(never)]
    pub(crate) fn start_node(&mut self, used: usize) {
        // SAFETY: the identity is never written.
        let Some(identity) = Identity::read(unsafe { self.hardware.flash.bytes(Identity::range(self.board)) }) else {
            return;
        };
        self.gateway.identity = Some(identity);
        self.gateway.table = self.fetch(TABLE).and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default();
        self.start_firmware_trial();

        // The uplink derives its ephemeral keys from the number of the boot, so it must not use one that may repeat.
        let table = Table { boot: self.gateway.table.boot.wrapping_add(1), ..self.gateway.table };
        match (self.save_table(table), &mut self.gateway.hardware.uplink) {
            (Ok(()), Some(uplink)) => uplink.start(&identity, table.boot),
            (_, uplink) => *uplink = None,
        }

        let free = self.pool + used..self.pool + self.board.pool;
        // SAFETY: the bundle does not use this part of the pool.
        self.gateway.heap = (free.len() >= MIN_HEAP).then(|| unsafe { Heap::at(free) });
        self.open_places();
    }

    /// Does the node's share of one iteration of the main loop.
    #[inline(never)]
    pub(crate) fn tend_node(&mut self) {
        self.serve_uplink();
        self.tend_places();
        self.end_overdue_trial();
    }

    fn serve_uplink(&mut self) {
        let mut bytes = [0; MAX_FRAME];
        let now = self.hardware.clock.now();
        let Some(length) = self.gateway.hardware.uplink.as_mut().and_then(|uplink| uplink.receive(now, &mut bytes))
        else {
            return;
        };

        let mut reader = Reader::default();
        for byte in &bytes[..length] {
            let Some(frame) = reader.feed(*byte) else { continue };
            let mut line = [0; MAX_FRAME];
            if let (Some(response), Some(uplink)) =
                (self.response_to(frame, &mut line), &mut self.gateway.hardware.uplink)
            {
                uplink.send(self.hardware.clock.now(), response);
            }
            self.finish_request(frame);
        }
    }

    /// Handles a request of version 2, and returns the frame of its response.
    #[inline(never)]
    pub(crate) fn response_to_gateway<'a>(
        &mut self,
        frame: Frame<'_>,
        line: &'a mut [u8; MAX_FRAME],
    ) -> Option<&'a [u8]> {
        let response = node::read(frame).ok_or(Refusal::NotUnderstood).and_then(|request| self.serve_gateway(request));
        node::write(frame.sequence, &response.unwrap_or_else(Response::Refused), line)
    }

    fn serve_gateway(&mut self, request: Request<'_>) -> Result<Response, Refusal> {
        let identity = self.gateway.identity.ok_or(Refusal::NoIdentity)?;
        match request {
            Request::Hello => return Ok(Response::Hello(self.hello(&identity))),
            Request::Poll { after } => {
                let call = self.next_call(after);
                return Ok(Response::Poll { boot: self.gateway.table.boot, revision: self.revision(), call });
            }
            Request::Pods => return Ok(Response::Pods(self.residents())),
            Request::Instances => return Ok(Response::Instances(self.callers().collect())),
            Request::Erase { area, offset } => self.erase(area, offset as usize)?,
            Request::Write { area, offset, bytes } => self.write(area, offset as usize, bytes)?,
            Request::Order { order, signature } => self.carry_out(&identity, &order, signature)?,
            Request::Answer { call, result, bytes } => self.complete_call(call, result, bytes)?,
        }
        Ok(Response::Done)
    }

    fn hello(&self, identity: &Identity) -> Hello {
        Hello {
            id: identity.id,
            gateway_key: identity.gateway_key,
            boot: self.gateway.table.boot,
            serial: self.gateway.table.serial,
            free_memory: self.gateway.heap.map_or(0, Heap::free) as u32,
            version: self.firmware_version().into(),
            is_on_trial: self.gateway.hardware.loader.is_some().then_some(self.gateway.is_firmware_on_trial),
        }
    }

    /// Returns a number that changes whenever the gateway has something to read.
    fn revision(&self) -> u32 {
        let events = self.events.gone() as u32 + self.events.bytes().len() as u32;
        let parts = self.pods.iter().map(|pod| pod.revision).chain(self.callers()).chain([events]);
        parts.fold(self.gateway.revision, |hash, part| hash.wrapping_mul(0x0100_0193) ^ part)
    }

    fn save_table(&mut self, table: Table) -> Result<(), FlashError> {
        self.store(TABLE, &|_, buffer| write(&table, buffer))?;
        self.gateway.table = table;
        Ok(())
    }

    /// Writes the table to a log that has just been erased.
    pub(crate) fn rewrite_table(&mut self) -> Result<(), Error<NorFlashErrorKind>> {
        let table = self.gateway.table;
        self.gateway.identity.map_or(Ok(()), |_| self.append(TABLE, &|_, buffer| write(&table, buffer)))
    }

    fn is_running(&self, serial: u32) -> bool {
        self.gateway.places.iter().any(|place| place.serial == serial && matches!(place.stage, Stage::Admitted(_)))
    }
}
