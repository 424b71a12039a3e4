//! Register-level fake hardware that implements the embedded-hal traits, with handles through which tests inspect it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use async_trait::async_trait;
use embedded_hal::digital::{self, InputPin, OutputPin};
use embedded_hal::i2c::{self, I2c, NoAcknowledgeSource, Operation};
use embedded_hal::pwm::{self, SetDutyCycle};
use embedded_hal::spi::{self, SpiDevice};
use husk_engine::{Adc, Change, EdgeError, Edges, Hardware, OutputWiring, Peripheral, PeripheralKind, Sample};
use tokio::sync::mpsc;

/// A fake GPIO line. Clones refer to the same line.
#[derive(Clone, Debug, Default)]
pub(crate) struct Line {
    is_high: Arc<AtomicBool>,
    is_broken: Arc<AtomicBool>,
    watcher: Arc<Mutex<Option<mpsc::UnboundedSender<Change>>>>,
}

impl Line {
    pub(crate) fn is_high(&self) -> bool {
        self.is_high.load(Ordering::SeqCst)
    }

    /// Sets the level externally.
    pub(crate) fn set(&self, is_high: bool) {
        if self.is_high.swap(is_high, Ordering::SeqCst) != is_high
            && let Some(watcher) = &*self.watcher.lock().expect("a lock")
        {
            let _ = watcher.send(if is_high { Change::ToHigh } else { Change::ToLow });
        }
    }

    pub(crate) fn mark_broken(&self) {
        self.is_broken.store(true, Ordering::SeqCst);
    }

    /// Returns an output peripheral for this line.
    pub(crate) fn output(&self, label: &str, wiring: OutputWiring) -> Peripheral {
        let line = self.clone();
        Peripheral::new(PeripheralKind::Gpio, label, move || {
            line.set(wiring.safe != wiring.active_low);
            Ok(Hardware::output(Pin(line.clone()), wiring))
        })
    }

    /// Returns an input peripheral for this line.
    pub(crate) fn input(&self, label: &str, active_low: bool) -> Peripheral {
        let line = self.clone();
        Peripheral::new(PeripheralKind::Gpio, label, move || {
            let (sender, changes) = mpsc::unbounded_channel();
            *line.watcher.lock().expect("a lock") = Some(sender);
            Ok(Hardware::input(Pin(line.clone()), active_low, Some(Box::new(Changes(changes)))))
        })
    }

    /// Returns an input peripheral without edge detection.
    pub(crate) fn input_without_edges(&self, label: &str) -> Peripheral {
        let line = self.clone();
        Peripheral::new(PeripheralKind::Gpio, label, move || Ok(Hardware::input(Pin(line.clone()), false, None)))
    }
}

struct Pin(Line);

impl digital::ErrorType for Pin {
    type Error = digital::ErrorKind;
}

impl OutputPin for Pin {
    fn set_low(&mut self) -> Result<(), digital::ErrorKind> {
        self.drive(false)
    }

    fn set_high(&mut self) -> Result<(), digital::ErrorKind> {
        self.drive(true)
    }
}

impl Pin {
    fn drive(&self, is_high: bool) -> Result<(), digital::ErrorKind> {
        if self.0.is_broken.load(Ordering::SeqCst) {
            return Err(digital::ErrorKind::Other);
        }
        self.0.set(is_high);
        Ok(())
    }
}

impl InputPin for Pin {
    fn is_high(&mut self) -> Result<bool, digital::ErrorKind> {
        if self.0.is_broken.load(Ordering::SeqCst) { Err(digital::ErrorKind::Other) } else { Ok(self.0.is_high()) }
    }

    fn is_low(&mut self) -> Result<bool, digital::ErrorKind> {
        Ok(!self.is_high()?)
    }
}

struct Changes(mpsc::UnboundedReceiver<Change>);

#[async_trait]
impl Edges for Changes {
    async fn next(&mut self) -> Result<Change, EdgeError> {
        self.0.recv().await.ok_or_else(|| EdgeError("the line is gone".into()))
    }
}

/// An I2C bus with one sensor, which has 16-bit registers and a register pointer. Clones refer to the same sensor.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sensor {
    registers: Arc<Mutex<BTreeMap<u8, u16>>>,
    pointer: Arc<Mutex<u8>>,
    /// Log of the transactions, such as `w1r2`.
    pub(crate) seen: Arc<Mutex<Vec<String>>>,
    hangs: Arc<(Mutex<bool>, Condvar)>,
}

const SENSOR: u8 = 0x48;

impl Sensor {
    pub(crate) fn set(&self, register: u8, value: u16) {
        self.registers.lock().expect("a lock").insert(register, value);
    }

    pub(crate) fn get(&self, register: u8) -> u16 {
        self.registers.lock().expect("a lock").get(&register).copied().unwrap_or_default()
    }

