//! A kit: the compiled parts of one board, as a compressed tar file or as the same files in a directory.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use husk_update::Release;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::files::{Files, MAX_TOTAL, read_tree};

/// The version of the layout below.
const FORMAT: u32 = 1;
const INFO: &str = "kit.json";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The paths in a kit.
pub mod parts {
    /// The files of the loader's partition.
    pub const LOADER: &str = "loader/";
    /// The files that go into a slot unchanged, and the device trees of a board without UEFI.
    pub const SLOT: &str = "slot/";
    /// The kernel.
    pub const KERNEL: &str = "kernel";
    /// The kernel modules for the slot, with the files of `depmod`.
    pub const MODULES: &str = "modules/";
    /// The device trees from which a UEFI card may select.
    pub const TREES: &str = "trees/";
    /// The program that starts a kernel under UEFI.
    pub const STUB: &str = "stub.efi";
    /// The part of the initramfs that depends neither on the kernel nor on Husk.
    pub const BASE: &str = "base.cpio.gz";
    /// The part with the modules that a board without UEFI loads at boot.
    pub const BOOT_MODULES: &str = "modules.cpio.gz";
    /// Husk and its default settings, by their paths in the initramfs.
    pub const ROOT: &str = "root/";
    /// The blocks of an empty data partition that are not zero, named after their offsets in hexadecimal.
    pub const DATA: &str = "data/";
}

/// The program that selects the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loader {
    /// EFI Boot Guard.
    Uefi,
    /// A script of U-Boot.
    UBoot,
    /// The firmware of a Raspberry Pi.
    RaspberryPi,
}

/// The description of a kit.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KitInfo {
    format: u32,
    /// The board, and the version of Husk.
    pub release: Release,
    /// The target for which guests are compiled.
    pub code: String,
    /// The program that selects the slot.
    pub loader: Loader,
    /// The kernel command line under UEFI.
    pub options: String,
    /// The date of the sources in seconds since the Unix epoch, at which a board without a clock starts.
    pub date: u64,
}

impl KitInfo {
    /// Describes a new kit.
    pub fn new(release: Release, code: String, loader: Loader, options: String, date: u64) -> Self {
        Self { format: FORMAT, release, code, loader, options, date }
    }
}

/// A kit in memory.
#[derive(Debug)]
pub struct Kit {
    /// Its description.
    pub info: KitInfo,
    /// Its other files, at the paths in [`parts`].
    pub files: Files,
}

impl Kit {
    /// Reads a kit.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let invalid = |cause: &str| Error::Invalid(format!("{}: {cause}", path.display()));
        let mut files = match path.is_dir() {
            true if !path.join(INFO).is_file() => Files::new(),
            true => read_tree(path)?,
            false => unpack(File::open(path).map_err(Error::io(path))?)
                .map_err(|error| invalid(&format!("not a complete kit ({error}); get a new copy")))?,
        };

        let info = files
            .remove(INFO)
            .ok_or_else(|| invalid("not a kit; use the file husk-kit-VERSION-BOARD.tar.gz of a release"))?;
        if serde_json::from_slice::<serde_json::Value>(&info)
            .is_ok_and(|info| info["format"].as_u64() > Some(FORMAT.into()))
        {
            return Err(invalid("the kit is newer than this program; use the husk of the same release"));
        }
        let info =
            serde_json::from_slice(&info).map_err(|error| invalid(&format!("{INFO}: {error}; get a new copy")))?;
        Ok(Self { info, files })
    }

    /// Writes the kit as a compressed tar file. The same kit always gives the same bytes.
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        let write = || {
            let info = serde_json::to_vec_pretty(&self.info)?;
            let mut archive = tar::Builder::new(GzEncoder::new(File::create(path)?, Compression::new(3)));
            for (name, content) in
                [(INFO, &info)].into_iter().chain(self.files.iter().map(|(name, it)| (name.as_str(), it)))
            {
                let mut header = tar::Header::new_gnu();
                header.set_size(content.len() as u64);
                header.set_mode(0o644);
                header.set_mtime(self.info.date);
                archive.append_data(&mut header, name, content.as_slice())?;
            }
            archive.into_inner()?.finish().map(drop)
        };
        write().map_err(Error::io(path))
    }

    /// Returns a file that every kit of this board has.
    pub fn file(&self, name: &str) -> Result<&[u8], Error> {
        let missing = || Error::Invalid(format!("the kit has no `{name}`; get a new copy"));
        self.files.get(name).map(Vec::as_slice).ok_or_else(missing)
    }

    /// Returns the files below a directory of [`parts`].
    pub fn tree(&self, prefix: &str) -> Files {
        let inside = self.files.iter().filter_map(|(path, content)| Some((path.strip_prefix(prefix)?, content)));
        inside.map(|(path, content)| (path.to_owned(), content.clone())).collect()
    }
}

/// Reads a tar file. Browsers may have decompressed it.
fn unpack(file: File) -> io::Result<Files> {
    let mut file = BufReader::new(file);
    let is_compressed = file.fill_buf()?.starts_with(&GZIP_MAGIC);
    let content: Box<dyn Read> = if is_compressed { Box::new(GzDecoder::new(file)) } else { Box::new(file) };

    let mut archive = tar::Archive::new(content.take(MAX_TOTAL));
    let mut files = Files::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            let name = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
            let mut content = Vec::new();
            if entry.read_to_end(&mut content)? as u64 != entry.size() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            files.insert(name, content);
        }
    }

    // The checksum of gzip follows the archive.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(files)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_an_intact_kit_of_a_known_format_opens() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("kit.tar.gz");
        let release = Release::new("board", "1.0.0".parse().expect("a version"), true);
        let info = KitInfo::new(release, "aarch64".into(), Loader::Uefi, String::new(), 0);
        let mut kit = Kit { info, files: Files::from([(format!("slot/{}", "long/".repeat(30) + "a"), vec![7; 9000])]) };
        let error = || Kit::open(&path).expect_err("refused").to_string();

        kit.write(&path).expect("written");
        assert_eq!(Kit::open(&path).expect("a kit").files, kit.files);
        let intact = fs::read(&path).expect("a file");
        for damaged in [&intact[..intact.len() - 3], &intact[..intact.len() / 2], b"<html>"] {
            fs::write(&path, damaged).expect("written");
            assert!(error().contains("not a complete kit"), "{}", error());
        }

        kit.info.format += 1;
        kit.write(&path).expect("written");
        assert!(error().contains("newer than this program"));
    }

    #[test]
    fn format_1_opens() {
        let info: KitInfo = serde_json::from_str(include_str!("../../../tests/fixtures/kit-1.json")).expect("valid");
        assert_eq!((info.format, info.loader, info.release.board.as_str()), (1, Loader::Uefi, "uefi-x86-64"));
    }
}
