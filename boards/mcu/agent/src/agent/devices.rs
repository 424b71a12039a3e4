//! Pins and buses: implements `husk:devices`, as declared in `husk-devices.h`, on top of a [`Chip`] (RES-14).
//!
//! A handle is the position of a peripheral among those that the container has claimed.

mod i2c;
mod spi;

use husk_mcu_wire::Board;
use husk_mcu_wire::call::PeripheralCall;
use husk_mcu_wire::pins::{Bias, BusCall, Device, MAX_DEVICES, NO_PIN, SEPARATOR, Table};

use crate::agent::Agent;
use crate::memory::{BadAddress, Memory};
use crate::{Chip, Flash, Mode, NoEntropy, Overrun, Port};

/// Number of steps of an ADC.
const ADC_STEPS: f64 = 4096.0;

// Error codes of `husk-devices.h`.
const NOT_CLAIMED: i32 = -1;
const WRONG_DIRECTION: i32 = -2;
const INVALID: i32 = -3;
const NO_EDGES: i32 = -4;
const NOT_ALLOWED: i32 = -6;
const TOO_LONG: i32 = -7;
const OVERRUN: i32 = -15;
const OTHER: i32 = -19;

/// The peripherals of the board.
pub(crate) struct Peripherals<'a> {
    chip: &'a mut dyn Chip,
    board: &'static Board,
    table: Option<Table<'static>>,
    port: Option<&'static dyn Port>,
    /// Whether the container that holds the serial port has opened it.
    is_port_open: bool,
    /// Bit set of the outputs that are active.
    active: u32,
}

impl Agent<'_> {
    /// Puts the peripherals whose bits are set in `claims` into their safe state.
    pub(crate) fn release_devices(&mut self, claims: u32) {
        let peripherals = &mut self.peripherals;
        for index in indices(claims) {
            match peripherals.device(index) {
                Some(Device::Output { pin, is_active_low, is_safe_active }) => {
                    peripherals.set(index, pin, is_active_low, is_safe_active);
                }
                Some(Device::Serial(_)) => peripherals.is_port_open = false,
                _ => {}
            }
        }
    }
}

impl<'a> Peripherals<'a> {
    /// Configures the pins. No output leaves its safe state meanwhile.
    #[inline(never)]
    pub(crate) fn start(chip: &'a mut dyn Chip, board: &'static Board, flash: &dyn Flash) -> Self {
        let end = Table::end(board);
        // SAFETY: the sector of the keys is never written.
        let bytes = unsafe { flash.bytes(end - usize::from(u16::MAX)..end) };
        // `husk board image` searches the firmware for the marker, so it must not be folded into instructions.
        let table = Table::find(bytes, core::hint::black_box(chip.marker()));
        let mut this = Self { chip, board, table, port: None, is_port_open: false, active: 0 };

        for index in 0..MAX_DEVICES {
            match this.device(index) {
                Some(Device::Output { pin, is_active_low, is_safe_active }) => {
                    this.start_output(pin, Mode::Output, is_safe_active != is_active_low);
                }
                Some(Device::Input { pin, bias, .. }) => this.chip.configure(pin, Mode::Input(bias)),
                Some(Device::I2c { scl, sda, .. }) => {
                    this.start_output(scl, Mode::OpenDrain, true);
                    this.start_output(sda, Mode::OpenDrain, true);
                }
                Some(Device::Spi(spi)) => {
                    this.start_output(spi.cs, Mode::Output, true);
                    this.start_output(spi.sck, Mode::Output, spi.mode & 2 != 0);
                    this.start_output(spi.mosi, Mode::Output, false);
                    if spi.miso != NO_PIN {
                        this.chip.configure(spi.miso, Mode::Input(Bias::PullUp));
                    }
                }
                Some(Device::Adc { pin, .. }) => this.chip.configure(pin, Mode::Analog),
                Some(Device::Serial(settings)) => this.port = this.chip.open_port(settings),
                None => {}
            }
        }
        this
    }

    fn start_output(&mut self, pin: u8, mode: Mode, is_high: bool) {
        if pin != NO_PIN {
            self.chip.set(pin, is_high);
            self.chip.configure(pin, mode);
        }
    }

