//! Reading a whole input that has a size limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Reads a file of at most `limit` bytes. A larger regular file is rejected before it is read, and a pipe or a device
/// when it exceeds the limit.
pub fn read_file_limited(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    check_size(file.metadata()?.len(), limit)?;
    read_limited(file, limit)
}

/// Reads a stream of at most `limit` bytes to its end.
pub fn read_limited(reader: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    check_size(bytes.len() as u64, limit).map(|()| bytes)
}

/// Fails with [`io::ErrorKind::FileTooLarge`] if `size` exceeds `limit`.
pub fn check_size(size: u64, limit: u64) -> io::Result<()> {
    if size <= limit {
        return Ok(());
    }
    let message = format!("the file is too large: the limit is {limit} bytes; check that it is the right file");
    Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
}
