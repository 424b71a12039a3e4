//! Type-erased peripheral drivers, for any implementation of the embedded-hal traits.

use std::fmt;
use std::sync::Arc;

use embedded_hal::digital::{InputPin, OutputPin};
use embedded_hal::i2c::I2c;
use embedded_hal::pwm::SetDutyCycle;
use embedded_hal::spi::SpiDevice;
use embedded_hal::{digital, i2c, pwm, spi};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;

use super::bindings::can::ErrorCode as CanError;
use super::bindings::serial::ErrorCode;
use super::can_connection::{Connection, Permissions, Socket};
use super::cause::note_failure;
use super::gpio::Edges;
use super::peripheral::Kind;
use super::port::{Drain, Port};

/// An ADC channel. embedded-hal 1.0 has no trait for this.
pub trait Adc: Send {
    /// Takes one sample.
    ///
    /// # Errors
    /// Returns a human-readable message on failure.
    fn read(&mut self) -> Result<Sample, String>;
}

/// A reading from an ADC channel.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Raw value reported by the ADC.
    pub raw: i32,
    /// Value scaled to the channel's unit.
    pub scaled: f64,
}

/// The driver of a peripheral.
pub struct Hardware(pub(super) Driver, Option<Box<IsConnected>>);

/// Function that returns whether the hardware that a driver has opened is still connected.
type IsConnected = dyn Fn() -> bool + Send;

/// Adds a check that runs before each use of a driver. Once it returns false, the peripheral is opened again.
pub fn with_connection_check(hardware: Hardware, is_connected: impl Fn() -> bool + Send + 'static) -> Hardware {
    Hardware(hardware.0, Some(Box::new(is_connected)))
}

/// Wraps a serial port that is closed as soon as `hang_up` completes. Must be called within a Tokio runtime.
pub fn serial_with_hang_up(
    port: impl AsyncRead + AsyncWrite + Send + 'static,
    hang_up: impl Future<Output = ()> + Send + 'static,
    drain: Drain,
) -> Hardware {
    let port = Arc::new(Port::new(port, hang_up, Some(drain)));
    husk_util::task::spawn(port.clone().close_on_hang_up());
    Hardware::new(Driver::Serial(port))
}

/// Wraps an open-drain output. A guest can also open it as an input, which has the level of the line.
pub fn open_drain(pin: impl OutputPin + InputPin + Send + 'static, wiring: Output) -> Hardware {
    let pin = OutputKind::OpenDrain(Box::new(Erased(pin)));
    Hardware::new(Driver::Output(OutputLine { pin, wiring, is_active: wiring.safe }))
}

/// Wraps a CAN socket whose filters are those of `permissions.receive`.
pub fn can_hardware(socket: impl Socket + 'static, permissions: Permissions) -> Hardware {
    Hardware::new(Driver::Can(Arc::new(Connection::new(Box::new(socket), permissions))))
}

pub(super) enum Driver {
    Output(OutputLine),
    Input(InputLine),
    I2c(I2cBus),
    Spi(Box<dyn SpiDevice<Error = spi::ErrorKind> + Send>),
    Pwm(PwmChannel),
    Adc(Box<dyn Adc>),
    Serial(Arc<Port>),
    Can(Arc<Connection>),
}

impl fmt::Debug for Hardware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hardware").field(&self.kind()).finish()
    }
}

/// Wiring of an output pin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// Whether the low level is the active one.
    pub active_low: bool,
    /// Whether the pin is active while it is unclaimed.
    pub safe: bool,
}

trait OpenDrainPin: OutputPin<Error = digital::ErrorKind> + InputPin + Send {}

impl<T: OutputPin<Error = digital::ErrorKind> + InputPin + Send> OpenDrainPin for T {}

enum OutputKind {
    PushPull(Box<dyn OutputPin<Error = digital::ErrorKind> + Send>),
    OpenDrain(Box<dyn OpenDrainPin>),
}

pub(super) struct OutputLine {
    pin: OutputKind,
    wiring: Output,
    is_active: bool,
}

pub(super) struct InputLine {
    pin: Box<dyn InputPin<Error = digital::ErrorKind> + Send>,
    pub(super) active_low: bool,
    /// Edge source, or `None` if the pin does not support edge detection.
    pub(super) edges: Option<Arc<Mutex<Box<dyn Edges>>>>,
}

pub(super) struct I2cBus {
    pub(super) bus: Box<dyn I2c<Error = i2c::ErrorKind> + Send>,
    /// Allowed addresses, or `None` to allow all.
    pub(super) addresses: Option<Vec<u8>>,
}

