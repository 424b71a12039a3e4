//! Reads all that is still readable of a file or a directory.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{OFlags, RawDir, SeekFrom, fcntl_setfl, seek};
use rustix::io::Errno;

use super::retry::Retries;

/// Size in bytes of the unit in which data is lost.
const BLOCK: usize = 4096;
/// Size in bytes of one read.
const CHUNK: u64 = 64 << 10;
/// Number of positions for each block of a directory at which a failed listing tries to continue.
const PROBES_PER_BLOCK: u64 = 32;
/// Maximum number of such positions in one directory.
const MAX_PROBES: usize = 512;

/// The unreadable part of a file.
pub(super) struct Damage {
    pub(super) bytes: u64,
    /// Offset of the first unreadable block.
    pub(super) offset: u64,
    pub(super) error: io::Error,
}

/// Copies ranges of a file, with zeros for the blocks that are unreadable or beyond its end. Fails only if `output` does.
pub(super) fn copy(
    file: &File,
    ranges: &[Range<u64>],
    retries: &mut Retries,
    output: &mut dyn Write,
) -> io::Result<Option<Damage>> {
    let mut damage = None;
    let mut chunk = Vec::new();
    for range in ranges {
        for start in range.clone().step_by(CHUNK as usize) {
            chunk.resize((range.end - start).min(CHUNK) as usize, 0);
            if file.read_exact_at(&mut chunk, start).is_ok() {
                output.write_all(&chunk)?;
                continue;
            }

            for (offset, block) in (start..).step_by(BLOCK).zip(chunk.chunks_mut(BLOCK)) {
                if let Err(error) = retries.run(|| read_block(file, offset, block)) {
                    block.fill(0);
                    damage.get_or_insert(Damage { bytes: 0, offset, error }).bytes += block.len() as u64;
                    // Failing reads are slow and zeros compress well, so the client would time out otherwise.
                    output.flush()?;
                }
                output.write_all(block)?;
            }
        }
    }
    Ok(damage)
}

fn read_block(file: &File, offset: u64, block: &mut [u8]) -> io::Result<()> {
    #[repr(align(4096))]
    struct Aligned([u8; BLOCK]);

    let mut buffer = Aligned([0; BLOCK]);
    let length = file.read_at(&mut buffer.0, offset).or_else(|error| {
        // The page cache reads many blocks as one folio, which a single bad sector fails.
        let direct = fcntl_setfl(file, OFlags::DIRECT).ok().and_then(|()| file.read_at(&mut buffer.0, offset).ok());
        let _ = fcntl_setfl(file, OFlags::empty());
        direct.ok_or(error)
    })?;

    buffer.0[length..].fill(0);
    block.copy_from_slice(&buffer.0[..block.len()]);
    Ok(())
}

/// Returns the names in a directory, and the first error if some may be absent.
pub(super) fn list(dir: &File, retries: &mut Retries) -> (Vec<OsString>, Option<io::Error>) {
    let mut buffer = [MaybeUninit::uninit(); BLOCK];
    let mut entries = RawDir::new(dir, &mut buffer);
    let mut names: Vec<OsString> = Vec::new();
    let mut first_error = None;
    let mut failures = 0;
    let mut probes = 0;

    while let Some(entry) = entries.next() {
        let error = match entry {
            Ok(entry) => {
                // After an error, ext4 can return the last entry again.
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                if name != "." && name != ".." && names.last().is_none_or(|last| last != name) {
                    names.push(name.to_owned());
                    failures = 0;
                }
                continue;
            }
            // The directory was removed meanwhile.
            Err(Errno::NOENT) => break,
            Err(error) => io::Error::from(error),
        };

        if first_error.is_none() && retries.pause(&error, failures) {
            failures += 1;
            continue;
        }

        first_error.get_or_insert(error);
        probes += 1;
        if probes > MAX_PROBES || skip_ahead(dir).is_none() {
            break;
        }
    }
    (names, first_error)
}

/// Advances the position of a directory by a fraction of a block. On ext4, positions are evenly spread hashes.
fn skip_ahead(dir: &File) -> Option<u64> {
    let blocks = Some(dir.metadata().ok()?.len() / BLOCK as u64).filter(|blocks| *blocks > 1)?;
    let position = seek(dir, SeekFrom::Current(0)).ok()?;
    let end = seek(dir, SeekFrom::End(0)).ok()?;

    let next = position.checked_add(end / blocks / PROBES_PER_BLOCK).filter(|next| *next < end)?;
    seek(dir, SeekFrom::Start(next)).ok()
}
