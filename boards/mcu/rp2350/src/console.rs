//! The serial line. The HAL sends, and an interrupt handler receives into the buffer on which the agent's sleep depends.

use embassy_rp::peripherals::UART0;
use embassy_rp::uart::{Blocking, Config, RxPin, TxPin, Uart};
use embassy_rp::{Peri, interrupt, pac};
use husk_mcu::Console;
use husk_mcu_rt::arch;

pub(crate) struct Serial(Uart<'static, Blocking>);

impl Serial {
    pub(crate) fn start(
        peripheral: Peri<'static, UART0>,
        send: Peri<'static, impl TxPin<UART0>>,
        receive: Peri<'static, impl RxPin<UART0>>,
    ) -> Self {
        let uart = Uart::new_blocking(peripheral, send, receive, Config::default());

        // The timeout interrupt reports the bytes that stay below the FIFO's threshold.
        pac::UART0.uartimsc().write(|mask| {
            mask.set_rxim(true);
            mask.set_rtim(true);
        });
        Self(uart)
    }
}

impl Console for Serial {
    fn read(&mut self) -> Option<u8> {
        arch::received()
    }

    fn write(&mut self, byte: u8) {
        // The agent may reset the chip right after a response, which would discard the FIFO.
        let _ = self.0.blocking_write(&[byte]).and_then(|()| self.0.blocking_flush());
    }
}

/// Empties the FIFO, which clears both interrupts.
#[interrupt]
fn UART0_IRQ() {
    while !pac::UART0.uartfr().read().rxfe() {
        arch::receive(pac::UART0.uartdr().read().data());
    }
}
