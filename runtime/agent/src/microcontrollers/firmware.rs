//! Updates the firmware of a board as its Node requests, with the annotations and the status of a Linux board.

use std::convert::Infallible;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_api::system_update::{BOARD_LABEL, URL, VERSION_LABEL};
use husk_apiserver::{NODES, Objects, StorageError};
use husk_core::trial::{Health, Trial, Verdict};
use husk_mcu_node::{Firmware, Handle};
use husk_mcu_wire::bundle::Bundle;
use husk_mcu_wire::node::{FIRMWARE, FirmwareAreas, Refusal};
use husk_update::{Install, Phase, Slot, Status, Version};
use husk_util::task::spawn_blocking;
use husk_util::{Backoff, Durability, FileMode, Replacement, Uplink};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use crate::backup_format::FIRMWARE_RECORD;
use crate::node_events::{self, NodeEvent};
use crate::system_update::node::{Request, event, request, set_status};

/// Time for which a new firmware must answer without a restart before it is committed, in milliseconds.
const PROOF_MS: u64 = 10_000;
/// Interval at which the progress of a transfer is checked.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after a failure of the store.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// Delays before a failed transfer is repeated.
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY, Duration::from_secs(3600));

/// The last request that needs no further attempt.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Record {
    /// Digest of the request, whose URL may be secret.
    request: String,
    from: Option<Version>,
    target: Option<Version>,
    /// The boot in which the board was told to switch.
    boot: u32,
    refusal: Option<String>,
}

enum Failure {
    /// Another attempt may succeed.
    Transient(String),
    Refused(String),
}

struct Updater {
    handle: Handle,
    objects: Objects,
    name: String,
    path: PathBuf,
    uplink: Uplink,
    record: Record,
    /// Whether the stored record could not be read. It may be all that keeps a broken firmware from another trial.
    is_record_unread: bool,
    /// The reported reason why the current request is invalid.
    invalid: Option<String>,
    retry: Option<Retry>,
}

/// A request whose last attempt has failed.
struct Retry {
    /// Digest of the request.
    request: String,
    cause: String,
    /// The time of the next attempt.
    at: Instant,
    backoff: Backoff,
}

/// Keeps the Node's labels and status up to date, and follows its request. Never returns.
pub(super) async fn run(handle: Handle, objects: Objects, name: String, dir: PathBuf, uplink: Uplink) {
    let mut updater = Updater::new(handle, objects, name, &dir, uplink);

    loop {
        if let Err(error) = updater.follow().await {
            tracing::debug!(%error, "watching the Node of a board again");
        }
        sleep(RETRY_DELAY).await;
    }
}

impl Updater {
    fn new(handle: Handle, objects: Objects, name: String, dir: &Path, uplink: Uplink) -> Self {
        let path = dir.join(FIRMWARE_RECORD);
        let stored = read_record(&path);
        let is_record_unread = stored.is_err();
        let record = stored.unwrap_or_default();
        Self { handle, objects, name, path, uplink, record, is_record_unread, invalid: None, retry: None }
    }

    async fn follow(&mut self) -> Result<(), StorageError> {
        let mut states = self.handle.firmware();
        let mut changes = self.objects.watch_from_now(NODES.scope(None))?;
        let start = Instant::now();
        // The board enforces the deadline, because it must revert without its gateway.
        let mut trial = Trial::new(u64::MAX, PROOF_MS);

        loop {
            if states.has_changed().unwrap_or(true) {
                trial.interrupt();
            }
            let firmware = states.borrow_and_update().clone();
            if let Some(firmware) = &firmware {
                self.step(firmware).await?;
            }

            let is_on_trial = firmware.is_some_and(|firmware| firmware.is_on_trial == Some(true));
            let health = if is_on_trial { Health::Healthy { restarts: 0 } } else { Health::Unhealthy };
            let now = start.elapsed().as_millis() as u64;
            if trial.observe(now, health) == Verdict::Commit {
                drop(self.handle.commit_firmware().await);
                trial.interrupt();
                continue;
            }

            let proof = Duration::from_millis(trial.next_wake_ms().saturating_sub(now).min(PROOF_MS));
            let retry = self.retry.as_ref().map(|retry| retry.at).filter(|time| *time > Instant::now());
            tokio::select! {
                // Each session publishes the state again, which starts the proof again.
                _ = states.changed() => trial.interrupt(),
                change = changes.next_key(), if !is_on_trial => drop(change?),
                () = sleep_until(retry.unwrap_or_else(Instant::now)), if retry.is_some() => {}
                () = sleep(proof), if is_on_trial => {}
            }
        }
    }

