//! Finds the partitions that a machine needs in order to start, on a disk that any program may have partitioned.
//!
//! Checksums are ignored, because a boot ROM may accept a table that Linux rejects.

use std::io;

use crate::gpt::{Guid, SIGNATURE, guid};
use crate::layout::PartitionTable;
use crate::partitions::{EFI_SYSTEM, PROTECTIVE, VENDOR_AREA, entry};
use crate::{Disk, SECTOR_SIZE, Sector, little_endian};

/// The types of an MBR partition with firmware: that of EBBR, and that of Altera's boot ROM.
const MBR_FIRMWARE: [u8; 2] = [0xf8, 0xa2];
const MBR_EFI_SYSTEM: u8 = 0xef;
/// Windows marks this type of partition as required, although only Windows needs it.
const WINDOWS_RECOVERY: Guid = guid(0xde94bba4_06d1_4d40_a16a_bfd50179d6ac);
/// The names that vendors give the partitions of their loaders, without a number or a slot.
const LOADER_NAMES: [&str; 8] = ["fip", "fsbl", "loader", "spl", "ssbl", "trust", "u-boot", "uboot"];
/// The starts of the 8.3 names of firmware in a root directory.
const LOADER_FILES: [&str; 7] =
    ["BOOT    BIN", "MLO     ", "RPI_EFI FD", "START4  ELF", "TIBOOT3 ", "TISPL   ", "U-BOOT  "];
/// The directory for firmware that EBBR defines in an EFI system partition.
const FIRMWARE_DIRECTORY: &[u8] = b"FIRMWARE   ";
/// Maximum number of entries of a GPT, and of clusters of a root directory, that are read.
const MAX_ENTRIES: u64 = 1024;
const MAX_CLUSTERS: usize = 64;

struct Entry {
    number: u64,
    /// Byte offset of the partition.
    start: u64,
    /// Whether the table itself identifies it as firmware.
    is_marked: bool,
    is_efi_system: bool,
}

/// Returns the number of a partition that holds the machine's firmware, and that a new card would destroy.
pub fn find_firmware(disk: &impl Disk, disk_size: u64, sector_size: u64) -> io::Result<Option<u64>> {
    let read = |offset: u64| match offset.saturating_add(SECTOR_SIZE) <= disk_size {
        true => disk.read_sector(offset),
        false => Ok([0; _]),
    };
    let first = read(0)?;
    if PartitionTable::parse(first).is_none() {
        return Ok(None);
    }

    let mut entries = Vec::new();
    for index in 0..4 {
        match entry(&first, index) {
            (0, _) => {}
            (PROTECTIVE, _) => entries.extend(gpt_entries(&read, disk_size, sector_size)?),
            (kind, range) => entries.push(Entry {
                number: index as u64 + 1,
                start: range.start / SECTOR_SIZE * sector_size,
                is_marked: MBR_FIRMWARE.contains(&kind),
                is_efi_system: kind == MBR_EFI_SYSTEM,
            }),
        }
    }

    for entry in entries {
        let is_firmware = |file: &[u8]| {
            LOADER_FILES.iter().any(|name| file.starts_with(name.as_bytes()))
                || (entry.is_efi_system && file.starts_with(FIRMWARE_DIRECTORY))
        };
        let root = fat_root(&|offset| read(entry.start.saturating_add(offset)))?;
        if entry.is_marked || root.chunks(32).take_while(|file| file[0] != 0).any(is_firmware) {
            return Ok(Some(entry.number));
        }
    }
    Ok(None)
}

type Reader<'a> = &'a dyn Fn(u64) -> io::Result<Sector>;

fn gpt_entries(read: Reader<'_>, disk_size: u64, sector_size: u64) -> io::Result<Vec<Entry>> {
    let headers = [read(sector_size)?, read(disk_size.saturating_sub(sector_size))?];
    let Some(header) = headers.iter().find(|header| header.starts_with(SIGNATURE)) else { return Ok(Vec::new()) };
    let to_offset = |field: &[u8]| little_endian(field).saturating_mul(sector_size);

    let mut entries = Vec::new();
    for index in 0..little_endian(&header[80..84]).min(MAX_ENTRIES) {
        let entry = read(to_offset(&header[72..80]).saturating_add(index * little_endian(&header[84..88])))?;
        if entry[..16] == [0; 16] {
            continue;
        }

        let name: String = entry[56..128].iter().step_by(2).map(|byte| char::from(byte.to_ascii_lowercase())).collect();
        let mut suffixes = LOADER_NAMES.iter().filter_map(|known| name.strip_prefix(known));
        let is_loader = suffixes.any(|suffix| !suffix.starts_with(char::is_alphabetic));
        let is_required = entry[48] & 1 != 0 && entry[..16] != WINDOWS_RECOVERY;

        entries.push(Entry {
            number: index + 1,
            start: to_offset(&entry[32..40]),
            // A loader in the vendor's area keeps its place.
            is_marked: is_required || (is_loader && to_offset(&entry[40..48]) >= VENDOR_AREA.end),
            is_efi_system: entry[..16] == EFI_SYSTEM,
        });
    }
    Ok(entries)
}

