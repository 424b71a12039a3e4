//! Parts of the kernel that are not in it: an image has them in a folder, and says in which order they are loaded.

use std::ffi::CString;
use std::fs::{self, File};
use std::path::Path;

use rustix::io::Errno;

use super::say::say;

/// The modules, and files with their names, one on a line, each after those that it needs.
const FOLDER: &str = "/lib/modules";
/// The file with those that the board and its pods need, and the one with those that no pod waits for.
pub(super) const FIRST: &str = "order";
pub(super) const OF_STICKS: &str = "order.sticks";
/// What `statfs` says of tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Loads those of a file. One that is missing or refused is said, and the others are loaded all the same.
pub(super) fn load(order: &str) {
    let folder = Path::new(FOLDER);
    let Ok(order) = fs::read_to_string(folder.join(order)) else { return };
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    for name in order.split_whitespace() {
        let path = folder.join(name);
        let parameters = CString::new(parameters(name, &command_line)).unwrap_or_default();
        let loaded = File::open(&path).and_then(|file| match rustix::system::finit_module(&file, &parameters, 0) {
            // It is in the kernel already.
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        });
        if let Err(error) = loaded {
            say(format_args!("{}: the kernel does not take this module: {error}", path.display()));
        }
        // The files of an initramfs are in memory, which pods can use.
        if rustix::fs::statfs(folder).is_ok_and(|about| IN_MEMORY.contains(&(about.f_type as u32))) {
            let _ = fs::remove_file(path);
        }
    }
}

/// What the kernel's command line says to a module, as `module.name=value`: it is left to who loads it.
fn parameters(file: &str, command_line: &str) -> String {
    let prefix = file.trim_end_matches("ko");
    command_line.split_whitespace().filter_map(|word| word.strip_prefix(prefix)).collect::<Vec<_>>().join(" ")
}