    async fn step(&mut self, firmware: &Firmware) -> Result<(), StorageError> {
        let key = NODES.key("", &self.name);
        let version = firmware.version.parse::<Version>().ok().filter(|_| firmware.is_on_trial.is_some());
        let request = match request(&self.objects.get(&key).await?.unwrap_or_default()) {
            Ok(Some(_)) if version.is_none() => Err(format!(
                "this firmware cannot be updated through its gateway; remove the annotation {URL}, and flash the board"
            )),
            request => request,
        };
        self.report_if_invalid(&request).await;

        let Some(version) = version else {
            let mut label = |node: &mut Value| {
                let before = node["metadata"]["labels"].clone();
                node["metadata"]["labels"][BOARD_LABEL] = firmware.board.name.into();
                node["metadata"]["labels"][VERSION_LABEL] = firmware.version.replace('+', "_").into();
                node["metadata"]["labels"] != before
            };
            return self.objects.modify(&key, &mut label).await.map(drop);
        };

        // An invalid request does not withdraw the previous one, so its correction does not repeat a failed update.
        let idle = Status::new(firmware.board.name, version, Slot::A);
        let Ok(wanted) = request else { return self.publish(&self.status(firmware, idle)).await };

        let id = wanted.as_ref().map(identify);
        self.retry.take_if(|retry| Some(&retry.request) != id.as_ref());
        if id.is_none() {
            self.record.request.clear();
            self.record.refusal = None;
            self.is_record_unread = false;
        }

        let is_due =
            firmware.is_on_trial == Some(false) && self.retry.as_ref().is_none_or(|retry| retry.at <= Instant::now());
        if let Some((install, id)) = wanted.zip(id).filter(|(_, id)| is_due && *id != self.record.request) {
            match self.install(&install, firmware, idle.clone()).await {
                Ok(()) => self.retry = None,
                Err(Failure::Refused(cause)) => {
                    self.retry = None;
                    self.record = Record { request: id, refusal: Some(cause), ..Record::default() };
                    drop(self.save().await);
                }
                Err(Failure::Transient(cause)) => {
                    let mut backoff = self.retry.take().map_or(BACKOFF, |retry| retry.backoff);
                    let at = Instant::now() + backoff.next_delay();
                    self.retry = Some(Retry { request: id, cause, at, backoff });
                }
            }
        }
        self.publish(&self.status(firmware, idle)).await
    }

    /// Records an event when the request becomes invalid, or invalid for another reason.
    async fn report_if_invalid(&mut self, request: &Request) {
        let problem = request.as_ref().err();
        if problem == self.invalid.as_ref() {
            return;
        }

        self.invalid = problem.cloned();
        let event = problem.map(|problem| NodeEvent::warning("UpdateRequestInvalid", problem.clone()));
        node_events::record(&self.objects, &self.name, Vec::from_iter(event)).await;
    }

    fn status(&self, firmware: &Firmware, mut status: Status) -> Status {
        let Record { from, target, boot, refusal, .. } = &self.record;
        let failure = self.retry.as_ref().map(|retry| &retry.cause).or(refusal.as_ref());
        status.target.clone_from(target);

        (status.phase, status.message) = match target {
            _ if firmware.is_on_trial == Some(true) => (Phase::Trial, None),
            _ if failure.is_some() => (Phase::Failed, failure.cloned()),
            None => (Phase::Idle, None),
            Some(target) if *target == status.version => (Phase::Committed, None),
            Some(_) if *boot == firmware.boot => (Phase::Switching, None),
            Some(_) => {
                (Phase::RolledBack, Some("the board restarted before its gateway had committed the update".into()))
            }
        };
        status.other_version = from.clone().filter(|from| *from != status.version);
        status
    }

