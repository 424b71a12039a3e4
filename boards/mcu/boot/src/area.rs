//! A range of the flash, as a partition of embassy-boot.

use core::cell::RefCell;
use core::ops::Range;

use embedded_storage::nor_flash::{self, ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};
use husk_mcu::wire::SECTOR;
use husk_mcu::{Flash, FlashError};

/// Size of a marker in the state area in bytes. A torn write can turn a single byte into another valid marker.
pub(crate) const WORD: usize = 4;

pub(crate) struct Area<'a, 'f> {
    flash: &'a RefCell<&'f mut dyn Flash>,
    range: Range<usize>,
}

impl<'a, 'f> Area<'a, 'f> {
    pub(crate) fn new(flash: &'a RefCell<&'f mut dyn Flash>, range: Range<usize>) -> Self {
        Self { flash, range }
    }
}

impl ErrorType for Area<'_, '_> {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for Area<'_, '_> {
    const READ_SIZE: usize = 1;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), NorFlashErrorKind> {
        nor_flash::check_read(self, at, bytes.len())?;

        let start = self.flash.borrow().address() + self.range.start + at as usize;
        // SAFETY: the range is within the flash, which is memory-mapped.
        bytes.copy_from_slice(unsafe { core::slice::from_raw_parts(start as *const u8, bytes.len()) });
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.range.len()
    }
}

impl NorFlash for Area<'_, '_> {
    const WRITE_SIZE: usize = WORD;
    const ERASE_SIZE: usize = SECTOR;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), NorFlashErrorKind> {
        nor_flash::check_erase(self, from, to)?;

        for at in (from..to).step_by(SECTOR) {
            // An interrupted erase sets arbitrary bits. In the state area, it could keep the request for a swap, which is
            // the first word, and lose the progress.
            self.write(at, &[0; WORD])?;
            self.flash.borrow_mut().erase(self.range.start + at as usize).map_err(other)?;
        }
        Ok(())
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), NorFlashErrorKind> {
        nor_flash::check_write(self, at, bytes.len())?;

        // Programming can only clear bits, so this would change nothing.
        if bytes.iter().all(|byte| *byte == 0xff) {
            return Ok(());
        }
        self.flash.borrow_mut().write(self.range.start + at as usize, bytes).map_err(other)
    }
}

fn other(FlashError: FlashError) -> NorFlashErrorKind {
    NorFlashErrorKind::Other
}
