//! The encrypted data of a verified system.
//!
//! Everything is in one directory of the data partition, which ext4 encrypts with a key that is sealed to the TPM. That
//! directory is mounted in place of the partition, so no other part of Husk knows of the encryption.

pub(crate) mod recovery;

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use husk_util::{Durability, FileMode, Replacement, is_disk_fault, lost_found, separate_inode};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::mount::{UnmountFlags, mount_bind, unmount};

use crate::journal::log;
use crate::paths::{DATA, PARTITION};
use crate::storage::mounts::{self, Mounted};
use crate::storage::orphans;
use crate::system::efi;
use crate::system::tpm::{self, Binding, Tpm};

pub(crate) const DIRECTORY: &str = "encrypted";
/// Two copies of the sealed key. Without it, all data is lost.
const SEALED_KEYS: [&str; 2] = ["key.sealed", "key.sealed.spare"];
/// The key of a directory that has disappeared, which a repair may have moved to `lost+found`.
const EARLIER_KEY: &str = "key.sealed.old";
/// The file in the encrypted directory that lets the settings partition provide anything. Only the boot that creates a key
/// writes it, and nobody can without that key.
const UNPROVISIONED: &str = "unprovisioned";
const LOST_FOUND: &str = "lost+found";
const KEY_SIZE: usize = 64;

/// Number of polls for the TPM's driver, and the delay between them.
const TPM_POLLS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Requests of linux/fscrypt.h. Their numbers contain the sizes of older or shorter arguments.
const SET_POLICY: Opcode = opcode::read::<[u8; 12]>(b'f', 19);
const GET_POLICY: Opcode = opcode::read_write::<[u8; 9]>(b'f', 22);
const ADD_KEY: Opcode = opcode::read_write::<[u8; 80]>(b'f', 23);

type Key = [u8; KEY_SIZE];

/// The key of the open data.
static KEY: OnceLock<Key> = OnceLock::new();

#[derive(PartialEq, Eq)]
enum Origin {
    Created,
    Unsealed,
    /// The sealed key does not open any more, and this blob must replace it.
    Recovered(Vec<u8>),
}

/// `struct fscrypt_add_key_arg`, with the key.
#[repr(C)]
struct NewKey {
    kind: u32,
    reserved: u32,
    identifier: [u8; 32],
    size: u32,
    more_reserved: [u32; 9],
    key: [u8; KEY_SIZE],
}

/// `struct fscrypt_policy_v2`.
type Policy = [u8; 24];

/// `struct fscrypt_get_policy_ex_arg`.
#[repr(C)]
struct PolicyQuery {
    size: u64,
    policy: Policy,
}

/// Replaces the mounted partition with its encrypted directory. If that fails, the data stays locked and untouched, and
/// the error has the reason.
pub(crate) fn open(data: Mounted, recovery_key: Option<&str>) -> io::Result<()> {
    if !cfg!(feature = "uefi") {
        return Err(tpm::denied("this husk was built without the feature `uefi`"));
    }

    (0..TPM_POLLS).take_while(|_| !Path::new(tpm::DEVICE).exists()).for_each(|_| thread::sleep(POLL_INTERVAL));
    let missing = |error| io::Error::other(format!("{}: {error}; enable the TPM 2.0 in the firmware", tpm::DEVICE));
    let mut tpm = Tpm::open().map_err(missing)?;
    let key = matches!(data, Mounted::Partition | Mounted::ReadOnly).then(|| key(recovery_key)).transpose();

    // Whatever runs later must not be able to unseal a key, even if it comes from a partition that someone has replaced.
    let Some((key, origin)) = tpm.lock().and(key)? else { return Ok(()) };
    protect_keys(Path::new(DATA));
    unlock(&key, data)?;
    let _ = KEY.set(key);
    let partition = Path::new(PARTITION);
    orphans::restore_all(&partition.join(LOST_FOUND), &partition.join(DIRECTORY));

    if origin == Origin::Created {
        File::create(Path::new(DATA).join(UNPROVISIONED))?;
        rustix::fs::sync();
    }
    recovery::update_keys(&key, &origin);
    Ok(())
}

/// Creates the encrypted directory in the empty file system at `root`, with the key of the open data. Returns its path.
pub(crate) fn encrypt_copy(root: &Path) -> io::Result<PathBuf> {
    add_key(KEY.get().ok_or_else(|| io::Error::other("the data is locked; unlock it first"))?, root)?;
    Ok(root.join(DIRECTORY))
}

fn read_blob(path: &Path) -> io::Result<Vec<u8>> {
    husk_util::read_file_limited(path, 2048)
}

/// Writes a file durably, unless it already has this content.
fn store(path: &Path, blob: &[u8]) -> io::Result<()> {
    if read_blob(path).is_ok_and(|present| present == blob) {
        return Ok(());
    }
    Replacement::new(path, FileMode::PRIVATE, Durability::New).write(blob)
}

/// Returns the key in a file, and the file's content.
fn unseal(path: &Path, binding: Binding) -> io::Result<(Key, Vec<u8>)> {
    let blob = read_blob(path)?;
    let key = Tpm::open()?.unseal(&blob, binding)?;
    Ok((key.try_into().map_err(|_| io::Error::other("the sealed key has a wrong size"))?, blob))
}

