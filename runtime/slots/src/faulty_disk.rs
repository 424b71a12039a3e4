//! The disk of this crate's tests.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;

use crate::{Disk, Sector};

/// A disk that loses power during a chosen write, which leaves noise in that sector.
#[derive(Default)]
pub(crate) struct FaultyDisk {
    pub(crate) sectors: RefCell<BTreeMap<u64, Sector>>,
    pub(crate) writes_until_cut: Cell<Option<u32>>,
    /// The offset of a sector whose reads fail.
    pub(crate) unreadable: Cell<Option<u64>>,
}

impl Disk for FaultyDisk {
    fn read_sector(&self, offset: u64) -> io::Result<Sector> {
        if self.unreadable.get() == Some(offset) {
            return Err(io::Error::other("bad sector"));
        }
        Ok(self.sectors.borrow().get(&offset).copied().unwrap_or([0; _]))
    }

    fn write_sector(&self, offset: u64, sector: &Sector) -> io::Result<()> {
        let is_cut = self.writes_until_cut.get() == Some(0);
        self.writes_until_cut.set(self.writes_until_cut.get().and_then(|writes| writes.checked_sub(1)));
        self.sectors.borrow_mut().insert(offset, if is_cut { [0x5a; _] } else { *sector });
        if is_cut { Err(io::Error::other("power cut")) } else { Ok(()) }
    }
}
