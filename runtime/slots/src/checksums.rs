//! The checksums of a slot's files, by which loaders and init detect damage.
//!
//! Each line is `PATH=CRC`, with a CRC-32 in eight hexadecimal digits. U-Boot imports the lines as variables.

use std::io::{self, Read};

use crate::boot_guard::LABEL_FILE;
use crate::crc32;

/// Name of the list in the root of a slot.
pub const FILE: &str = "checksum.txt";
/// The files that init or the owner may change.
const CHANGEABLE: [&str; 5] = [FILE, LABEL_FILE, "cmdline.txt", "config.txt", "options.txt"];
/// Maximum length of a path that the loader can open.
const MAX_PATH: usize = 255;

/// Returns the list for files with these paths and contents.
pub fn list(files: &[(&str, &[u8])]) -> String {
    let is_listed = |path: &str| path.is_ascii() && path.len() <= MAX_PATH && !CHANGEABLE.contains(&path);

    let mut list = String::new();
    for (path, content) in files.iter().filter(|(path, _)| is_listed(path)) {
        list += &format!("{path}={:08x}\n", crc32(content));
    }
    list
}

/// Returns the path of a listed file that is missing or has other content. An unreadable file does not count.
pub fn find_damaged<R: Read>(list: &str, open: impl Fn(&str) -> io::Result<R>) -> Option<&str> {
    let is_damaged = |(path, digits): &(&str, &str)| match open(path).and_then(checksum) {
        Ok(found) => format!("{found:08x}") != *digits,
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    list.lines().filter_map(|line| line.rsplit_once('=')).find(is_damaged).map(|(path, _)| path)
}

fn checksum(mut file: impl Read) -> io::Result<u32> {
    let mut crc = flate2::Crc::new();
    let mut buffer = [0; 4096];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(crc.sum()),
            length => crc.update(&buffer[..length]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1 of the format. The loaders of existing cards read it.
    const LIST: &str = "modules/a.ko=cbf43926\n";

    #[test]
    fn changeable_files_are_not_listed() {
        assert_eq!(list(&[("modules/a.ko", b"123456789"), (LABEL_FILE, b"a"), ("config.txt", b"a")]), LIST);
    }

    #[test]
    fn unreadable_file_is_not_damaged() {
        let find = |file: Result<&str, io::ErrorKind>| find_damaged(LIST, |_| Ok(file?.as_bytes()));

        assert_eq!(find(Ok("123456789")), None);
        assert_eq!(find(Err(io::ErrorKind::Other)), None);
        for damaged in [Ok("123456788"), Ok("1234"), Ok(""), Err(io::ErrorKind::NotFound)] {
            assert_eq!(find(damaged), Some("modules/a.ko"));
        }
    }
}
