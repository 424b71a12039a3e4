//! The board as a node of a gateway, which [orders](orders) single pods into [places], serves their [sockets] and
//! updates the [firmware].
//!
//! The pods in places run beside those of the bundle, in the part of the pool that it leaves.

mod firmware;
mod orders;
mod places;
mod sockets;

use alloc::string::String;
use alloc::vec::Vec;

use embedded_storage_async::nor_flash::NorFlashErrorKind;
use husk_mcu_wire::frame::{Frame, MAX_FRAME, Reader, checksum};
use husk_mcu_wire::message::Cause;
use husk_mcu_wire::node::v3::{self, MAX_BOOTS};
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

/// Time for which busy guests run between two steps of long work, in ticks of the clock.
const GUEST_TURN_MS: u64 = 2;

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
    /// The causes of the latest boots, newest first. They follow the table in its entry, where older firmware ignores them.
    boots: [Option<Cause>; MAX_BOOTS],
    /// Unix time at node time 0, in nanoseconds.
    epoch: Option<u64>,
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
            boots: [None; _],
            epoch: None,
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

    /// Ends the trace in a termination message, if it has one, with the identity of a module of the pod with this number.
    pub(crate) fn complete_trace(&self, number: u8, module: u8, message: String) -> String {
        let code = || {
            let bundle = self.places.iter().find(|place| place.index + FIRST_PLACE == number)?.bundle.ok()?;
            bundle.code(bundle.manifest.modules.iter().nth(module.into())?)
        };
        if message.contains(v3::TRACE) { message + &v3::trace_suffix(code().unwrap_or_default()) } else { message }
    }

    /// Returns the Unix time at node time 0 in nanoseconds, if the gateway has set the clock since the boot.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.epoch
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
        self.read_table();
        self.start_firmware_trial();

        let mut seed = [0; _];
        let is_seeded = self.gateway.hardware.uplink.is_some() && self.peripherals.fill_random(&mut seed).is_ok();

        // The number of the boot is a part of the uplink's ephemeral keys, and of its TCP ports.
        let table = Table { boot: self.gateway.table.boot.wrapping_add(1), ..self.gateway.table };
        match (self.save_table(table), &mut self.gateway.hardware.uplink) {
            (Ok(()), Some(uplink)) => uplink.start(&identity, table.boot, is_seeded.then_some(seed)),
            (_, uplink) => *uplink = None,
        }

        let free = self.pool + used..self.pool + self.board.pool;
        // SAFETY: the bundle does not use this part of the pool.
        self.gateway.heap = (free.len() >= MIN_HEAP).then(|| unsafe { Heap::at(free) });
        self.open_places();
    }

    /// Loads the table, and adds the cause of this boot.
    fn read_table(&mut self) {
        let (table, rest) =
            self.fetch(TABLE).and_then(|bytes| postcard::take_from_bytes(bytes).ok()).unwrap_or_default();
        self.gateway.boots = postcard::from_bytes(rest).unwrap_or_default();
        self.gateway.table = table;

        self.gateway.boots.copy_within(..MAX_BOOTS - 1, 1);
        self.gateway.boots[0] = Some(self.hardware.cause);
    }

    /// Runs the guests between two steps of long work. It serves no request, and neither adds nor releases a place.
    #[inline(never)]
    fn yield_to_guests(&mut self) {
        self.hardware.watchdog.feed();
        // At boot, node time is not valid until the pods have been restored.
        if self.node.pods().next().is_none() {
            return;
        }

        let end = self.hardware.clock.now() + GUEST_TURN_MS;
        while self.hardware.clock.now() < end {
            let (had_actions, _) = self.tend_pods();
            if !self.run_slice() && !had_actions {
                break;
            }
        }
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

    /// Handles a request of version 2 or 3, and returns the frame of its response.
    #[inline(never)]
    pub(crate) fn response_to_gateway<'a>(
        &mut self,
        frame: Frame<'_>,
        line: &'a mut [u8; MAX_FRAME],
    ) -> Option<&'a [u8]> {
        if frame.version == v3::VERSION {
            let response = v3::read(frame).ok_or(Refusal::NotUnderstood).and_then(|request| self.serve_v3(request));
            return v3::write(frame.sequence, &response.unwrap_or_else(v3::Response::Refused), line);
        }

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

    fn serve_v3(&mut self, request: v3::Request) -> Result<v3::Response, Refusal> {
        self.gateway.identity.ok_or(Refusal::NoIdentity)?;
        Ok(match request {
            v3::Request::ErasePage { area, offset } => {
                let page = self.erase_page(area, offset as usize)?;
                v3::Response::Erased { start: page.start as u32, end: page.end as u32 }
            }
            v3::Request::Checksum { length, .. } if length > v3::MAX_CHECKED => return Err(Refusal::NotUnderstood),
            v3::Request::Checksum { area, offset, length } => {
                v3::Response::Checksum(checksum(self.part(area, offset as usize, length as usize)?.1))
            }
            v3::Request::Usage => v3::Response::Usage(self.usage()),
            v3::Request::Boots => v3::Response::Boots(self.gateway.boots.into_iter().flatten().collect()),
            v3::Request::SetTime { unix_millis } => {
                self.gateway.epoch =
                    unix_millis.checked_mul(1_000_000).and_then(|unix| unix.checked_sub(self.now().as_nanos()));
                v3::Response::Done
            }
        })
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
        let entry = (table, self.gateway.boots);
        self.store(TABLE, &|_, buffer| write(&entry, buffer))?;
        self.gateway.table = table;
        Ok(())
    }

    /// Writes the table to a log that has just been erased.
    pub(crate) fn rewrite_table(&mut self) -> Result<(), Error<NorFlashErrorKind>> {
        let entry = (self.gateway.table, self.gateway.boots);
        self.gateway.identity.map_or(Ok(()), |_| self.append(TABLE, &|_, buffer| write(&entry, buffer)))
    }

    fn is_running(&self, serial: u32) -> bool {
        self.gateway.places.iter().any(|place| place.serial == serial && matches!(place.stage, Stage::Admitted(_)))
    }
}
