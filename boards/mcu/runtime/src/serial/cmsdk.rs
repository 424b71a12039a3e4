//! The UART of Arm's MPS2 boards. It has 8 data bits, no parity and one stop bit.

use husk_mcu::Overrun;

use super::Uart;
use crate::{Register, arch};

// Register offsets.
const DATA: usize = 0;
const STATE: usize = 4;
const CONTROL: usize = 8;
const INTERRUPTS: usize = 12;
const DIVIDER: usize = 16;

const SENDING: u32 = 1;
const RECEIVED: u32 = 2;
const OVERRUN: u32 = 8;

/// A UART, by its address.
pub struct CmsdkUart(usize);

impl CmsdkUart {
    /// Starts the UART with this receive interrupt, which its transmit interrupt follows.
    ///
    /// # Safety
    /// The board must have such a UART at `address`.
    pub unsafe fn start(address: usize, interrupt: usize, divider: u32) -> Self {
        let uart = Self(address);
        uart.register(DIVIDER).write(divider);
        // Enable both directions and their interrupts.
        uart.register(CONTROL).write(0b1111);

        arch::enable_interrupt(interrupt);
        arch::enable_interrupt(interrupt + 1);
        uart
    }

    fn register(&self, offset: usize) -> Register<u32> {
        // SAFETY: guaranteed by the caller of `start`.
        unsafe { Register::at(self.0 + offset) }
    }
}

impl Uart for CmsdkUart {
    fn read(&mut self) -> Option<Result<u8, Overrun>> {
        self.register(INTERRUPTS).write(RECEIVED);
        let state = self.register(STATE).read();
        if state & OVERRUN != 0 {
            self.register(STATE).write(OVERRUN);
            return Some(Err(Overrun));
        }

        (state & RECEIVED != 0).then(|| Ok(self.register(DATA).read() as u8))
    }

    fn write(&mut self, byte: Option<u8>) -> bool {
        self.register(INTERRUPTS).write(SENDING);
        let Some(byte) = byte.filter(|_| self.is_idle()) else { return false };
        self.register(DATA).write(byte.into());
        true
    }

    fn is_idle(&self) -> bool {
        self.register(STATE).read() & SENDING == 0
    }
}
