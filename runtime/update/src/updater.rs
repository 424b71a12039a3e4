//! The state machine of updates. The power may be cut after any write.
//!
//! Three rules make that safe. Only the slot that is neither running nor committed is written. A slot boots only after
//! it has been read back and found complete. A slot is committed only from within a healthy trial.

mod admit;
mod compile;
mod download;
mod stage;
mod switch;

use std::io::{self, Read};
use std::time::Duration;

pub use self::switch::Boot;
use crate::header::Blob;
use crate::record::{Record, State};
use crate::{Error, Files, Install, Observation, Operation, Phase, Release, Reply, Slot, Slots, Status, range};

/// Name of the update file in the [`Files`].
const DOWNLOAD: &str = "download";
/// Maximum number of trials of an update from a USB drive. A drive that stays plugged in must not cause a reboot loop.
const MAX_DRIVE_TRIALS: u32 = 3;

/// An update file that has been opened for reading.
pub struct Source {
    /// The bytes from the requested offset on.
    pub reader: Box<dyn Read>,
    /// Size of the whole file in bytes, if it is known.
    pub size: Option<u64>,
}

/// The services of the board, other than its slots and files, that an update needs.
pub trait Host {
    /// Opens a URL or an absolute path at `offset`. The error must not contain the URL. Errors of the kinds `NotFound`,
    /// `PermissionDenied`, `InvalidInput` and `Unsupported` are not retried.
    fn open(&self, location: &str, offset: u64) -> io::Result<Source>;

    /// Returns whether an Ed25519 key may sign updates.
    fn trusts(&self, key: &[u8; 32]) -> bool;

    /// Returns the names of the needed container images that have no native code for `engine`.
    fn images_without_code(&self, engine: &str) -> Result<Vec<String>, Error>;

    /// Adds the code for `engine` in a bundle to the installed images, which keep their other code. `file` is a name in
    /// the [`Files`].
    fn add_code(&self, file: &str, engine: &str) -> Result<(), Error>;

    /// Compiles the stored modules for `engine` with the compiler in `slot`, and reports each step to `progress`. The code
    /// of the running system is kept. By default nothing is compiled, and the new system does that when it starts pods.
    fn compile_ahead(&self, slot: Slot, engine: &str, progress: &dyn Fn(String)) -> Result<(), Error> {
        let _ = (slot, engine, progress);
        Ok(())
    }

    /// Fails if the firmware would not start the system in `slot`.
    fn check_firmware(&self, _slot: Slot) -> Result<(), Error> {
        Ok(())
    }

    /// Returns whether the boot loader has started this system because it could not start the other one.
    fn has_fallen_back(&self) -> bool {
        false
    }

    /// Returns the number of bytes that can be stored on the data partition without causing evictions.
    fn free_space(&self) -> u64;

    /// Returns the current health of the board.
    fn observe(&self) -> Observation;

    /// Makes a status visible to the agent.
    fn publish(&self, status: &Status);

    /// Waits before a retry.
    fn sleep(&self, time: Duration);
}

/// Performs the operations on a board's slots. The caller must hold the lock of the [`RunDir`](crate::RunDir).
#[derive(Clone, Copy)]
pub struct Updater<'a> {
    /// The running system.
    pub release: &'a Release,
    /// The slots and the boot loader.
    pub slots: &'a dyn Slots,
    /// The directory for the download and the state.
    pub files: &'a dyn Files,
    /// The rest of the board.
    pub host: &'a dyn Host,
}