/// Makes the sealed keys survive the loss of a block of metadata.
fn protect_keys(root: &Path) {
    let [first, second] = SEALED_KEYS.map(|name| root.join(name));
    separate_inode(&second, &first);

    // The earlier key must not return from `lost+found` under its former name.
    for path in [root.join(EARLIER_KEY), first, second] {
        lost_found::label(&path);
    }
}

/// Returns whether the board has not completed a boot since its key was created.
pub(crate) fn is_unprovisioned() -> bool {
    Path::new(DATA).join(UNPROVISIONED).is_file()
}

pub(crate) fn end_provisioning() {
    if fs::remove_file(Path::new(DATA).join(UNPROVISIONED)).is_ok() {
        rustix::fs::sync();
    }
}

/// Returns whether the firmware has verified this system.
pub(crate) fn has_secure_boot() -> bool {
    efi::variable("SecureBoot-8be4df61-93ca-11d2-aa0d-00e098032b8c").is_ok_and(|value| value == [1])
}

/// Unseals the key, or creates one for a partition without encrypted data.
fn key(recovery_key: Option<&str>) -> io::Result<(Key, Origin)> {
    // A key that was sealed now would open without Secure Boot, and no longer with it.
    if !has_secure_boot() {
        return Err(tpm::denied("Secure Boot is off; enrol the certificate, and turn it on in the firmware"));
    }
    let root = Path::new(DATA);

    for name in SEALED_KEYS {
        orphans::restore(&root.join(LOST_FOUND), name, &root.join(name));
    }
    // The directory was labelled as a mount point.
    orphans::restore(&root.join(LOST_FOUND), "", &root.join(DIRECTORY));

    let [first, second] = SEALED_KEYS.map(|name| root.join(name));
    let unsealed =
        unseal(&first, Binding::SecureBoot).or_else(|error| unseal(&second, Binding::SecureBoot).or(Err(error)));

    // The files of a lost directory need its key. Such a boot does not count as the first, which would expose them.
    let has_orphans = fs::read_dir(root.join(LOST_FOUND))
        .map_or_else(|error| is_disk_fault(&error), |mut entries| entries.next().is_some());
    let needs_key =
        has_orphans && (unsealed.as_ref().err().is_none_or(is_disk_fault) || recovery::escrow(DATA).is_some());

    // An empty directory is all that a power cut has left of the first boot.
    let _ = fs::remove_dir(root.join(DIRECTORY));
    if !needs_key && !root.join(DIRECTORY).try_exists()? {
        let _ = fs::hard_link(root.join(SEALED_KEYS[0]), root.join(EARLIER_KEY));

        // Unlike /dev/urandom, this device waits until the kernel has gathered entropy.
        let mut key = [0; KEY_SIZE];
        File::open("/dev/random")?.read_exact(&mut key)?;
        let blob = Tpm::open()?.seal(&key, Binding::SecureBoot)?;
        SEALED_KEYS.iter().try_for_each(|name| store(&root.join(name), &blob))?;
        log("sealed a new key for the data to the TPM");
        return Ok((key, Origin::Created));
    }

    let (key, blob) = match unsealed {
        Ok(unsealed) => unsealed,
        Err(error) => {
            let key = recovery::find_key(recovery_key)?.ok_or(error)?;
            return Ok((key, Origin::Recovered(Tpm::open()?.seal(&key, Binding::SecureBoot)?)));
        }
    };
    for copy in [first, second] {
        let _ = store(&copy, &blob);
    }
    Ok((key, Origin::Unsealed))
}

/// Gives the key to the file system at `root`, and creates its encrypted directory if that is missing.
fn add_key(key: &Key, root: &Path) -> io::Result<()> {
    // The kernel derives the key's identifier.
    let mut new =
        NewKey { kind: 2, reserved: 0, identifier: [0; 32], size: KEY_SIZE as u32, more_reserved: [0; 9], key: *key };
    // SAFETY: the argument has the layout of the request, followed by `size` bytes of key.
    unsafe { ioctl(File::open(root)?, Updater::<ADD_KEY, _>::new(&mut new)) }?;

    // Version 2, AES-256-XTS for contents, AES-256-CTS for names, and names padded to 16 bytes.
    let mut policy: Policy = [0; _];
    policy[..4].copy_from_slice(&[2, 1, 4, 2]);
    policy[8..].copy_from_slice(&new.identifier[..16]);

    let _ = fs::create_dir(root.join(DIRECTORY));
    let dir = File::open(root.join(DIRECTORY))?;
    let mut query = PolicyQuery { size: size_of::<Policy>() as u64, policy: [0; _] };
    // SAFETY: each argument has the layout of its request. Setting succeeds only for an empty directory.
    unsafe {
        let _ = ioctl(&dir, Updater::<SET_POLICY, _>::new(&mut policy));
        let _ = ioctl(&dir, Updater::<GET_POLICY, _>::new(&mut query));
    }
    if query.policy != policy {
        return Err(io::Error::other("the directory is not encrypted with the sealed key; reset the board"));
    }
    Ok(())
}

fn unlock(key: &Key, data: Mounted) -> io::Result<()> {
    add_key(key, Path::new(if data == Mounted::ReadOnly { mounts::READ_ONLY_CARD } else { DATA }))?;

    fs::create_dir_all(PARTITION)?;
    mount_bind(DATA, PARTITION)?;
    unmount(DATA, UnmountFlags::DETACH)?;
    Ok(mount_bind(Path::new(PARTITION).join(DIRECTORY), DATA)?)
}
