//! Emulations of hardware that QEMU's boards lack: writable flash, pins, and a bus with a sensor. They implement the
//! same traits as real hardware.

mod chip;

use core::convert::Infallible;
use core::ops::Range;
use core::sync::atomic::AtomicBool;
use core::sync::atomic::Ordering::Relaxed;

use embedded_hal::digital::{self, InputPin, OutputPin, StatefulOutputPin};
use embedded_hal::i2c::{self, ErrorKind, I2c, NoAcknowledgeSource, Operation};
use husk_mcu::{Flash, FlashError};
use husk_mcu_wire::{Board, SECTOR, node};
use semihosting::fs::File;
use semihosting::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

pub use self::chip::SimulatedChip;

/// Calls [`husk_mcu::run!`] with the emulated hardware. Takes the board, the flash address, the console, and a timer
/// that serves as both clock and watchdog. A node adds its `NodeHardware`, and a board that reads pin tables also its chip.
#[macro_export]
macro_rules! run_emulated {
    ($board:expr, $flash:expr, $console:expr, $timer:expr) => {
        $crate::run_emulated!($board, $flash, $console, $timer, husk_mcu::NodeHardware::default())
    };
    ($board:expr, $flash:expr, $console:expr, $timer:expr, $node:expr) => {{
        let chip = $crate::emulated::SimulatedChip::new(husk_mcu::wire::pin_marker!("fixed"), $timer, |_| None);
        $crate::run_emulated!($board, $flash, $console, $timer, $node, chip)
    }};
    ($board:expr, $flash:expr, $console:expr, $timer:expr, $node:expr, $chip:expr) => {{
        use husk_mcu::Hardware;
        use husk_mcu::wire::message::Cause;
        use $crate::emulated::FileFlash;
        let mut chip = $chip;
        let hardware = Hardware {
            cause: $crate::cause().unwrap_or(Cause::PowerOn),
            processor: &$crate::Core,
            clock: &mut $timer,
            flash: &mut FileFlash::open(&$board, $flash),
            console: &mut $console,
            watchdog: &mut $timer,
            devices: &mut [],
        };
        husk_mcu::run!($board, hardware, $node, &mut chip)
    }};
}

/// Number of bytes written at a time, so that killing QEMU leaves a partial write, as a brown-out does.
const CHUNK_BYTES: usize = 64;
/// Size of an erase page in bytes, as in most serial NOR flash.
const PAGE_BYTES: usize = 4096;

/// Flash backed by the file `flash.bin` in QEMU's working directory. A semihosting read makes QEMU store the data, even
/// into ROM.
pub struct FileFlash {
    address: usize,
}

impl FileFlash {
    /// Loads the current contents of the file. This is needed because on a reset QEMU restores the contents from its
    /// own start.
    ///
    /// # Panics
    /// Panics if the file does not exist.
    pub fn open(board: &Board, address: usize) -> Self {
        let flash = Self { address };
        flash.change(board.key().end, board.state().end - board.key().end, &|_| Ok(())).expect("flash.bin");
        if node::has_room(board) {
            // Only the image of a node is this long.
            let _ = flash.change(board.state().end, node::flash_size(board) - board.state().end, &|_| Ok(()));
        }
        flash
    }

    /// Loads the current contents of a range that [`open`](Self::open) omits: the firmware, which a boot loader changes.
    pub fn reload(&mut self, range: Range<usize>) -> Result<(), FlashError> {
        self.change(range.start, range.len(), &|_| Ok(()))
    }

    /// Sets all bits of a range.
    fn fill(&self, at: usize, length: usize) -> Result<(), FlashError> {
        self.change(at, length, &|mut file| {
            (0..length / CHUNK_BYTES).try_for_each(|_| file.write_all(&[0xff; CHUNK_BYTES]))
        })
    }

    /// Writes to the file and reloads the range. The file is always closed again, because QEMU would keep it open
    /// across a reset.
    fn change(&self, at: usize, length: usize, write: &dyn Fn(&File) -> io::Result<()>) -> Result<(), FlashError> {
        let change = || {
            let mut file = File::options().read(true).write(true).open(c"flash.bin")?;
            file.seek(SeekFrom::Start(at as u64))?;
            write(&file)?;
            file.seek(SeekFrom::Start(at as u64))?;
            // SAFETY: a caller that changes the flash holds no reference to the old contents.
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
        self.fill(at, SECTOR)
    }

    fn page_size(&self) -> usize {
        PAGE_BYTES
    }

    fn erase_page(&mut self, at: usize) -> Result<(), FlashError> {
        self.fill(at, PAGE_BYTES)
    }

    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError> {
        self.change(at, bytes.len(), &|mut file| {
            // SAFETY: the address is within the flash.
            let mut before = (self.address + at..).map(|at| unsafe { (at as *const u8).read_volatile() });
            bytes.chunks(CHUNK_BYTES).try_for_each(|piece| {
                let cleared: heapless::Vec<u8, CHUNK_BYTES> =
                    piece.iter().zip(&mut before).map(|(new, old)| new & old).collect();
                file.write_all(&cleared)
            })
        })
    }
}

static IS_HIGH: AtomicBool = AtomicBool::new(false);

/// Either end of a wire that connects an output pin to an input pin.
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

/// An I2C bus with an LM75 temperature sensor at 0x48. Each reading is 0.5 °C higher than the last while the [`Wire`]
/// is high, and 0.5 °C lower otherwise.
pub struct Lm75 {
    pointer: usize,
    /// Temperature, configuration, hysteresis and alarm registers. Temperatures are in 1/256 °C.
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
