//! Parity files, from which one damaged sector of a blob is computed again. An offline node cannot pull the blob.
//!
//! A parity file holds the blob's length, the XOR of its sectors, the CRC-32 of each sector, and the CRC-32 of all of
//! these. Numbers are little-endian.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::files;

const SECTOR: usize = 4096;

type Sector = [u8; SECTOR];

/// Writes the parity file of an intact blob.
pub(crate) fn create(blob: &Path, parity: &Path) -> io::Result<()> {
    let file = files::open(blob)?;
    let len = file.metadata()?.len();
    let mut sum = [0; SECTOR];
    let mut checksums = Vec::new();
    for offset in (0..len).step_by(SECTOR) {
        let sector = read(&file, offset, len)?;
        add(&mut sum, &sector);
        checksums.extend(checksum(&sector));
    }

    let mut content = [&len.to_le_bytes()[..], &sum, &checksums].concat();
    content.extend(checksum(&content));
    let written = files::remove(parity).and_then(|()| files::write(parity, &content));
    written.inspect_err(|_| drop(fs::remove_file(parity)))
}

/// Returns the content of a parity file, unless it is missing or damaged.
pub(crate) fn load(parity: &Path) -> Option<Vec<u8>> {
    let bytes = fs::read(parity).ok()?;
    let (content, stored) = bytes.split_last_chunk()?;
    (checksum(content) == *stored).then(|| content.to_vec())
}

/// Repairs a blob in place. Returns `None` if it is intact or beyond repair.
pub(crate) fn repair(blob: &Path, parity: &Path) -> Option<()> {
    let parity = load(parity)?;
    let (len, rest) = parity.split_first_chunk()?;
    let len = u64::from_le_bytes(*len);
    let (sum, checksums) = rest.split_first_chunk::<SECTOR>()?;

    let file = files::open(blob).ok()?;
    let mut sum = *sum;
    let mut damaged = Vec::new();
    for (offset, expected) in (0..len).step_by(SECTOR).zip(checksums.chunks(4)) {
        match read(&file, offset, len) {
            Ok(sector) if checksum(&sector) == expected => add(&mut sum, &sector),
            _ => damaged.push((offset, expected)),
        }
    }
    let [(offset, expected)] = damaged[..] else { return None };
    if checksum(&sum) != expected {
        return None;
    }

    let file = File::options().write(true).open(blob).ok()?;
    file.write_all_at(&sum[..size(offset, len)], offset).and_then(|()| file.set_len(len)).ok()?;
    file.sync_data().ok()?;
    husk_util::internal::spare::report_repair(blob);
    Some(())
}

/// Reads a sector, padded with zeros.
fn read(file: &File, offset: u64, len: u64) -> io::Result<Sector> {
    let mut sector = [0; SECTOR];
    file.read_exact_at(&mut sector[..size(offset, len)], offset).map(|()| sector)
}

fn size(offset: u64, len: u64) -> usize {
    usize::try_from(len - offset).map_or(SECTOR, |left| left.min(SECTOR))
}

fn add(sum: &mut Sector, sector: &Sector) {
    for (sum, word) in sum.as_chunks_mut().0.iter_mut().zip(sector.as_chunks().0) {
        *sum = (u128::from_ne_bytes(*sum) ^ u128::from_ne_bytes(*word)).to_ne_bytes();
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sector_is_repaired_and_two_are_left() {
        let dir = tempfile::tempdir().expect("a directory");
        let [blob, parity] = ["blob", "parity"].map(|name| dir.path().join(name));
        let intact: Vec<u8> = (1..=251).cycle().take(10_000).collect();
        fs::write(&blob, &intact).expect("written");
        create(&blob, &parity).expect("created");
        assert_eq!(repair(&blob, &parity), None);

        for (range, is_repaired) in [(0..1, true), (4096..8192, true), (9000..10_000, true), (4095..4097, false)] {
            let mut damaged = intact.clone();
            damaged[range].fill(0);
            fs::write(&blob, &damaged).expect("written");
            assert_eq!(repair(&blob, &parity).is_some(), is_repaired);
            assert!(fs::read(&blob).expect("a file") == *if is_repaired { &intact } else { &damaged });
        }
    }
}