    async fn install(&mut self, install: &Install, firmware: &Firmware, mut status: Status) -> Result<(), Failure> {
        let transient = |error: &dyn std::fmt::Display| Failure::Transient(format!("{error:#}"));
        if self.is_record_unread {
            let path = self.path.clone();
            let stored = spawn_blocking(move || read_record(&path)).await.map_err(|error| transient(&error))?;
            self.record = stored.map_err(Failure::Transient)?;
            self.is_record_unread = false;
            if self.record.request == identify(install) {
                return Ok(());
            }
        }

        if install.stage_only {
            return Err(Failure::Refused(
                "a microcontroller cannot keep a staged update; remove that annotation".into(),
            ));
        }
        status.phase = Phase::Downloading;
        self.publish(&status).await.map_err(|error| transient(&error))?;

        let url = install.url.clone().unwrap_or_default();
        let limit = FirmwareAreas::of(firmware.board).map_or(0, |areas| areas.active.len());
        let uplink = self.uplink.clone();
        let file = spawn_blocking(move || download(&url, limit, &uplink)).await.map_err(|error| transient(&error))?;
        let file = file.map_err(|error| Failure::Transient(format!("cannot download the update: {error}")))?;

        let target = version_of(&file, firmware, limit).map_err(Failure::Refused)?;
        if target < status.version && !install.allow_downgrade {
            return Err(Failure::Refused(format!("{target} is older than the running version; allow the downgrade")));
        }

        let is_new = target != status.version;
        let from = Some(status.version.clone());
        let record =
            Record { request: identify(install), from, target: Some(target), boot: firmware.boot, refusal: None };
        if is_new {
            status.phase = Phase::Staging;
            status.target.clone_from(&record.target);
            self.publish(&status).await.map_err(|error| transient(&error))?;
            tokio::select! {
                staged = self.handle.stage_firmware(&file) => staged.map_err(|error| transient(&error))?,
                never = self.report_progress(&file, status) => match never {},
            }
        }

        // The record comes first, so that a broken firmware is not tried again after a power cut.
        let previous = std::mem::replace(&mut self.record, record);
        let switched = match self.save().await {
            Ok(()) if is_new => self.handle.try_firmware(&file).await.map_err(|error| match error.downcast_ref() {
                Some(refusal @ Refusal::Bundle(_)) => Failure::Refused(refusal.to_string()),
                _ => transient(&error),
            }),
            saved => saved.map_err(|error| transient(&error)),
        };
        if switched.is_err() {
            self.record = previous;
            drop(self.save().await);
        }
        switched
    }

    async fn report_progress(&self, file: &[u8], mut status: Status) -> Infallible {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            status.message = self.handle.staging_progress(file).map(|progress| format!("{progress} written"));
            drop(self.publish(&status).await);
        }
    }

    async fn save(&self) -> io::Result<()> {
        let (path, text) = (self.path.clone(), serde_json::to_vec(&self.record)?);
        let write = move |path: &Path| Replacement::new(path, FileMode::PRIVATE, Durability::New).write(&text);
        spawn_blocking(move || write(&path)).await.map_err(io::Error::other)?
    }

    async fn publish(&self, status: &Status) -> Result<(), StorageError> {
        let mut has_changed = false;
        let mut update = |node: &mut Value| {
            has_changed = set_status(node, status);
            has_changed
        };
        self.objects.modify(&NODES.key("", &self.name), &mut update).await?;

        node_events::record(&self.objects, &self.name, Vec::from_iter(event(status).filter(|_| has_changed))).await;
        Ok(())
    }
}

fn read_record(path: &Path) -> Result<Record, String> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
        Err(error) => Err(format!("{}: {error}; to update regardless, remove {URL} and set it again", path.display())),
    }
}

fn identify(install: &Install) -> String {
    let Install { url, allow_downgrade, stage_only } = install;
    husk_images::Digest::of(format!("{url:?} {allow_downgrade} {stage_only}").as_bytes()).hex()
}

