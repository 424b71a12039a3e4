//! What QEMU's boards lack, behind the traits that real ones have: a flash that can be written, pins, and a bus with a sensor.

use core::convert::Infallible;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

use embedded_hal::digital::{self, InputPin, OutputPin, StatefulOutputPin};
use embedded_hal::i2c::{self, ErrorKind, I2c, NoAcknowledgeSource, Operation};
use husk_mcu::{Flash, FlashError};
use husk_mcu_wire::{Board, SECTOR};
use semihosting::fs::File;
use semihosting::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

/// As [`husk_mcu::run!`], with these stand-ins: the board, the address of its flash, its console, and what is its clock and its watchdog.
#[macro_export]
macro_rules! run_emulated {
    ($board:expr, $flash:expr, $console:expr, $timer:expr) => {{
        use husk_mcu::{Device, Hardware, wire::message::Cause};
        use $crate::emulated::{FileFlash, Lm75, Wire};
        let (mut led, mut button, mut sensor) = (Wire, Wire, Lm75::default());
        let hardware = Hardware {
            cause: $crate::cause().unwrap_or(Cause::PowerOn),
            processor: &$crate::Core,
            clock: &mut $timer,
            flash: &mut FileFlash::open(&$board, $flash),
            console: &mut $console,
            watchdog: &mut $timer,
            devices: &mut [Device::Output(&mut led), Device::Input(&mut button), Device::I2c(&mut sensor)],
        };
        husk_mcu::run!($board, hardware)
    }};
}

/// Bytes that are changed at a time, so that the end of QEMU leaves a write half done, as a brown-out does.
const PIECE: usize = 64;

/// The file `flash.bin` where QEMU runs. What is read from a file by semihosting is put in place by QEMU, also into a ROM.
pub struct FileFlash {
    address: usize,
}

impl FileFlash {
    /// With what the file has now: after a reset QEMU has put back what it had at its own start.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn open(board: &Board, address: usize) -> Self {
        let flash = Self { address };
        flash.change(board.key().end, board.state().end - board.key().end, &|_| Ok(())).expect("flash.bin");
        flash
    }

    /// The file is never left open: QEMU would keep it so over a reset.
    fn change(&self, at: usize, length: usize, write: &dyn Fn(&File) -> io::Result<()>) -> Result<(), FlashError> {
        let change = || {
            let mut file = File::options().read(true).write(true).open(c"flash.bin")?;
            file.seek(SeekFrom::Start(at as u64))?;
            write(&file)?;
            file.seek(SeekFrom::Start(at as u64))?;
            // SAFETY: who changes the flash uses nothing of what was there.
            file.read_exact(unsafe { core::slice::from_raw_parts_mut((self.address + at) as *mut u8, length) })
        };
        change().map_err(|_| FlashError)
    }
}

impl Flash for FileFlash {
    fn address(&self) -> usize {
        self.address
    }

    fn erase(&mut self, at: usize) -> Result<(), FlashError> {
        self.change(at, SECTOR, &|mut file| (0..SECTOR / PIECE).try_for_each(|_| file.write_all(&[0xff; PIECE])))
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError> {
        self.change(at, bytes.len(), &|mut file| {
            // SAFETY: it is within the flash.
            let mut before = (self.address + at..).map(|at| unsafe { (at as *const u8).read_volatile() });
            bytes.chunks(PIECE).try_for_each(|piece| {
                let cleared: heapless::Vec<u8, PIECE> =
                    piece.iter().zip(&mut before).map(|(new, old)| new & old).collect();
                file.write_all(&cleared)
            })
        })
    }
}

static IS_HIGH: AtomicBool = AtomicBool::new(false);

/// Either end of a wire from an output to an input.
pub struct Wire;

impl digital::ErrorType for Wire {
    type Error = Infallible;
}

impl OutputPin for Wire {
    fn set_low(&mut self) -> Result<(), Infallible> {
        IS_HIGH.store(false, Relaxed);
        Ok(())
    }

    fn set_high(&mut self) -> Result<(), Infallible> {
        IS_HIGH.store(true, Relaxed);
        Ok(())
    }
}

impl StatefulOutputPin for Wire {
    fn is_set_high(&mut self) -> Result<bool, Infallible> {
        self.is_high()
    }

    fn is_set_low(&mut self) -> Result<bool, Infallible> {
        self.is_low()
    }
}

impl InputPin for Wire {
    fn is_high(&mut self) -> Result<bool, Infallible> {
        Ok(IS_HIGH.load(Relaxed))
    }

    fn is_low(&mut self) -> Result<bool, Infallible> {
        Ok(!IS_HIGH.load(Relaxed))
    }
}

/// A bus with the registers of an LM75 at 0x48. The [`Wire`] heats it: each reading is half a degree more or less than the last.
pub struct Lm75 {
    pointer: usize,
    /// Temperature, configuration, hysteresis, alarm; in 1/256 °C.
    registers: [i16; 4],
}

impl Default for Lm75 {
    fn default() -> Self {
        Self { pointer: 0, registers: [20 << 8, 0, 75 << 8, 80 << 8] }
    }
}

impl i2c::ErrorType for Lm75 {
    type Error = ErrorKind;
}

impl I2c for Lm75 {
    fn transaction(&mut self, address: u8, operations: &mut [Operation<'_>]) -> Result<(), ErrorKind> {
        if address != 0x48 {
            return Err(ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address));
        }
        for operation in operations {
            match operation {
                Operation::Write([]) => {}
                Operation::Write([pointer, value @ ..]) => {
                    self.pointer = usize::from(pointer & 3);
                    if let (1.., [high, low @ ..]) = (self.pointer, value) {
                        self.registers[self.pointer] = i16::from_be_bytes([*high, low.first().map_or(0, |low| *low)]);
                    }
                }
                Operation::Read(bytes) => {
                    let register = &mut self.registers[self.pointer];
                    if self.pointer == 0 {
                        *register = (*register + if IS_HIGH.load(Relaxed) { 128 } else { -128 }).clamp(0, 100 << 8);
                    }
                    bytes.iter_mut().zip(register.to_be_bytes()).for_each(|(byte, value)| *byte = value);
                }
            }
        }
        Ok(())
    }
}