/// Returns the root directory of a FAT12, FAT16 or FAT32 file system, or nothing for any other content.
fn fat_root(read: Reader<'_>) -> io::Result<Vec<u8>> {
    let boot = read(0)?;
    let sector_size = little_endian(&boot[11..13]).min(4096);
    let table = little_endian(&boot[14..16]) * sector_size;
    let after_tables = |size: &[u8]| table + u64::from(boot[16]) * little_endian(size) * sector_size;

    let mut root = Vec::new();
    let mut append = |start: u64, size: u64| {
        (start..start + size)
            .step_by(SECTOR_SIZE as usize)
            .try_for_each(|at| read(at).map(|sector| root.extend(sector)))
    };

    if boot[82..].starts_with(b"FAT32") {
        let cluster_size = u64::from(boot[13]) * sector_size;
        let mut cluster = little_endian(&boot[44..48]);
        for _ in 0..MAX_CLUSTERS {
            if !(2..0x0fff_fff7).contains(&cluster) {
                break;
            }
            append(after_tables(&boot[36..40]) + (cluster - 2) * cluster_size, cluster_size)?;
            cluster = little_endian(&read(table + 4 * cluster)?[..4]) & 0x0fff_ffff;
        }
    } else if boot[54..].starts_with(b"FAT") {
        append(after_tables(&boot[22..24]), 32 * little_endian(&boot[17..19]))?;
    }
    Ok(root)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt as _;

    use super::*;
    use crate::fat::write::image;
    use crate::gpt::Table;
    use crate::layout::{FAT16_LBA, MIB, record};
    use crate::partitions::protective_record;

    const SIZE: u64 = 256 * MIB;

    fn disk(parts: &[(u64, &[u8])]) -> File {
        let file = tempfile::tempfile().expect("a file");
        file.set_len(SIZE).expect("a size");
        parts.iter().for_each(|(offset, bytes)| file.write_all_at(bytes, *offset).expect("written"));
        file
    }

    fn has_firmware(disk: &File, sector_size: u64) -> bool {
        find_firmware(disk, SIZE, sector_size).expect("readable") == Some(1)
    }

    #[test]
    fn gpt_marks_firmware_by_attribute_or_name() {
        for (kind, name, end, attributes, expected) in [
            (EFI_SYSTEM, "", 8, 1, true),
            (EFI_SYSTEM, "husk-loader", 64, 4, false),
            (WINDOWS_RECOVERY, "", 64, 1, false),
            (guid(1), "uboot_a", 33, 0, true),
            (guid(1), "uboot", 32, 0, false),
            (guid(1), "splash", 64, 0, false),
        ] {
            for sector_size in [512, 4096] {
                let disk = disk(&[(0, &protective_record())]);
                let table = Table::new(1, &[(kind, name, MIB..end * MIB)]).sectors(SIZE, sector_size).expect("a table");
                table.iter().for_each(|(offset, sector)| disk.write_all_at(sector, *offset).expect("written"));
                disk.write_all_at(&[attributes], 2 * sector_size + 48).expect("written");

                assert_eq!(has_firmware(&disk, sector_size), expected, "{name} {attributes}");
            }
        }
    }

    #[test]
    fn mbr_marks_firmware_by_type_or_file() {
        for (kind, file, expected) in [
            (0xf8, "a", true),
            (FAT16_LBA, "U-BOOT.IMG", true),
            (FAT16_LBA, "FIRMWARE/a", false),
            (MBR_EFI_SYSTEM, "FIRMWARE/a", true),
            (MBR_EFI_SYSTEM, "EFI/BOOT/BOOTX64.EFI", false),
        ] {
            let content = image(8 * MIB, "BOOT", &[(file, b"x")]).expect("an image");
            let disk = disk(&[(0, &record(&[(kind, MIB..9 * MIB)])), (MIB, &content)]);
            assert_eq!(has_firmware(&disk, 512), expected, "{kind:x} {file}");
        }
    }

    #[test]
    fn fat32_root_is_followed_even_in_a_circle() {
        // One sector each for the boot record, the table and a cluster. Clusters 2 and 3 follow each other.
        let disk = disk(&[
            (0, &record(&[(0x0c, MIB..9 * MIB)])),
            (MIB + 11, &[0, 2, 1, 1, 0, 1]),
            (MIB + 36, &[1, 0, 0, 0, 0, 0, 0, 0, 2]),
            (MIB + 82, b"FAT32"),
            (MIB + 512 + 8, &[3, 0, 0, 0, 2]),
            (MIB + 1024, &[b'A'; 512]),
            (MIB + 1536, b"TISPL   BIN"),
        ]);
        assert!(has_firmware(&disk, 512));
    }

    #[test]
    fn blank_or_truncated_disk_has_none() {
        for first in [[0; 512], protective_record(), record(&[(FAT16_LBA, 2 * SIZE..3 * SIZE)])] {
            assert!(!has_firmware(&disk(&[(0, &first)]), 512));
        }
    }
}
