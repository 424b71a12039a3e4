//! Plans and writes the raw content of an installed disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use husk_slots::{IMAGE_TABLES_END, Partition, Partitions, VENDOR_AREA, fat_image, fat_used_size};
use husk_update::Slot;
use rustix::fs::{Advice, fadvise};

use crate::storage::probe::BLOCK;

/// Number of bytes that are written, synced and verified at once.
const CHUNK: u64 = 1 << 20;
/// Size in bytes of the entries of a GPT.
const TABLE_ENTRIES: u64 = 16 << 10;
/// Size in bytes of a group descriptor of the data partition.
const DESCRIPTOR_SIZE: usize = 64;

/// A byte range of the target.
pub(super) struct Extent {
    start: u64,
    pub(super) length: u64,
    content: Content,
}

enum Content {
    Zeros,
    /// The bytes of the running card from this offset.
    Card(u64),
    Bytes(Vec<u8>),
}

fn zeros(start: u64, length: u64) -> Extent {
    Extent { start, length, content: Content::Zeros }
}

/// Returns the extents that erase a disk's partition tables.
pub(super) fn blank_tables(disk_size: u64, sector_size: u64) -> [Extent; 2] {
    [zeros(0, 2 * sector_size + TABLE_ENTRIES), zeros(disk_size - CHUNK, CHUNK)]
}

/// Returns the used parts of the card's loader, slots and boot states, so that a rollback stays possible.
pub(super) fn system(card: &File, from: &Partitions, to: &Partitions) -> io::Result<Vec<Extent>> {
    // A mounted partition has a cache of its own.
    fadvise(card, 0, None, Advice::DontNeed)?;

    let extent = |(old, new): (&Partition, &Partition)| {
        let length = match fat_used_size(card, old.range.start) {
            Ok(used) => used.min(old.size()),
            Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
            // This covers the label of any earlier system in an empty slot.
            Err(_) => CHUNK,
        };
        if length > new.size() {
            return Err(io::Error::other(format!("partition {} of the card has been enlarged", old.number)));
        }
        Ok(Extent { start: new.range.start, length, content: Content::Card(old.range.start) })
    };
    fat_partitions(from).zip(fat_partitions(to)).map(extent).collect()
}

fn fat_partitions(all: &Partitions) -> impl Iterator<Item = &Partition> {
    let states = all.states.iter().flatten();
    [&all.loader, all.slot(Slot::A), all.slot(Slot::B)].into_iter().chain(states)
}

/// Returns an empty settings partition. A copy of the card's blocks could include the keys of other nodes.
pub(super) fn empty_settings(partition: &Partition) -> io::Result<Extent> {
    let image = fat_image(partition.size(), "HUSK-SETUP", &[])?;
    Ok(Extent { start: partition.range.start, length: image.len() as u64, content: Content::Bytes(image) })
}

/// Returns the area before the first partition, if the card has a vendor's loader there.
pub(super) fn vendor_loaders(card: &File) -> io::Result<Option<Extent>> {
    let mut block = [0; BLOCK];
    for offset in (IMAGE_TABLES_END..VENDOR_AREA.end).step_by(BLOCK) {
        card.read_exact_at(&mut block, offset)?;
        if block != [0; BLOCK] {
            let start = VENDOR_AREA.start;
            return Ok(Some(Extent { start, length: VENDOR_AREA.end - start, content: Content::Card(start) }));
        }
    }
    Ok(None)
}

