//! Firmware for QEMU's STM32F405, which emulates the CPU, memory and serial ports. See `stm32f405` for the real chip.

#![no_std]
#![no_main]

use cortex_m_rt::{entry, exception};
use husk_mcu::wire::{NETDUINOPLUS2, pin_marker};
use husk_mcu::{Console, NodeHardware};
use husk_mcu_rt::emulated::SimulatedChip;
use husk_mcu_rt::serial::{Buffered, Stm32Usart};
use husk_mcu_rt::{Register, arch, run_emulated};

// SAFETY: these are the register addresses of USART1.
const STATUS: Register<u32> = unsafe { Register::at(0x4001_1000) };
const DATA: Register<u32> = unsafe { Register::at(0x4001_1004) };
const CONTROL: Register<u32> = unsafe { Register::at(0x4001_100c) };
const USART1: usize = 37;

static PORT: Buffered<Stm32Usart, 64> = Buffered::closed();

struct Usart;

impl Console for Usart {
    fn read(&mut self) -> Option<u8> {
        arch::received()
    }

    fn write(&mut self, byte: u8) {
        while STATUS.read() & 1 << 7 == 0 {}
        DATA.write(byte.into());
    }
}

#[exception]
unsafe fn DefaultHandler(_: i16) {
    while STATUS.read() & 1 << 5 != 0 {
        arch::receive(DATA.read() as u8);
    }
    PORT.serve();
}

#[entry]
fn main() -> ! {
    arch::start(168_000_000, USART1);
    // Enable the USART, the receive interrupt, the transmitter and the receiver.
    CONTROL.write(1 << 13 | 1 << 5 | 1 << 3 | 1 << 2);

    let chip = SimulatedChip::new(pin_marker!("netduinoplus2"), arch::Ticks, |settings| {
        // SAFETY: QEMU emulates that chip.
        Some(PORT.open(|| unsafe { Stm32Usart::start(settings) }))
    });
    run_emulated!(NETDUINOPLUS2, 0x0800_0000, Usart, arch::Ticks, NodeHardware::default(), chip)
}
