//! Reading an image's files. Only regular files are read, sizes are limited, and errors describe what a non-Wasm file
//! contains.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use husk_compiler::binary::{leb128, sections};
use rustix::fs::{Mode, OFlags};

use super::{ImageError, unreadable};

/// Maximum size of a module, in bytes. It is read into memory, and compiling it needs several times its size.
pub(super) const MAX_MODULE: u64 = 256 << 20;

/// Reads a module, converting the text format to binary.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, ImageError> {
    let bytes = read_bounded(path, MAX_MODULE)?;
    if bytes.starts_with(MAGIC) {
        check_truncation(path, &bytes)?;
        return Ok(bytes);
    }
    #[cfg(feature = "compile")]
    if path.extension().is_some_and(|extension| extension == "wat")
        || matches!(bytes.trim_ascii_start(), [b'(', ..] | [b';', b';', ..])
    {
        let text = wat::parse_bytes(&bytes).map_err(|error| ImageError::Text {
            path: path.to_path_buf(),
            detail: summarize_wat_error(&error.to_string()),
        })?;
        return Ok(text.into_owned());
    }
    Err(ImageError::NotWasm { path: path.to_path_buf(), found: describe(&bytes) })
}

/// Reads a regular file of at most `limit` bytes. Other file types may be endless, block, or have side effects when
/// opened.
pub(super) fn read_bounded(path: &Path, limit: u64) -> Result<Vec<u8>, ImageError> {
    let failed = |error| unreadable(path, error);
    let regular = |metadata: &fs::Metadata| match special_kind_name(metadata.file_type()) {
        Some(kind) => Err(ImageError::NotAFile { path: path.to_path_buf(), kind }),
        None => Ok(()),
    };
    fs::metadata(path).map_err(failed).and_then(|metadata| regular(&metadata))?;
    let file = open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    // Check again, because the path may have been replaced before the open.
    regular(&metadata)?;
    let mut bytes = Vec::new();
    if metadata.len() <= limit {
        // Limit the read too, because the file may grow.
        file.take(limit + 1).read_to_end(&mut bytes).map_err(failed)?;
    }
    if metadata.len().max(bytes.len() as u64) > limit {
        return Err(ImageError::TooBig { path: path.to_path_buf(), limit });
    }
    Ok(bytes)
}

/// Opens a file for reading without blocking, in case it has been replaced by a FIFO.
fn open(path: &Path) -> io::Result<fs::File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Returns whether a regular file is a module, judging by its extension or magic number.
pub(super) fn is_module(path: &Path) -> bool {
    if path.extension().is_some_and(|extension| extension == "wasm" || extension == "wat") {
        return true;
    }
    let mut magic = [0; 4];
    open(path).is_ok_and(|mut file| file.read_exact(&mut magic).is_ok() && magic == MAGIC)
}

/// Returns the name of the file type, unless it is a regular file.
fn special_kind_name(kind: fs::FileType) -> Option<&'static str> {
    let kinds = [
        (kind.is_dir(), "directory"),
        (kind.is_fifo(), "pipe"),
        (kind.is_socket(), "socket"),
        (kind.is_char_device() || kind.is_block_device(), "device"),
    ];
    kinds.into_iter().find(|(is, _)| *is).map(|(_, name)| name)
}

#[cfg(feature = "compile")]
/// Reduces a multi-line `wat` error with a source excerpt to one line with the position and message.
fn summarize_wat_error(message: &str) -> String {
    let mut lines = message.lines();
    let summary = lines.next().unwrap_or_default();
    let mut place =
        lines.find_map(|line| line.trim_start().strip_prefix("-->")).into_iter().flat_map(|at| at.rsplit(':'));
    match (place.next(), place.next()) {
        (Some(column), Some(line)) => format!("line {line}, column {column}: {summary}"),
        _ => summary.to_string(),
    }
}

const MAGIC: &[u8] = b"\0asm";

/// Describes the content of a non-Wasm file for an error message.
fn describe(bytes: &[u8]) -> String {
    match bytes {
        [] => "it is empty".into(),
        [0x7f, b'E', b'L', b'F', ..] => "it is a program or precompiled code in ELF format".into(),
        [b'#', b'!', ..] => "it is a script".into(),
        [0x1f, 0x8b, ..] => "it is compressed with gzip".into(),
        [0, ..] if MAGIC.starts_with(bytes) => "it ends in the middle of the magic number".into(),
        _ => {
            let mut found = String::from("it begins with the bytes");
            for byte in bytes.iter().take(4) {
                let _ = write!(found, " {byte:02x}");
            }
            found + ", Wasm begins with 00 61 73 6d"
        }
    }
}

/// Detects a truncated file by walking its sections, whose framing is the same in modules and components.
fn check_truncation(path: &Path, bytes: &[u8]) -> Result<(), ImageError> {
    let truncated = |detail: String| ImageError::Truncated { path: path.to_path_buf(), detail };
    if bytes.len() < 8 {
        return Err(truncated(format!("it ends after {} bytes, within the header", bytes.len())));
    }
    let mut offset = 8;
    while offset < bytes.len() {
        let section = offset;
        offset += 1;
        let size = leb128(bytes, &mut offset)
            .ok_or_else(|| truncated(format!("it ends within the header of the section at byte {section}")))?;
        let left = bytes.len() - offset;
        if size > left {
            return Err(truncated(format!(
                "the section at byte {section} is {size} bytes long, the file has {left} left"
            )));
        }
        offset += size;
    }
    Ok(())
}

/// Returns the content of the custom section `husk-commands` of a module, or of a core module of a component.
pub(super) fn declared_commands(binary: &[u8]) -> Option<&str> {
    const CUSTOM: u8 = 0;
    const CORE_MODULE: u8 = 1;
    let is_component = binary.get(6) == Some(&1);
    let nested = sections(binary).filter(|(id, _)| is_component && *id == CORE_MODULE).map(|(_, module)| module);
    let mut custom = nested.chain([binary]).flat_map(sections).filter(|(id, _)| *id == CUSTOM);
    custom.find_map(|(_, content)| str::from_utf8(content.strip_prefix(b"\x0dhusk-commands")?).ok())
}
