//! The pins, ADC1, the serial port of guests and the random number generator. The HAL selects pins by type, so this module uses
//! the registers. PA0 is pin 0, PB0 is pin 16, and PC0 is pin 32.

use cortex_m_rt::exception;
use husk_mcu::wire::pin_marker;
use husk_mcu::wire::pins::{Bias, Device, Serial};
use husk_mcu::{Chip, Mode, NoEntropy, Port};
use husk_mcu_rt::Register;
use husk_mcu_rt::chip::{self, ErrorKind, Operation, wait_for};
use husk_mcu_rt::serial::{Buffered, Stm32Usart};
use stm32f4xx_hal::pac::{ADC_COMMON, ADC1, GPIOA, RCC, RNG, TIM2};

use crate::timer;

// Register offsets of a port.
const MODER: usize = 0x00;
const OTYPER: usize = 0x04;
const PUPDR: usize = 0x0c;
const IDR: usize = 0x10;
const BSRR: usize = 0x18;
const AFR: usize = 0x20;

// Values of MODER.
const INPUT: u32 = 0;
const OUTPUT: u32 = 1;
const ALTERNATE: u32 = 2;
const ANALOG: u32 = 3;

/// PB2, which switches on the power of the pin header.
const HEADER_POWER: u8 = 18;
/// Timeout for a conversion or a random number in microseconds.
const TIMEOUT: u32 = 1000;
/// Time for the ADC to power up in microseconds.
const ADC_START: u32 = 3;

static PORT: Buffered<Stm32Usart, 64> = Buffered::closed();

pub(crate) struct Pins<'a> {
    pub(crate) rcc: &'a RCC,
    pub(crate) timer: &'a TIM2,
    pub(crate) adc: &'a ADC1,
    pub(crate) rng: &'a RNG,
}

impl Pins<'_> {
    /// Enables the clocks, except that of port C, which the console has enabled.
    pub(crate) fn start(&mut self, common: &ADC_COMMON) {
        self.rcc.ahb1enr().modify(|_, it| it.gpioaen().set_bit().gpioben().set_bit());
        self.rcc.ahb2enr().modify(|_, it| it.rngen().set_bit());
        self.rcc.apb2enr().modify(|_, it| it.adc1en().set_bit());
        self.delay(1);

        // The ADC runs at 21 MHz, and converts one channel with the longest sampling time, which suits weak sources.
        common.ccr().write(|it| it.adcpre().div4());
        self.adc.sqr1().reset();
        // SAFETY: the bits are those of the 19 channels.
        unsafe {
            self.adc.smpr1().write(|it| it.bits(0x07ff_ffff));
            self.adc.smpr2().write(|it| it.bits(0x3fff_ffff));
        }

        self.set(HEADER_POWER, true);
        self.configure(HEADER_POWER, Mode::Output);
    }

    fn random_word(&mut self) -> Result<u32, NoEntropy> {
        let rng = self.rng;
        let is_ready = wait_for(self, TIMEOUT, &|| rng.sr().read().drdy().bit());
        let word = rng.dr().read().bits();
        if is_ready && !rng.sr().read().seis().bit() { Ok(word) } else { Err(NoEntropy) }
    }
}

fn register(pin: u8, offset: usize) -> Register<u32> {
    // SAFETY: the ports follow each other at this distance.
    unsafe { Register::at(GPIOA::ptr() as usize + 0x400 * usize::from(pin / 16) + offset) }
}

/// Sets a pin's field in registers that have `width` bits for each pin.
fn set_field(pin: u8, offset: usize, width: usize, value: u32) {
    let bit = usize::from(pin % 16) * width;
    let register = register(pin, offset + bit / 32 * 4);
    let mask = (1 << width) - 1;
    register.write(register.read() & !(mask << (bit % 32)) | value << (bit % 32));
}

impl Chip for Pins<'_> {
    fn marker(&self) -> &'static [u8] {
        pin_marker!("stm32f405")
    }

    fn default_device(&self, index: usize) -> Option<Device<'static>> {
        // PA10, PB11, PB6 and PB7.
        Device::standard(index, [10, 27, 22, 23])
    }

    fn transact(&mut self, pins: [u8; 2], address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        chip::transact(self, pins, address, operations)
    }

    fn configure(&mut self, pin: u8, mode: Mode) {
        let (direction, bias) = match mode {
            Mode::Input(bias) => (INPUT, bias),
            Mode::Output | Mode::OpenDrain => (OUTPUT, Bias::Disabled),
            Mode::Analog => (ANALOG, Bias::Disabled),
        };

        set_field(pin, OTYPER, 1, matches!(mode, Mode::OpenDrain).into());
        // The variants have the register's values.
        set_field(pin, PUPDR, 2, bias as u32);
        set_field(pin, MODER, 2, direction);
    }

    fn set(&mut self, pin: u8, is_high: bool) {
        register(pin, BSRR).write(1 << (pin % 16 + if is_high { 0 } else { 16 }));
    }

    fn get(&self, pin: u8) -> bool {
        register(pin, IDR).read() >> (pin % 16) & 1 == 1
    }

    fn delay(&mut self, micros: u32) {
        timer::delay(self.timer, micros);
    }

    fn sample(&mut self, channel: u8) -> Option<i16> {
        let adc = self.adc;
        // SAFETY: the chip has this channel.
        adc.sqr3().write(|it| unsafe { it.bits(channel.into()) });
        adc.cr2().write(|it| it.adon().set_bit());
        self.delay(ADC_START);

        adc.cr2().write(|it| it.adon().set_bit().swstart().set_bit());
        let is_done = wait_for(self, TIMEOUT, &|| adc.sr().read().eoc().bit());
        let sample = adc.dr().read().bits() as i16;

        adc.cr2().reset();
        is_done.then_some(sample)
    }

    fn open_port(&mut self, settings: Serial) -> Option<&'static dyn Port> {
        self.rcc.apb1enr().modify(|_, it| it.usart2en().set_bit().usart3en().set_bit().uart4en().set_bit());
        self.rcc.apb2enr().modify(|_, it| it.usart1en().set_bit());

        for pin in [settings.tx, settings.rx] {
            set_field(pin, PUPDR, 2, Bias::PullUp as u32);
            set_field(pin, AFR, 4, if settings.unit == 4 { 8 } else { 7 });
            set_field(pin, MODER, 2, ALTERNATE);
        }
        // SAFETY: this is that chip.
        Some(PORT.open(|| unsafe { Stm32Usart::start(settings) }))
    }

    fn fill_random(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        // A restart is the recovery from a seed error.
        self.rng.sr().write(|it| it.seis().clear_bit());
        self.rng.cr().reset();
        self.rng.cr().write(|it| it.rngen().set_bit());

        // The first word serves only for the comparison, which detects a stuck generator.
        let mut last = self.random_word()?;
        for byte in bytes {
            let word = self.random_word()?;
            if core::mem::replace(&mut last, word) == word {
                return Err(NoEntropy);
            }
            *byte = word as u8;
        }
        Ok(())
    }
}

/// Handles the interrupt of whichever UART the port uses.
#[exception]
unsafe fn DefaultHandler(_: i16) {
    PORT.serve();
}
