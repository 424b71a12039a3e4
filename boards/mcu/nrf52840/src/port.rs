//! The serial port of guests: UARTE1, with one byte per DMA transfer.

use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicU8, compiler_fence};

use embassy_nrf::pac::UARTE1 as UART;
use embassy_nrf::{interrupt, pac};
use husk_mcu::wire::pins::{Parity, Serial};
use husk_mcu::{Overrun, Port};
use husk_mcu_rt::arch;
use husk_mcu_rt::serial::{Buffered, Uart};

const ENABLED: u32 = 8;
// Fields of CONFIG.
const EVEN_PARITY: u32 = 7 << 1;
const TWO_STOP_BITS: u32 = 1 << 4;

static PORT: Buffered<Uarte, 256> = Buffered::closed();
static RECEIVED: AtomicU8 = AtomicU8::new(0);
static SENT: AtomicU8 = AtomicU8::new(0);

struct Uarte {
    is_sending: bool,
}

pub(crate) fn open(settings: Serial) -> &'static dyn Port {
    // The upper 20 bits of the register are the rate's fraction of 16 MHz.
    let rate = (settings.baud_rate * 1024 + 15_625 / 2) / 15_625;
    let parity = if settings.parity == Parity::None { 0 } else { EVEN_PARITY };
    UART.baudrate().write(|it| it.0 = rate << 12);
    UART.config().write(|it| it.0 = parity | if settings.stop_bits == 2 { TWO_STOP_BITS } else { 0 });
    UART.psel().txd().write(|it| it.0 = settings.tx.into());
    UART.psel().rxd().write(|it| it.0 = settings.rx.into());
    UART.enable().write(|it| it.0 = ENABLED);

    UART.dma().rx().ptr().write_value(RECEIVED.as_ptr() as u32);
    UART.dma().rx().maxcnt().write(|count| count.set_maxcnt(1));
    UART.dma().tx().ptr().write_value(SENT.as_ptr() as u32);
    UART.dma().tx().maxcnt().write(|count| count.set_maxcnt(1));
    UART.intenset().write(|interrupts| {
        interrupts.set_dmarxend(true);
        interrupts.set_dmatxend(true);
    });

    let port = PORT.open(|| Uarte { is_sending: false });
    arch::enable_interrupt(pac::Interrupt::UARTE1 as usize);
    UART.tasks_dma().rx().start().write_value(1);
    port
}

impl Uart for Uarte {
    fn read(&mut self) -> Option<Result<u8, Overrun>> {
        let end = Some(UART.events_dma().rx().end()).filter(|end| end.read() != 0)?;
        end.write_value(0);
        compiler_fence(Acquire);

        let errors = UART.errorsrc().read();
        UART.errorsrc().write_value(errors);
        let byte = if errors.parity() { 0 } else { RECEIVED.load(Relaxed) };

        compiler_fence(Release);
        UART.tasks_dma().rx().start().write_value(1);
        Some(if errors.overrun() { Err(Overrun) } else { Ok(byte) })
    }

    fn write(&mut self, byte: Option<u8>) -> bool {
        let end = UART.events_dma().tx().end();
        if end.read() != 0 {
            end.write_value(0);
            self.is_sending = false;
        }

        let Some(byte) = byte.filter(|_| !self.is_sending) else { return false };
        SENT.store(byte, Relaxed);
        compiler_fence(Release);
        UART.tasks_dma().tx().start().write_value(1);
        self.is_sending = true;
        true
    }

    fn is_idle(&self) -> bool {
        !self.is_sending
    }
}

#[interrupt]
fn UARTE1() {
    PORT.serve();
}
