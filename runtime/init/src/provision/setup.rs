//! Takes settings from the card's FAT partition, which any laptop can write.
//!
//! A file is stored durably before it is erased, so a power cut only makes the next boot repeat the import.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use husk_agent::{CREDENTIAL_FILES, Configuration, check_credentials, check_pod_file};
use husk_images::Digest;
use husk_images::bundle::Trust;
use husk_util::{Durability, FileMode, Replacement, read_file_limited, spare};

use crate::journal::{self, log};
use crate::network;
use crate::paths::{self, DATA};
use crate::provision::partition::{self, Mount, STATUS, make_writable, path};
use crate::provision::{config, join};
use crate::settings::{self, Board, password};
use crate::storage::{reset, vault};
use crate::system::child;
use crate::system::watchdog::Watchdog;

pub(super) const REPORT: &str = "report.txt";
/// The name of a file while it is overwritten. Under its own name, the next boot would import the zeros.
const ERASING: &str = ".erasing";
/// The file on the data partition with the digests of the files that were imported and left in place.
const IMPORTED: &str = "imported-settings";
/// Names that are no mistake: Husk's own, and those of Windows.
const IGNORED: [&str; 8] =
    ["readme.txt", REPORT, STATUS, "install", "install.txt", "system volume information", "$recycle.bin", "found.000"];
/// Maximum size of a file other than a bundle in bytes, and of a child's message.
const MAX_FILE_SIZE: u64 = 4 << 20;
const MAX_MESSAGE_SIZE: u64 = 2000;

/// The mounted partition.
pub(crate) struct Setup {
    /// The files, by their paths in it.
    files: Vec<String>,
    /// The files that can be imported only once the configuration and the host name are known.
    deferred: Vec<String>,
    /// The lines of [`IMPORTED`], before and after this import.
    imported: (String, String),
    problems: Vec<String>,
    _mount: Mount,
}

impl Setup {
    /// Mounts the partition, if the card has one.
    pub(crate) fn open() -> Option<Self> {
        let device = partition::device()?;
        let mount = partition::mount().inspect_err(|error| {
            let text = format!("{}: cannot mount the settings partition: {error}; format it as FAT", device.display());
            log(&text);
            journal::problem(REPORT, Some(text));
        });
        let mount = mount.ok()?;

        let mut files = Vec::new();
        for name in names(&path("")).filter(|name| !IGNORED.contains(&name.to_ascii_lowercase().as_str())) {
            match path(&name).is_dir() {
                true => files.extend(names(&path(&name)).map(|inner| format!("{}/{inner}", name.to_ascii_lowercase()))),
                false => files.push(name.to_ascii_lowercase()),
            }
        }
        files.sort();

        if path(ERASING).exists() {
            let _ = make_writable().and_then(|()| finish_erasing());
        }
        Some(Self { files, deferred: Vec::new(), imported: Default::default(), problems: Vec::new(), _mount: mount })
    }

    /// Returns the text of a request, which is then not imported. An editor may have added `.txt` to its name.
    pub(crate) fn read(&mut self, name: &str) -> Option<String> {
        self.files.retain(|file| !is_request(file, name));
        let file = spellings(name).into_iter().find(|file| path(file).is_file())?;

        let text = read_file(&file).and_then(|bytes| {
            husk_api::decode_text(&bytes).map(String::from).map_err(|error| format!("the file {error}"))
        });
        text.map_err(|cause| self.note(&file, Err(cause))).ok()
    }

    /// Overwrites and removes a request.
    pub(crate) fn remove(&mut self, name: &str) -> Result<(), String> {
        self.files.retain(|file| !is_request(file, name));
        spellings(name).iter().filter(|file| path(file).is_file()).try_for_each(|file| erase(file))
    }

    /// Passes a request for a factory reset on to the data partition.
    pub(crate) fn take_reset_request(&mut self) {
        let requests: Vec<_> = self.files.extract_if(.., |name| is_request(name, reset::REQUEST)).collect();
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
        let credentials = check_complete_credentials();

        for name in std::mem::take(&mut self.files) {
            let is_deferred = name == join::FILE || name.starts_with("bundles/") || name.starts_with("pods/");
            let content = if is_deferred { Ok(Vec::new()) } else { check_name(&name).and_then(|()| read_file(&name)) };
            let line = format!("{} {name}\n", Digest::of(content.as_deref().unwrap_or_default()));

            if let Err(cause) = content {
                self.note(&name, Err(cause));
            } else if self.imported.0.contains(&line) {
                self.imported.1 += &line;
            } else if is_closed && !content.as_ref().is_ok_and(|content| grants_nothing(&name, content)) {
                self.note(&name, Err("a verified board takes this only at its first boot; add a factory reset".into()));
            } else if is_deferred {
                self.deferred.push(name);
            } else if name.starts_with("credentials/") && credentials.is_err() {
                self.note(&name, credentials.clone());
            } else {
                let result = content.and_then(|content| import(&name, &content));
                self.imported.1 += if result.is_ok() && path(&name).exists() { &line } else { "" };
                self.note(&name, result);
            }
        }
    }

