//! The hardware that both the firmware and the boot loader use.

use husk_mcu::Watchdog;
use husk_mcu::wire::MPS2_AN505;
use husk_mcu::wire::node::FirmwareAreas;
use husk_mcu_rt::Register;

pub(crate) const HERTZ: u32 = 20_000_000;
pub(crate) const FLASH: usize = 0x1000_0000;
pub(crate) const AREAS: FirmwareAreas = FirmwareAreas::of(&MPS2_AN505).expect("the board has a boot loader");

/// Timeout of the hardware watchdog in seconds.
const TIMEOUT: u32 = 16;

// SAFETY: these are the register addresses of the Secure watchdog.
const LOAD: Register<u32> = unsafe { Register::at(0x5008_1000) };
const CONTROL: Register<u32> = unsafe { Register::at(0x5008_1008) };
const CLEAR: Register<u32> = unsafe { Register::at(0x5008_100c) };

unsafe extern "C" {
    fn DefaultHandler();
}

/// The vectors of the chip's interrupts. The default table has 480, and would need more alignment than the header of an
/// update leaves.
#[unsafe(link_section = ".vector_table.interrupts")]
#[unsafe(no_mangle)]
static __INTERRUPTS: [unsafe extern "C" fn(); 124] = [DefaultHandler; _];

/// The hardware watchdog. It raises the NMI after its timeout, and resets the board after a second one.
pub(crate) struct SecureWatchdog(());

impl SecureWatchdog {
    /// Starts the watchdog, or restarts its timeout.
    pub(crate) fn start() -> Self {
        LOAD.write(TIMEOUT * HERTZ);
        // Enable the interrupt and the reset.
        CONTROL.write(0b11);
        Self(())
    }
}

impl Watchdog for SecureWatchdog {
    fn feed(&mut self) {
        CLEAR.write(1);
    }
}
