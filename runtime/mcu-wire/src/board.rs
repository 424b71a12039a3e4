//! Kinds of boards, and where things are in their flash: `firmware … key | slot A | slot B | state`.

use core::ops::Range;

use serde::{Deserialize, Serialize};

/// Bytes of flash that are erased together.
pub const SECTOR: usize = 128 << 10;

/// What a kind of board has, as its `board.rs` says. Sizes are in bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Board {
    /// As in `--target mcu:NAME`; its node is called so too.
    pub name: &'static str,
    /// `kubernetes.io/arch`.
    pub architecture: &'static str,
    /// Sectors for the firmware and the key that it trusts.
    pub firmware_sectors: usize,
    /// Sectors for each of the two bundles.
    pub slot_sectors: usize,
    /// Most pods.
    pub pods: usize,
    /// Most containers of all pods, init containers too.
    pub containers: usize,
    /// Most probes of all containers.
    pub probes: usize,
    /// Most of what the lifecycle engine is told of all pods: names, images, probes, restart rules.
    pub specs: usize,
    /// The biggest record of a pod.
    pub record: usize,
    /// Most series of events that a pod remembers.
    pub events: usize,
    /// For the node's events.
    pub event_ring: usize,
    /// For the output of each container.
    pub log_ring: usize,
    /// For messages to each container that reads any.
    pub mailbox: usize,
    /// The agent's own heap, which no guest takes of.
    pub heap: usize,
    /// For modules and their instances.
    pub pool: usize,
    /// For the calls of a guest.
    pub wasm_stack: usize,
    /// For the interpreter of a guest.
    pub fiber_stack: usize,
    /// What containers can claim, as in `gpio.husk.dev/led`: 32 at most.
    pub devices: &'static [&'static str],
}

/// An STM32F405.
pub const NETDUINOPLUS2: Board = include!("../../../boards/mcu/netduinoplus2/board.rs");
/// A Cortex-M7.
pub const MPS2_AN500: Board = include!("../../../boards/mcu/mps2-an500/board.rs");
/// An RV32IMAC.
pub const VIRT_RISCV32: Board = include!("../../../boards/mcu/virt-riscv32/board.rs");
/// All of them.
pub const BOARDS: &[Board] = &[NETDUINOPLUS2, MPS2_AN500, VIRT_RISCV32];

/// A place for a bundle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Slot {
    /// The one that a new board runs.
    #[default]
    A,
    /// The other one.
    B,
}

impl Slot {
    /// The other one.
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }
}

impl Board {
    /// The board of a name.
    pub fn named(name: &str) -> Option<&'static Self> {
        BOARDS.iter().find(|board| board.name == name)
    }

    /// Where in its flash the Ed25519 key is whose bundles it runs. Nothing but flashing the firmware changes that.
    pub const fn key(&self) -> Range<usize> {
        let end = self.firmware_sectors * SECTOR;
        end - 32..end
    }

    /// Where a bundle is.
    pub const fn slot(&self, slot: Slot) -> Range<usize> {
        let start = self.key().end + slot as usize * self.slot_sectors * SECTOR;
        start..start + self.slot_sectors * SECTOR
    }

    /// Where the log of records is: the end of the flash.
    pub const fn state(&self) -> Range<usize> {
        let start = self.slot(Slot::B).end;
        start..start + 2 * SECTOR
    }

    /// Most instances that run or wait to: each container's own, a hook of each, and the probes.
    pub const fn processes(&self) -> usize {
        2 * self.containers + self.probes
    }
}
