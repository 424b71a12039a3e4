//! A/B system updates: publishes their state at boot, and decides whether a system on trial is committed.
//!
//! The trial runs in process 1, so that it also ends if the agent never starts. All other operations run in a
//! [worker](run_update_worker) process.

mod compile;
mod firmware;
mod health;
mod host;
mod listener;
mod scrub;
mod worker;

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use husk_update::{Baseline, Boot, Error, Host as _, Operation, Phase, RunDir, Slots as _, Trial, Verdict};
use rustix::process::{Pid, Signal, kill_process};

pub(crate) use self::health::{agent_json, local_node, responds_to_arp, send_to_agent};
use self::host::System;
pub(crate) use self::host::agent_socket;
pub use self::worker::run_update_worker;
use crate::journal::log;
use crate::settings::Update;
use crate::storage::mounts::Mounted;
use crate::storage::slots;
use crate::system::child;
use crate::system::progress::Step;

/// Interval at which the board's health is observed during a trial.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes the update status, and starts the trial if this boot is one. It must be called before the agent starts,
/// because the agent migrates stored data unless the boot is marked as a trial. An unreadable boot state also counts as one.
pub(crate) fn start(settings: Update, data: Mounted) {
    // A board without slots also downloads updates, for its microcontrollers.
    if settings.download_when_metered {
        let _ = std::fs::create_dir_all(RunDir::default().path());
        let _ = std::fs::write(husk_images::METERED_DOWNLOADS, "");
    }

    let slots = match slots::open() {
        Ok(slots) => slots,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
        Err(error) => {
            let _ = RunDir::default().set_on_trial(true);
            return log(format_args!("update: cannot open the slots: {error}"));
        }
    };
    listener::start();
    scrub::start();

    let committed = slots.committed().ok();
    let is_uncommitted = committed == Some(slots.running().other());
    let is_fallback = is_uncommitted && host::BoardHost.has_fallen_back();
    let is_on_trial = is_uncommitted && !is_fallback;
    if committed != Some(slots.running())
        && !is_fallback
        && let Err(error) = RunDir::default().set_on_trial(true)
        && is_on_trial
    {
        return roll_back_now(None, format!("cannot mark the trial: {error}"));
    }
    let system = match System::new(Box::new(slots)) {
        Ok(system) => system,
        Err(error) if is_on_trial => return roll_back_now(None, error.to_string()),
        Err(error) => return log(format_args!("update: {error}")),
    };
    let boot = system.updater().boot();
    match boot {
        Ok(Boot::Normal) if is_fallback => report_fallback(&system),
        Ok(Boot::Normal) => {}
        Ok(Boot::RolledBack { version, reason }) => log(format_args!("update: {version} was rolled back: {reason}")),
        Ok(Boot::Trial(baseline)) => {
            log(format_args!("update: trying {} in slot {}", system.release.version, system.slots.running()));
            thread::spawn(move || match run_trial(&system, baseline, settings, data) {
                Ok(()) => log(format_args!("update: committed {}", system.release.version)),
                Err(reason) => roll_back(Some(&system), &reason),
            });
        }
        Err(error) if is_on_trial => roll_back_now(Some(system), error.to_string()),
        Err(error) => log(format_args!("update: {error}")),
    }
}

fn report_fallback(system: &System) {
    let status = system.updater().status();
    // A staged update must not migrate the data, because the committed system may return.
    if status.other_version.is_none_or(|committed| committed < system.release.version) {
        let _ = RunDir::default().set_on_trial(true);
    }

    log(format_args!("update: {}", status.message.as_deref().unwrap_or_default()));
    crate::journal::problem("slot", status.message);
}

/// Ends any worker, which must not keep the data partition busy. That is as safe as a power cut.
pub(crate) fn stop() {
    if let Some(worker) = RunDir::default().busy_worker().and_then(Pid::from_raw).filter(|pid| *pid != Pid::INIT) {
        let _ = kill_process(worker, Signal::KILL);
        let _ = rustix::process::waitpid(Some(worker), rustix::process::WaitOptions::empty());
    }
}