/// Returns an empty ext4 file system at byte `start`. `dir` holds those of its blocks that are not zero.
pub(super) fn empty_data(dir: &Path, start: u64) -> io::Result<Vec<Extent>> {
    let damaged = || io::Error::other(format!("{} is missing or damaged", dir.display()));
    let mut runs = Vec::new();
    for entry in fs::read_dir(dir).map_err(|_| damaged())? {
        let entry = entry?;
        let offset = usize::from_str_radix(&entry.file_name().to_string_lossy(), 16).map_err(|_| damaged())?;
        runs.push((offset, fs::read(entry.path())?));
    }
    let block = |number: usize| {
        runs.iter().find_map(|(offset, run)| run.get((number * BLOCK).checked_sub(*offset)?..)?.get(..BLOCK))
    };

    // The inodes and the journal of an earlier installation would have valid checksums, so all used blocks are cleared.
    let mut extents: Vec<Extent> = Vec::new();
    for (group, descriptor) in block(1).ok_or_else(damaged)?.chunks(DESCRIPTOR_SIZE).enumerate() {
        let number = descriptor.first_chunk().copied().map_or(0, u32::from_le_bytes);
        let Some(bitmap) = block(number as usize).filter(|_| number != 0) else { continue };

        for bit in (0..8 * BLOCK).filter(|bit| bitmap[bit / 8] & (1 << (bit % 8)) != 0) {
            let offset = start + ((group * 8 * BLOCK + bit) * BLOCK) as u64;
            match extents.last_mut() {
                Some(last) if last.start + last.length == offset => last.length += BLOCK as u64,
                _ => extents.push(zeros(offset, BLOCK as u64)),
            }
        }
    }

    for (offset, run) in runs {
        extents.push(Extent { start: start + offset as u64, length: run.len() as u64, content: Content::Bytes(run) });
    }
    Ok(extents)
}

/// Writes extents durably and in order, and reads them back.
pub(super) fn write(card: &File, target: &File, extents: &[Extent], advance: &mut dyn FnMut(u64)) -> io::Result<()> {
    fadvise(target, 0, None, Advice::Random)?;

    for extent in extents {
        for offset in (0..extent.length).step_by(CHUNK as usize) {
            let length = CHUNK.min(extent.length - offset);
            let mut chunk = vec![0; length as usize];
            match &extent.content {
                Content::Zeros => {}
                Content::Card(start) => card.read_exact_at(&mut chunk, start + offset)?,
                Content::Bytes(bytes) => chunk.copy_from_slice(&bytes[offset as usize..][..length as usize]),
            }

            write_verified(target, extent.start + offset, &chunk)?;
            advance(length);
        }
    }
    Ok(())
}

fn write_verified(target: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    target.write_all_at(bytes, offset)?;
    target.sync_data()?;
    fadvise(target, offset, NonZeroU64::new(bytes.len() as u64), Advice::DontNeed)?;

    let mut stored = vec![0; bytes.len()];
    target.read_exact_at(&mut stored, offset)?;
    if stored == bytes { Ok(()) } else { Err(io::Error::other(format!("the disk has lost a write at byte {offset}"))) }
}

#[cfg(test)]
mod tests {
    use husk_slots::{CARD_SIZE, Scheme, read_fat_file};

    use super::*;

    fn card_with(slot: Slot, content: &[u8]) -> (File, Partitions) {
        let card = tempfile::tempfile().expect("a file");
        card.set_len(CARD_SIZE).expect("a size");
        let partitions = Partitions::create(&card, Scheme::Gpt).expect("a table");

        for partition in [partitions.slot(slot)].into_iter().chain(&partitions.settings) {
            let image = fat_image(partition.size(), "TEST", &[("FILE", content)]).expect("an image");
            card.write_all_at(&image, partition.range.start).expect("written");
        }
        (card, partitions)
    }

    #[test]
    fn earlier_system_is_replaced_and_the_firmware_is_kept() {
        let (card, partitions) = card_with(Slot::A, b"new");
        let (target, _) = card_with(Slot::B, b"old");
        target.write_all_at(b"U-Boot", 64 << 10).expect("written");

        write(&card, &target, &blank_tables(CARD_SIZE, 512), &mut drop).expect("erased");
        write(&card, &target, &system(&card, &partitions, &partitions).expect("a plan"), &mut drop).expect("copied");

        let read = |slot| read_fat_file(&target, partitions.slot(slot).range.start, b"FILE       ", 3);
        assert_eq!([Slot::A, Slot::B].map(read), [Some(b"new".to_vec()), None]);
        assert_eq!(Partitions::read(&target, CARD_SIZE), None);
        assert_eq!([&card, &target].map(|disk| vendor_loaders(disk).expect("readable").is_some()), [false, true]);
    }
}
