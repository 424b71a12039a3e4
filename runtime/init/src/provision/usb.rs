//! Imports bundles, a join file, a system update and settings from the `husk` directory of a USB drive when it is
//! plugged in or found at boot.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use husk_images::{Digest, MANAGED_KEYS};
use husk_util::{is_disk_fault, spare};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::journal::log;
use crate::paths::{DATA, agent_data_dir};
use crate::provision::{document, join};
use crate::settings::UsbJoin;
use crate::storage::card::{self, Card};
use crate::storage::disks;
use crate::system::progress::Step;
use crate::system::{child, modules};
use crate::update;

/// Temporary mount point of a drive.
const MOUNT_POINT: &str = "/run/stick";
const BUNDLE_DIR: &str = "husk";
/// Interval at which drives are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A drive found within this time is considered to have been plugged in before boot.
const BOOT_WINDOW: Duration = Duration::from_secs(30);
/// File on the data partition that lists the bundles already seen on drives, and its maximum number of entries.
const SEEN_FILE: &str = "sticks";
const MAX_SEEN: usize = 100;
/// Maximum time for importing the files of newly attached drives.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// Starts a thread that watches for drives. Anyone can plug one in, so bundles must be signed by a key that `config`
/// trusts.
pub(crate) fn watch(config: PathBuf, usb_join: Option<UsbJoin>, restart_agent: impl Fn() + Send + 'static) {
    thread::spawn(move || {
        let join = |file: &Path| join::from_usb(file, &config, usb_join, &restart_agent);
        // Let the pods start first.
        thread::sleep(POLL_INTERVAL);
        modules::load(modules::USB_ORDER);
        let own = Card::find();
        let (mut known, started) = (Vec::new(), Instant::now());
        let mut known_keys = String::new();
        loop {
            let _step = Step::with_timeout("USB", IMPORT_TIMEOUT);
            // Another drive may have received the same name since the last poll, but its device file has a new inode.
            let with_inode = |disk: PathBuf| Some((fs::metadata(&disk).ok()?.ino(), disk));
            let is_drive =
                |disk: &PathBuf| disks::is_on_usb(disk) && own.as_ref().is_none_or(|card| !card.contains(disk));
            let present: Vec<_> = disks::all().into_iter().filter(is_drive).filter_map(with_inode).collect();
            let keys = (!present.is_empty()).then(keys_stamp).unwrap_or_default();
            for drive in &present {
                let occasion = match known.contains(drive) {
                    true if keys == known_keys => continue,
                    true => Occasion::KeysChanged,
                    false if started.elapsed() < BOOT_WINDOW => Occasion::Boot,
                    false => Occasion::PluggedIn,
                };
                import_from(&drive.1, &config, &join, occasion, &keys);
            }
            known_keys = keys;
            known = present;
            thread::sleep(POLL_INTERVAL);
        }
    });
}

/// The reason why a drive is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    PluggedIn,
    /// It may have been left plugged in, so only new files count.
    Boot,
    /// Only the bundles that were rejected count.
    KeysChanged,
}

/// The latest result for a file in [`SEEN_FILE`].
#[derive(Clone, Copy)]
enum Attempt<'a> {
    Done,
    /// A bundle was rejected under these keys, while these bundles were installed.
    Rejected {
        keys: &'a str,
        installed: &'a str,
    },
}

impl<'a> Attempt<'a> {
    /// Parses a line, if it is about the file with this stamp.
    fn parse(line: &'a str, stamp: &str) -> Option<Self> {
        let rest = line.strip_prefix(stamp)?;
        if rest.is_empty() {
            return Some(Self::Done);
        }

        let (keys, installed) = rest.strip_prefix(' ')?.split_once(' ')?;
        Some(Self::Rejected { keys, installed })
    }
}

/// Returns a word that changes when a key is added to the board's own or by a settings document.
fn keys_stamp() -> String {
    let dirs = [Path::new(DATA), Path::new("/etc/husk")].map(|dir| fs::read_dir(dir.join("trust.d")));
    let own = dirs.into_iter().flatten().flatten().flatten().map(|entry| entry.path());
    let own = own.filter(|path| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("pem")));

    let files = own.chain([agent_data_dir().join(MANAGED_KEYS)]);
    let mut keys = Vec::from_iter(files.filter_map(|path| fs::read(path).ok()));
    keys.sort();
    Digest::of(&keys.concat()).hex()
}

fn is_join_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.eq_ignore_ascii_case(join::FILE))
}

