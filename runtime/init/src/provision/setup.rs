//! Takes settings from the card's FAT partition, which any laptop can write.
//!
//! A file is stored durably before it is erased, so a power cut only makes the next boot repeat the import.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use husk_agent::Configuration;
use husk_images::bundle::Trust;
use husk_images::internal::digest;
use husk_util::internal::{Durability, FileMode, Replacement, read_file_limited, spare};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

use crate::journal::log;
use crate::network;
use crate::paths::{self, DATA};
use crate::provision::join;
use crate::settings::{self, Board};
use crate::storage::{card, reset, vault};
use crate::system::child;
use crate::system::watchdog::Watchdog;

const MOUNT_POINT: &str = "/run/setup";
const FLAGS: MountFlags =
    MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC).union(MountFlags::NOATIME);
const REPORT: &str = "report.txt";
/// The name of a file while it is overwritten. Under its own name, the next boot would import the zeros.
const ERASING: &str = ".erasing";
/// The file on the data partition with the digests of the files that were imported and left in place.
const IMPORTED: &str = "imported-settings";
/// Names that are no mistake: Husk's own, and those of Windows.
const IGNORED: [&str; 4] = ["readme.txt", REPORT, "system volume information", "$recycle.bin"];
/// Maximum size of a file other than a bundle in bytes, and of a child's message.
const MAX_FILE_SIZE: u64 = 4 << 20;
const MAX_MESSAGE_SIZE: u64 = 2000;

/// The mounted partition.
pub(crate) struct Setup {
    /// The files, by their paths in it.
    files: Vec<String>,
    /// The lines of [`IMPORTED`], before and after this import.
    imported: (String, String),
    problems: Vec<String>,
}

impl Setup {
    /// Mounts the partition, if the card has one.
    pub(crate) fn open() -> Option<Self> {
        let device = card::partition(|partitions| partitions.settings.as_ref())?;
        let _ = fs::create_dir_all(MOUNT_POINT);
        // Most boots find nothing new, and do not write.
        if let Err(error) = mount(&device, MOUNT_POINT, "vfat", FLAGS | MountFlags::RDONLY, c"shortname=lower,utf8") {
            log(format_args!("{}: cannot mount the settings partition: {error}; format it as FAT", device.display()));
            return None;
        }

        let mut files = Vec::new();
        for name in names(&path("")).filter(|name| !IGNORED.contains(&name.to_lowercase().as_str())) {
            match path(&name).is_dir() {
                true => files.extend(names(&path(&name)).map(|inner| format!("{}/{inner}", name.to_lowercase()))),
                false => files.push(name.to_lowercase()),
            }
        }
        files.sort();

        if path(ERASING).exists() {
            let _ = make_writable().and_then(|()| finish_erasing());
        }
        Some(Self { files, imported: Default::default(), problems: Vec::new() })
    }

    /// Passes a request for a factory reset on to the data partition. Editors may have given it an extension.
    pub(crate) fn take_reset_request(&mut self) {
        let requests: Vec<_> = self.files.extract_if(.., |name| name.starts_with(reset::REQUEST)).collect();
        for name in requests {
            // A request that could not be removed would erase the data at every boot.
            let taken = make_writable().and_then(|()| fs::remove_file(path(&name))).and_then(|()| {
                rustix::fs::sync();
                reset::request()
            });
            self.note(&name, taken.map_err(|error| format!("cannot reset the board: {error}")));
        }
    }

    /// Copies the files that the agent and init read from the data partition.
    pub(crate) fn import_files(&mut self) {
        let is_closed = settings::is_verified() && !vault::is_unprovisioned();
        self.imported.0 = fs::read_to_string(Path::new(DATA).join(IMPORTED)).unwrap_or_default();

        for name in std::mem::take(&mut self.files) {
            let needs_child = name == join::FILE || name.starts_with("bundles/");
            let content = if needs_child { Ok(Vec::new()) } else { read_file_limited(&path(&name), MAX_FILE_SIZE) };
            let line = format!("{} {name}\n", digest(content.as_deref().unwrap_or_default()));

            if self.imported.0.contains(&line) {
                self.imported.1 += &line;
            } else if is_closed && !content.as_ref().is_ok_and(|content| grants_nothing(&name, content)) {
                self.note(&name, Err("a verified board takes this only at its first boot; add a factory reset".into()));
            } else if needs_child {
                self.files.push(name);
            } else {
                let result = content.map_err(|error| error.to_string()).and_then(|content| import(&name, &content));
                self.imported.1 += if result.is_ok() && path(&name).exists() { &line } else { "" };
                self.note(&name, result);
            }
        }
    }

    /// Submits the bundles and the join file, and closes the partition.
    ///
    /// It must run before init starts to reap children, because it needs their exit status.
    pub(crate) fn finish(mut self, config: &Path, watchdog: &Watchdog) {
        // The pods of a bundle would make the board keep its default name.
        self.files.sort_by_key(|name| name != join::FILE);
        for name in std::mem::take(&mut self.files) {
            let command =
                if name == join::FILE { join::prepare(&path(&name), config) } else { import_bundle(&name, config) };
            let result = run(command, watchdog).and_then(|()| erase(&name));
            self.note(&name, result);
        }

        let (before, after) = &self.imported;
        if before != after {
            let _ = store(IMPORTED, after.as_bytes());
        }
        self.close();
    }