    /// Submits the manifests, the bundles and the join file, and closes the partition.
    ///
    /// It must run before init starts to reap children, because it needs their exit status.
    pub(crate) fn finish(mut self, config: &Path, watchdog: &Watchdog) {
        let (managed, own) = settings::managed();
        let in_force = managed.configuration(own);

        // The pods of a bundle would make the board keep its default name. Manifests are meant to.
        let deferred = std::mem::take(&mut self.deferred);
        for kind in ["pods/", join::FILE, "bundles/"] {
            for name in deferred.iter().filter(|name| name.starts_with(kind)) {
                let result = match kind {
                    "pods/" => import_pod_file(name, &in_force),
                    join::FILE => run(join::prepare(&path(name), config), watchdog),
                    _ => run(import_bundle(name, config), watchdog),
                };
                self.note(name, result.and_then(|()| erase(name)));
            }
        }

        if let Some(warning) = config::warning(&in_force).filter(|_| config.starts_with(DATA)) {
            self.note(config::FILE, Err(warning));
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

    /// Logs that a file was used, or adds the reason why it was not to the report.
    pub(crate) fn note(&mut self, name: &str, result: Result<(), String>) {
        match result {
            Ok(()) => log(format_args!("settings partition: took {name}")),
            Err(cause) => self.problems.push(format!("{name}: {cause}")),
        }
    }

    /// Writes the report, and unmounts the partition.
    pub(super) fn close(self) {
        self.problems.iter().for_each(|problem| log(format_args!("settings partition: {problem}")));
        let report: String = self.problems.iter().map(|problem| format!("{problem}\r\n")).collect();

        if fs::read(path(REPORT)).unwrap_or_default() != report.as_bytes() {
            let written = match report.is_empty() {
                true => make_writable().and_then(|()| fs::remove_file(path(REPORT))),
                false => partition::write(REPORT, &report),
            };
            if let Err(error) = written {
                log(format_args!("settings partition: cannot write {REPORT}: {error}"));
            }
        }
        journal::problem(REPORT, Some(report));
    }
}

/// Returns the names that a request may have. Windows hides the extension that Notepad adds.
fn spellings(request: &str) -> [String; 2] {
    [request.into(), format!("{request}.txt")]
}

pub(super) fn is_request(name: &str, request: &str) -> bool {
    matches!(name.strip_prefix(request), Some("" | ".txt"))
}

fn read_file(name: &str) -> Result<Vec<u8>, String> {
    if path(name).is_dir() {
        return Err("subdirectories are not read; move its files up one level".into());
    }
    read_file_limited(&path(name), MAX_FILE_SIZE).map_err(|error| error.to_string())
}

/// Returns the names in a directory, without the hidden ones that macOS adds.
pub(super) fn names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).filter(|name| !name.starts_with('.'))
}

/// Rejects a name, other than those of deferred files, under which nothing would read the file.
fn check_name(name: &str) -> Result<(), String> {
    match name.split_once('/') {
        None if ["board.yaml", config::FILE, password::FILE].contains(&name) => Ok(()),
        Some(("credentials" | "trust.d", _)) => Ok(()),
        Some(("nodes", _)) => Err("this card holds a node, so it installs no others; add a factory reset".into()),
        _ => Err("the board does not know this name; README.txt lists those that it does".into()),
    }
}

/// Checks a whole set of credentials, so that a broken one does not replace one that works.
fn check_complete_credentials() -> Result<(), String> {
    let dir = path("credentials");
    if !CREDENTIAL_FILES.iter().all(|name| dir.join(name).exists()) {
        return Ok(());
    }
    check_credentials(&dir).map_err(|error| format!("{error}; copy the directory from `husk kubeconfig` again"))
}

/// Returns whether the configuration names the copy of a file, such as a CA's certificate.
fn is_referenced(name: &str) -> bool {
    let config = fs::read(settings::agent_config(&drop)).unwrap_or_default();
    husk_api::decode_text(&config).is_ok_and(|text| text.contains(&format!("{DATA}/{name}")))
}

/// Returns whether a file changes only what anyone on site could change through the network.
fn grants_nothing(name: &str, content: &[u8]) -> bool {
    if name != "board.yaml" {
        return false;
    }

    let stored = fs::read(Path::new(DATA).join(name)).unwrap_or_default();
    let stored = Board::decode(&stored, Path::new(name)).unwrap_or_default();
    let Ok(board) = Board::decode(content, Path::new(name)) else { return true };
    board.usb_join.is_none() && (board.console, board.keyboard) == (stored.console, stored.keyboard)
}

