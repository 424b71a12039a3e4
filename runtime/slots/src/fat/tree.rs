//! Reads the files of a FAT16 file system in an image, with their directories and long names.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use super::write::{DIRECTORY, LONG_NAME, VOLUME_LABEL};
use super::{DELETED, DIRECTORY_ENTRY_SIZE, FIRST_CLUSTER, Geometry};
use crate::{invalid, little_endian};

/// The lowest value in the allocation table that ends a chain.
const LAST_CLUSTER: u64 = 0xfff8;
/// The flag of the entry with the end of a long name, which comes first.
const LAST_LONG_ENTRY: u8 = 0x40;
/// The flags with which Windows and Linux mark the stem and the extension of an 8.3 name as lower case.
const LOWER_CASE: [u8; 2] = [0x08, 0x10];

/// Returns the path and the content of each file for which `is_wanted` is true, in the file system at byte `start`.
///
/// Names that start with a dot are skipped. Damage is reported as `InvalidData` or `UnexpectedEof`.
pub fn read(image: &File, start: u64, is_wanted: &dyn Fn(&str) -> bool) -> io::Result<Vec<(String, Vec<u8>)>> {
    let geometry = Geometry::read(image, start)?;
    let table = read_at(image, geometry.table, geometry.table_size)?;
    let mut pending = vec![(String::new(), read_at(image, geometry.root, geometry.data - geometry.root)?)];
    let mut volume = Volume { image, geometry, is_read: vec![false; table.len() / 2], table };

    let mut files = Vec::new();
    while let Some((prefix, directory)) = pending.pop() {
        for (name, entry) in entries(&directory).into_iter().filter(|(name, _)| !name.starts_with('.')) {
            let path = format!("{prefix}{name}");
            let first = little_endian(&entry[26..28]);
            let size = little_endian(&entry[28..]) as usize;

            if entry[11] & DIRECTORY != 0 {
                pending.push((path + "/", volume.read_chain(first)?));
            } else if is_wanted(&path) {
                let mut content = if size == 0 { Vec::new() } else { volume.read_chain(first)? };
                if content.len() < size {
                    return Err(damaged());
                }
                content.truncate(size);
                files.push((path, content));
            }
        }
    }
    Ok(files)
}

struct Volume<'a> {
    image: &'a File,
    geometry: Geometry,
    table: Vec<u8>,
    /// Whether each cluster has been read. None has two owners, so this bounds the work for a damaged file system.
    is_read: Vec<bool>,
}

impl Volume<'_> {
    fn read_chain(&mut self, mut cluster: u64) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        while cluster < LAST_CLUSTER {
            let index = cluster as usize;
            let is_read = self.is_read.get_mut(index).filter(|is_read| cluster >= FIRST_CLUSTER && !**is_read);
            *is_read.ok_or_else(damaged)? = true;

            content.extend(read_at(self.image, self.geometry.cluster_offset(cluster), self.geometry.cluster_size)?);
            cluster = little_endian(&self.table[2 * index..][..2]);
        }
        Ok(content)
    }
}

/// Returns the names and the entries of the files and directories in a directory.
fn entries(directory: &[u8]) -> Vec<(String, &[u8])> {
    let mut found = Vec::new();
    let mut long_name = Vec::new();

    for entry in directory.as_chunks::<DIRECTORY_ENTRY_SIZE>().0.iter().take_while(|entry| entry[0] != 0) {
        if entry[0] != DELETED && entry[11] == LONG_NAME {
            if entry[0] & LAST_LONG_ENTRY != 0 {
                long_name.clear();
            }
            let bytes = [&entry[1..11], &entry[14..26], &entry[28..]].concat();
            let units = bytes.as_chunks().0.iter().map(|unit| u16::from_le_bytes(*unit));
            long_name.splice(..0, units.take_while(|unit| *unit != 0));
            continue;
        }

        if entry[0] != DELETED && entry[11] & VOLUME_LABEL == 0 {
            let name = if long_name.is_empty() { short_name(entry) } else { String::from_utf16_lossy(&long_name) };
            found.push((name, entry.as_slice()));
        }
        long_name.clear();
    }
    found
}

fn short_name(entry: &[u8]) -> String {
    let part = |bytes: &[u8], flag: u8| {
        let text = String::from_utf8_lossy(bytes.trim_ascii_end());
        if entry[12] & flag == 0 { text.into_owned() } else { text.to_ascii_lowercase() }
    };

    let stem = part(&entry[..8], LOWER_CASE[0]);
    let extension = part(&entry[8..11], LOWER_CASE[1]);
    if extension.is_empty() { stem } else { format!("{stem}.{extension}") }
}

fn read_at(image: &File, offset: u64, size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size as usize];
    image.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

fn damaged() -> io::Error {
    invalid("the FAT file system is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fat::write;

    fn image(files: &[write::FatFile<'_>]) -> File {
        let file = tempfile::tempfile().expect("a file");
        file.write_all_at(&write::image(3 << 20, "TEST", files).expect("an image"), 0).expect("written");
        file
    }

    #[test]
    fn written_files_are_read_back() {
        let large = vec![7; 5000];
        let files: [write::FatFile<'_>; 4] = [
            ("README", b""),
            ("thirteen.char", b"a"),
            ("trust.d/a näme of more than 26 characters", &large),
            ("d/e/f", b"b"),
        ];
        let image = image(&[&files[..], &[(".hidden/a", b"c"), ("unwanted", b"d")]].concat());

        let mut found = read(&image, 0, &|path| path != "unwanted").expect("readable");
        found.sort_by_key(|(path, _)| files.iter().position(|(known, _)| known == path));
        assert_eq!(found, files.map(|(path, content)| (path.to_owned(), content.to_vec())));
    }

    #[test]
    fn broken_chain_is_an_error() {
        for next in [0, 2, 0xfff0, 0xffff_u16] {
            let image = image(&[("a", &[7; 5000])]);
            let table = Geometry::read(&image, 0).expect("a file system").table;
            image.write_all_at(&next.to_le_bytes(), table + 2 * 3).expect("written");

            assert_eq!(read(&image, 0, &|_| true).expect_err("refused").kind(), io::ErrorKind::InvalidData, "{next}");
        }
    }
}
