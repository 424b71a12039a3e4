//! The serial line. The HAL sends, and an interrupt handler receives one byte per DMA transfer, because the HAL receives
//! in the background only for an async task.

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use core::sync::atomic::{AtomicU8, compiler_fence};

use embassy_nrf::gpio::Pin;
use embassy_nrf::interrupt::typelevel::{self, Binding};
use embassy_nrf::peripherals::UARTE0;
use embassy_nrf::uarte::{Config, InterruptHandler, Uarte};
use embassy_nrf::{Peri, interrupt, pac};
use husk_mcu::Console;
use husk_mcu_rt::arch;

/// The target of the DMA transfer. The receiver's FIFO holds the bytes that arrive before the next one starts.
static BYTE: AtomicU8 = AtomicU8::new(0);

#[derive(Clone, Copy)]
struct OwnHandler;

// SAFETY: the HAL's handler only wakes async transfers, and none is started.
unsafe impl Binding<typelevel::UARTE0, InterruptHandler<UARTE0>> for OwnHandler {}

pub(crate) struct Serial(Uarte<'static>);

impl Serial {
    pub(crate) fn start(
        peripheral: Peri<'static, UARTE0>,
        receive: Peri<'static, impl Pin>,
        send: Peri<'static, impl Pin>,
    ) -> Self {
        let uarte = Uarte::new(peripheral, receive, send, OwnHandler, Config::default());

        pac::UARTE0.dma().rx().ptr().write_value(BYTE.as_ptr() as u32);
        pac::UARTE0.dma().rx().maxcnt().write(|count| count.set_maxcnt(1));
        pac::UARTE0.intenset().write(|interrupts| interrupts.set_dmarxend(true));
        pac::UARTE0.tasks_dma().rx().start().write_value(1);
        Self(uarte)
    }
}

impl Console for Serial {
    fn read(&mut self) -> Option<u8> {
        arch::received()
    }

    fn write(&mut self, byte: u8) {
        let _ = self.0.blocking_write(&[byte]);
    }
}

#[interrupt]
fn UARTE0() {
    let end = pac::UARTE0.events_dma().rx().end();
    if end.read() == 0 {
        return;
    }

    end.write_value(0);
    compiler_fence(Acquire);
    arch::receive(BYTE.load(Relaxed));
    pac::UARTE0.tasks_dma().rx().start().write_value(1);
}