/// Checks and stores a file, and erases it if it may hold a secret.
fn import(name: &str, content: &[u8]) -> Result<(), String> {
    let (kind, file) = name.split_once('/').unwrap_or((name, ""));
    let mut content = content.to_vec();

    let is_secret = match kind {
        "config.yaml" | "trust.d" if settings::is_verified() => {
            return Err("a verified board has this in its signed system; put it into an update".into());
        }
        "board.yaml" => {
            network::check_board_settings(&content)?;
            Board::decode(&content, Path::new(name))?.wifi.is_some()
        }
        "config.yaml" => {
            let (config, complete) = config::complete(&content)?;
            content = complete;

            let proxies = config.husk.network;
            [proxies.http_proxy, proxies.https_proxy].iter().flatten().any(|url| url.contains('@'))
        }
        password::FILE => {
            let text = husk_api::decode_text(&content).map_err(|error| format!("the file {error}"))?;
            content = password::to_stored(&text).map_err(|error| error.to_string())?.into_bytes();
            true
        }
        "trust.d" => Trust::read(&[path(name)]).1.first().map_or(Ok(false), |problem| Err(problem.to_string()))?,
        _ => true,
    };
    store(name, &content).map_err(|error| format!("cannot store it: {error}"))?;

    // The copy is made in any case, because a later settings document may name it.
    let remedy = match kind {
        "trust.d" if !file.to_ascii_lowercase().ends_with(".pem") => Some("end the name of a key with .pem"),
        "credentials" if !CREDENTIAL_FILES.contains(&file) => Some("the API needs tls.crt, tls.key and tokens"),
        _ => None,
    };
    match remedy {
        Some(remedy) if !is_referenced(name) => Err(format!("no setting uses this file; {remedy}")),
        _ if is_secret => erase(name),
        _ => Ok(()),
    }
}

/// Stores a file of `pods/` if the agent will use it. A broken manifest must not replace one that works.
fn import_pod_file(name: &str, config: &Configuration) -> Result<(), String> {
    let content = read_file(name)?;
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let node_name = config.husk.node_name.as_deref().unwrap_or(&host);

    if !is_referenced(name) {
        check_pod_file(&path(name), &content, node_name, &config.gates().0)?;
    }
    store(name, &content).map_err(|error| format!("cannot store it: {error}"))
}

fn store(name: &str, content: &[u8]) -> io::Result<()> {
    let target = Path::new(DATA).join(name);
    fs::create_dir_all(target.with_file_name(""))?;
    spare::update_existing(&target, || Replacement::new(&target, FileMode::PRIVATE, Durability::New).write(content))?;
    husk_util::sync_dir(Path::new(paths::DATA))
}

/// Overwrites and removes a file or a directory.
pub(super) fn erase(name: &str) -> Result<(), String> {
    // The copy must be durable first.
    rustix::fs::sync();
    let erased = make_writable().and_then(|()| fs::rename(path(name), path(ERASING))).and_then(|()| finish_erasing());
    erased.map_err(|error| format!("it was taken, but cannot be erased: {error}; delete it"))
}

fn finish_erasing() -> io::Result<()> {
    rustix::fs::sync();
    if path(ERASING).is_dir() {
        reset::overwrite_keys(&path(ERASING), reset::KEY_DEPTH);
        rustix::fs::sync();
        return fs::remove_dir_all(path(ERASING));
    }

    reset::overwrite(&path(ERASING))?;
    rustix::fs::sync();
    fs::remove_file(path(ERASING))
}

fn import_bundle(name: &str, config: &Path) -> Command {
    let mut command = child::husk_with_config(&["bundle", "import", "--unattended"], config);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_resets() {
        assert!(spellings(reset::REQUEST).iter().all(|name| is_request(name, reset::REQUEST)));
        for suffix in ["-instructions.pdf", ".pdf", ".txt.bak", ".txt.txt", "/notes.txt", " (1).txt", "~"] {
            let name = format!("factory-reset{suffix}");
            assert!(!is_request(&name, reset::REQUEST) && check_name(&name).is_err(), "{name}");
        }
    }

    #[test]
    fn file_and_directory_are_not_confused() {
        for name in ["board.yaml/old", "config.yaml/old", "trust.d", "credentials", "pods"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn unusable_pod_file_is_rejected() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: x}]}}";
        let gates = Configuration::default().gates().0;

        for (name, content, is_used) in [
            ("A.YAML", pod, true),
            ("map.json", r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}"#, true),
            ("a.wasm", "", true),
            ("a.yaml.txt", pod, false),
            ("a.yaml", &pod[..40], false),
            ("a.yaml", pod.replace("name: a,", "name: A_,").as_str(), false),
        ] {
            let result = check_pod_file(&path(name), content.as_bytes(), "husk", &gates);
            assert_eq!(result.is_ok(), is_used, "{name}: {result:?}");
        }
    }
}
