//! Writes the image of a whole card.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use husk_slots::layout::{DATA_START, PartitionTable, SLOT_SIZE};
use husk_slots::{
    BootGuard, BootState, CARD_SIZE, Disk, DiskId, IMAGE_TABLES_END, NEW_DATA, Partition, Partitions, SECTOR_SIZE,
    Scheme, Sector, VENDOR_AREA, fat_image, write_label,
};
use husk_update::Slot;
use sha2::{Digest as _, Sha256};

use crate::error::Error;
use crate::files::{Files, for_fat};
use crate::kit::{Kit, Loader, parts};
use crate::system::System;

/// The file that explains the settings partition to whoever finds it on a laptop.
const README: (&str, &str) = ("README.txt", include_str!("README.txt"));

/// A vendor's boot loader, which the boot ROM reads from a fixed place.
pub struct VendorLoader {
    /// Byte offset on the card.
    pub offset: u64,
    /// The loader.
    pub content: Vec<u8>,
}

/// The parts of a card that no update changes.
#[derive(Default)]
pub struct CardOptions {
    /// The files of the settings partition, which the board takes at its first boot.
    pub settings: Files,
    /// The loaders before the first partition of a UEFI card.
    pub vendor_loaders: Vec<VendorLoader>,
    /// Timeout of the watchdog that EFI Boot Guard starts, or 0 for none.
    pub watchdog_seconds: u16,
}

/// An image file. Unlike a card, it is not synced after each sector.
pub(crate) struct Image(pub(crate) File);

impl Disk for Image {
    fn read_sector(&self, offset: u64) -> io::Result<Sector> {
        self.0.read_sector(offset)
    }

    fn write_sector(&self, offset: u64, sector: &Sector) -> io::Result<()> {
        self.0.write_all_at(sector, offset)
    }
}

/// Writes a sparse image with `system` in slot A. The file appears at `path` only when it is complete.
pub fn write_card(kit: &Kit, system: &System, options: &CardOptions, path: &Path) -> Result<(), Error> {
    check_vendor_loaders(kit, &options.vendor_loaders)?;
    write_image(path, &|image| fill(image, kit, system, options, path))
}

/// Writes the part before the data partition of a card with slots of 64 MiB, which has no settings partition.
pub fn write_small_system(system: &System, path: &Path) -> Result<(), Error> {
    if system.slot_size > SLOT_SIZE {
        return Err(Error::Invalid("the system does not fit a slot of 64 MiB; remove some modules".into()));
    }

    write_image(path, &|image| {
        let create = || {
            image.0.set_len(DATA_START)?;
            image.write_sector(0, PartitionTable::with_slots().as_sector())?;
            Partitions::read(image, CARD_SIZE).ok_or(io::Error::from(io::ErrorKind::InvalidData))
        };
        write_system(image, &create().map_err(Error::io(path))?, system, &CardOptions::default(), path)
    })
}

/// Creates an image that only its owner can read. The file appears at `path` only when it is complete.
pub(crate) fn write_image(path: &Path, fill: &dyn Fn(&Image) -> Result<(), Error>) -> Result<(), Error> {
    if fs::metadata(path).is_ok_and(|existing| !existing.is_file()) {
        return Err(Error::Invalid(format!("{}: exists, and is not a regular file; remove it", path.display())));
    }

    let new = path.with_added_extension("new");
    let _ = fs::remove_file(&new);
    // The settings may contain keys.
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&new);
    let image = Image(file.map_err(Error::io(&new))?);

    let written = fill(&image).and_then(|()| fs::rename(&new, path).map_err(Error::io(path)));
    written.inspect_err(|_| drop(fs::remove_file(&new)))
}

