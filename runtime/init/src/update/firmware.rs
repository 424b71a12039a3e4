//! The part of updates that concerns UEFI firmware.

mod database;
mod program;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::path::Path;

use husk_slots::KERNEL_FILE;
use husk_update::{Error, FIRMWARE_ACTIONS, Reply, Slot};

use self::database::{Databases, Refusal};
use self::program::Program;
use crate::journal::log;
use crate::settings;
use crate::storage::card::Card;
use crate::storage::system_slot;
use crate::storage::vault::{self, recovery};
use crate::system::efi;

/// The vendor of the variables `db` and `dbx`.
const IMAGE_SECURITY: &str = "d719b2cb-3d3a-4596-a3bc-dad00e67656f";
/// The machine type of the programs that this firmware starts.
const MACHINE: u64 = if cfg!(target_arch = "aarch64") { 0xaa64 } else { 0x8664 };

/// Fails if UEFI firmware would not start the system in the slot that is not running.
pub(super) fn check(slot: Slot) -> Result<(), Error> {
    if Card::find().is_none_or(|card| card.partitions.states.is_none()) {
        return Ok(());
    }

    match find_refusal(slot).map_err(Error::io(format!("cannot check slot {slot} against the firmware")))? {
        Some(cause) => Err(Error::Invalid(format!("the firmware would not start the system in slot {slot}: {cause}"))),
        None => Ok(()),
    }
}

fn find_refusal(slot: Slot) -> io::Result<Option<Refusal>> {
    let file = system_slot::open_file(slot, KERNEL_FILE)?;
    let Some(program) = file.as_ref().map_or(Ok(None), Program::read)? else { return Ok(Some(Refusal::Malformed)) };
    if program.machine != MACHINE {
        return Ok(Some(Refusal::WrongMachine));
    }
    if !vault::has_secure_boot() {
        return Ok(None);
    }

    let read = |name: &str| match efi::variable(&format!("{name}-{IMAGE_SECURITY}")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        result => result,
    };
    let databases = Databases { allowed: read("db")?, forbidden: read("dbx")? };
    let refusal = databases.verify(&program).err();
    Ok(refusal.filter(|refusal| *refusal != Refusal::NotEnrolled || !is_trusted_otherwise(&program, &databases)))
}

/// Returns whether the firmware has started this system with the same certificates for a reason that `db` does not show.
/// Such a board could otherwise never be updated.
fn is_trusted_otherwise(update: &Program, databases: &Databases) -> bool {
    let running = File::open(Path::new(system_slot::RUNNING).join(KERNEL_FILE)).and_then(|file| Program::read(&file));
    running.ok().flatten().is_some_and(|running| {
        running.certificates() == update.certificates() && databases.verify(&running) == Err(Refusal::NotEnrolled)
    })
}

/// Performs one of the [`FIRMWARE_ACTIONS`].
pub(super) fn prepare(action: &str) -> Reply {
    if !cfg!(feature = "uefi") || !settings::is_verified() {
        return Reply::Refused("this board does not encrypt its data, so its firmware needs no preparation".into());
    }
    if let Some(problem) = husk_node::host::storage::problem() {
        return Reply::Conflict(problem);
    }

    log(format_args!("update: {action} was requested"));
    let [begin, _] = FIRMWARE_ACTIONS;
    match if action == begin { recovery::prepare() } else { recovery::end_preparation() } {
        Ok(()) => Reply::Done,
        Err(error) => Reply::Failed(format!("cannot change the sealed key: {error}; reboot the board and try again")),
    }
}
