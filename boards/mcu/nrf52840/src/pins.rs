//! The pins, the ADC and the random number generator. P1.00 is pin 32.
//!
//! The HAL's drivers are async or wait without a timeout, so this module uses the registers.

use core::sync::atomic::Ordering::{Acquire, Relaxed};
use core::sync::atomic::{AtomicI16, compiler_fence};

use embassy_nrf::pac::gpio::Gpio;
use embassy_nrf::pac::{P0, P1, RNG, SAADC};
use husk_mcu::wire::pin_marker;
use husk_mcu::wire::pins::{Bias, Device, Serial};
use husk_mcu::{Chip, Mode, NoEntropy, Port};
use husk_mcu_rt::chip::{self, ErrorKind, Operation, wait_for};

// Fields of PIN_CNF.
const OUTPUT: u32 = 1;
const DISCONNECTED: u32 = 1 << 1;
const PULL_DOWN: u32 = 1 << 2;
const PULL_UP: u32 = 3 << 2;
const OPEN_DRAIN: u32 = 6 << 8;

/// A gain of 1/6 with the internal reference of 0.6 V, and the longest acquisition time, which suits weak sources.
const CHANNEL_CONFIG: u32 = 5 << 16;
const TWELVE_BITS: u32 = 2;
/// Timeout for a step of a conversion, or for a random byte, in microseconds.
const TIMEOUT: u32 = 5000;

/// The target of the ADC's DMA transfer.
static SAMPLE: AtomicI16 = AtomicI16::new(0);

pub(crate) struct Pins;

fn port(pin: u8) -> Gpio {
    if pin < 32 { P0 } else { P1 }
}

impl Chip for Pins {
    fn marker(&self) -> &'static [u8] {
        pin_marker!("nrf52840")
    }

    fn default_device(&self, index: usize) -> Option<Device<'static>> {
        Device::standard(index, [3, 4, 27, 26])
    }

    fn transact(&mut self, pins: [u8; 2], address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        chip::transact(self, pins, address, operations)
    }

    fn configure(&mut self, pin: u8, mode: Mode) {
        let bits = match mode {
            Mode::Input(Bias::Disabled) => 0,
            Mode::Input(Bias::PullUp) => PULL_UP,
            Mode::Input(Bias::PullDown) => PULL_DOWN,
            Mode::Output => OUTPUT | DISCONNECTED,
            Mode::OpenDrain => OUTPUT | PULL_UP | OPEN_DRAIN,
            Mode::Analog => DISCONNECTED,
        };
        port(pin).pin_cnf(usize::from(pin % 32)).write(|it| it.0 = bits);
    }

    fn set(&mut self, pin: u8, is_high: bool) {
        match is_high {
            true => port(pin).outset().write(|it| it.0 = 1 << (pin % 32)),
            false => port(pin).outclr().write(|it| it.0 = 1 << (pin % 32)),
        }
    }

    fn get(&self, pin: u8) -> bool {
        port(pin).in_().read().0 >> (pin % 32) & 1 == 1
    }

    fn delay(&mut self, micros: u32) {
        // An iteration of this loop takes at least three cycles on a Cortex-M4.
        cortex_m::asm::delay(micros * (crate::HERTZ / 1_000_000).div_ceil(3));
    }

    fn sample(&mut self, channel: u8) -> Option<i16> {
        SAADC.enable().write(|it| it.0 = 1);
        SAADC.resolution().write(|it| it.0 = TWELVE_BITS);
        SAADC.ch(0).config().write(|it| it.0 = CHANNEL_CONFIG);
        SAADC.ch(0).pselp().write(|it| it.0 = u32::from(channel) + 1);
        SAADC.result().ptr().write_value(SAMPLE.as_ptr() as u32);
        SAADC.result().maxcnt().write(|it| it.0 = 1);

        let mut is_done = true;
        for (task, event) in [
            (SAADC.tasks_start(), SAADC.events_started()),
            (SAADC.tasks_sample(), SAADC.events_end()),
            (SAADC.tasks_stop(), SAADC.events_stopped()),
        ] {
            event.write_value(0);
            task.write_value(1);
            is_done &= wait_for(self, TIMEOUT, &|| event.read() != 0);
        }

        SAADC.enable().write(|it| it.0 = 0);
        compiler_fence(Acquire);
        is_done.then_some(SAMPLE.load(Relaxed))
    }

    fn open_port(&mut self, settings: Serial) -> Option<&'static dyn Port> {
        self.set(settings.tx, true);
        self.configure(settings.tx, Mode::Output);
        self.configure(settings.rx, Mode::Input(Bias::PullUp));
        Some(crate::port::open(settings))
    }

    fn fill_random(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        // This enables the bias correction.
        RNG.config().write(|it| it.set_dercen(true));
        RNG.tasks_start().write_value(1);

        let is_filled = bytes.iter_mut().all(|byte| {
            RNG.events_valrdy().write_value(0);
            let is_ready = wait_for(self, TIMEOUT, &|| RNG.events_valrdy().read() != 0);
            *byte = RNG.value().read().value();
            is_ready
        });

        RNG.tasks_stop().write_value(1);
        is_filled.then_some(()).ok_or(NoEntropy)
    }
}
