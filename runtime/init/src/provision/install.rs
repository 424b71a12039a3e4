//! Accepts requests for an installation, from the console and from the settings partition.

use std::sync::mpsc::Sender;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, thread};

use crate::journal::stdio::out;
use crate::journal::{self, log};
use crate::provision::setup::Setup;
use crate::storage::install::target::{Chosen, Target};
use crate::storage::install::{self, Error};
use crate::system::event::Event;
use crate::system::power::Power;
use crate::system::watchdog::Watchdog;

/// The file on the settings partition with the arguments of the command.
const REQUEST: &str = "install";
/// The words after the disk that confirm a request.
const CONFIRMATION: &str = "erase everything";
/// The file with the cause of a failed installation, which the next boot reports.
const FAILURE: &str = "/data/install-failed";
/// Time for which disks may appear before a request at boot selects one.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// Time for which the result stays on the screen.
const READING_TIME: Duration = Duration::from_secs(10);

static CONFIRMED: Mutex<Option<Target>> = Mutex::new(None);

fn confirmed() -> MutexGuard<'static, Option<Target>> {
    CONFIRMED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether [`perform`] will install.
pub(crate) fn is_confirmed() -> bool {
    cfg!(feature = "uefi") && confirmed().is_some()
}

/// Returns the disk that a request names, and records the request if it has the confirmation.
fn accept(words: &[&str], chosen: Chosen) -> Result<Target, Error> {
    let (disk, rest) = words.split_first().unwrap_or((&"", &[]));
    let target = Target::select(&Target::all(), disk, chosen)?;
    install::check(&target)?;

    if rest.join(" ") == CONFIRMATION {
        *confirmed() = Some(target.clone());
    }
    Ok(target)
}

/// Handles the console's command `install`.
pub(crate) fn command(args: &[&str], sender: &Sender<Event>) {
    if !cfg!(feature = "uefi") {
        return out("only a UEFI card installs itself; write card.img to the disk instead");
    }
    if is_confirmed() {
        return out("an installation has already started");
    }
    if args.is_empty() {
        let disks = Target::all();
        disks.iter().map(Target::summary).for_each(out);
        return out(match disks.is_empty() {
            true => "there is no other writable disk; enable it in the firmware, in AHCI mode and not as RAID",
            false => "type `install DISK` to see what would be erased",
        });
    }

    match accept(args, Chosen::InThisBoot) {
        Ok(_) if is_confirmed() => drop(sender.send(Event::Shutdown(Power::Off, "install requested on the console"))),
        Ok(target) => {
            out("this stops the pods, moves this node with its settings and data, and erases");
            target.describe().iter().for_each(out);
            out(format_args!("to do so, type `install {} {CONFIRMATION}`", target.name));
        }
        Err(error) => out(format_args!("cannot install: {error}")),
    }
}

/// Reads the request on the settings partition, and reports the result of an earlier installation.
pub(crate) fn read_request(setup: &mut Setup) {
    let result = match (setup.read(REQUEST), cfg!(feature = "uefi")) {
        (request, true) => handle_request(setup, request),
        (Some(_), false) => Err("only a UEFI card installs itself; delete this file".into()),
        (None, false) => Ok(()),
    };
    if result.is_err() {
        setup.note(REQUEST, result);
    }
}

fn handle_request(setup: &mut Setup, request: Option<String>) -> Result<(), String> {
    // The pods run during this boot, instead of a loop of failures.
    if let Ok(cause) = fs::read_to_string(FAILURE) {
        let _ = fs::remove_file(FAILURE);
        return Err(cause);
    }

    let is_done = || install::awaits_cleanup().map_err(|error| Error::NotStarted(error).to_string());
    if request.is_some() && !is_done()? {
        thread::sleep(SETTLE_TIME);
    }
    if is_done()? {
        clean_up(setup)?;
    } else if let Some(request) = request {
        let words: Vec<&str> = request.split_whitespace().collect();
        let target = accept(&words, Chosen::Earlier).map_err(|error| error.to_string())?;
        if !is_confirmed() {
            return Err(format!("this would erase {}; to do so, add `{CONFIRMATION}`", target.describe().join(";")));
        }
    }

    let remedy = "power off, and remove this drive";
    let problem = install::successor().map(|disk| format!("already installed to {}; {remedy}", disk.display()));
    problem.iter().for_each(log);
    journal::problem(REQUEST, problem);
    Ok(())
}

/// Removes the request, so that a drive that is left in erases nothing again.
fn clean_up(setup: &mut Setup) -> Result<(), String> {
    setup.remove(REQUEST)?;
    install::record_cleanup();
    Ok(())
}

/// Performs the confirmed installation, if there is one, and returns how the board continues.
pub(crate) fn perform(watchdog: &Watchdog) -> Option<Power> {
    let target = is_confirmed().then(|| confirmed().clone())??;
    log("install: the board powers off when it has finished; erasing");
    target.describe().iter().for_each(log);

    let power = match install::run(&target, watchdog) {
        Ok(()) => {
            // After a failure, the next boot repeats this.
            let _ = Setup::open().map(|mut setup| clean_up(&mut setup));
            log(format_args!("install: {} is ready; once the power is off, remove this drive", target.name));
            Power::Off
        }
        Err(error) => {
            let cause = format!("cannot install to {}: {error}", target.name);
            log(&cause);
            // Without the record, each reboot would try again.
            if fs::write(FAILURE, cause).is_ok() { Power::Reboot } else { Power::Off }
        }
    };
    journal::write();
    thread::sleep(READING_TIME);
    Some(power)
}