pub(super) struct PwmChannel {
    channel: Box<dyn SetDutyCycle<Error = pwm::ErrorKind> + Send>,
    safe: u16,
}

impl Hardware {
    fn new(driver: Driver) -> Self {
        Self(driver, None)
    }

    /// Wraps an output pin. The wiring takes effect with the first call.
    pub fn output(pin: impl OutputPin + Send + 'static, wiring: Output) -> Self {
        let pin = OutputKind::PushPull(Box::new(Erased(pin)));
        Self::new(Driver::Output(OutputLine { pin, wiring, is_active: wiring.safe }))
    }

    /// Wraps an input pin. If `active_low` is set, the low level is the active one.
    pub fn input(pin: impl InputPin + Send + 'static, active_low: bool, edges: Option<Box<dyn Edges>>) -> Self {
        let edges = edges.map(|edges| Arc::new(Mutex::new(edges)));
        Self::new(Driver::Input(InputLine { pin: Box::new(Erased(pin)), active_low, edges }))
    }

    /// Wraps an I2C bus. Access is restricted to `addresses` if they are given.
    pub fn i2c(bus: impl I2c + Send + 'static, addresses: Option<Vec<u8>>) -> Self {
        Self::new(Driver::I2c(I2cBus { bus: Box::new(Erased(bus)), addresses }))
    }

    /// Wraps an SPI device with its own chip select.
    pub fn spi(device: impl SpiDevice + Send + 'static) -> Self {
        Self::new(Driver::Spi(Box::new(Erased(device))))
    }

    /// Wraps a PWM output. `safe` is the duty cycle while it is unclaimed.
    pub fn pwm(channel: impl SetDutyCycle + Send + 'static, safe: u16) -> Self {
        Self::new(Driver::Pwm(PwmChannel { channel: Box::new(Erased(channel)), safe }))
    }

    /// Wraps an ADC channel.
    pub fn adc(channel: impl Adc + 'static) -> Self {
        Self::new(Driver::Adc(Box::new(channel)))
    }

    /// Wraps a serial port.
    pub fn serial(port: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self::new(Driver::Serial(Arc::new(Port::new(port, std::future::pending(), None))))
    }

    /// Returns the kind of peripheral.
    pub fn kind(&self) -> Kind {
        match &self.0 {
            Driver::Output(_) | Driver::Input(_) => Kind::Gpio,
            Driver::I2c(_) => Kind::I2c,
            Driver::Spi(_) => Kind::Spi,
            Driver::Pwm(_) => Kind::Pwm,
            Driver::Adc(_) => Kind::Adc,
            Driver::Serial(_) => Kind::Serial,
            Driver::Can(_) => Kind::Can,
        }
    }

    /// Returns false if the hardware has been unplugged since it was opened, even if it is back.
    pub(super) fn is_connected(&self) -> bool {
        let has_hung_up = match &self.0 {
            Driver::Serial(port) => port.is_closed(),
            Driver::Can(connection) => connection.is_closed(),
            _ => false,
        };
        !has_hung_up && self.1.as_ref().is_none_or(|is_connected| is_connected())
    }

    /// Closes the driver of hardware that is no longer connected.
    pub(super) fn disconnect(mut self) {
        match &self.0 {
            Driver::Serial(port) => port.close(ErrorCode::Closed),
            Driver::Can(connection) => connection.close(CanError::Closed),
            // This succeeds if only a symlink has changed, and the output still exists.
            _ => drop(self.make_safe()),
        }
    }

    /// Puts the peripheral in its safe state, which it has while unclaimed.
    pub(super) fn make_safe(&mut self) -> Result<(), String> {
        match &mut self.0 {
            Driver::Output(line) => {
                line.set(line.wiring.safe).map_err(|error| format!("cannot set safe state: {error}"))
            }
            Driver::Pwm(channel) => {
                channel.set(channel.safe).map_err(|error| format!("cannot set safe state: {error}"))
            }
            Driver::Serial(port) => {
                port.close(ErrorCode::Other);
                Ok(())
            }
            Driver::Can(connection) => {
                connection.close(CanError::Other);
                Ok(())
            }
            Driver::Input(_) | Driver::I2c(_) | Driver::Spi(_) | Driver::Adc(_) => Ok(()),
        }
    }