impl Updater<'_> {
    /// Performs an operation. `body` holds the bytes of an upload. `started` is called when an installation has been
    /// accepted and its status has been published.
    pub fn perform(&self, operation: &Operation, body: &[u8], started: &dyn Fn()) -> Reply {
        let result = match operation {
            Operation::Upload { offset, allow_downgrade } => {
                self.upload(*offset, body, *allow_downgrade).map(Reply::Uploaded)
            }
            Operation::Install(install) => self.install(started, &|| self.install_requested(install, None)),
            Operation::Reconcile(request) => self.reconcile(request.as_ref(), started),
            Operation::InstallFromDrive(path) => self.install(started, &|| self.install_from_drive(path)),
            Operation::Switch => self.switch(None),
            Operation::Rollback => self.roll_back(),
            Operation::Cancel => self.cancel(),
        };
        result.unwrap_or_else(Reply::from)
    }

    /// Returns the status according to the stored state.
    pub fn status(&self) -> Status {
        let (record, running) = (Record::load(self.files).unwrap_or_default(), self.slots.running());
        let mut status = Status::new(&self.release.board, self.release.version.clone(), running);
        status.other_version = record.system(running.other()).map(|system| system.release.version.clone());
        if self.is_fallback() {
            status.target.clone_from(&status.other_version);
            let message = format!("slot {} is damaged or unreadable; install its update again", running.other());
            return status.with_outcome(Phase::RolledBack, message);
        }

        if let Some(attempt) = record.attempt.clone() {
            let file = record.system(attempt.slot).and_then(|system| system.file);
            (status.file_size, status.delta) = file.map(|file| (file.size, file.is_delta)).unzip();
            status.target = Some(attempt.version);
            (status.phase, status.message) = match attempt.state {
                State::Staged => (Phase::Staged, None),
                State::Trial { failure, .. } if attempt.slot == running => (Phase::Trial, failure),
                State::Trial { .. } => (Phase::Switching, None),
                State::Committed => (Phase::Committed, None),
                State::RolledBack { reason } => (Phase::RolledBack, Some(reason)),
            };
        }
        status
    }

    /// Runs the steps of an installation, and publishes their failure.
    fn install(&self, started: &dyn Fn(), steps: &dyn Fn() -> Result<Reply, Error>) -> Result<Reply, Error> {
        self.load_idle()?;
        self.host.publish(&Status { phase: Phase::Downloading, ..self.status().without_update() });
        started();
        steps().inspect_err(|error| {
            let (phase, target) = match error {
                Error::AlreadyRunning(version) => (Phase::Committed, Some(version.clone())),
                _ => (Phase::Failed, None),
            };
            self.host
                .publish(&Status { target, ..self.status().without_update().with_outcome(phase, error.to_string()) });
        })
    }

    /// Stages an update and switches to it, as requested. `request` is the ID of the Node's request.
    fn install_requested(&self, install: &Install, request: Option<&str>) -> Result<Reply, Error> {
        match &install.url {
            Some(url) if download::is_url(url) => self.fetch_and_stage(url, install.allow_downgrade)?,
            Some(_) => return Err(Error::Invalid("the update's URL must start with http:// or https://".into())),
            None => self.stage_upload(install.allow_downgrade)?,
        }
        self.host.check_firmware(self.slots.running().other())?;
        self.compile_for_other_slot()?;
        // From here on, the worker no longer counts as busy, so a cancellation cannot kill it during the switch.
        self.publish();
        if install.stage_only { Ok(Reply::Done) } else { self.switch(request) }
    }

    fn install_from_drive(&self, path: &str) -> Result<Reply, Error> {
        self.fetch_and_stage(path, false)?;
        self.compile_for_other_slot()?;
        self.publish();
        let record = Record::load(self.files)?;
        if record.system(self.slots.running().other()).is_some_and(|system| system.trials >= MAX_DRIVE_TRIALS) {
            return Err(Error::Conflict(format!(
                "this update has been rolled back {MAX_DRIVE_TRIALS} times; use another, or `husk update switch`"
            )));
        }
        self.switch(None)
    }

    fn reconcile(&self, request: Option<&Install>, started: &dyn Fn()) -> Result<Reply, Error> {
        let id = request.map(Install::id);
        if request.is_none() && !self.is_on_trial()? {
            // This clears the failure of a request that has been withdrawn.
            self.publish();
        }
        let record = Record::load(self.files)?;
        if record.handled_request == id {
            return Ok(Reply::Done);
        }
        let mut is_staged = false;
        if let Some(install) = request {
            // The URL may have expired since the update was staged, or may serve another file by now.
            let staging_id = Install { stage_only: true, ..install.clone() }.id();
            let is_prepared = record.attempt.is_some_and(|attempt| attempt.staged_by == Some(staging_id));
            // If the switch fails, the installation below repairs the slot or reports the cause.
            if is_prepared
                && !install.stage_only
                && let Ok(reply) = self.switch(id.as_deref())
            {
                return Ok(reply);
            }
            match self.install(started, &|| self.install_requested(install, id.as_deref())) {
                Ok(Reply::Done) => is_staged = true,
                Err(Error::AlreadyRunning(_)) => {}
                // A switch records the request itself, in the same write as the trial.
                other => return other,
            }
        }
        let mut record = Record::load(self.files)?;
        if let Some(attempt) = record.attempt.as_mut().filter(|_| is_staged) {
            attempt.staged_by.clone_from(&id);
        }
        record.handled_request = id;
        record.save(self.files).map(|()| Reply::Done)
    }

    fn cancel(&self) -> Result<Reply, Error> {
        let (mut record, slot) = (self.load_idle()?, self.slots.running().other());
        self.discard_download()?;
        if matches!(record.state(slot), Some(State::Staged)) {
            record.attempt = None;
            record.save(self.files)?;
        }
        self.publish();
        Ok(Reply::Done)
    }

    /// Returns the record if the other slot may be changed.
    fn load_idle(&self) -> Result<Record, Error> {
        if self.is_on_trial()? {
            let version = &self.release.version;
            return Err(Error::Conflict(format!(
                "version {version} is on trial; wait for the result, or end it with `husk update rollback`"
            )));
        }
        let record = Record::load(self.files)?;
        if matches!(record.state(self.slots.running().other()), Some(State::Trial { .. })) && !self.is_fallback() {
            // The worker of the switch may have died before it published the phase, which triggers the reboot.
            self.publish();
            return Err(Error::Conflict("the board is about to reboot into an update; wait for the result".into()));
        }
        Ok(record)
    }

    /// Returns whether a reset would boot the other slot.
    pub fn is_on_trial(&self) -> Result<bool, Error> {
        let committed = self.slots.committed().map_err(Error::io("cannot read the boot loader's state"))?;
        Ok(committed != self.slots.running() && !self.host.has_fallen_back())
    }

    /// Returns whether this system runs in place of the committed one. Nothing records that, so the committed system
    /// returns at the next boot if its slot was unreadable only for a while.
    fn is_fallback(&self) -> bool {
        self.host.has_fallen_back() && self.slots.committed().ok() == Some(self.slots.running().other())
    }

    /// Commits a system that runs in place of the committed one, so that the other slot can be written or tried.
    fn end_fallback(&self) -> Result<(), Error> {
        if !self.host.has_fallen_back() {
            return Ok(());
        }
        self.slots.commit(self.slots.running()).map_err(Error::io("cannot change the boot loader's state"))
    }

    /// Returns whether a slot starts with `image`.
    fn holds(&self, slot: Slot, image: &Blob) -> Result<bool, Error> {
        if image.size > self.slots.capacity(slot) {
            return Ok(false);
        }
        let mut reader = range::reader(0..image.size, |offset, buffer| self.slots.read_at(slot, offset, buffer));
        Ok(Blob::from_reader(&mut reader).map_err(Error::io(format!("cannot read slot {slot}")))? == *image)
    }

    fn publish(&self) {
        self.host.publish(&self.status());
    }
}
