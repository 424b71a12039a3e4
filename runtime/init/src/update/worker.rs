//! The process that performs one operation on the slots, for the agent or for a USB drive.

use std::fs::{self, File};
use std::io::{self, BufRead as _, Read as _};
use std::process::ExitCode;
use std::time::Duration;

use husk_update::{Error, FIRMWARE_ACTIONS, Operation, Reply, RunDir};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal};

use super::host::System;
use super::{reboot_if_switching, request_reboot};
use crate::journal::log;
use crate::journal::stdio::out;
use crate::storage::slots;

/// The argument with which a worker reads its operation from the first line of its standard input.
pub(super) const ON_STANDARD_INPUT: &str = "-";
/// Maximum size of that line in bytes.
const MAX_OPERATION_SIZE: u64 = 1 << 20;
/// Niceness of the worker, so that pods keep their share of the CPU during an update.
const NICE: i32 = 10;
/// Delay before a reboot, in which the agent responds to the client and reports the phase to the cluster.
const REBOOT_DELAY: Duration = Duration::from_secs(1);

/// Entry point of an update worker. `operation` is an [`Operation`] in JSON.
#[must_use = "this is the exit code of the process"]
pub fn run_update_worker(operation: &str) -> ExitCode {
    let line = (operation == ON_STANDARD_INPUT).then(|| {
        std::thread::spawn(exit_with_client);
        let mut line = String::new();
        let _ = io::stdin().lock().take(MAX_OPERATION_SIZE).read_line(&mut line);
        line
    });
    let operation = line.as_deref().unwrap_or(operation).trim_end();
    if FIRMWARE_ACTIONS.contains(&operation) {
        out(serde_json::to_string(&super::firmware::prepare(operation)).unwrap_or_default());
        return ExitCode::SUCCESS;
    }

    let Ok(operation) = serde_json::from_str::<Operation>(operation) else {
        log("this is an internal command that the agent of a board runs; use `husk update`");
        return ExitCode::FAILURE;
    };
    // Killing the worker is as safe as a power cut, and it must not keep the data partition busy at shutdown.
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    let _ = rustix::process::nice(NICE);
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let report = |reply: &Reply| match &operation {
        Operation::InstallFromDrive(path) => log(format_args!("update: {path}: {}", describe(reply))),
        _ => out(serde_json::to_string(reply).unwrap_or_default()),
    };
    let reply = perform(&operation, &|| report(&Reply::Started)).unwrap_or_else(Reply::from);
    report(&reply);
    match operation {
        // Process 1 reboots after it has finished with the drive.
        Operation::InstallFromDrive(_) => {}
        _ if reply == Reply::Reboot => {
            std::thread::sleep(REBOOT_DELAY);
            request_reboot();
        }
        // An earlier worker may have been killed between its switch and its request to reboot.
        _ => reboot_if_switching(),
    }
    ExitCode::SUCCESS
}

/// Ends the process when the agent has closed its connection, so that the next agent finds the lock free.
fn exit_with_client() {
    let input = io::stdin();
    // Without any requested event, only a hang-up ends the wait.
    let _ = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&input, PollFlags::empty())], None));
    std::process::exit(1);
}

fn perform(operation: &Operation, started: &dyn Fn()) -> Result<Reply, Error> {
    let mut body = Vec::new();
    if matches!(operation, Operation::Upload { .. }) {
        io::stdin().read_to_end(&mut body).map_err(Error::io("cannot read the upload"))?;
    }
    let system = System::new(Box::new(slots::open().map_err(Error::io("cannot update this machine"))?))?;
    let _lock = lock(operation)?;
    Ok(system.updater().perform(operation, &body, started))
}

/// Takes the lock of all operations. A cancellation first kills the worker that holds it.
fn lock(operation: &Operation) -> Result<File, Error> {
    let run_dir = RunDir::default();
    if *operation == Operation::Cancel
        && let Some(worker) = run_dir.busy_worker().and_then(Pid::from_raw)
    {
        let _ = rustix::process::kill_process(worker, Signal::KILL);
    }
    let busy = || Error::Conflict("another update is in progress; wait for it, or use `husk update cancel`".into());
    run_dir.lock().map_err(Error::io(run_dir.path().display()))?.ok_or_else(busy)
}

/// Returns the text for the console.
fn describe(reply: &Reply) -> &str {
    match reply {
        Reply::Started => "installing; do not unplug the drive",
        Reply::Reboot => "staged; the board will reboot and try it",
        Reply::Done | Reply::Uploaded(_) => "done",
        Reply::AlreadyRunning(text) | Reply::Refused(text) | Reply::Conflict(text) | Reply::Failed(text) => text,
    }
}
