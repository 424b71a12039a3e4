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

/// The result of comparing a blob with its parity file.
struct Diagnosis {
    len: u64,
    is_too_long: bool,
    /// The offset and the right content of a damaged or unreadable sector.
    sector: Option<(u64, Sector)>,
}

/// The state of a blob after [`repair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Intact,
    Repaired,
    /// The repair could not be written.
    Unwritable,
    /// The parity file is unusable, or the blob is beyond repair.
    Unknown,
}

/// Repairs a blob in place.
pub(crate) fn repair(blob: &Path, parity: &Path) -> Outcome {
    let Some(Diagnosis { len, is_too_long, sector }) = diagnose(blob, parity) else { return Outcome::Unknown };
    if sector.is_none() && !is_too_long {
        return Outcome::Intact;
    }

    let written = File::options().write(true).open(blob).and_then(|file| {
        // For less than a whole block, the kernel would first read the bad one.
        sector.map_or(Ok(()), |(offset, bytes)| file.write_all_at(&bytes, offset))?;
        file.set_len(len)?;
        file.sync_data()
    });
    if written.is_err() {
        return Outcome::Unwritable;
    }

    husk_util::spare::report_repair(blob);
    Outcome::Repaired
}

/// Returns the offset and the right content of a blob's one damaged sector, without writing.
pub(crate) fn recover(blob: &Path, parity: &Path) -> Option<(u64, Vec<u8>)> {
    let Diagnosis { len, sector, .. } = diagnose(blob, parity)?;
    sector.map(|(offset, bytes)| (offset, bytes[..size(offset, len)].to_vec()))
}

fn diagnose(blob: &Path, parity: &Path) -> Option<Diagnosis> {
    let parity = load(parity)?;
    let (len, rest) = parity.split_first_chunk()?;
    let len = u64::from_le_bytes(*len);
    let (sum, checksums) = rest.split_first_chunk::<SECTOR>()?;

    let file = files::open(blob).ok()?;
    let mut sum = *sum;
    let mut damaged = Vec::new();
    for (offset, expected) in (0..len).step_by(SECTOR).zip(checksums.chunks(4)) {
        match read(&file, offset, len).or_else(|_| read_alone(&file, offset, len)) {
            Ok(sector) if checksum(&sector) == expected => add(&mut sum, &sector),
            _ => damaged.push((offset, expected)),
        }
    }

    let sector = match damaged[..] {
        [] => None,
        [(offset, expected)] if checksum(&sum) == expected => Some((offset, sum)),
        _ => return None,
    };
    // A crash may have interrupted a repair before its truncation.
    Some(Diagnosis { len, is_too_long: file.metadata().ok()?.len() > len, sector })
}

/// Reads a sector, padded with zeros.
fn read(file: &File, offset: u64, len: u64) -> io::Result<Sector> {
    let mut sector = [0; SECTOR];
    file.read_exact_at(&mut sector[..size(offset, len)], offset).map(|()| sector)
}

/// Reads a sector without its neighbours. The kernel fails a whole folio of the page cache for one bad sector.
fn read_alone(file: &File, offset: u64, len: u64) -> io::Result<Sector> {
    #[cfg(target_os = "linux")]
    for advice in [rustix::fs::Advice::Random, rustix::fs::Advice::DontNeed] {
        rustix::fs::fadvise(file, 0, None, advice)?;
    }
    read(file, offset, len)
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
        assert_eq!(repair(&blob, &parity), Outcome::Intact);

        fs::write(&blob, [&intact[..], &[0; 2288]].concat()).expect("padded");
        assert_eq!(repair(&blob, &parity), Outcome::Repaired);
        assert!(fs::read(&blob).expect("a file") == intact);

        for (range, is_repaired) in [(0..1, true), (4096..8192, true), (9000..10_000, true), (4095..4097, false)] {
            let mut damaged = intact.clone();
            damaged[range].fill(0);
            fs::write(&blob, &damaged).expect("written");
            assert_eq!(repair(&blob, &parity) == Outcome::Repaired, is_repaired);
            assert!(fs::read(&blob).expect("a file") == *if is_repaired { &intact } else { &damaged });
        }
    }
}
