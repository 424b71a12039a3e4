//! Firmware for QEMU's MPS2 board with a Cortex-M7.

#![no_std]
#![no_main]

use cortex_m_rt::{entry, exception};
use husk_mcu::wire::{MPS2_AN500, pin_marker};
use husk_mcu::{Console, NodeHardware};
use husk_mcu_rt::emulated::SimulatedChip;
use husk_mcu_rt::ethernet::{Buffers, Ethernet, Lan9118};
use husk_mcu_rt::serial::{Buffered, CmsdkUart};
use husk_mcu_rt::{Register, arch, run_emulated};

const HERTZ: u32 = 25_000_000;

// SAFETY: these are the register addresses of UART0.
const DATA: Register<u32> = unsafe { Register::at(0x4000_4000) };
const STATE: Register<u32> = unsafe { Register::at(0x4000_4004) };
const CONTROL: Register<u32> = unsafe { Register::at(0x4000_4008) };
const INTERRUPTS: Register<u32> = unsafe { Register::at(0x4000_400c) };
const DIVIDER: Register<u32> = unsafe { Register::at(0x4000_4010) };
const UART0_RECEIVED: usize = 0;
const UART1_RECEIVED: usize = 2;
const SENDING: u32 = 1;
const RECEIVED: u32 = 2;

static PORT: Buffered<CmsdkUart, 256> = Buffered::closed();

struct Uart;

impl Console for Uart {
    fn read(&mut self) -> Option<u8> {
        arch::received()
    }

    fn write(&mut self, byte: u8) {
        while STATE.read() & SENDING != 0 {}
        DATA.write(byte.into());
    }
}

#[exception]
unsafe fn DefaultHandler(_: i16) {
    INTERRUPTS.write(RECEIVED);
    while STATE.read() & RECEIVED != 0 {
        arch::receive(DATA.read() as u8);
    }
    PORT.serve();
}

#[entry]
fn main() -> ! {
    static mut BUFFERS: Buffers<'static> = Buffers::EMPTY;

    arch::start(HERTZ, UART0_RECEIVED);
    DIVIDER.write(HERTZ / 115_200);
    // Enable the transmitter, the receiver and the receive interrupt.
    CONTROL.write(0b1011);

    let chip = SimulatedChip::new(pin_marker!("mps2-an500"), arch::Ticks, |settings| {
        // SAFETY: the board has UART1 at this address.
        Some(PORT.open(|| unsafe { CmsdkUart::start(0x4000_5000, UART1_RECEIVED, HERTZ / settings.baud_rate) }))
    });

    // SAFETY: the board has the controller at this address.
    let mut ethernet = Ethernet::new(unsafe { Lan9118::at(0xa000_0000) }, BUFFERS);
    run_emulated!(MPS2_AN500, 0, Uart, arch::Ticks, NodeHardware { uplink: Some(&mut ethernet), loader: None }, chip)
}
