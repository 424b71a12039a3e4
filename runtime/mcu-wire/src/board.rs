//! Board definitions and their flash layout: `firmware … key | slot A | slot B | state`.

use core::ops::Range;

use serde::{Deserialize, Serialize};

/// Size of a flash erase sector in bytes.
pub const SECTOR: usize = 128 << 10;

/// Capacities of a board, as defined in its `board.rs`. Sizes are in bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Board {
    /// Name of the board, as in `--target mcu:NAME`. It is also the node name.
    pub name: &'static str,
    /// Value of `kubernetes.io/arch`.
    pub architecture: &'static str,
    /// Number of sectors for the firmware and its trusted key.
    pub firmware_sectors: usize,
    /// Number of sectors for each of the two bundle slots.
    pub slot_sectors: usize,
    /// Maximum number of pods.
    pub pods: usize,
    /// Maximum number of containers across all pods, including init containers.
    pub containers: usize,
    /// Maximum number of probes across all containers.
    pub probes: usize,
    /// Maximum total size of the pod specs given to the lifecycle engine: names, images, probes and restart rules.
    pub specs: usize,
    /// Maximum size of a pod record.
    pub record: usize,
    /// Maximum number of event series that a pod keeps.
    pub events: usize,
    /// Size of the ring buffer for node events.
    pub event_ring: usize,
    /// Size of each container's output ring buffer.
    pub log_ring: usize,
    /// Size of the mailbox of each container that receives messages.
    pub mailbox: usize,
    /// Size of the agent's own heap, which guests never use.
    pub heap: usize,
    /// Size of the memory pool for modules and their instances.
    pub pool: usize,
    /// Size of a guest's Wasm call stack.
    pub wasm_stack: usize,
    /// Size of the fiber stack on which a guest's interpreter runs.
    pub fiber_stack: usize,
    /// Peripherals that containers can claim, such as `gpio.husk.dev/led`. At most 32.
    pub devices: &'static [&'static str],
}

/// The Netduino Plus 2, with an STM32F405.
pub const NETDUINOPLUS2: Board = include!("../../../boards/mcu/netduinoplus2/board.rs");
/// The MPS2 AN500, with a Cortex-M7.
pub const MPS2_AN500: Board = include!("../../../boards/mcu/mps2-an500/board.rs");
/// QEMU's `virt` machine, with an RV32IMAC CPU.
pub const VIRT_RISCV32: Board = include!("../../../boards/mcu/virt-riscv32/board.rs");
/// The MPS2 AN505, with a Cortex-M33.
pub const MPS2_AN505: Board = include!("../../../boards/mcu/mps2-an505/board.rs");
/// The nRF52840 DK.
pub const NRF52840: Board = include!("../../../boards/mcu/nrf52840/board.rs");
/// An RP2350 with 4 MB of flash.
pub const RP2350: Board = include!("../../../boards/mcu/rp2350/board.rs");
/// All supported boards.
pub const BOARDS: &[Board] = &[NETDUINOPLUS2, MPS2_AN500, VIRT_RISCV32, MPS2_AN505, NRF52840, RP2350];

/// A flash slot for a bundle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Slot {
    /// The slot that a new board boots from.
    #[default]
    A,
    /// The second slot.
    B,
}

impl Slot {
    /// Returns the other slot.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }
}

impl Board {
    /// Returns the board with the given name.
    pub fn named(name: &str) -> Option<&'static Self> {
        BOARDS.iter().find(|board| board.name == name)
    }

    /// Returns the flash range of the trusted Ed25519 key. Only flashing the firmware changes the key.
    pub const fn key(&self) -> Range<usize> {
        let end = self.firmware_sectors * SECTOR;
        end - 32..end
    }

    /// Returns the flash range of a bundle slot.
    pub const fn slot(&self, slot: Slot) -> Range<usize> {
        let start = self.key().end + slot as usize * self.slot_sectors * SECTOR;
        start..start + self.slot_sectors * SECTOR
    }

    /// Returns the flash range of the record log, which is at the end of the flash.
    pub const fn state(&self) -> Range<usize> {
        let start = self.slot(Slot::B).end;
        start..start + 2 * SECTOR
    }

    /// Returns the maximum number of running or waiting instances: one main process and one hook per container, plus
    /// the probes.
    pub const fn processes(&self) -> usize {
        2 * self.containers + self.probes
    }
}
