//! Loads kernel modules: those that the image or the kernel command line lists, those for the devices that the kernel
//! finds, and those that it requests.

mod devices;
mod index;
mod modeswitch;

use std::ffi::CString;
use std::fs::{self, File};
use std::path::Path;

use rustix::io::Errno;

pub(crate) use self::devices::{Devices, watch_devices};
use self::index::Index;
use crate::journal::log;

/// Directory of the modules in the initramfs, and of the order files, which list one module per line, each after its
/// dependencies.
const MODULES_DIR: &str = "/lib/modules";
/// Directory of the modules in the slot, which take no memory until they are loaded.
const SLOT_MODULES_DIR: &str = "/boot/modules";
/// Order files: the modules that the board and its pods need at boot, and those for USB drives, which no pod waits for.
pub(crate) const BOOT_ORDER: &str = "order";
pub(crate) const USB_ORDER: &str = "order.sticks";
/// The symlink to this program that the kernel runs to request a module.
pub(crate) const REQUEST_PROGRAM: &str = "/sbin/request-module";
/// The `statfs` file system types of tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];
/// `MODULE_INIT_COMPRESSED_FILE`.
const COMPRESSED: i32 = 4;

/// Loads the modules listed in an order file. A module that is missing or rejected is logged and skipped.
pub(crate) fn load(order: &str) {
    let dir = Path::new(MODULES_DIR);
    let Ok(order) = fs::read_to_string(dir.join(order)) else { return };
    for name in order.split_whitespace() {
        let path = dir.join(name);
        insert(&path);

        // Files in an initramfs occupy RAM. Delete them to free it for pods.
        if is_in_memory(dir) {
            let _ = fs::remove_file(path);
        }
    }
}

fn insert(path: &Path) {
    let parameters = CString::new(parameters(&name(&path.to_string_lossy()), &command_line())).unwrap_or_default();
    let flags = if path.extension().is_some_and(|extension| extension == "ko") { 0 } else { COMPRESSED };

    let loaded = File::open(path).and_then(|file| match rustix::system::finit_module(&file, &parameters, flags) {
        // The module is already loaded, or has found that it does not suit this machine.
        Ok(()) | Err(Errno::EXIST | Errno::NODEV) => Ok(()),
        Err(error) => Err(error.into()),
    });
    if let Err(error) = loaded {
        log(format_args!("{}: cannot load kernel module: {error}", path.display()));
    }
}

/// Returns whether the initramfs has drivers for finding the card, in place of a list of them.
pub(crate) fn has_early_drivers() -> bool {
    Index::is_in(Path::new(MODULES_DIR))
}

/// Frees the memory of those drivers. The slot has them too.
pub(crate) fn remove_early_drivers() {
    let dir = Path::new(MODULES_DIR);
    if has_early_drivers() && Index::is_in(Path::new(SLOT_MODULES_DIR)) && is_in_memory(dir) {
        Index::read(dir).into_iter().for_each(Index::remove);
    }
}

/// Loads the modules with these names or aliases.
pub(crate) fn request(names: &[String]) {
    if let Some(index) = [SLOT_MODULES_DIR, MODULES_DIR].into_iter().find_map(|dir| Index::read(Path::new(dir))) {
        index.resolve(names).iter().filter(|path| !is_loaded(&path.to_string_lossy())).for_each(|path| insert(path));
    }
}

/// Returns whether the module with this name or path is loaded.
pub(crate) fn is_loaded(module: &str) -> bool {
    Path::new("/sys/module").join(name(module)).join("initstate").exists()
}

/// Returns the modules in `kernel.load` of the card's description. The option is the one that systemd reads.
pub(crate) fn named() -> Vec<String> {
    option_values(&command_line(), "modules_load=")
}

fn command_line() -> String {
    fs::read_to_string("/proc/cmdline").unwrap_or_default()
}

/// Returns the comma-separated values of every kernel option that starts with `prefix`.
fn option_values(command_line: &str, prefix: &str) -> Vec<String> {
    let mut values = Vec::new();
    for list in command_line.split_whitespace().filter_map(|word| word.strip_prefix(prefix)) {
        list.split(',').for_each(|value| values.push(value.to_owned()));
    }
    values
}

/// Makes the kernel request the modules for PHYs, ciphers and protocols from this program.
pub(crate) fn serve_requests() {
    if Path::new(REQUEST_PROGRAM).is_symlink() {
        let _ = fs::write("/proc/sys/kernel/modprobe", REQUEST_PROGRAM);
    }
}

/// Returns whether a file is in RAM, as in an initramfs.
pub(crate) fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|stat| IN_MEMORY.contains(&(stat.f_type as u32)))
}

/// Returns the kernel's name of a module, such as `gpio_keys` for `drivers/input/gpio-keys.ko.xz`.
fn name(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or(path);
    file.split('.').next().unwrap_or(file).replace('-', "_")
}

/// Returns a module's parameters from the kernel command line (`module.name=value`). The kernel leaves it to the loader
/// to pass them.
fn parameters(module: &str, command_line: &str) -> String {
    let own = command_line.split_whitespace().filter_map(|word| word.split_once('.'));
    own.filter(|(owner, _)| owner.replace('-', "_") == module)
        .map(|(_, parameter)| parameter)
        .collect::<Vec<_>>()
        .join(" ")
}
