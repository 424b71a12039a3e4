//! Loads kernel modules from a directory of the image, in the order that the image specifies.

use std::ffi::CString;
use std::fs::{self, File};
use std::path::Path;

use rustix::io::Errno;

use crate::journal::log;

/// Directory of the modules and of the order files, which list one module per line, each after its dependencies.
const MODULES_DIR: &str = "/lib/modules";
/// Order files: the modules that the board and its pods need at boot, and those for USB drives, which no pod waits for.
pub(crate) const BOOT_ORDER: &str = "order";
pub(crate) const USB_ORDER: &str = "order.sticks";
/// The `statfs` file system types of tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Loads the modules listed in an order file. A module that is missing or rejected is logged and skipped.
pub(crate) fn load(order: &str) {
    let dir = Path::new(MODULES_DIR);
    let Ok(order) = fs::read_to_string(dir.join(order)) else { return };
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    for name in order.split_whitespace() {
        let path = dir.join(name);
        let parameters = CString::new(parameters(name, &command_line)).unwrap_or_default();
        let loaded = File::open(&path).and_then(|file| match rustix::system::finit_module(&file, &parameters, 0) {
            // `EEXIST`: the module is already loaded.
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        });
        if let Err(error) = loaded {
            log(format_args!("{}: cannot load kernel module: {error}", path.display()));
        }
        // Files in an initramfs occupy RAM. Delete them to free it for pods.
        if is_in_memory(dir) {
            let _ = fs::remove_file(path);
        }
    }
}

/// Returns whether a file is in RAM, as in an initramfs.
pub(crate) fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|stat| IN_MEMORY.contains(&(stat.f_type as u32)))
}

/// Returns a module's parameters from the kernel command line (`module.name=value`). The kernel leaves it to the loader
/// to pass them.
fn parameters(file: &str, command_line: &str) -> String {
    let prefix = file.rsplit('/').next().unwrap_or(file).trim_end_matches("ko");
    command_line.split_whitespace().filter_map(|word| word.strip_prefix(prefix)).collect::<Vec<_>>().join(" ")
}
