//! USART1 to USART3 and UART4 of an STM32F405 at 168 MHz.

use husk_mcu::Overrun;
use husk_mcu_wire::pins::{Parity, Serial};

use super::Uart;
use crate::{Register, arch};

// Register offsets.
const SR: usize = 0;
const DR: usize = 4;
const BRR: usize = 8;
const CR1: usize = 12;
const CR2: usize = 16;

// Flags of SR. `RXNE` and `TXE` are also the bits of CR1 that enable their interrupts.
const PE: u32 = 1;
const ORE: u32 = 1 << 3;
const RXNE: u32 = 1 << 5;
const TC: u32 = 1 << 6;
const TXE: u32 = 1 << 7;

/// The bits of CR1 that enable the unit, its transmitter and its receiver.
const ENABLE: u32 = 1 << 13 | 1 << 3 | 1 << 2;
const NINE_BITS: u32 = 1 << 12;
const EVEN: u32 = 0b10 << 9;
const ODD: u32 = 0b11 << 9;

/// One of the units.
pub struct Stm32Usart {
    address: usize,
    /// The data bits of a word, whose highest bit may be the parity.
    mask: u8,
}

impl Stm32Usart {
    /// Starts a unit, whose clock must be enabled.
    ///
    /// # Safety
    /// The chip must be an STM32F405.
    pub unsafe fn start(settings: Serial) -> Self {
        let (address, interrupt, hertz) = match settings.unit {
            1 => (0x4001_1000, 37, 84_000_000),
            2 => (0x4000_4400, 38, 42_000_000),
            3 => (0x4000_4800, 39, 42_000_000),
            _ => (0x4000_4c00, 52, 42_000_000),
        };
        let (mask, length_with_parity) = if settings.data_bits == 7 { (0x7f, 0) } else { (0xff, NINE_BITS) };
        let format = match settings.parity {
            Parity::None => 0,
            Parity::Even => length_with_parity | EVEN,
            Parity::Odd => length_with_parity | ODD,
        };

        let usart = Self { address, mask };
        usart.register(BRR).write((hertz + settings.baud_rate / 2) / settings.baud_rate);
        usart.register(CR2).write(u32::from(settings.stop_bits == 2) << 13);
        usart.register(CR1).write(ENABLE | RXNE | format);
        arch::enable_interrupt(interrupt);
        usart
    }

    fn register(&self, offset: usize) -> Register<u32> {
        // SAFETY: guaranteed by the caller of `start`.
        unsafe { Register::at(self.address + offset) }
    }
}

impl Uart for Stm32Usart {
    fn read(&mut self) -> Option<Result<u8, Overrun>> {
        // Reading both registers clears the error flags.
        let status = Some(self.register(SR).read()).filter(|status| status & (RXNE | ORE) != 0)?;
        let byte = self.register(DR).read() as u8 & self.mask;

        Some(match status & (ORE | PE) {
            0 => Ok(byte),
            PE => Ok(0),
            _ => Err(Overrun),
        })
    }

    fn write(&mut self, byte: Option<u8>) -> bool {
        if let Some(byte) = byte.filter(|_| self.register(SR).read() & TXE != 0) {
            self.register(DR).write(byte.into());
            return true;
        }

        let control = self.register(CR1).read();
        self.register(CR1).write(if byte.is_some() { control | TXE } else { control & !TXE });
        false
    }

    fn is_idle(&self) -> bool {
        self.register(SR).read() & TC != 0
    }
}