    /// Returns the [model](husk_mcu_wire::pins) of the board.
    pub(crate) fn model(&self) -> &'static str {
        self.table.and_then(Table::model).unwrap_or(self.board.name)
    }

    /// Returns whether a firmware would use the same pins. One that ignores the pin table would drive the default ones.
    #[cfg(feature = "node")]
    pub(crate) fn are_kept_by(&self, firmware: &[u8]) -> bool {
        self.table.is_none() || husk_mcu_wire::pins::has_marker(firmware, self.chip.marker())
    }

    /// Fills `bytes` from the chip's generator. It busy-waits, so request few bytes.
    pub(crate) fn fill_random(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        self.chip.fill_random(bytes)
    }

    fn device(&self, index: usize) -> Option<Device<'static>> {
        match self.table {
            Some(table) => table.device(index),
            None => self.chip.default_device(index),
        }
    }

    fn name(&self, index: usize) -> &'static [u8] {
        let declared = self.model().as_bytes().split(|byte| *byte == SEPARATOR as u8).nth(index + 1);
        declared.or_else(|| Some(self.board.devices.get(index)?.as_bytes())).unwrap_or_default()
    }

    fn set(&mut self, index: usize, pin: u8, is_active_low: bool, is_active: bool) {
        self.active = self.active & !(1 << index) | u32::from(is_active) << index;
        self.chip.set(pin, is_active != is_active_low);
    }

    /// Serves a call from a container with these claims. `a` to `d` are its arguments in the order of `husk-devices.h`.
    pub(crate) fn serve(
        &mut self,
        claims: u32,
        call: PeripheralCall,
        [a, b, c, d]: [u32; 4],
        memory: &mut Memory<'_>,
    ) -> Result<i32, BadAddress> {
        let index = index_of(claims, a);
        Ok(match (call, self.device(index)) {
            (PeripheralCall::Names, _) => self.write_names(claims, memory.bytes(a, b)?),
            (PeripheralCall::Open, _) => self.open(claims, a, memory.bytes(b, c)?),
            (PeripheralCall::Close, Some(_)) => 0,
            (PeripheralCall::GpioGet, Some(Device::Output { .. })) => (self.active >> index & 1) as i32,
            (PeripheralCall::GpioGet, Some(Device::Input { pin, is_active_low, .. })) => {
                i32::from(self.chip.get(pin) != is_active_low)
            }
            (PeripheralCall::GpioSet, Some(Device::Output { pin, is_active_low, .. })) => {
                self.set(index, pin, is_active_low, b != 0);
                0
            }
            (PeripheralCall::GpioEdge, Some(Device::Input { .. })) => NO_EDGES,
            (PeripheralCall::I2cTransaction, Some(Device::I2c { scl, sda, addresses })) if b < 128 => {
                match addresses.is_empty() || addresses.iter().any(|allowed| u32::from(*allowed) == b) {
                    true => i2c::transact(self.chip, [scl, sda], b as u8, c, d, memory)?,
                    false => NOT_ALLOWED,
                }
            }
            _ => INVALID,
        })
    }

    /// Like [`serve`](Self::serve), and returns `None` if the call must be repeated. A write counts its queued bytes in the
    /// fourth argument, which the guest does not pass.
    pub(crate) fn serve_bus(
        &mut self,
        claims: u32,
        call: BusCall,
        &mut [handle, at, length, ref mut queued]: &mut [u32; 4],
        memory: &mut Memory<'_>,
    ) -> Result<Option<i32>, BadAddress> {
        Ok(match (call, self.device(index_of(claims, handle)), self.port) {
            (BusCall::SpiTransaction, Some(Device::Spi(spi)), _) => {
                Some(spi::transact(self.chip, &spi, at, length, memory)?)
            }
            (BusCall::AdcRead, Some(Device::Adc { channel, full_scale, .. }), _) => {
                let Some(raw) = self.chip.sample(channel).map(i32::from) else { return Ok(Some(OTHER)) };
                let millivolts = f64::from(raw * i32::from(full_scale)) / ADC_STEPS;
                memory.put(at, &raw.to_le_bytes())?;
                memory.put(at + 8, &millivolts.to_le_bytes())?;
                Some(0)
            }
            (BusCall::SerialRead, Some(Device::Serial(_)), Some(port)) => match port.read(memory.bytes(at, length)?) {
                Ok(count) => (count > 0 || length == 0).then_some(count as i32),
                Err(Overrun) => Some(OVERRUN),
            },
            (BusCall::SerialWrite, Some(Device::Serial(_)), Some(port)) => {
                *queued += port.write(&memory.bytes(at, length)?[*queued as usize..]) as u32;
                let is_done = if length == 0 { port.is_drained() } else { *queued == length };
                is_done.then_some(0)
            }
            _ => Some(INVALID),
        })
    }

    /// Writes as much of the claimed names as fits, and returns their total length.
    fn write_names(&self, claims: u32, buffer: &mut [u8]) -> i32 {
        let mut length = 0;
        for index in indices(claims) {
            for byte in self.name(index).iter().chain(b"\n") {
                if let Some(place) = buffer.get_mut(length) {
                    *place = *byte;
                }
                length += 1;
            }
        }
        length as i32
    }

    /// Returns the handle of a peripheral. Peripherals of different kinds may have the same short name.
    fn open(&mut self, claims: u32, kind: u32, name: &[u8]) -> i32 {
        for (handle, index) in indices(claims).enumerate() {
            let Some([.., b'/']) = self.name(index).strip_suffix(name) else { continue };
            let Some(device) = self.device(index) else { continue };
            match (kind, u32::from(device.kind())) {
                (0, 1) | (1, 0) => return WRONG_DIRECTION,
                (wanted, found) if wanted != found => continue,
                _ => {}
            }

            // A container must not receive the bytes that were meant for an earlier one.
            if let (Device::Serial(_), Some(port), false) = (device, self.port, self.is_port_open) {
                port.discard();
                self.is_port_open = true;
            }
            return handle as i32;
        }
        NOT_CLAIMED
    }
}

fn indices(claims: u32) -> impl Iterator<Item = usize> {
    (0..MAX_DEVICES).filter(move |index| claims >> index & 1 == 1)
}

/// Returns the index of the peripheral with this handle, or one that no peripheral has.
fn index_of(claims: u32, handle: u32) -> usize {
    indices(claims).nth(handle as usize).unwrap_or(MAX_DEVICES)
}