    /// Returns whether the driver stays open while unclaimed. Lines do, because any process could take a released line,
    /// and the level of a released output depends on the chip.
    pub(super) fn stays_open(&self) -> bool {
        matches!(self.0, Driver::Output(_) | Driver::Input(_) | Driver::Pwm(_))
    }
}

impl OutputLine {
    pub(super) fn set(&mut self, is_active: bool) -> Result<(), digital::ErrorKind> {
        let level = (is_active != self.wiring.active_low).into();
        match &mut self.pin {
            OutputKind::PushPull(pin) => pin.set_state(level)?,
            OutputKind::OpenDrain(pin) => pin.set_state(level)?,
        }
        self.is_active = is_active;
        Ok(())
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    pub(super) fn is_open_drain(&self) -> bool {
        matches!(self.pin, OutputKind::OpenDrain(_))
    }

    /// Returns whether the line of an open drain has its active level, which other equipment can cause too.
    pub(super) fn sense(&mut self) -> Option<bool> {
        let OutputKind::OpenDrain(pin) = &mut self.pin else { return None };
        Some(pin.is_high().ok()? != self.wiring.active_low)
    }
}

impl InputLine {
    pub(super) fn is_active(&mut self) -> Result<bool, digital::ErrorKind> {
        Ok(self.pin.is_high()? != self.active_low)
    }
}

impl PwmChannel {
    pub(super) fn max(&self) -> u16 {
        self.channel.max_duty_cycle()
    }

    pub(super) fn set(&mut self, duty: u16) -> Result<(), pwm::ErrorKind> {
        self.channel.set_duty_cycle(duty)
    }
}

/// Adapter that reduces a driver's errors to their embedded-hal kinds.
struct Erased<T>(T);

/// Returns a function that reduces an error to its kind, and notes it if that kind is `other`.
fn reduce<E: fmt::Debug, K: PartialEq>(kind: impl FnOnce(&E) -> K, other: K) -> impl FnOnce(E) -> K {
    move |error| {
        let kind = kind(&error);
        if kind == other {
            note_failure(&format_args!("{error:?}"));
        }
        kind
    }
}

impl<T: digital::ErrorType> digital::ErrorType for Erased<T> {
    type Error = digital::ErrorKind;
}

impl<T: OutputPin> OutputPin for Erased<T> {
    fn set_low(&mut self) -> Result<(), digital::ErrorKind> {
        self.0.set_low().map_err(reduce(digital::Error::kind, digital::ErrorKind::Other))
    }

    fn set_high(&mut self) -> Result<(), digital::ErrorKind> {
        self.0.set_high().map_err(reduce(digital::Error::kind, digital::ErrorKind::Other))
    }
}

impl<T: InputPin> InputPin for Erased<T> {
    fn is_high(&mut self) -> Result<bool, digital::ErrorKind> {
        self.0.is_high().map_err(reduce(digital::Error::kind, digital::ErrorKind::Other))
    }

    fn is_low(&mut self) -> Result<bool, digital::ErrorKind> {
        self.0.is_low().map_err(reduce(digital::Error::kind, digital::ErrorKind::Other))
    }
}

impl<T: i2c::ErrorType> i2c::ErrorType for Erased<T> {
    type Error = i2c::ErrorKind;
}

impl<T: I2c> I2c for Erased<T> {
    fn transaction(&mut self, address: u8, operations: &mut [i2c::Operation<'_>]) -> Result<(), i2c::ErrorKind> {
        self.0.transaction(address, operations).map_err(reduce(i2c::Error::kind, i2c::ErrorKind::Other))
    }
}

impl<T: spi::ErrorType> spi::ErrorType for Erased<T> {
    type Error = spi::ErrorKind;
}

impl<T: SpiDevice> SpiDevice for Erased<T> {
    fn transaction(&mut self, operations: &mut [spi::Operation<'_, u8>]) -> Result<(), spi::ErrorKind> {
        self.0.transaction(operations).map_err(reduce(spi::Error::kind, spi::ErrorKind::Other))
    }
}

impl<T: pwm::ErrorType> pwm::ErrorType for Erased<T> {
    type Error = pwm::ErrorKind;
}

impl<T: SetDutyCycle> SetDutyCycle for Erased<T> {
    fn max_duty_cycle(&self) -> u16 {
        self.0.max_duty_cycle()
    }

    fn set_duty_cycle(&mut self, duty: u16) -> Result<(), pwm::ErrorKind> {
        self.0.set_duty_cycle(duty).map_err(reduce(pwm::Error::kind, pwm::ErrorKind::Other))
    }
}
