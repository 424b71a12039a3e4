//! Determines what a layer contains, from its media type and its first bytes.

use std::fs::File;
use std::io::{self, Seek as _};

use crate::compression::{Compression, read_head};
use crate::message::one_line;
use crate::oci::{CODE_LAYER, Descriptor, Manifest, TAR_LAYER, TITLE, WASM_LAYER};

/// Size of a tar header in bytes.
const BLOCK: usize = 512;

/// Annotation with which oras marks an archive that it made from a directory.
const ORAS_UNPACK: &str = "io.deis.oras.content.unpack";

/// The kind of content that a layer's descriptor declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LayerKind {
    Module,
    /// A tar archive, which may be compressed. `oras push` also gives this type to plain files.
    Tar,
    /// A file of another media type, named by its title annotation.
    File,
    /// Precompiled code, which is not part of the image's file tree.
    Code,
}

/// The actual content of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Archive(Compression),
    /// A single file, such as a module.
    File,
}

impl LayerKind {
    /// Returns the kind of a known media type.
    pub(crate) fn from_media_type(media_type: &str) -> Result<Self, String> {
        const TAR_TYPES: [&str; 3] = [
            TAR_LAYER,
            "application/vnd.oci.image.layer.nondistributable.v1.tar",
            "application/vnd.docker.image.rootfs.diff.tar",
        ];
        const SUFFIXES: [&str; 5] = ["", "+gzip", "+zstd", ".gzip", ".zstd"];
        let is_tar = |base: &&str| media_type.strip_prefix(base).is_some_and(|suffix| SUFFIXES.contains(&suffix));
        match media_type {
            CODE_LAYER => Ok(Self::Code),
            // Runwasi, Spin and wasm-to-oci each have a type of their own with this suffix.
            _ if media_type == WASM_LAYER || media_type.ends_with("+wasm") => Ok(Self::Module),
            _ if TAR_TYPES.iter().any(is_tar) => Ok(Self::Tar),
            _ => Err(format!(
                "a layer has the media type `{}`; this node supports {WASM_LAYER}, tar, tar+gzip and tar+zstd",
                one_line(media_type)
            )),
        }
    }

    /// Returns the kind of a layer. One with a file name may have any media type.
    pub(crate) fn from_descriptor(layer: &Descriptor) -> Result<Self, String> {
        Self::from_media_type(&layer.media_type).or_else(|error| layer.title().map(|_| Self::File).ok_or(error))
    }
}

impl Content {
    /// Detects the content of a layer of `manifest` and rewinds its file.
    pub(crate) fn detect(manifest: &Manifest, layer: &Descriptor, file: &mut File) -> io::Result<Self> {
        if LayerKind::from_media_type(&layer.media_type) != Ok(LayerKind::Tar) {
            return Ok(Self::File);
        }
        let head = read_head(&mut *file, 4)?;
        let compression = Compression::detect(&head);
        file.rewind()?;
        let may_be_file = layer.media_type == TAR_LAYER && layer.annotations.contains_key(TITLE);
        if may_be_file && is_pushed_file(manifest, layer, compression) {
            return Ok(Self::File);
        }
        let block = read_head(compression.decode(&mut *file), BLOCK as u64);
        file.rewind()?;
        match block {
            Ok(block) if is_tar_header(&block) => Ok(Self::Archive(compression)),
            _ if may_be_file || head == b"\0asm" => Ok(Self::File),
            Ok(block) if block.iter().all(|byte| *byte == 0) => Ok(Self::Archive(compression)),
            Ok(_) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "neither a tar archive (plain, gzip or zstd) nor a Wasm file; build and push the image again",
            )),
            Err(error) => Err(error),
        }
    }
}

/// Returns whether a named layer of the plain tar type was pushed as a file next to a module, so that it must not be
/// unpacked. Next to a layer of a Wasm media type, an uncompressed archive is an ordinary layer.
fn is_pushed_file(manifest: &Manifest, layer: &Descriptor, compression: Compression) -> bool {
    let is_directory = layer.annotations.get(ORAS_UNPACK).is_some_and(|value| value == "true");
    let is_typed = |module: &Descriptor| LayerKind::from_media_type(&module.media_type) == Ok(LayerKind::Module);
    let mut modules = manifest.layers.iter().filter(|other| other.is_module() && other.digest != layer.digest);
    !is_directory && modules.any(|module| compression != Compression::None || !is_typed(module))
}

/// Returns whether a block is a tar header with a valid checksum.
fn is_tar_header(block: &[u8]) -> bool {
    if block.len() != BLOCK {
        return false;
    }
    let header = tar::Header::from_byte_slice(block);
    let mut expected = header.clone();
    expected.set_cksum();
    matches!((header.cksum(), expected.cksum()), (Ok(found), Ok(expected)) if found == expected)
}
