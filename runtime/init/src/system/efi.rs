//! The variables of UEFI firmware.

pub(crate) mod boot_entry;

use std::path::Path;
use std::{fs, io};

use husk_update::Slot;
use rustix::mount::{MountFlags, mount};

const VARIABLES: &str = "/sys/firmware/efi/efivars";
/// The namespace of the boot entries.
pub(crate) const GLOBAL: &str = "8be4df61-93ca-11d2-aa0d-00e098032b8c";
const FLAGS: MountFlags = MountFlags::NOSUID.union(MountFlags::NODEV);
/// Size of the attributes that precede a value.
const ATTRIBUTES_SIZE: usize = 4;
/// The letters of the started and of the selected slot, from `boards/linux/uefi/start.c`.
const SLOTS: &str = "HuskSlot-6875736b-0000-4000-8000-736c6f740000";

/// Returns the value of the variable `NAME-GUID`.
pub(crate) fn variable(name: &str) -> io::Result<Vec<u8>> {
    read(mounted()?, name)
}

/// Returns the directory of the variables. It is read-only, because some firmware does not survive their removal.
fn mounted() -> io::Result<&'static Path> {
    if fs::read_dir(VARIABLES)?.next().is_none() {
        let _ = mount("efivarfs", VARIABLES, "efivarfs", FLAGS | MountFlags::RDONLY, None);
    }
    Ok(Path::new(VARIABLES))
}

fn read(dir: &Path, name: &str) -> io::Result<Vec<u8>> {
    Ok(fs::read(dir.join(name))?.get(ATTRIBUTES_SIZE..).unwrap_or_default().to_vec())
}

fn slots() -> Option<[u8; 2]> {
    cfg!(feature = "uefi").then(|| variable(SLOTS))?.ok()?.first_chunk().copied()
}

/// Returns the slot that the loader has started. The loader of a released card does not report it.
pub(crate) fn started_slot() -> Option<Slot> {
    slots().map(|[started, _]| if started == b'B' { Slot::B } else { Slot::A })
}

/// Returns whether the loader could not start the slot that the boot state selects.
pub(crate) fn has_fallen_back() -> bool {
    slots().is_some_and(|[started, selected]| started != selected)
}
