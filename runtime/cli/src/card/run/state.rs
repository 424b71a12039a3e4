//! The files of an emulated board on the workstation: its copy of the card, its logs and its kubeconfig.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use husk_util::{Durability, FileMode, Replacement, parent_dir, read_file_limited};
use serde::{Deserialize, Serialize};

use super::adapt::Adapted;
use super::source::Card;
use crate::card::Progress;
use crate::token::Access;

/// The file that a run locks. It also marks a directory as one in which files may be replaced.
const LOCK: &str = "husk-card-run.lock";
/// The name of the context and of the user in the kubeconfig.
const CONTEXT: &str = "husk-card-run";
/// Maximum size of the record and of a kubeconfig, in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// The directory of one board, which is locked.
pub(super) struct StateDir {
    /// The path as the user has given it.
    pub(super) path: PathBuf,
    _lock: File,
}

/// The origin of the copy, and the token on it.
#[derive(Serialize, Deserialize)]
struct Record {
    /// The digest of the original card.
    card: String,
    simulated: Vec<String>,
    access: Access,
}

impl StateDir {
    /// Creates or opens the directory for the card or the description `source`.
    pub(super) fn lock(path: &Path, source: &Path) -> Result<Self> {
        let name = path.display();
        let unusable = || format!("cannot use the directory {name}; choose another with --dir");
        DirBuilder::new().recursive(true).mode(0o700).create(path).with_context(unusable)?;

        let is_new = path.read_dir().with_context(unusable)?.next().is_none();
        ensure!(is_new || path.join(LOCK).exists(), "{name} has other files; choose a new directory with --dir");
        ensure!(
            !source.canonicalize()?.starts_with(path.canonicalize()?),
            "{} is in the board's directory, whose files are replaced; choose another with --dir",
            source.display()
        );

        let lock = File::create(path.join(LOCK)).with_context(unusable)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => bail!("a board is running in {name}; stop it, or choose another --dir"),
            Err(TryLockError::Error(error)) => return Err(error).with_context(unusable),
        }

        // The directory holds keys, and is usually inside a project.
        fs::write(path.join(".gitignore"), "*\n").with_context(unusable)?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Returns the path of the board's copy of the card.
    pub(super) fn disk(&self) -> PathBuf {
        self.path.join("disk.img")
    }

    /// Returns the path of the console's output in the last run.
    pub(super) fn console(&self) -> PathBuf {
        self.path.join("console.log")
    }

    /// Returns the path of QEMU's own messages.
    pub(super) fn qemu_log(&self) -> PathBuf {
        self.path.join("qemu.log")
    }

    /// Keeps the copy if it was made from this card with the same peripherals, and otherwise makes a new one.
    pub(super) fn prepare_copy(&self, card: &Card, mut settings: Adapted, progress: &Progress) -> Result<Access> {
        let path = self.path.join("card.json");
        let digest = card.image.digest()?;
        let disk = self.disk();
        let name = disk.display();

        let bytes = read_file_limited(&path, MAX_FILE_SIZE).ok().filter(|_| disk.is_file());
        match bytes.and_then(|bytes| serde_json::from_slice::<Record>(&bytes).ok()) {
            Some(record) if record.card != digest => progress.step("the card has changed: starting with a new copy"),
            Some(record) if record.simulated != settings.simulated => {
                progress.step("other peripherals are simulated: starting with a new copy");
            }
            Some(record) => {
                progress.step(format_args!("continuing with {name} from the last run"));
                return Ok(record.access);
            }
            None => progress.step(format_args!("copying the card to {name}")),
        }
        if !settings.omitted.is_empty() {
            progress.step(format_args!("the copy omits these settings: {}", settings.omitted.join(", ")));
        }

        let access = settings.add_token().context("the card's credentials")?;
        let staged = disk.with_extension("staged");
        card.image.copy_with(&settings.files, &staged)?;

        // A copy is never paired with the record of another, even if this process is killed.
        remove(&path)?;
        self.keep_copy(progress)?;
        fs::rename(&staged, &disk).with_context(|| name.to_string())?;
        let record = Record { card: digest, simulated: settings.simulated, access };
        write_private(&path, &serde_json::to_vec(&record)?)?;
        Ok(record.access)
    }

    /// Renames the copy of an earlier run, if there is one, because it holds that board's data.
    fn keep_copy(&self, progress: &Progress) -> Result<()> {
        let disk = self.disk();
        let mut names = (1..=u32::MAX).map(|number| disk.with_extension(format!("{number}.img")));
        let Some(kept) = names.find(|name| !name.exists()).filter(|_| disk.exists()) else { return Ok(()) };

        fs::rename(&disk, &kept).with_context(|| disk.display().to_string())?;
        progress.step(format_args!("the earlier copy and its data are in {}", kept.display()));
        Ok(())
    }

    /// Writes the kubeconfig with which the run itself polls the API, and returns its path.
    pub(super) fn write_probe_kubeconfig(&self, access: &Access, api: SocketAddr) -> Result<PathBuf> {
        let path = self.path.join(".probe-kubeconfig");
        let config = access.kubeconfig(CONTEXT, &[(CONTEXT, format!("https://{api}"))]);
        write_private(&path, config.as_bytes())?;
        Ok(path)
    }
}

/// The user's kubeconfig. It exists only while the board is up, so that a script can wait for it.
pub(super) struct KubeconfigFile {
    /// The absolute path.
    pub(super) path: PathBuf,
}

impl KubeconfigFile {
    /// Checks that the file can be written, and removes the one that a killed run has left. No other is replaced.
    pub(super) fn claim(path: Option<&Path>, dir: &StateDir) -> Result<Self> {
        #[derive(Deserialize)]
        struct Kubeconfig {
            contexts: [Named; 1],
        }
        #[derive(Deserialize)]
        struct Named {
            name: String,
        }

        let default = dir.path.join("kubeconfig");
        let path = path.unwrap_or(&default);
        let name = path.display();
        let is_replaceable = |bytes: Vec<u8>| {
            bytes.is_empty()
                || serde_json::from_slice(&bytes).is_ok_and(|it: Kubeconfig| it.contexts[0].name == CONTEXT)
        };
        if let Ok(metadata) = path.symlink_metadata() {
            ensure!(
                path == default
                    || (metadata.is_file() && read_file_limited(path, MAX_FILE_SIZE).is_ok_and(is_replaceable)),
                "--kubeconfig {name}: exists, and is not from `husk card run`; name another file"
            );
        }

        tempfile::tempfile_in(parent_dir(path)).with_context(|| format!("--kubeconfig {name}: cannot be written"))?;
        remove(path)?;
        Ok(Self { path: std::path::absolute(path)? })
    }

    /// Creates the file as a copy of another.
    pub(super) fn publish(&self, source: &Path) -> Result<()> {
        write_private(&self.path, &fs::read(source).with_context(|| source.display().to_string())?)
    }
}

impl Drop for KubeconfigFile {
    fn drop(&mut self) {
        // The next run reports a file that cannot be removed.
        let _ = remove(&self.path);
    }
}

fn write_private(path: &Path, content: &[u8]) -> Result<()> {
    let written = Replacement::new(path, FileMode::PRIVATE, Durability::New).write(content);
    written.with_context(|| format!("cannot write {}", path.display()))
}

fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", path.display())),
    }
}
