//! Connects the state machine of updates to the board's files, keys, image store and network.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_agent::Configuration;
use husk_core::eviction::Pressure;
use husk_images::ImageStore;
use husk_images::bundle::{BundleError, Trust, add_trusted_code, trusted_keys};
use husk_update::{
    Directory, Error, Host, Observation, RELEASE_FILE, Release, RunDir, Slot, Slots, Source, Status, Updater,
};

use crate::journal::log;
use crate::paths::DATA;
pub(super) use crate::paths::agent_data_dir;
use crate::settings;
use crate::system::efi;

/// The parts of an [`Updater`] for this board.
pub(super) struct System {
    pub(super) release: Release,
    pub(super) slots: Box<dyn Slots + Send>,
    pub(super) host: BoardHost,
    files: Directory,
}

impl System {
    pub(super) fn new(slots: Box<dyn Slots + Send>) -> Result<Self, Error> {
        let release = Release::read(Path::new(RELEASE_FILE))?;
        Ok(Self { release, slots, host: BoardHost, files: Directory(update_dir()) })
    }

    pub(super) fn updater(&self) -> Updater<'_> {
        Updater { release: &self.release, slots: &*self.slots, files: &self.files, host: &self.host }
    }
}

fn update_dir() -> PathBuf {
    Path::new(DATA).join("update")
}

/// Returns the configuration that process 1 chooses for the agent.
pub(super) fn configuration() -> Configuration {
    let (managed, own) = settings::managed();
    managed.configuration(own)
}

pub(crate) fn agent_socket() -> PathBuf {
    configuration().husk.socket.unwrap_or_else(husk_agent::default_socket)
}

/// Returns the number of bytes that must stay free of a resource with `capacity` bytes, or else pods are evicted.
pub(super) fn eviction_threshold(configuration: &Configuration, pressure: Pressure, capacity: u64) -> u64 {
    let thresholds = configuration.limits().evictions.thresholds.into_iter();
    let relevant = thresholds.filter(|threshold| threshold.signal.pressure() == pressure);
    relevant.map(|threshold| threshold.least.resolve(capacity)).max().unwrap_or(0)
}

/// The [`Host`] of a real board.
pub(super) struct BoardHost;

impl Host for BoardHost {
    fn open(&self, location: &str, offset: u64) -> io::Result<Source> {
        if !location.starts_with('/') {
            return open_url(location, offset);
        }
        // Opening a FIFO would block.
        let metadata = std::fs::metadata(location)?;
        if !metadata.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
        }
        let mut file = File::open(location)?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(Source { reader: Box::new(file), size: Some(metadata.len()) })
    }

    fn trusts(&self, key: &[u8; 32]) -> bool {
        let (managed, own) = settings::managed();
        let (own_trust, problems) = Trust::read(&trusted_keys(own.husk.trusted_keys.as_deref(), &agent_data_dir()));
        problems.iter().for_each(log);

        // A document that cannot be read may have removed the board's own keys.
        let Ok(trust) = managed.trust().inspect_err(|error| log(error)) else { return false };
        let trust = trust.unwrap_or(own_trust);
        trust.keys().any(|trusted| trusted.as_bytes() == key)
    }

    fn images_without_code(&self, engine: &str) -> Result<Vec<String>, Error> {
        let images = ImageStore::of(&agent_data_dir()).images_without_code(engine, configuration().limits().metering);
        images.map_err(|error| Error::Io(error.to_string()))
    }

    fn add_code(&self, file: &str, engine: &str) -> Result<(), Error> {
        add_trusted_code(&update_dir().join(file), &agent_data_dir(), engine).map_err(|error| match error {
            BundleError::Layout(husk_images::StoreError::Io { .. }) => Error::Io(error.to_string()),
            _ => Error::Invalid(format!("a bundle of the update is invalid: {error}")),
        })
    }

    fn compile_ahead(&self, slot: Slot, engine: &str, progress: &dyn Fn(String)) -> Result<(), Error> {
        super::compile::compile_ahead(slot, engine, progress)
    }

    fn check_firmware(&self, slot: Slot) -> Result<(), Error> {
        if cfg!(feature = "uefi") { super::firmware::check(slot) } else { Ok(()) }
    }

    fn has_fallen_back(&self) -> bool {
        let command_line = std::fs::read_to_string("/proc/cmdline").unwrap_or_default();
        command_line.contains(" husk.fallback") || efi::has_fallen_back()
    }

    fn free_space(&self) -> u64 {
        // If the space is unknown, a failed write reports the problem.
        let Ok(stats) = rustix::fs::statvfs(DATA) else { return u64::MAX };
        let [available, capacity] =
            [stats.f_bavail, stats.f_blocks].map(|blocks| blocks.saturating_mul(stats.f_frsize));
        available.saturating_sub(eviction_threshold(&configuration(), Pressure::Disk, capacity))
    }

    fn observe(&self) -> Observation {
        super::health::observe(&agent_socket())
    }

    fn publish(&self, status: &Status) {
        if let Err(error) = RunDir::default().publish(status) {
            log(format_args!("update: cannot publish the status: {error}"));
        }
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

#[cfg(feature = "pull")]
fn open_url(url: &str, offset: u64) -> io::Result<Source> {
    let file = husk_images::open_update(url, offset, &configuration().uplink())?;
    Ok(Source { size: file.size(), reader: Box::new(file) })
}

#[cfg(not(feature = "pull"))]
fn open_url(_: &str, _: u64) -> io::Result<Source> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this husk was built without the feature `pull`; upload the file"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn download_stays_above_eviction_threshold() {
        let mut configuration = Configuration::default();
        assert_eq!(eviction_threshold(&configuration, Pressure::Disk, 1000), 0);
        let thresholds = [("memory.available", "500"), ("nodefs.available", "10%"), ("imagefs.available", "50")];
        configuration.eviction_hard = Some(thresholds.map(|(signal, least)| (signal.into(), least.into())).into());
        assert_eq!(eviction_threshold(&configuration, Pressure::Disk, 1000), 100);
        assert_eq!(eviction_threshold(&configuration, Pressure::Memory, 1000), 500);
    }
}
