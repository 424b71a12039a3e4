//! The serial port of guests: UART1.

use embassy_rp::pac::UART1;
use embassy_rp::{clocks, interrupt, pac};
use husk_mcu::wire::pins::{Parity, Serial};
use husk_mcu::{Overrun, Port};
use husk_mcu_rt::arch;
use husk_mcu_rt::serial::{Buffered, Uart};

static PORT: Buffered<Pl011, 256> = Buffered::closed();

struct Pl011;

pub(crate) fn open(settings: Serial) -> &'static dyn Port {
    // A bit takes 16 ticks, and the divisor has 6 fractional bits. It takes effect with the write of the format.
    let divisor = (4 * clocks::clk_peri_freq() + settings.baud_rate / 2) / settings.baud_rate;
    UART1.uartibrd().write(|it| it.0 = divisor / 64);
    UART1.uartfbrd().write(|it| it.0 = divisor % 64);
    UART1.uartlcr_h().write(|format| {
        format.set_wlen(settings.data_bits - 5);
        format.set_stp2(settings.stop_bits == 2);
        format.set_pen(settings.parity != Parity::None);
        format.set_eps(settings.parity == Parity::Even);
        format.set_fen(true);
    });

    // The lowest thresholds of the FIFOs keep the gaps short by which protocols such as Modbus find the end of a frame.
    UART1.uartifls().write(|it| it.0 = 0);
    UART1.uartimsc().write(|mask| {
        mask.set_rxim(true);
        mask.set_rtim(true);
        mask.set_txim(true);
    });
    UART1.uartcr().write(|control| {
        control.set_uarten(true);
        control.set_rxe(true);
        control.set_txe(true);
    });

    let port = PORT.open(|| Pl011);
    arch::enable_interrupt(pac::Interrupt::UART1_IRQ as usize);
    port
}

impl Uart for Pl011 {
    fn read(&mut self) -> Option<Result<u8, Overrun>> {
        let word = (!UART1.uartfr().read().rxfe()).then(|| UART1.uartdr().read())?;
        let byte = if word.pe() { 0 } else { word.data() };
        Some(if word.oe() { Err(Overrun) } else { Ok(byte) })
    }

    fn write(&mut self, byte: Option<u8>) -> bool {
        // The interrupt is raised again when a full FIFO has drained to its threshold.
        UART1.uarticr().write(|it| it.set_txic(true));
        let Some(byte) = byte.filter(|_| !UART1.uartfr().read().txff()) else { return false };
        UART1.uartdr().write(|it| it.set_data(byte));
        true
    }

    fn is_idle(&self) -> bool {
        !UART1.uartfr().read().busy()
    }
}

#[interrupt]
fn UART1_IRQ() {
    PORT.serve();
}
