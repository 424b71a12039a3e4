//! Opens the data after a change of the firmware: with the owner's recovery key, or because the board was prepared.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use husk_update::{Escrow, RECOVERY_PUBLIC_KEY, Slots as _};
use husk_util::{separate_inode, sync_dir};

use super::{Key, Origin, SEALED_KEYS, protect_keys, read_blob, store, unseal};
use crate::journal::log;
use crate::paths::{DATA, PARTITION};
use crate::storage::mounts::LOCKED_PARTITION;
use crate::storage::{reset, slots};
use crate::system::tpm::{Binding, Tpm, denied};

/// The file on the settings partition with a recovery key.
pub(crate) const FILE: &str = "recovery-key";
/// Two copies of the [`Escrow`].
const ESCROWS: [&str; 2] = ["key.recovery", "key.recovery.spare"];
/// The key, sealed to the TPM in any state. It is inside the encrypted directory, and on a prepared board also beside it.
const UNBOUND: &str = "key.unbound";
/// Time after which a preparation ends.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) fn escrow(root: &str) -> Option<Escrow> {
    ESCROWS.iter().find_map(|name| Escrow::from_bytes(&read_blob(&Path::new(root).join(name)).ok()?))
}

fn open_escrow(root: &str, recovery_key: &str) -> io::Result<Key> {
    let escrow = escrow(root).ok_or_else(|| denied("the board has no locked data with a recovery key"))?;
    escrow.open(recovery_key).ok_or_else(|| denied("the recovery key is wrong; check it and the recovery ID"))
}

/// Returns the key if the board has been prepared or a recovery key is given. The data must not be open yet.
pub(super) fn find_key(recovery_key: Option<&str>) -> io::Result<Option<Key>> {
    match unseal(&Path::new(DATA).join(UNBOUND), Binding::None) {
        Ok((key, _)) => Ok(Some(key)),
        Err(_) => recovery_key.map(|text| open_escrow(DATA, text)).transpose(),
    }
}

/// Returns the remedy for data that has just failed to open.
pub(crate) fn remedy() -> String {
    match cfg!(feature = "uefi").then(|| escrow(DATA)).flatten() {
        Some(escrow) => {
            format!("Undo the change, or use `husk card recovery-key` with the recovery ID {}", escrow.id())
        }
        None => "Undo the change, or do a factory reset".into(),
    }
}

/// Brings all stored forms of a key up to date, after that key has opened the data. An ordinary boot writes nothing.
pub(super) fn update_keys(key: &Key, origin: &Origin) {
    for result in [update_escrow(key), update_unbound(key, origin), reseal(origin)] {
        if let Err(error) = result {
            log(format_args!("cannot store the key of the data: {error}; the next boot tries again"));
        }
    }
}

fn update_escrow(key: &Key) -> io::Result<()> {
    let owner = fs::read(RECOVERY_PUBLIC_KEY).unwrap_or_default();
    let Some(escrow) = Escrow::new(key, &owner) else { return Ok(()) };

    let [first, second] = ESCROWS.map(|name| Path::new(PARTITION).join(name));
    store(&first, &escrow.to_bytes()).and(store(&second, &escrow.to_bytes()))?;
    separate_inode(&second, &first);
    Ok(())
}

fn update_unbound(key: &Key, origin: &Origin) -> io::Result<()> {
    let path = Path::new(DATA).join(UNBOUND);
    if *origin == Origin::Unsealed && path.exists() {
        return Ok(());
    }
    store(&path, &Tpm::open()?.seal(key, Binding::None)?)
}

fn reseal(origin: &Origin) -> io::Result<()> {
    let Origin::Recovered(blob) = origin else { return Ok(()) };
    let root = Path::new(PARTITION);
    SEALED_KEYS.iter().try_for_each(|name| store(&root.join(name), blob))?;
    protect_keys(root);

    // The other slot may have another certificate, and so another value of PCR 7.
    if slots::open().is_ok_and(|slots| slots.committed().ok() == Some(slots.running())) {
        end_preparation()?;
    }
    log("sealed the key of the data to the new Secure Boot state");
    Ok(())
}

/// Lets the open data survive one change of PCR 7.
pub(crate) fn prepare() -> io::Result<()> {
    let path = Path::new(DATA).join(UNBOUND);
    let (_, blob) = unseal(&path, Binding::None).inspect_err(|error| {
        // The next boot replaces a blob that this TPM rejects.
        if error.kind() == io::ErrorKind::PermissionDenied {
            let _ = fs::remove_file(&path);
        }
    })?;

    // A new file restarts the timeout.
    end_preparation()?;
    store(&Path::new(PARTITION).join(UNBOUND), &blob)
}

/// Erases the key that opens in any state.
pub(crate) fn end_preparation() -> io::Result<()> {
    let path = Path::new(PARTITION).join(UNBOUND);
    if !path.try_exists()? {
        return Ok(());
    }

    // Anyone who has the disk can put a symlink into the encrypted directory here.
    if !path.is_symlink() {
        reset::overwrite(&path)?;
    }
    rustix::fs::sync();
    fs::remove_file(path)?;
    sync_dir(Path::new(PARTITION))
}

/// Ends a preparation that has timed out, because not every firmware update changes PCR 7.
pub(crate) fn expire_preparation() {
    let started = fs::metadata(Path::new(PARTITION).join(UNBOUND)).and_then(|file| file.modified());
    let is_due = started.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > PREPARATION_TIMEOUT));
    if is_due && end_preparation().is_ok() {
        log("the preparation for a firmware update has expired");
    }
}

/// Makes the next boot open the locked data. This boot cannot seal the key, because it has already extended PCR 7.
pub(crate) fn unlock_at_next_boot(recovery_key: &str) -> io::Result<()> {
    let key = open_escrow(LOCKED_PARTITION, recovery_key)?;
    if !super::has_secure_boot() {
        return Err(denied("Secure Boot is off; turn it on in the firmware first"));
    }
    store(&Path::new(LOCKED_PARTITION).join(UNBOUND), &Tpm::open()?.seal(&key, Binding::None)?)
}