fn check_vendor_loaders(kit: &Kit, loaders: &[VendorLoader]) -> Result<(), Error> {
    let mut ranges: Vec<_> =
        loaders.iter().map(|it| it.offset..it.offset.saturating_add(it.content.len() as u64)).collect();
    ranges.sort_by_key(|range| range.start);

    let problem = if kit.info.loader != Loader::Uefi && !ranges.is_empty() {
        "only a UEFI card has room for one; remove the setting".into()
    } else if ranges.iter().any(|range| range.start < VENDOR_AREA.start || range.end > VENDOR_AREA.end) {
        format!(
            "a loader must lie between byte {} and {} MiB; change its offset",
            VENDOR_AREA.start,
            VENDOR_AREA.end >> 20
        )
    } else if ranges.windows(2).any(|pair| pair[0].end > pair[1].start) {
        "two loaders overlap; check their offsets".into()
    } else {
        return Ok(());
    };
    Err(Error::Invalid(format!("vendorLoaders: {problem}")))
}

/// Gives a UEFI card GUIDs that depend on its content, and a table for sectors of 4096 bytes if there is room.
fn identify(image: &Image, system: &System, options: &CardOptions) -> io::Result<()> {
    let mut hash = Sha256::new_with_prefix(&system.image);
    for (name, content) in &options.settings {
        hash.update(name);
        hash.update(content);
    }
    let digest = hash.finalize();
    let id = DiskId::provisional(std::array::from_fn(|index| digest[index]));
    id.assign(image, CARD_SIZE, SECTOR_SIZE)?;

    let has_room = options.vendor_loaders.iter().all(|loader| loader.offset >= IMAGE_TABLES_END);
    if has_room { id.add_large_table(image) } else { Ok(()) }
}

fn fill(image: &Image, kit: &Kit, system: &System, options: &CardOptions, path: &Path) -> Result<(), Error> {
    let scheme = if kit.info.loader == Loader::Uefi { Scheme::Gpt } else { Scheme::Mbr };
    let partitions =
        image.0.set_len(CARD_SIZE).and_then(|()| Partitions::create(image, scheme)).map_err(Error::io(path))?;
    if scheme == Scheme::Gpt {
        identify(image, system, options).map_err(Error::io(path))?;
    }

    for (name, blocks) in kit.tree(parts::DATA) {
        let room = |offset: &u64| offset.saturating_add(blocks.len() as u64) <= NEW_DATA.end - NEW_DATA.start;
        let offset = u64::from_str_radix(&name, 16).ok().filter(room);
        let offset =
            offset.ok_or_else(|| Error::Invalid("the kit's data partition is damaged; get a new copy".into()))?;
        image.0.write_all_at(&blocks, NEW_DATA.start + offset).map_err(Error::io(path))?;
    }

    write_system(image, &partitions, system, options, path)
}

/// Fills all partitions except that of the data, and commits slot A.
fn write_system(
    image: &Image,
    partitions: &Partitions,
    system: &System,
    options: &CardOptions,
    path: &Path,
) -> Result<(), Error> {
    let write = |offset: u64, bytes: &[u8]| image.0.write_all_at(bytes, offset).map_err(Error::io(path));

    let loader = format(&partitions.loader, "the loader's partition", "HUSK-BOOT", &system.loader)?;
    write(partitions.loader.range.start, &loader)?;
    write(partitions.slot(Slot::A).range.start, &system.image)?;
    if let Some(partition) = &partitions.settings {
        let mut settings = options.settings.clone();
        settings.insert(README.0.into(), README.1.replace('\n', "\r\n").into_bytes());
        write(partition.range.start, &format_settings(partition, &settings)?)?;
    }
    options.vendor_loaders.iter().try_for_each(|loader| write(loader.offset, &loader.content))?;

    let committed = match partitions.states.clone() {
        Some(states) => BootGuard(states)
            .create(image, options.watchdog_seconds)
            .and_then(|()| write_label(image, partitions.slot(Slot::A), Slot::A)),
        None => BootState::locate(image).and_then(|state| state.commit(image, Slot::A)),
    };
    committed.map_err(Error::io(path))
}

/// Returns the file system of a settings partition.
pub(crate) fn format_settings(partition: &Partition, files: &Files) -> Result<Vec<u8>, Error> {
    format(partition, "the settings partition", "HUSK-SETUP", files)
}

fn format(partition: &Partition, name: &str, label: &str, files: &Files) -> Result<Vec<u8>, Error> {
    let content = fat_image(partition.size(), label, &for_fat(files));
    content.map_err(|error| Error::from_fat(name, partition.size(), "deliver some bundles on a USB drive", &error))
}
