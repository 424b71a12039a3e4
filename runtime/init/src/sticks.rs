//! Imports bundles from the `husk` directory of a USB drive when it is plugged in or found at boot.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::say::say;
use crate::{DATA, child, disks, modules};

/// Temporary mount point of a drive.
const PLACE: &str = "/run/stick";
const FOLDER: &str = "husk";
/// Interval at which drives are polled.
const PAUSE: Duration = Duration::from_secs(2);
/// A drive found within this time is considered to have been plugged in before boot.
const LEFT_IN: Duration = Duration::from_secs(30);
/// File on the data partition that lists the bundles already seen on drives, and its maximum number of entries.
const SEEN: &str = "sticks";
const MOST_SEEN: usize = 100;

/// Starts a thread that watches for drives. Anyone can plug one in, so bundles must be signed by a key that `config`
/// trusts.
pub(crate) fn watch(config: PathBuf) {
    thread::spawn(move || {
        // Let the pods start first.
        thread::sleep(PAUSE);
        modules::load(modules::OF_STICKS);
        let (mut known, begun) = (Vec::new(), Instant::now());
        loop {
            // Another drive may have received the same name since the last poll, but its device file has a new inode.
            let with_file = |disk: PathBuf| Some((fs::metadata(&disk).ok()?.ino(), disk));
            let there: Vec<_> = disks::all().into_iter().filter(|disk| is_on_usb(disk)).filter_map(with_file).collect();
            there
                .iter()
                .filter(|disk| !known.contains(*disk))
                .for_each(|(_, disk)| take(disk, &config, begun.elapsed() < LEFT_IN));
            known = there;
            thread::sleep(PAUSE);
        }
    });
}

fn is_on_usb(disk: &Path) -> bool {
    let way = fs::read_link(Path::new("/sys/class/block").join(disk.file_name().unwrap_or_default()));
    way.is_ok_and(|way| way.to_string_lossy().contains("/usb"))
}

fn take(disk: &Path, config: &Path, was_left_in: bool) {
    let _ = fs::create_dir_all(PLACE);
    let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC | MountFlags::SILENT;
    // A partitioned disk has no file system of its own.
    if !["vfat", "exfat", "ext4"].into_iter().any(|kind| mount(disk, PLACE, kind, flags, None).is_ok()) {
        return;
    }
    let entries = fs::read_dir(Path::new(PLACE).join(FOLDER)).into_iter().flatten().flatten();
    let shown = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut bundles: Vec<_> = shown.map(|entry| entry.path()).collect();
    bundles.sort();
    // Import each bundle in its own process, so that a bad one can neither crash PID 1 nor block the others.
    for bundle in &bundles {
        let about = fs::metadata(bundle).ok().map(|about| (about.len(), about.mtime()));
        let (stamp, notes) = (format!("{bundle:?} {about:?}"), Path::new(DATA).join(SEEN));
        let seen = fs::read_to_string(&notes).unwrap_or_default();
        // A drive left plugged in would otherwise undo every later update at the next reboot.
        if was_left_in && seen.lines().any(|line| line == stamp) {
            say(format_args!("{}: seen before; plug the drive in again to re-import it", bundle.display()));
            continue;
        }
        child::run(child::of_device(&["bundle", "import", "--signed-only"], config).arg(bundle));
        let lines: Vec<_> = [stamp.as_str()].into_iter().chain(seen.lines()).take(MOST_SEEN).collect();
        let _ = fs::write(notes, lines.join("\n"));
        rustix::fs::sync();
    }
    let _ = unmount(PLACE, UnmountFlags::DETACH);
    say(format_args!("{}: {} found in directory {FOLDER}; safe to unplug", disk.display(), bundles.len()));
}
