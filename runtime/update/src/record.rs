//! The state of updates that survives a reboot.
//!
//! The boot loader's state, and not this record, decides which slot runs. The record can lag behind it after a power
//! cut, which [`Updater::boot`](crate::Updater::boot) repairs. Both slots read the record, so fields may be added to it
//! only with a default.

use semver::Version;
use serde::{Deserialize, Serialize};

use crate::header::Blob;
use crate::range::at_most;
use crate::{Baseline, Error, Files, Header, Release, Slot};

const FILE: &str = "state.json";
/// A second copy, which applies while [`FILE`] is unusable.
const COPY: &str = "state.json.copy";
const NEW_FILE: &str = "state.json.new";
/// Maximum size of the record in bytes.
const MAX_SIZE: usize = 1 << 20;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Record {
    /// The contents of the slots. An entry is removed before its slot is written.
    a: Option<System>,
    b: Option<System>,
    /// The latest update.
    pub(crate) attempt: Option<Attempt>,
    /// The ID of the Node's request that has been carried out, and must not be repeated after a rollback.
    pub(crate) handled_request: Option<String>,
}

/// A complete system image in a slot.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct System {
    pub(crate) release: Release,
    /// The digest of the image. It is unknown for the image that the card was flashed with.
    pub(crate) image: Option<Blob>,
    /// Whether the image has been the committed one, which makes it a target for a manual rollback.
    pub(crate) was_committed: bool,
    /// Number of trials since the image was written or last committed.
    pub(crate) trials: u32,
    /// The update file that brought the image.
    pub(crate) file: Option<UpdateFile>,
}

/// The size and the kind of an update file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UpdateFile {
    pub(crate) size: u64,
    pub(crate) is_delta: bool,
}

impl From<&Header> for UpdateFile {
    fn from(header: &Header) -> Self {
        Self { size: header.file_size(), is_delta: header.base().is_some() }
    }
}

/// An update of one slot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) slot: Slot,
    pub(crate) version: Version,
    pub(crate) state: State,
    /// The ID of the Node's request that has staged the update. Any change of the state clears it.
    pub(crate) staged_by: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum State {
    Staged,
    /// The slot is about to boot once, or is on trial. `failure` is set when the trial has been given up.
    Trial {
        baseline: Baseline,
        failure: Option<String>,
    },
    Committed,
    RolledBack {
        reason: String,
    },
}

impl Record {
    /// Reads the record or its copy. It is empty if both are missing or damaged.
    pub(crate) fn load(files: &dyn Files) -> Result<Self, Error> {
        let read = |name: &str| -> std::io::Result<Option<Self>> {
            let mut bytes = vec![0; at_most(files.size(name)?, MAX_SIZE)];
            if !bytes.is_empty() {
                files.read_at(name, 0, &mut bytes)?;
            }
            Ok(serde_json::from_slice(&bytes).ok())
        };

        let mut failure = None;
        for name in [FILE, COPY] {
            match read(name) {
                Ok(Some(record)) => return Ok(record),
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or_else(|| Ok(Self::default()), Err).map_err(Error::io("cannot read the state of updates"))
    }

    /// Replaces the stored record atomically.
    pub(crate) fn save(&self, files: &dyn Files) -> Result<(), Error> {
        let write = |name: &str| -> std::io::Result<()> {
            files.remove(NEW_FILE)?;
            files.append(NEW_FILE, &serde_json::to_vec(self)?)?;
            files.sync(NEW_FILE)?;
            files.rename(NEW_FILE, name)
        };
        write(FILE).map_err(Error::io("cannot save the state of updates on the data partition"))?;

        if write(COPY).is_err() {
            let _ = files.remove(COPY);
        }
        Ok(())
    }

    pub(crate) fn system(&self, slot: Slot) -> Option<&System> {
        match slot {
            Slot::A => self.a.as_ref(),
            Slot::B => self.b.as_ref(),
        }
    }

    pub(crate) fn system_mut(&mut self, slot: Slot) -> &mut Option<System> {
        match slot {
            Slot::A => &mut self.a,
            Slot::B => &mut self.b,
        }
    }

    /// Records that `slot` holds `release` and is, or has been, the committed slot.
    pub(crate) fn set_committed(&mut self, slot: Slot, release: &Release) {
        let (image, file) = self.system_mut(slot).take().map_or((None, None), |system| (system.image, system.file));
        *self.system_mut(slot) = Some(System { release: release.clone(), image, was_committed: true, trials: 0, file });
    }

    /// Returns whether the record can belong to a card whose committed slot holds `release`. It does not after the
    /// slots have been flashed again, or the data partition has been moved to another card.
    pub(crate) fn describes(&self, committed: Slot, release: &Release) -> bool {
        self.system(committed).is_none_or(|system| system.release == *release)
            && !matches!(self.state(committed), Some(State::Staged | State::RolledBack { .. }))
            && !matches!(self.state(committed.other()), Some(State::Committed))
    }

    /// Returns the state of the latest update, if it concerns `slot`.
    pub(crate) fn state(&self, slot: Slot) -> Option<&State> {
        self.attempt.as_ref().filter(|attempt| attempt.slot == slot).map(|attempt| &attempt.state)
    }

    pub(crate) fn set_state(&mut self, slot: Slot, version: &Version, state: State) {
        self.attempt = Some(Attempt { slot, version: version.clone(), state, staged_by: None });
    }
}