    /// Makes transactions block, or unblocks them.
    pub(crate) fn hang(&self, hangs: bool) {
        *self.hangs.0.lock().expect("a lock") = hangs;
        self.hangs.1.notify_all();
    }

    pub(crate) fn bus(&self, label: &str, addresses: Option<Vec<u8>>) -> Peripheral {
        let sensor = self.clone();
        Peripheral::new(PeripheralKind::I2c, label, move || Ok(Hardware::i2c(Bus(sensor.clone()), addresses.clone())))
    }
}

struct Bus(Sensor);

impl i2c::ErrorType for Bus {
    type Error = i2c::ErrorKind;
}

impl I2c for Bus {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), i2c::ErrorKind> {
        let (hangs, free) = &*self.0.hangs;
        drop(free.wait_while(hangs.lock().expect("a lock"), |hangs| *hangs).expect("a lock"));
        if address != SENSOR {
            return Err(i2c::ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address));
        }
        let mut letters = String::new();
        for operation in operations {
            let mut pointer = self.0.pointer.lock().expect("a lock");
            match operation {
                Operation::Write(data) => {
                    letters += &format!("w{}", data.len());
                    if let [register, rest @ ..] = data {
                        *pointer = *register;
                        if let [high, low] = rest {
                            self.0.set(*register, u16::from_be_bytes([*high, *low]));
                        }
                    }
                }
                Operation::Read(buffer) => {
                    letters += &format!("r{}", buffer.len());
                    let bytes = self.0.get(*pointer).to_be_bytes();
                    buffer.iter_mut().zip(bytes.iter().cycle()).for_each(|(byte, value)| *byte = *value);
                }
            }
        }
        self.0.seen.lock().expect("a lock").push(letters);
        Ok(())
    }
}

/// An SPI flash chip that returns its three ID bytes for reads, and the inverted data for transfers.
pub(crate) struct Flash;

impl Flash {
    pub(crate) fn device(label: &str) -> Peripheral {
        Peripheral::new(PeripheralKind::Spi, label, || Ok(Hardware::spi(Flash)))
    }
}

impl spi::ErrorType for Flash {
    type Error = spi::ErrorKind;
}

impl SpiDevice for Flash {
    fn transaction(&mut self, operations: &mut [spi::Operation<'_, u8>]) -> Result<(), spi::ErrorKind> {
        for operation in operations {
            match operation {
                spi::Operation::Read(buffer) => {
                    buffer.iter_mut().zip([0xef, 0x40, 0x18].iter().cycle()).for_each(|(byte, id)| *byte = *id);
                }
                spi::Operation::TransferInPlace(data) => data.iter_mut().for_each(|byte| *byte = !*byte),
                spi::Operation::Write([0xff, ..]) => return Err(spi::ErrorKind::ModeFault),
                _ => {}
            }
        }
        Ok(())
    }
}

/// A fake PWM output.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fan(Arc<AtomicU16>);

impl Fan {
    pub(crate) fn duty(&self) -> u16 {
        self.0.load(Ordering::SeqCst)
    }

    pub(crate) fn device(&self, label: &str, safe: u16) -> Peripheral {
        let fan = self.clone();
        Peripheral::new(PeripheralKind::Pwm, label, move || Ok(Hardware::pwm(fan.clone(), safe)))
    }
}

impl pwm::ErrorType for Fan {
    type Error = pwm::ErrorKind;
}

impl SetDutyCycle for Fan {
    fn max_duty_cycle(&self) -> u16 {
        1000
    }

    fn set_duty_cycle(&mut self, duty: u16) -> Result<(), pwm::ErrorKind> {
        self.0.store(duty, Ordering::SeqCst);
        Ok(())
    }
}

struct Constant(Result<Sample, String>);

impl Adc for Constant {
    fn read(&mut self) -> Result<Sample, String> {
        self.0.clone()
    }
}

/// Returns an ADC channel that always returns `sample`.
pub(crate) fn adc(label: &str, sample: Result<Sample, String>) -> Peripheral {
    Peripheral::new(PeripheralKind::Adc, label, move || Ok(Hardware::adc(Constant(sample.clone()))))
}

/// Returns a serial port and its peer.
pub(crate) fn serial(label: &str) -> (Peripheral, tokio::io::DuplexStream) {
    let (near, far) = tokio::io::duplex(64);
    let near = Mutex::new(Some(near));
    let device = Peripheral::new(PeripheralKind::Serial, label, move || {
        let near = near.lock().expect("a lock").take();
        near.map(Hardware::serial).ok_or_else(|| "the cable is gone".to_owned())
    });
    (device, far)
}

/// Returns a peripheral that fails to open.
pub(crate) fn missing(kind: PeripheralKind, label: &str) -> Peripheral {
    Peripheral::new(kind, label, || Err("/dev/nowhere: no such file".to_owned()))
}
