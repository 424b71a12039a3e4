//! Firmware for a real Netduino Plus 2, based on `stm32f4xx-hal`. **It runs under Renode, but has never run on
//! hardware.**
//!
//! It has the limits of `netduinoplus2` and accepts that board's bundles. The console is USART6 (PC6, PC7) at 115,200
//! baud. Without a pin table, `led` is PA10, `button` is PB11, and `bus0` has its clock on PB6 and its data on PB7.

#![no_std]
#![no_main]

mod pins;
mod timer;

use cortex_m_rt::entry;
use husk_mcu::wire::NETDUINOPLUS2;
use husk_mcu::wire::message::Cause;
use husk_mcu::{Console, Flash, FlashError, Hardware, NodeHardware, Watchdog};
use husk_mcu_rt::{Core, arch};
use stm32f4xx_hal::flash::FlashExt;
use stm32f4xx_hal::pac::{self, interrupt};
use stm32f4xx_hal::prelude::*;
use stm32f4xx_hal::rcc::Config;
use stm32f4xx_hal::serial::Tx;
use stm32f4xx_hal::watchdog::IndependentWatchdog;

struct Usart(Tx<pac::USART6>);

impl Console for Usart {
    fn read(&mut self) -> Option<u8> {
        arch::received()
    }

    fn write(&mut self, byte: u8) {
        let _ = stm32f4xx_hal::block!(self.0.write(byte));
    }
}

#[interrupt]
fn USART6() {
    // SAFETY: no other code uses the receiver. Reading both registers also clears an overrun.
    let usart = unsafe { pac::USART6::steal() };
    usart.sr().read();
    arch::receive(usart.dr().read().bits() as u8);
}

struct InternalFlash(pac::FLASH);

impl InternalFlash {
    /// Clears the error flags. They stay set until then, so one error would make all later operations fail.
    fn clear_errors(&mut self) {
        /// PGSERR, PGPERR, PGAERR, WRPERR and OPERR.
        const ERRORS: u32 = 0xf2;
        // SAFETY: writing 1 to a flag only clears it.
        self.0.sr().write(|sr| unsafe { sr.bits(ERRORS) });
    }

    /// Invalidates the flash data cache after a write or erase, because it still holds the old contents.
    fn invalidate_cache<E>(&mut self, done: Result<(), E>) -> Result<(), FlashError> {
        self.0.acr().modify(|_, acr| acr.dcen().clear_bit());
        self.0.acr().modify(|_, acr| acr.dcrst().set_bit());
        self.0.acr().modify(|_, acr| acr.dcrst().clear_bit().dcen().set_bit());
        done.map_err(|_| FlashError)
    }
}

impl Flash for InternalFlash {
    fn address(&self) -> usize {
        self.0.address()
    }

    fn erase(&mut self, at: usize) -> Result<(), FlashError> {
        let sector = self.0.sector(at).ok_or(FlashError)?;
        self.clear_errors();
        let unlocked = self.0.unlocked();
        // SAFETY: `unlocked` excludes all other access to the registers, and the chip has a sector with this number.
        let flash = unsafe {
            let flash = pac::FLASH::steal();
            // The HAL erases bytewise, which is the slowest mode. The board's 3.3 V allow 32 bits at a time.
            flash.cr().modify(|_, cr| cr.psize().psize32().snb().bits(sector.number).ser().set_bit().pg().clear_bit());
            flash
        };
        flash.cr().modify(|_, cr| cr.strt().set_bit());
        while flash.sr().read().bsy().bit() {}
        let status = flash.sr().read();
        let has_failed = status.pgserr().bit() || status.wrperr().bit() || status.operr().bit();
        drop(unlocked);
        self.invalidate_cache(if has_failed { Err(FlashError) } else { Ok(()) })
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError> {
        self.clear_errors();
        let done = self.0.unlocked().program(at, bytes.iter());
        self.invalidate_cache(done)
    }
}

struct Iwdg(IndependentWatchdog);

impl Watchdog for Iwdg {
    fn feed(&mut self) {
        self.0.feed();
    }
}

/// Returns the reset cause from the chip's reset flags, and clears them.
fn cause(rcc: &pac::RCC) -> Cause {
    let flags = rcc.csr().read();
    rcc.csr().modify(|_, csr| csr.rmvf().set_bit());
    match (flags.wdgrstf().bit(), flags.borrstf().bit(), flags.porrstf().bit()) {
        (true, ..) => Cause::Watchdog,
        (_, true, false) => Cause::BrownOut,
        _ => Cause::PowerOn,
    }
}

#[entry]
fn main() -> ! {
    let chip = pac::Peripherals::take().expect("taken once");
    let cause = husk_mcu_rt::cause().unwrap_or(cause(&chip.RCC));
    let mut watchdog = IndependentWatchdog::new(chip.IWDG);
    watchdog.start(20.secs());
    let mut rcc = chip.RCC.freeze(Config::hse(25.MHz()).sysclk(168.MHz()));
    arch::start(rcc.clocks.sysclk().raw(), pac::Interrupt::USART6 as usize);
    let c = chip.GPIOC.split(&mut rcc);
    let (sender, mut receiver) =
        chip.USART6.serial((c.pc6, c.pc7), 115_200.bps(), &mut rcc).expect("a baud rate").split();
    receiver.listen();
    timer::start(&chip.TIM2, &mut rcc);

    let mut pins = pins::Pins { rcc: &rcc, timer: &chip.TIM2, adc: &chip.ADC1, rng: &chip.RNG };
    pins.start(&chip.ADC_COMMON);

    let hardware = Hardware {
        cause,
        processor: &Core,
        clock: &mut timer::Uptime::new(&chip.TIM2),
        flash: &mut InternalFlash(chip.FLASH),
        console: &mut Usart(sender),
        watchdog: &mut arch::TicksAnd(Iwdg(watchdog)),
        devices: &mut [],
    };
    husk_mcu::run!(NETDUINOPLUS2, hardware, NodeHardware::default(), &mut pins)
}
