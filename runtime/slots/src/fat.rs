//! Locates data in a FAT16 file system without mounting it, because a mount changes its bytes.

pub(crate) mod pristine;
pub(crate) mod tree;
pub(crate) mod write;

use std::io;

use crate::{Disk, SECTOR_SIZE, invalid, little_endian};

const DIRECTORY_ENTRY_SIZE: usize = 32;
/// The first byte of a deleted directory entry.
const DELETED: u8 = 0xe5;
/// Number of the cluster with which the data area starts.
const FIRST_CLUSTER: u64 = 2;

/// Byte offsets of the areas of a file system, from the start of the disk.
struct Geometry {
    table: u64,
    table_size: u64,
    root: u64,
    data: u64,
    cluster_size: u64,
}

impl Geometry {
    fn read(disk: &impl Disk, start: u64) -> io::Result<Self> {
        let boot = disk.read_sector(start)?;
        if &boot[54..59] != b"FAT16" || little_endian(&boot[11..13]) != SECTOR_SIZE {
            return Err(invalid("not a FAT16 file system"));
        }
        let table = start + little_endian(&boot[14..16]) * SECTOR_SIZE;
        let table_size = little_endian(&boot[22..24]) * SECTOR_SIZE;
        let root = table + u64::from(boot[16]) * table_size;
        let data = root + (little_endian(&boot[17..19]) * DIRECTORY_ENTRY_SIZE as u64).next_multiple_of(SECTOR_SIZE);
        Ok(Self { table, table_size, root, data, cluster_size: u64::from(boot[13]) * SECTOR_SIZE })
    }

    fn cluster_offset(&self, cluster: u64) -> u64 {
        self.data + cluster.saturating_sub(FIRST_CLUSTER) * self.cluster_size
    }
}

/// Returns the number of bytes up to the end of the last used cluster of the file system at byte `start` of a disk.
pub fn used_size(image: &impl Disk, start: u64) -> io::Result<u64> {
    let geometry = Geometry::read(image, start)?;
    let (mut clusters, mut first_unused) = (0, 0);
    for index in 0..geometry.table_size / SECTOR_SIZE {
        for entry in image.read_sector(geometry.table + index * SECTOR_SIZE)?.as_chunks::<2>().0 {
            clusters += 1;
            if *entry != [0, 0] {
                first_unused = clusters;
            }
        }
    }
    Ok(geometry.cluster_offset(first_unused) - start)
}

/// Finds a file by its 8.3 name in the root directory of the file system at byte `start`. Returns the offset of its
/// first sector and its size.
pub(crate) fn find(disk: &impl Disk, start: u64, name: &[u8; 11]) -> io::Result<Option<(u64, u64)>> {
    let geometry = Geometry::read(disk, start)?;
    for index in 0..(geometry.data - geometry.root) / SECTOR_SIZE {
        for entry in disk.read_sector(geometry.root + index * SECTOR_SIZE)?.as_chunks::<DIRECTORY_ENTRY_SIZE>().0 {
            // A zero byte marks the end of the directory.
            if entry[0] == 0 {
                return Ok(None);
            }
            if entry.starts_with(name) {
                let offset = geometry.cluster_offset(little_endian(&entry[26..28]));
                return Ok(Some((offset, little_endian(&entry[28..32]))));
            }
        }
    }
    Ok(None)
}

/// Returns the content of a file as `find` locates it, unless it is damaged or larger than `limit` bytes.
pub fn read(disk: &impl Disk, start: u64, name: &[u8; 11], limit: usize) -> Option<Vec<u8>> {
    try_read(disk, start, name, limit).ok()
}

/// Like [`read`], with the cause of a failure. Damage is reported as `InvalidData`, or as `UnexpectedEof` if it points
/// beyond the disk.
pub fn try_read(disk: &impl Disk, start: u64, name: &[u8; 11], limit: usize) -> io::Result<Vec<u8>> {
    let geometry = Geometry::read(disk, start)?;
    let found = find(disk, start, name)?.filter(|(_, size)| geometry.cluster_size > 0 && *size <= limit as u64);
    let (offset, size) = found.ok_or_else(|| invalid("the file is missing or damaged"))?;
    let size = size as usize;

    let mut cluster = (offset - geometry.data) / geometry.cluster_size + FIRST_CLUSTER;
    let mut content = Vec::new();
    while content.len() < size {
        for index in 0..geometry.cluster_size / SECTOR_SIZE {
            content.extend(disk.read_sector(geometry.cluster_offset(cluster) + index * SECTOR_SIZE)?);
        }
        let table = disk.read_sector(geometry.table + 2 * cluster / SECTOR_SIZE * SECTOR_SIZE)?;
        cluster = little_endian(&table[(2 * cluster % SECTOR_SIZE) as usize..][..2]);
    }
    content.truncate(size);
    Ok(content)
}
