//! The chip's flash, which is erased in pages of 4 KiB and written in words.

use embassy_nrf::Peri;
use embassy_nrf::nvmc::{Nvmc, PAGE_SIZE};
use embassy_nrf::peripherals::NVMC;
use embedded_storage::nor_flash::{NorFlash as _, ReadNorFlash as _};
use husk_mcu::wire::SECTOR;
use husk_mcu::{Flash, FlashError};

const WORD: usize = 4;

pub(crate) struct InternalFlash(Nvmc<'static>);

impl InternalFlash {
    pub(crate) fn new(peripheral: Peri<'static, NVMC>) -> Self {
        Self(Nvmc::new(peripheral))
    }
}

impl Flash for InternalFlash {
    fn address(&self) -> usize {
        0
    }

    fn erase(&mut self, at: usize) -> Result<(), FlashError> {
        self.0.erase(at as u32, (at + SECTOR) as u32).map_err(|_| FlashError)
    }

    fn page_size(&self) -> usize {
        PAGE_SIZE
    }

    fn erase_page(&mut self, at: usize) -> Result<(), FlashError> {
        self.0.erase(at as u32, (at + PAGE_SIZE) as u32).map_err(|_| FlashError)
    }

    /// A word in which one write ends and the next begins is programmed twice, which is as often as the chip allows.
    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), FlashError> {
        for start in (at - at % WORD..at + bytes.len()).step_by(WORD) {
            let mut word = [0; WORD];
            self.0.read(start as u32, &mut word).map_err(|_| FlashError)?;

            let new = &bytes[start.saturating_sub(at)..];
            word[at.saturating_sub(start)..].iter_mut().zip(new).for_each(|(byte, new)| *byte &= new);
            self.0.write(start as u32, &word).map_err(|_| FlashError)?;
        }
        Ok(())
    }
}