    /// Closes the partition without importing anything, and gives the reason in the report.
    pub(crate) fn refuse(mut self, reason: &str) {
        self.problems.push(format!("no setting was taken: {reason}"));
        self.close();
    }

    fn note(&mut self, name: &str, result: Result<(), String>) {
        match result {
            Ok(()) => log(format_args!("settings partition: took {name}")),
            Err(cause) => self.problems.push(format!("{name}: {cause}")),
        }
    }

    fn close(self) {
        self.problems.iter().for_each(|problem| log(format_args!("settings partition: {problem}")));
        let report: String = self.problems.iter().map(|problem| format!("{problem}\r\n")).collect();

        if fs::read(path(REPORT)).unwrap_or_default() != report.as_bytes() {
            let write =
                |()| if report.is_empty() { fs::remove_file(path(REPORT)) } else { fs::write(path(REPORT), &report) };
            if let Err(error) = make_writable().and_then(write) {
                log(format_args!("settings partition: cannot write {REPORT}: {error}"));
            }
        }
        let _ = unmount(MOUNT_POINT, UnmountFlags::empty());
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(MOUNT_POINT).join(name)
}

/// Returns the names in a directory, without the hidden ones that macOS adds.
fn names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).filter(|name| !name.starts_with('.'))
}

fn make_writable() -> io::Result<()> {
    Ok(mount_remount(MOUNT_POINT, FLAGS, c"")?)
}

/// Returns whether a file changes only what anyone on site could change through the network.
fn grants_nothing(name: &str, content: &[u8]) -> bool {
    name == "board.yaml" && Board::decode(content, Path::new(name)).ok().is_none_or(|board| board.usb_join.is_none())
}

/// Checks and stores a file, and erases it if it may hold a secret.
fn import(name: &str, content: &[u8]) -> Result<(), String> {
    let is_secret = match name.split_once('/').map_or(name, |(dir, _)| dir) {
        "config.yaml" | "trust.d" if settings::is_verified() => {
            return Err("a verified board has this in its signed system; put it into an update".into());
        }
        "board.yaml" => network::check_settings(&Board::decode(content, Path::new(name))?)?.wifi.is_some(),
        "config.yaml" => {
            let proxies = Configuration::read(&path(name)).map_err(|error| error.to_string())?.husk.network;
            [proxies.http_proxy, proxies.https_proxy].iter().flatten().any(|url| url.contains('@'))
        }
        "trust.d" => Trust::read(&[path(name)]).1.first().map_or(Ok(false), |problem| Err(problem.to_string()))?,
        "credentials" | "pods" if name.contains('/') => true,
        _ => return Err("the board does not know this name; README.txt lists those that it does".into()),
    };

    store(name, content).map_err(|error| format!("cannot store it: {error}"))?;
    if is_secret { erase(name) } else { Ok(()) }
}

fn store(name: &str, content: &[u8]) -> io::Result<()> {
    let target = Path::new(DATA).join(name);
    fs::create_dir_all(target.with_file_name(""))?;
    spare::update_existing(&target, || Replacement::new(&target, FileMode::PRIVATE, Durability::New).write(content))?;
    husk_util::internal::sync_dir(Path::new(paths::DATA))
}

fn erase(name: &str) -> Result<(), String> {
    // The copy must be durable first.
    rustix::fs::sync();
    let erased = make_writable().and_then(|()| fs::rename(path(name), path(ERASING))).and_then(|()| finish_erasing());
    erased.map_err(|error| format!("it was taken, but cannot be erased: {error}; delete it"))
}

fn finish_erasing() -> io::Result<()> {
    rustix::fs::sync();
    reset::overwrite(&path(ERASING))?;
    rustix::fs::sync();
    fs::remove_file(path(ERASING))
}

fn import_bundle(name: &str, config: &Path) -> Command {
    let mut command = child::husk_with_config(&["bundle", "import"], config);
    command.arg(path(name));
    command
}

/// Runs a command. The error is its message.
fn run(mut command: Command, watchdog: &Watchdog) -> Result<(), String> {
    let mut errors = tempfile::tempfile().map_err(|error| error.to_string())?;
    let stderr = errors.try_clone().map_or(Stdio::null(), Stdio::from);
    let mut child =
        command.stderr(stderr).spawn().map_err(|error| format!("cannot start a process for it: {error}"))?;

    let mut status = None;
    watchdog.wait_for_long_step(|| {
        status = child.try_wait().ok().flatten();
        status.is_some()
    });
    if status.is_some_and(|status| status.success()) {
        return Ok(());
    }

    let _ = child.kill();
    let mut message = Vec::new();
    let _ = io::Seek::rewind(&mut errors).and_then(|()| errors.take(MAX_MESSAGE_SIZE).read_to_end(&mut message));
    Err(String::from_utf8_lossy(&message).split_whitespace().collect::<Vec<_>>().join(" "))
}
