//! The pins, the ADC and the random number generator. The HAL selects pins by type, and its generator waits without a timeout,
//! so this module uses the registers.

use embassy_rp::pac::{ADC, IO_BANK0, PADS_BANK0, SIO, TRNG};
use embassy_time::{Duration, block_for};
use husk_mcu::wire::pin_marker;
use husk_mcu::wire::pins::{Bias, Device, Serial};
use husk_mcu::{Chip, Mode, NoEntropy, Port};
use husk_mcu_rt::chip::{self, ErrorKind, Operation, wait_for};

// Functions of a pin. The pins of a UART's flow control carry its data under the second one.
const UART: u8 = 2;
const UART_AUXILIARY: u8 = 11;
const SOFTWARE: u8 = 5;
const NO_FUNCTION: u8 = 31;

/// Cycles for a level to pass a pad and the input synchronizer.
const INPUT_CYCLES: u32 = 4;
/// Timeouts for a step of a conversion and for a block of random bits, in microseconds.
const ADC_TIMEOUT: u32 = 1000;
const TRNG_TIMEOUT: u32 = 20_000;
/// Cycles between two samples of the ring oscillator. With fewer, the generator's health checks fail more often.
const TRNG_SAMPLE_CYCLES: u32 = 100;
const TRNG_ATTEMPTS: usize = 8;

#[derive(Default)]
pub(crate) struct Pins {
    /// Bit set of the open-drain pins, whose level is set by enabling their driver.
    open_drain: u32,
}

impl Pins {
    /// Returns 192 random bits, or `None` if a health check has failed.
    fn random_block(&mut self) -> Option<[[u8; 4]; 6]> {
        // Only a reset clears a failed autocorrelation check. The read provides the delay that must follow it.
        TRNG.trng_sw_reset().write(|it| it.set_trng_sw_reset(true));
        TRNG.trng_sw_reset().read();
        TRNG.trng_config().write(|it| it.set_rnd_src_sel(1));
        TRNG.sample_cnt1().write_value(TRNG_SAMPLE_CYCLES);
        // The boot ROM bypasses the checks.
        TRNG.trng_debug_control().write(|it| it.0 = 0);
        TRNG.rnd_source_enable().write(|it| it.set_rnd_src_en(true));

        let is_valid = || TRNG.trng_valid().read().ehr_valid();
        wait_for(self, TRNG_TIMEOUT, &|| is_valid() || TRNG.rng_isr().read().autocorr_err());
        let words = [
            TRNG.ehr_data0(),
            TRNG.ehr_data1(),
            TRNG.ehr_data2(),
            TRNG.ehr_data3(),
            TRNG.ehr_data4(),
            TRNG.ehr_data5(),
        ];
        let block = is_valid().then(|| words.map(|word| word.read().to_le_bytes()));

        TRNG.rnd_source_enable().write(|it| it.set_rnd_src_en(false));
        block
    }
}

/// Gives a pin its function, and then ends the isolation of its pad.
fn connect(pin: u8, function: u8, bias: Bias) {
    IO_BANK0.gpio(pin.into()).ctrl().write(|it| it.set_funcsel(function));
    PADS_BANK0.gpio(pin.into()).modify(|pad| {
        pad.set_ie(matches!(function, UART | UART_AUXILIARY));
        pad.set_od(function == NO_FUNCTION);
        pad.set_pue(bias == Bias::PullUp);
        pad.set_pde(bias == Bias::PullDown);
        pad.set_iso(false);
    });
}

impl Chip for Pins {
    fn marker(&self) -> &'static [u8] {
        pin_marker!("rp2350")
    }

    fn default_device(&self, index: usize) -> Option<Device<'static>> {
        Device::standard(index, [25, 15, 5, 4])
    }

    fn transact(&mut self, pins: [u8; 2], address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        chip::transact(self, pins, address, operations)
    }

    fn configure(&mut self, pin: u8, mode: Mode) {
        // A reset of only the CPU leaves the drivers enabled.
        let drivers = SIO.gpio_oe(0);
        let change = if let Mode::Output = mode { drivers.value_set() } else { drivers.value_clr() };
        change.write_value(1 << pin);

        match mode {
            Mode::Input(bias) => connect(pin, SOFTWARE, bias),
            Mode::Output => connect(pin, SOFTWARE, Bias::Disabled),
            Mode::Analog => connect(pin, NO_FUNCTION, Bias::Disabled),
            Mode::OpenDrain => {
                self.open_drain |= 1 << pin;
                SIO.gpio_out(0).value_clr().write_value(1 << pin);
                connect(pin, SOFTWARE, Bias::PullUp);
            }
        }
    }

    fn set(&mut self, pin: u8, is_high: bool) {
        let change = match (self.open_drain >> pin & 1 == 1, is_high) {
            (true, true) => SIO.gpio_oe(0).value_clr(),
            (true, false) => SIO.gpio_oe(0).value_set(),
            (false, true) => SIO.gpio_out(0).value_set(),
            (false, false) => SIO.gpio_out(0).value_clr(),
        };
        change.write_value(1 << pin);
    }

    /// An enabled input buffer leaks enough current to hold a released line high against a pull-down resistor (erratum
    /// RP2350-E9), so it is enabled only for the read.
    fn get(&self, pin: u8) -> bool {
        let pad = PADS_BANK0.gpio(pin.into());
        cortex_m::interrupt::free(|_| {
            pad.modify(|it| it.set_ie(true));
            cortex_m::asm::dsb();
            cortex_m::asm::delay(INPUT_CYCLES);

            let levels = SIO.gpio_in(0).read();
            pad.modify(|it| it.set_ie(false));
            levels >> pin & 1 == 1
        })
    }

    fn delay(&mut self, micros: u32) {
        // The timer counts microseconds, and its next step may be immediate.
        block_for(Duration::from_micros(u64::from(micros) + 1));
    }

    fn sample(&mut self, channel: u8) -> Option<i16> {
        for starts in [false, true] {
            ADC.cs().write(|it| {
                it.set_en(true);
                it.set_ainsel(channel);
                it.set_start_once(starts);
            });
            wait_for(self, ADC_TIMEOUT, &|| ADC.cs().read().ready()).then_some(())?;
        }

        (!ADC.cs().read().err()).then(|| ADC.result().read().result() as i16)
    }

    fn open_port(&mut self, settings: Serial) -> Option<&'static dyn Port> {
        for pin in [settings.tx, settings.rx] {
            connect(pin, if pin % 4 < 2 { UART } else { UART_AUXILIARY }, Bias::PullUp);
        }
        Some(crate::port::open(settings))
    }

    fn fill_random(&mut self, bytes: &mut [u8]) -> Result<(), NoEntropy> {
        for part in bytes.chunks_mut(24) {
            let block = (0..TRNG_ATTEMPTS).find_map(|_| self.random_block()).ok_or(NoEntropy)?;
            part.copy_from_slice(&block.as_flattened()[..part.len()]);
        }
        Ok(())
    }
}
