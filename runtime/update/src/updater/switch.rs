//! The transitions between the slots: switch, boot, commit and rollback.

use std::time::Duration;

use semver::Version;

use super::Updater;
use crate::record::{Record, State};
use crate::{Baseline, Error, Phase, Reply, Status};

/// The reason for a rollback that the system on trial did not record.
const RESET: &str = "the board was reset before the end of the trial, by a crash, the watchdog or a power cut";
/// The reason for the rollback of a trial that has no record.
const NO_RECORD: &str = "the record of the trial is lost: the data partition is missing or damaged";
/// Maximum number of attempts to list the pods for the baseline, and the delay between them.
const OBSERVE_ATTEMPTS: u32 = 5;
const OBSERVE_DELAY: Duration = Duration::from_secs(2);

/// The kind of the current boot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Boot {
    /// The committed slot is running.
    Normal,
    /// The running slot is on trial, and must reach this baseline.
    Trial(Baseline),
    /// The committed slot is running, for the first time since a failed trial.
    RolledBack {
        /// The version that was on trial.
        version: Version,
        /// The cause of the failure.
        reason: String,
    },
}

/// Whether the other slot holds an update or the previous version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Back,
}

impl Updater<'_> {
    /// Brings the stored state in line with the slot that has booted, and publishes the status. It must be called once
    /// per boot, before any operation. An ordinary boot writes nothing. If this fails on trial, the trial has failed.
    pub fn boot(&self) -> Result<Boot, Error> {
        let boot = self.recover();
        self.publish();
        boot
    }

    fn recover(&self) -> Result<Boot, Error> {
        if self.is_fallback() {
            return Ok(Boot::Normal);
        }

        let (mut record, running) = (Record::load(self.files)?, self.slots.running());
        if self.is_on_trial()? {
            match record.state(running) {
                Some(State::Trial { baseline, failure: None }) => return Ok(Boot::Trial(baseline.clone())),
                Some(State::Trial { failure: Some(_), .. }) => {}
                _ => return Err(Error::Invalid(NO_RECORD.into())),
            }
            // The boot loader has not returned to the other slot after a failed trial, so rebooting again would loop.
            let state = State::Trial { baseline: Baseline::default(), failure: None };
            record.set_state(running, &self.release.version, state);
            return record.save(self.files).map(|()| Boot::Trial(Baseline::default()));
        }
        let attempt = record.attempt.clone().map(|attempt| (attempt.slot, attempt.version, attempt.state));
        let boot = match attempt {
            _ if !record.describes(running, self.release) => {
                record = Record::default();
                Boot::Normal
            }
            Some((slot, version, State::Trial { failure, .. })) if slot != running => {
                let reason = failure.unwrap_or_else(|| RESET.to_owned());
                record.set_state(slot, &version, State::RolledBack { reason: reason.clone() });
                Boot::RolledBack { version, reason }
            }
            // The power was cut between the commit and its record.
            Some((_, _, State::Trial { .. })) => {
                self.record_commit(&mut record);
                Boot::Normal
            }
            _ => return Ok(Boot::Normal),
        };
        record.save(self.files).map(|()| boot)
    }

    /// Makes the slot on trial permanent. Fails if the trial has been given up.
    pub fn commit(&self) -> Result<(), Error> {
        let (mut record, running) = (Record::load(self.files)?, self.slots.running());
        if let Some(State::Trial { failure: Some(failure), .. }) = record.state(running) {
            return Err(Error::Conflict(failure.clone()));
        }
        self.slots.commit(running).map_err(Error::io("cannot change the boot loader's state"))?;
        self.record_commit(&mut record);
        // The commit has taken effect. If this write fails, the next boot repeats it.
        let _ = record.save(self.files);
        self.host.publish(&Status { phase: Phase::Committed, ..self.status() });
        Ok(())
    }

    fn record_commit(&self, record: &mut Record) {
        record.set_committed(self.slots.running(), self.release);
        record.set_state(self.slots.running(), &self.release.version, State::Committed);
    }

    /// Gives up the trial, and records the reason for the previous version to report. The caller must reboot, even if
    /// this fails.
    pub fn fail_trial(&self, reason: &str) -> Result<(), Error> {
        let (mut record, running) = (Record::load(self.files)?, self.slots.running());
        if !matches!(record.state(running), Some(State::Trial { failure: Some(_), .. })) {
            let state = State::Trial { baseline: Baseline::default(), failure: Some(reason.to_owned()) };
            record.set_state(running, &self.release.version, state);
            record.save(self.files)?;
        }
        self.publish();
        Ok(())
    }

    /// Makes the next boot try the staged update, or the one that was rolled back. `request` is the ID of the Node's
    /// request.
    pub(super) fn switch(&self, request: Option<&str>) -> Result<Reply, Error> {
        let mut record = self.load_idle()?;
        if !matches!(record.state(self.slots.running().other()), Some(State::Staged | State::RolledBack { .. })) {
            return Err(Error::Conflict("no update is staged; stage one with `husk update install`".into()));
        }
        if let Some(request) = request {
            record.handled_request = Some(request.to_owned());
        }
        self.arm(record, Direction::Forward)
    }

    pub(super) fn roll_back(&self) -> Result<Reply, Error> {
        if self.is_on_trial()? {
            // The reboot undoes the update even if the reason cannot be stored.
            let _ = self.fail_trial("a rollback was requested");
            return Ok(Reply::Reboot);
        }
        let record = self.load_idle()?;
        if !record.system(self.slots.running().other()).is_some_and(|system| system.was_committed) {
            return Err(Error::Conflict(
                "the other slot holds no previous version; install one with `husk update install --allow-downgrade`"
                    .into(),
            ));
        }
        self.arm(record, Direction::Back)
    }

    /// Checks the other slot, records the board's health, and makes the next boot try that slot.
    fn arm(&self, mut record: Record, direction: Direction) -> Result<Reply, Error> {
        let (running, slot) = (self.slots.running(), self.slots.running().other());
        let damaged = || Error::Conflict(format!("the image in slot {slot} is damaged; install the update again"));
        let system = record.system_mut(slot).as_mut().ok_or_else(damaged)?;
        // Images may have been added or replaced since the slot was written.
        self.check_data_format(&system.release)?;
        self.check_code(&system.release)?;
        if let Some(image) = &system.image
            && !self.holds(slot, image)?
        {
            return Err(damaged());
        }
        self.host.check_firmware(slot)?;
        // A rollback must not depend on resources that a faulty system may have used up.
        if direction == Direction::Forward {
            self.compile_for_other_slot().inspect_err(|_| self.publish())?;
        }
        self.end_fallback()?;
        system.trials = system.trials.saturating_add(1);
        let version = system.release.version.clone();
        record.set_committed(running, self.release);
        record.set_state(slot, &version, State::Trial { baseline: self.baseline(), failure: None });
        record.save(self.files)?;
        if let Err(error) = self.slots.boot_once(slot) {
            // The failed call may have taken effect, and a slot that is due to boot must never be written.
            let error = Error::io("cannot change the boot loader's state")(error);
            if self.slots.commit(running).is_ok() {
                record.set_state(slot, &version, State::Staged);
                record.save(self.files)?;
            }
            return Err(error);
        }
        self.publish();
        Ok(Reply::Reboot)
    }

    /// Returns the current health. If the agent stays unresponsive, no pods are required, so that an update can repair
    /// the board.
    fn baseline(&self) -> Baseline {
        let mut observation = self.host.observe();
        for _ in 1..OBSERVE_ATTEMPTS {
            if observation.pods.is_none() {
                self.host.sleep(OBSERVE_DELAY);
                observation = self.host.observe();
            }
        }
        Baseline::new(&observation)
    }
}