/// Returns the digests of the installed bundles, separated by commas.
fn installed_digests() -> String {
    let installed = husk_images::bundle::installed(&agent_data_dir()).unwrap_or_default();
    String::from_iter(installed.iter().map(|bundle| format!("{},", bundle.digest.hex())))
}

/// Imports a bundle, and returns whether that has succeeded. A rejection goes only to standard error. With `replaces`,
/// the bundle must not replace one that has another digest.
fn import_bundle(bundle: &Path, config: &Path, replaces: Option<&str>) -> bool {
    let mut command = child::husk_with_config(&["bundle", "import", "--signed-only", "--unattended"], config);
    child::run_for_output(command.args(replaces.map(|digests| format!("--replaces-only={digests}"))).arg(bundle))
}

fn import_from(disk: &Path, config: &Path, join: &dyn Fn(&Path), occasion: Occasion, keys: &str) {
    // The drive from which the board was installed has the agent's directory under the same name.
    if card::is_data_partition(disk) {
        return;
    }

    let _ = fs::create_dir_all(MOUNT_POINT);
    let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC | MountFlags::SILENT;
    // A partitioned disk has no file system of its own.
    if !["vfat", "exfat", "ext4"].into_iter().any(|kind| mount(disk, MOUNT_POINT, kind, flags, None).is_ok()) {
        return;
    }
    let entries = fs::read_dir(Path::new(MOUNT_POINT).join(BUNDLE_DIR)).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut bundles: Vec<_> = visible.map(|entry| entry.path()).collect();
    // The join file comes first, because the pods of a bundle on the same drive would make the board reject it.
    bundles.sort_by_key(|path| (!is_join_file(path), update::is_update_file(path), path.clone()));
    let mut documents = Vec::new();
    // Import each bundle in its own process, so that a bad one can neither crash PID 1 nor block the others.
    for bundle in &bundles {
        // Board builds omit the fields from derived `Debug` output, so the numbers are formatted one by one.
        let (size, modified) = fs::metadata(bundle).map_or((0, 0), |meta| (meta.len(), meta.mtime()));
        let (stamp, seen_path) = (format!("{bundle:?} {size} {modified}"), Path::new(DATA).join(SEEN_FILE));
        let stored = match fs::read_to_string(&seen_path) {
            // The unreadable list may contain the file.
            Err(error) if occasion != Occasion::PluggedIn && is_disk_fault(&error) => stamp.clone(),
            stored => stored.unwrap_or_default(),
        };
        // Earlier versions recorded only the name. That entry is taken to be for the present file.
        let seen = stored.replace(&format!("{bundle:?} Some"), &stamp);
        if seen != stored {
            let _ = fs::write(&seen_path, &seen);
        }
        // A drive left plugged in would otherwise undo every later update at the next reboot.
        let earlier =
            seen.lines().find_map(|line| Attempt::parse(line, &stamp)).filter(|_| occasion != Occasion::PluggedIn);
        let installed = match (earlier, occasion) {
            (Some(Attempt::Rejected { keys: known, installed }), _) if known != keys => installed.to_owned(),
            (_, Occasion::KeysChanged) => continue,
            (Some(_), _) => {
                log(format_args!("{}: seen before; plug the drive in again to re-import it", bundle.display()));
                continue;
            }
            (None, _) => installed_digests(),
        };

        let mut stamp = stamp;
        match is_join_file(bundle) {
            true => join(bundle),
            false if update::is_update_file(bundle) => update::install_from_drive(bundle),
            false if document::is_settings_file(bundle) => documents.push(bundle.as_path()),
            false if import_bundle(bundle, config, earlier.map(|_| installed.as_str())) => {}
            false => stamp = format!("{stamp} {keys} {installed}"),
        }
        let lines: Vec<_> = [stamp.as_str()].into_iter().chain(seen.lines()).take(MAX_SEEN).collect();
        let _ = spare::update(&seen_path, || fs::write(&seen_path, lines.join("\n")));
        rustix::fs::sync();
    }
    // Settings come last, because their trial may reboot the board.
    if !documents.is_empty() {
        document::submit_newest(&documents);
    }
    let _ = unmount(MOUNT_POINT, UnmountFlags::DETACH);
    log(format_args!("{}: {} found in directory {BUNDLE_DIR}; safe to unplug", disk.display(), bundles.len()));
    if occasion != Occasion::KeysChanged {
        update::reboot_if_switching();
    }
}
