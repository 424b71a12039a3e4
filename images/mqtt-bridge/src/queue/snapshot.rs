//! A small value that is replaced as a whole, in two alternating files.
//!
//! A file has a CRC-32 of the following fields, a generation (8 bytes), the length (4 bytes) and the value. It is padded
//! to whole pages. The name contains the version of the format.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use husk_guest::warn;

use super::Counters;
use super::disk::{Disk, FileId, PAGE, Subject, is_full};
use crate::message::fingerprint;

const HEADER: usize = 16;
/// Time after the start at which a file that is still unreadable is set aside.
const READ_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct Snapshot {
    disk: Rc<dyn Disk>,
    subject: Subject,
    generation: u64,
    /// Fingerprint of the stored value, unless a failed write has made it uncertain.
    stored: Option<u64>,
    is_linked: [bool; 2],
    pub(crate) counters: Counters,
}

impl Snapshot {
    pub(crate) fn new(disk: Rc<dyn Disk>, subject: Subject) -> Self {
        Self { disk, subject, generation: 0, stored: None, is_linked: [false; 2], counters: Counters::default() }
    }

    /// Returns the newest intact value, which is empty at first. This must succeed before [`Self::save`] is called.
    pub(crate) fn load(&mut self, now: Duration) -> io::Result<Vec<u8>> {
        let mut newest = (0, Vec::new());
        for (file, len) in self.disk.list()? {
            let Some(slot) = (0..2).find(|slot| file == FileId::Snapshot(self.subject, *slot)) else { continue };

            let mut bytes = vec![0; len];
            if self.disk.read(file, 0, &mut bytes).is_ok() {
                newest = newest.max(decode(&bytes).unwrap_or_default());
                continue;
            }

            self.counters.disk_errors += 1;
            if now < READ_TIMEOUT {
                return Err(io::Error::other("a page is unreadable"));
            }
            self.disk.rename(file, FileId::FailedSnapshot(self.subject, slot))?;
            warn!("a state file stays unreadable, and is kept as *.failed; continuing with the other copy");
        }

        self.generation = newest.0;
        self.stored = Some(fingerprint(&newest.1));
        Ok(newest.1)
    }

    /// Replaces the value durably, unless it is unchanged. Returns the number of bytes written.
    pub(crate) fn save(&mut self, value: &[u8]) -> io::Result<usize> {
        let stored = Some(fingerprint(value));
        if stored == self.stored {
            return Ok(0);
        }

        let generation = self.generation + 1;
        let slot = (generation % 2) as u8;
        let bytes = encode(generation, value);
        if let Err(error) = self.write(slot, &bytes) {
            self.counters.disk_errors += 1;
            self.is_linked[usize::from(slot)] = false;
            if self.stored.take().is_none() && !is_full(&error) {
                // After the second failure, a new file gets other blocks.
                let _ =
                    self.disk.rename(FileId::Snapshot(self.subject, slot), FileId::FailedSnapshot(self.subject, slot));
            }
            return Err(error);
        }

        self.generation = generation;
        self.stored = stored;
        self.counters.written_bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn write(&mut self, slot: u8, bytes: &[u8]) -> io::Result<()> {
        self.disk.write(FileId::Snapshot(self.subject, slot), 0, bytes)?;
        if !std::mem::replace(&mut self.is_linked[usize::from(slot)], true) {
            self.disk.sync_directory()?;
        }
        Ok(())
    }
}

fn encode(generation: u64, value: &[u8]) -> Vec<u8> {
    let padded = (HEADER + value.len()).next_multiple_of(PAGE);
    let mut bytes = Vec::with_capacity(padded);
    bytes.put_u32(0);
    bytes.put_u64(generation);
    bytes.put_u32(value.len() as u32);
    bytes.put_slice(value);

    let (mut checksum, rest) = bytes.split_at_mut(4);
    checksum.put_u32(crc32fast::hash(rest));
    bytes.resize(padded, 0);
    bytes
}

fn decode(bytes: &[u8]) -> Option<(u64, Vec<u8>)> {
    let (mut header, rest) = bytes.split_at_checked(HEADER)?;
    let checksum = header.get_u32();
    let generation = header.get_u64();
    let value = rest.get(..header.get_u32() as usize)?;
    (crc32fast::hash(&bytes[4..HEADER + value.len()]) == checksum).then(|| (generation, value.to_vec()))
}
