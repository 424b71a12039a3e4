//! Firmware for QEMU's `virt` machine with an RV32IMAC CPU.

#![no_std]
#![no_main]

use husk_mcu::wire::{VIRT_RISCV32, pin_marker};
use husk_mcu::{Clock, Console, NodeHardware, Watchdog};
use husk_mcu_rt::emulated::SimulatedChip;
use husk_mcu_rt::{Register, arch, run_emulated};
use riscv::register::mie;

// SAFETY: these are the register addresses of the machine's 16550, PLIC, CLINT and reset device.
const DATA: Register<u8> = unsafe { Register::at(0x1000_0000) };
const INTERRUPTS: Register<u8> = unsafe { Register::at(0x1000_0001) };
const FIFO: Register<u8> = unsafe { Register::at(0x1000_0002) };
const LINE_STATUS: Register<u8> = unsafe { Register::at(0x1000_0005) };
const PRIORITY: Register<u32> = unsafe { Register::at(0x0c00_0000 + 4 * UART_IRQ) };
const ENABLED: Register<u32> = unsafe { Register::at(0x0c00_2000) };
const CLAIM: Register<u32> = unsafe { Register::at(0x0c20_0004) };
const ALARM: [Register<u32>; 2] = unsafe { [Register::at(0x0200_4000), Register::at(0x0200_4004)] };
const TIME: [Register<u32>; 2] = unsafe { [Register::at(0x0200_bff8), Register::at(0x0200_bffc)] };
const RESET_CONTROL: Register<u32> = unsafe { Register::at(0x0010_0000) };
const UART_IRQ: usize = 10;

const TICKS_PER_MILLI: u64 = 10_000;
/// Watchdog timeout in milliseconds.
const WATCHDOG_TIMEOUT_MS: u64 = 8000;

/// The 16550 UART. It needs no receive buffer, because QEMU holds the bytes that do not fit in its FIFO.
struct Uart;

impl Console for Uart {
    fn read(&mut self) -> Option<u8> {
        (LINE_STATUS.read() & 1 != 0).then(|| DATA.read())
    }

    fn write(&mut self, byte: u8) {
        while LINE_STATUS.read() & 1 << 5 == 0 {}
        DATA.write(byte);
    }
}

/// The CLINT timer. Its alarm ends a sleep, and acts as the watchdog at all other times.
struct Timer;

fn set_alarm(millis: u64) {
    let ticks = millis * TICKS_PER_MILLI;
    // Write in this order so that the intermediate value is never an earlier time.
    ALARM[0].write(u32::MAX);
    ALARM[1].write((ticks >> 32) as u32);
    ALARM[0].write(ticks as u32);
}

fn ticks() -> u64 {
    loop {
        let (high, low) = (TIME[1].read(), TIME[0].read());
        if high == TIME[1].read() {
            return u64::from(high) << 32 | u64::from(low);
        }
    }
}

impl Clock for Timer {
    fn now(&self) -> u64 {
        ticks() / TICKS_PER_MILLI
    }

    fn micros(&self) -> Option<u64> {
        Some(ticks() / (TICKS_PER_MILLI / 1000))
    }

    fn sleep_until(&mut self, millis: u64) {
        // A masked interrupt still wakes the CPU.
        riscv::interrupt::free(|| {
            set_alarm(millis);
            CLAIM.write(CLAIM.read());
            if LINE_STATUS.read() & 1 == 0 {
                // SAFETY: interrupts are masked, so the external interrupt is never taken.
                unsafe {
                    mie::set_mext();
                    riscv::asm::wfi();
                    mie::clear_mext();
                }
            }
            self.feed();
        });
    }
}

impl Watchdog for Timer {
    fn feed(&mut self) {
        set_alarm(self.now() + WATCHDOG_TIMEOUT_MS);
    }
}

#[unsafe(no_mangle)]
fn reset_board() -> ! {
    RESET_CONTROL.write(0x7777);
    loop {
        riscv::asm::wfi();
    }
}

#[riscv_rt::entry]
fn main() -> ! {
    arch::start();
    // Enable the 16-byte FIFO and the receive interrupt.
    FIFO.write(0xc1);
    INTERRUPTS.write(1);
    PRIORITY.write(1);
    ENABLED.write(1 << UART_IRQ);
    Timer.feed();
    // SAFETY: the timer interrupt's handler resets the board.
    unsafe {
        mie::clear_mext();
        mie::set_mtimer();
        riscv::interrupt::enable();
    }

    // The machine has no second UART.
    let chip = SimulatedChip::new(pin_marker!("virt-riscv32"), Timer, |_| None);
    run_emulated!(VIRT_RISCV32, 0x8000_0000, Uart, Timer, NodeHardware::default(), chip)
}