/// Observes the board until it has been committed. The error is the reason for a rollback.
fn run_trial(system: &System, baseline: Baseline, settings: Update, data: Mounted) -> Result<(), String> {
    let seconds = |seconds: u32| Duration::from_secs(seconds.into());
    let mut trial = Trial::new(baseline, seconds(settings.trial_seconds), seconds(settings.settle_seconds));
    let (started, mut published) = (Instant::now(), String::new());
    loop {
        let _step = Step::start("update trial");
        if data != Mounted::Partition || data.problem().is_some() {
            return Err("the data partition is missing, damaged or read-only".into());
        }
        let observation = system.host.observe();
        match trial.evaluate(started.elapsed(), &observation) {
            Verdict::Wait(message) if message != published => {
                let _lock = RunDir::default().lock();
                let mut status = system.updater().status();
                status.message.get_or_insert_with(|| message.clone());
                system.host.publish(&status);
                published = message;
            }
            Verdict::Wait(_) => {}
            Verdict::RollBack(reason) => return Err(reason),
            // While a worker holds the lock, it may be recording a rollback. The next observation decides again.
            Verdict::Commit => {
                if commit(system).map_err(|error| error.to_string())? {
                    return Ok(());
                }
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Commits the running slot. Returns `false` if a worker holds the lock.
fn commit(system: &System) -> Result<bool, Error> {
    let run_dir = RunDir::default();
    let Some(_lock) = run_dir.lock().map_err(Error::io(run_dir.path().display()))? else { return Ok(false) };
    system.updater().commit()?;
    if let Err(error) = run_dir.set_on_trial(false) {
        log(format_args!("update: cannot remove the mark of the trial: {error}"));
    }
    Ok(true)
}

/// Rolls back in the background, because process 1 must keep running to perform the reboot.
fn roll_back_now(system: Option<System>, reason: String) {
    thread::spawn(move || roll_back(system.as_ref(), &reason));
}

/// Records the reason if possible, and requests a reboot until it happens.
fn roll_back(system: Option<&System>, reason: &str) {
    log(format_args!("update: rolling back: {reason}"));
    if let Some(system) = system {
        let _lock = RunDir::default().lock();
        if let Err(error) = system.updater().fail_trial(reason) {
            log(format_args!("update: {error}"));
        }
    }
    // The kernel drops the signal until process 1 has installed its handler.
    loop {
        request_reboot();
        thread::sleep(POLL_INTERVAL);
    }
}

/// Makes process 1 stop the pods and reboot.
fn request_reboot() {
    let _ = kill_process(Pid::INIT, Signal::TERM);
}

/// Returns whether a file on a USB drive is an update.
pub(crate) fn is_update_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(husk_update::EXTENSION))
}

/// Stages an update from a USB drive and switches to it. The reboot waits for [`reboot_if_switching`].
pub(crate) fn install_from_drive(path: &Path) {
    run_worker(&Operation::InstallFromDrive(path.to_string_lossy().into_owned()));
}

fn run_worker(operation: &Operation) {
    let operation = serde_json::to_string(operation).unwrap_or_default();
    child::run(&mut child::husk(&[husk_update::WORKER_SUBCOMMAND, &operation]));
}

/// Reboots if the other slot is due to boot.
pub(crate) fn reboot_if_switching() {
    if husk_update::read_status().is_some_and(|status| status.phase == Phase::Switching) {
        request_reboot();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_name_the_real_engine() {
        assert_eq!(husk_update::ENGINE_VERSION, husk_engine::ENGINE_VERSION);
    }

    #[test]
    fn update_files_are_found_in_any_case() {
        assert!(is_update_file(Path::new("husk/A.HUSKUP")) && is_update_file(Path::new("husk/pi-1.2.0.huskup")));
        assert!(!is_update_file(Path::new("husk/huskup.tar")));
    }
}
