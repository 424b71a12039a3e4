//! Reads the image of a whole card, and copies it with other settings.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use husk_slots::{KERNEL_FILE, Partition, Partitions, read_fat_tree};
use husk_update::{RELEASE_FILE, Release, Slot};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};

use crate::card::{format_settings, write_image};
use crate::cpio::find_file;
use crate::error::Error;
use crate::files::Files;
use crate::system::{DIGESTS, INITRAMFS_FILE};

/// Size of the parts in which an image is read, in bytes.
const CHUNK_SIZE: usize = 1 << 16;

/// An image that is opened for reading.
pub struct CardImage {
    path: PathBuf,
    file: File,
    size: u64,
    partitions: Partitions,
}

/// The system in a slot of a card.
pub struct InstalledSystem {
    /// Its description.
    pub release: Release,
    /// Its `config.yaml`.
    pub config: Vec<u8>,
    /// Whether it is signed for Secure Boot.
    pub is_verified: bool,
}

impl CardImage {
    /// Opens an image. Returns `None` if the path is not a regular file with the partitions of a card.
    pub fn open(path: &Path) -> Result<Option<Self>, Error> {
        if !fs::metadata(path).map_err(Error::io(path))?.is_file() {
            return Ok(None);
        }

        let file = File::open(path).map_err(Error::io(path))?;
        let size = file.metadata().map_err(Error::io(path))?.len();
        let Some(partitions) = Partitions::read(&file, size) else { return Ok(None) };

        let image = Self { path: path.to_owned(), file, size, partitions };
        if image.partitions.data.size() == 0 || image.partitions.data.range.end > size {
            return Err(image.invalid("the image is incomplete"));
        }
        Ok(Some(image))
    }

    /// Reads the system in the first slot that has one.
    pub fn system(&self) -> Result<InstalledSystem, Error> {
        let read = |slot| {
            let is_wanted = |path: &str| [INITRAMFS_FILE, KERNEL_FILE].iter().any(|it| it.eq_ignore_ascii_case(path));
            let (_, bytes) =
                read_fat_tree(&self.file, self.partitions.slot(slot).range.start, &is_wanted).ok()?.pop()?;

            Some(InstalledSystem {
                release: serde_json::from_slice(find_file(&bytes, &RELEASE_FILE[1..])?).ok()?,
                config: find_file(&bytes, "etc/husk/config.yaml")?.to_vec(),
                is_verified: find_file(&bytes, DIGESTS).is_some(),
            })
        };
        read(Slot::A).or_else(|| read(Slot::B)).ok_or_else(|| self.invalid("no slot holds a system"))
    }

    /// Returns the files of the settings partition. The first name of each path is in lower case, as a board reads it.
    pub fn settings(&self) -> Result<Files, Error> {
        let files = read_fat_tree(&self.file, self.settings_partition()?.range.start, &|_| true);
        let files = files.map_err(|error| self.invalid(&format!("cannot read the settings partition: {error}")))?;

        let normalize = |(mut path, content): (String, Vec<u8>)| {
            let end = path.find('/').unwrap_or(path.len());
            path[..end].make_ascii_lowercase();
            (path, content)
        };
        Ok(files.into_iter().map(normalize).collect())
    }

    /// Returns a digest of the content, in hexadecimal.
    pub fn digest(&self) -> Result<String, Error> {
        let mut hash = Sha256::new_with_prefix(self.size.to_le_bytes());
        self.for_each_chunk(|offset, chunk| {
            hash.update(offset.to_le_bytes());
            hash.update(chunk);
            Ok(())
        })?;
        Ok(format!("{:x}", hash.finalize()))
    }

    /// Writes a sparse copy with these files on its settings partition. It appears at `path` only when it is complete.
    pub fn copy_with(&self, settings: &Files, path: &Path) -> Result<(), Error> {
        let partition = self.settings_partition()?;
        let file_system = format_settings(partition, settings)?;

        write_image(path, &|copy| {
            let write = |offset, bytes: &[u8]| copy.0.write_all_at(bytes, offset).map_err(Error::io(path));
            copy.0.set_len(self.size).map_err(Error::io(path))?;
            self.for_each_chunk(write)?;
            write(partition.range.start, &file_system)
        })
    }

    /// Calls `visit` with the offset and the content of each part that is not zero.
    fn for_each_chunk(&self, mut visit: impl FnMut(u64, &[u8]) -> Result<(), Error>) -> Result<(), Error> {
        let zeros = vec![0; CHUNK_SIZE];
        let mut buffer = zeros.clone();

        for offset in (0..self.size).step_by(CHUNK_SIZE).filter(|offset| !self.is_hole(*offset)) {
            let chunk = &mut buffer[..(self.size - offset).min(CHUNK_SIZE as u64) as usize];
            self.file.read_exact_at(chunk, offset).map_err(Error::io(&self.path))?;
            if !zeros.starts_with(chunk) {
                visit(offset, chunk)?;
            }
        }
        Ok(())
    }

    /// Returns whether the file system reports no data in a part. Reading all holes would fill the page cache with zeros.
    fn is_hole(&self, offset: u64) -> bool {
        match seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data) => data >= offset + CHUNK_SIZE as u64,
            Err(error) => error == Errno::NXIO,
        }
    }

    fn settings_partition(&self) -> Result<&Partition, Error> {
        self.partitions.settings.as_ref().ok_or_else(|| self.invalid("the card has no settings partition"))
    }

    fn invalid(&self, cause: &str) -> Error {
        Error::Invalid(format!("{}: {cause}; write a new card with `husk card build`", self.path.display()))
    }
}