/// Returns the file, of which one byte beyond `limit` is read.
fn download(url: &str, limit: usize, uplink: &Uplink) -> io::Result<Vec<u8>> {
    let mut file = Vec::new();
    husk_images::open_update(url, 0, uplink)?.take(limit as u64 + 1).read_to_end(&mut file)?;
    Ok(file)
}

/// Returns the version of an update, if it is one for this board. The board checks the signature.
fn version_of(file: &[u8], firmware: &Firmware, limit: usize) -> Result<Version, String> {
    let name = firmware.board.name;
    let manifest = Bundle::read(file).ok().filter(|_| file.len() <= limit).map(|update| update.manifest);
    let version =
        manifest.filter(|it| it.board.strip_prefix(FIRMWARE) == Some(name)).and_then(|it| it.name.parse().ok());
    version.ok_or_else(|| {
        format!("the file is no intact firmware update for {name}; create one with `husk board firmware`")
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use husk_api::system_update::ALLOW_DOWNGRADE;
    use husk_apiserver::{Memory, NodeReport, Scope};
    use husk_mcu_wire::MPS2_AN505;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn invalid_request_is_reported_once() {
        for (is_on_trial, flag, cause) in [(Some(false), "yes", "not a boolean"), (None, "true", "cannot be updated")] {
            let objects = Objects::new(Arc::new(Memory::default()));
            objects.report_node(&NodeReport { name: "n".into(), ..NodeReport::default() }).await.expect("a Node");
            let annotate = |node: &mut Value| {
                node["metadata"]["annotations"] = json!({URL: "unused", ALLOW_DOWNGRADE: flag});
                true
            };
            objects.update(&NODES.key("", "n"), annotate).await.expect("annotated");

            let dir = tempfile::tempdir().expect("a directory");
            let mut updater =
                Updater::new(Handle::default(), objects.clone(), "n".into(), dir.path(), Uplink::default());
            updater.record.request = "rolled back".into();
            let firmware = Firmware { board: &MPS2_AN505, version: "1.0.0".into(), boot: 1, is_on_trial };
            for _ in 0..2 {
                updater.step(&firmware).await.expect("a store");
            }

            let scope = Scope { resource: "events".into(), ..NODES.scope(None) };
            let events = objects.list(&scope).await.expect("a store").items;
            let [event] = &events[..] else { panic!("{events:?}") };
            assert!(event["reason"] == "UpdateRequestInvalid" && event["count"] == 1, "{event}");
            assert!(event["message"].to_string().contains(cause), "{event}");
            assert_eq!(updater.record.request, "rolled back");
        }
    }

    #[tokio::test]
    async fn unreadable_record_does_not_repeat_an_update() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(FIRMWARE_RECORD);
        std::fs::create_dir(&path).expect("created");
        let objects = Objects::new(Arc::new(Memory::default()));
        let mut updater = Updater::new(Handle::default(), objects, "n".into(), dir.path(), Uplink::default());

        let install = Install { stage_only: true, ..Install::default() };
        let firmware = Firmware { board: &MPS2_AN505, version: "1.0.0".into(), boot: 1, is_on_trial: Some(false) };
        let idle = Status::new(firmware.board.name, "1.0.0".parse().expect("a version"), Slot::A);
        assert!(matches!(updater.install(&install, &firmware, idle.clone()).await, Err(Failure::Transient(_))));

        std::fs::remove_dir(&path).expect("removed");
        std::fs::write(&path, json!({"request": identify(&install)}).to_string()).expect("written");
        assert!(updater.install(&install, &firmware, idle).await.is_ok());
    }

    #[test]
    fn record_of_format_1_opens() {
        let stored = include_str!("../../../../tests/fixtures/v3/board-update.json");
        let record: Record = serde_json::from_str(stored).expect("a record");
        assert_eq!(serde_json::to_string(&record).expect("JSON"), stored);

        // With another digest, an updated gateway would retry a firmware that was rolled back.
        let install = Install { url: Some("https://updates.example/chip.husk".into()), ..Install::default() };
        assert_eq!(record.request, identify(&install));
    }
}
