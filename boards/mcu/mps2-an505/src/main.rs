//! Firmware for QEMU's MPS2 board with a Cortex-M33. It runs in the Secure state, in which the CPU starts.

#![no_std]
#![no_main]

mod chip;

use cortex_m_rt::{entry, exception};
use husk_mcu::wire::message::Cause;
use husk_mcu::wire::{MPS2_AN505, pin_marker};
use husk_mcu::{Console, Hardware, NodeHardware, Processor as _};
use husk_mcu_boot::SwapState;
use husk_mcu_rt::emulated::{FileFlash, SimulatedChip};
use husk_mcu_rt::serial::{Buffered, CmsdkUart};
use husk_mcu_rt::{Core, Register, arch};

use self::chip::{AREAS, FLASH, HERTZ, SecureWatchdog};

// SAFETY: these are the Secure register addresses of UART0.
const DATA: Register<u32> = unsafe { Register::at(0x5020_0000) };
const STATE: Register<u32> = unsafe { Register::at(0x5020_0004) };
const CONTROL: Register<u32> = unsafe { Register::at(0x5020_0008) };
const INTERRUPTS: Register<u32> = unsafe { Register::at(0x5020_000c) };
const DIVIDER: Register<u32> = unsafe { Register::at(0x5020_0010) };
const UART0_RECEIVED: usize = 32;
const UART1_RECEIVED: usize = 34;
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

/// Handles the timeout of the hardware watchdog.
#[exception]
unsafe fn NonMaskableInt() {
    Core.reset(Cause::Watchdog)
}

#[entry]
fn main() -> ! {
    arch::start(HERTZ, UART0_RECEIVED);
    DIVIDER.write(HERTZ / 115_200);
    // Enable the transmitter, the receiver and the receive interrupt.
    CONTROL.write(0b1011);

    let mut chip = SimulatedChip::new(pin_marker!("mps2-an505"), arch::Ticks, |settings| {
        // SAFETY: the board has UART1 at this address.
        Some(PORT.open(|| unsafe { CmsdkUart::start(0x5020_1000, UART1_RECEIVED, HERTZ / settings.baud_rate) }))
    });

    let hardware = Hardware {
        cause: husk_mcu_rt::cause().unwrap_or(Cause::PowerOn),
        processor: &Core,
        clock: &mut arch::Ticks,
        flash: &mut FileFlash::open(&MPS2_AN505, FLASH),
        console: &mut Uart,
        watchdog: &mut arch::TicksAnd(SecureWatchdog::start()),
        devices: &mut [],
    };
    let mut loader = SwapState::new(AREAS);
    husk_mcu::run!(MPS2_AN505, hardware, NodeHardware { uplink: None, loader: Some(&mut loader) }, &mut chip)
}
