//! Makes the firmware boot an installed disk first (UEFI 2.10, sections 3.1 and 10.3.5).

use std::path::Path;
use std::{fs, io};

use husk_slots::{DiskId, Partition};
use rustix::mount::{MountFlags, mount_remount};

use super::{FLAGS, GLOBAL, mounted, read};

/// The path of the loader in its partition.
pub(crate) const LOADER: &str =
    if cfg!(target_arch = "aarch64") { r"\EFI\BOOT\BOOTAA64.EFI" } else { r"\EFI\BOOT\BOOTX64.EFI" };
/// The name of the entry in the firmware's menu, and its offset in the entry.
const DESCRIPTION: &str = "Husk";
const DESCRIPTION_OFFSET: usize = 6;
/// The attributes of a variable that is non-volatile, and visible before and after the boot.
const PERSISTENT: [u8; 4] = [7, 0, 0, 0];
const LOAD_OPTION_ACTIVE: [u8; 4] = [1, 0, 0, 0];

/// Creates or replaces Husk's entry, and puts it first in the boot order.
pub(crate) fn register(disk: DiskId, loader: &Partition, sector_size: u64) -> io::Result<()> {
    let dir = mounted()?;
    mount_remount(dir, FLAGS, c"")?;

    let stored = store(dir, &load_option(disk, loader, sector_size));
    let _ = mount_remount(dir, FLAGS | MountFlags::RDONLY, c"");
    stored
}

/// Returns the entry that the firmware has booted, or nothing if that is unknown.
pub(crate) fn current() -> Vec<u8> {
    let number = super::variable(&format!("BootCurrent-{GLOBAL}")).unwrap_or_default();
    number.first_chunk().and_then(|number| super::variable(&name(*number)).ok()).unwrap_or_default()
}

/// Returns an `EFI_LOAD_OPTION` that names the partition by its GUID, so that the disk may move to another port.
pub(crate) fn load_option(disk: DiskId, loader: &Partition, sector_size: u64) -> Vec<u8> {
    let node = |kind: [u8; 2], data: &[u8]| [&kind[..], &(4 + data.len() as u16).to_le_bytes(), data].concat();
    let sectors = [loader.range.start, loader.size()].map(|bytes| (bytes / sector_size).to_le_bytes()).concat();
    // The last two bytes stand for a GPT and a GUID.
    let partition = [&loader.number.to_le_bytes()[..], &sectors, &disk.partition_guid(loader.number), &[2, 2]].concat();

    // A hard drive, a file, and the end of the path.
    let path = [node([4, 1], &partition), node([4, 4], &utf16(LOADER)), node([0x7f, 0xff], &[])].concat();
    [&LOAD_OPTION_ACTIVE[..], &(path.len() as u16).to_le_bytes(), &utf16(DESCRIPTION), &path].concat()
}

fn store(dir: &Path, option: &[u8]) -> io::Result<()> {
    let order_name = format!("BootOrder-{GLOBAL}");
    let order = match read(dir, &order_name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        order => order?,
    };
    let mut order = order.as_chunks::<2>().0.to_vec();

    // Repeated installations must not fill the firmware's flash.
    let is_own = |number: &[u8; 2]| {
        let entry = read(dir, &name(*number)).unwrap_or_default();
        entry.get(DESCRIPTION_OFFSET..).is_some_and(|rest| rest.starts_with(&utf16(DESCRIPTION)))
    };
    let is_free = |number: &[u8; 2]| !order.contains(number) && !dir.join(name(*number)).exists();
    let mut candidates = order.iter().copied().chain((0..=u16::MAX).map(u16::to_le_bytes));
    let number = candidates.find(|number| is_own(number) || is_free(number)).ok_or(io::ErrorKind::StorageFull)?;

    order.retain(|other| *other != number);
    order.insert(0, number);

    let write = |name: &str, value: &[u8]| fs::write(dir.join(name), [&PERSISTENT, value].concat());
    write(&name(number), option)?;
    write(&order_name, order.as_flattened())
}

fn name(number: [u8; 2]) -> String {
    format!("Boot{:04X}-{GLOBAL}", u16::from_le_bytes(number))
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn option(disk: u128) -> Vec<u8> {
        load_option(DiskId(disk), &Partition { number: 1, range: 32 << 20..40 << 20 }, 4096)
    }

    #[test]
    fn entry_names_the_partition_and_the_loader() {
        let option = option(0x00112233_4455_6677_8899_aabbccddee00);
        let (head, path) = option.split_at(16);

        assert_eq!(head, [&[1, 0, 0, 0, path.len() as u8, 0][..], b"H\0u\0s\0k\0\0\0"].concat());
        assert_eq!(path[..24], *b"\x04\x01\x2a\0\x01\0\0\0\0\x20\0\0\0\0\0\0\0\x08\0\0\0\0\0\0");
        assert_eq!(path[24..44], *b"\x33\x22\x11\0\x55\x44\x77\x66\x88\x99\xaa\xbb\xcc\xdd\xee\x01\x02\x02\x04\x04");
        assert_eq!(path[42 + usize::from(path[44])..], [0x7f, 0xff, 4, 0]);
    }

    #[test]
    fn entry_comes_first_and_replaces_only_its_predecessor() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = |name: &str| dir.path().join(format!("{name}-{GLOBAL}"));
        let foreign = [&[0; 10][..], &utf16("Husky")].concat();
        ["Boot0000", "Boot001A"].into_iter().try_for_each(|name| fs::write(path(name), &foreign))?;
        // Entry 0 is not listed, and entry 1 does not exist.
        fs::write(path("BootOrder"), [7, 0, 0, 0, 0x1a, 0, 1, 0])?;

        for option in [option(0x100), option(0x200)] {
            store(dir.path(), &option)?;
            assert_eq!(fs::read(path("BootOrder"))?, [7, 0, 0, 0, 2, 0, 0x1a, 0, 1, 0]);
            assert_eq!(fs::read(path("Boot0002"))?[4..], option);
        }

        fs::remove_file(path("BootOrder"))?;
        store(dir.path(), &option(0))?;
        assert_eq!(fs::read(path("BootOrder"))?, [7, 0, 0, 0, 1, 0]);
        Ok(())
    }
}
