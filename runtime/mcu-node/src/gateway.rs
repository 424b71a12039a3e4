//! A board as a node. The gateway keeps the board's API, and works on the board in *sessions*, each of which lasts as
//! long as one connection and one boot.

mod bundle_pods;
mod clock;
mod document;
mod identity;
mod line;
mod listener;
mod metrics;
mod ownership;
mod places;
mod pods;
mod put;
mod session;
mod sockets;
mod status;
mod transport;
mod traps;
mod upload;

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use ed25519_dalek::{Signer as _, SigningKey};
use husk_api::WallClockEpoch;
use husk_apiserver::{
    Backend, Involved, NodeCondition, NodeReport, NodeReportOptions, NodeUsage, Objects, Shared, StorageError,
};
use husk_core::event::EventKind;
use husk_mcu_wire::Board;
use husk_mcu_wire::bundle::DIGEST;
use husk_mcu_wire::message::Subject;
use husk_mcu_wire::node::{Area, Change, Order, Refusal, Request};
use husk_node::Remote;
use husk_util::SmallMap;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use self::clock::Clock;
use self::document::Target;
use self::identity::Sighting;
use self::line::{Line, NOISY};
pub use self::listener::Listener;
pub use self::transport::Connection;
use self::upload::{Position, Upload};
use crate::logs::{Logs, Rings};
use crate::messages::meta;

/// Delay between attempts to reach a board.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time after the end of a session at which the node is no longer ready. A reboot takes less.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The configuration of one board.
pub struct Settings {
    /// Name of its Node.
    pub name: String,
    /// The way to it.
    pub connection: Connection,
    /// The ID that it must have, if that is configured.
    pub id: Option<[u8; 16]>,
    /// The seed of the gateway's key. Without one, the board's pods can only be read.
    pub key: Option<[u8; 32]>,
}

/// The firmware of a board that answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Firmware {
    /// The type of board.
    pub board: &'static Board,
    /// The version.
    pub version: String,
    /// The number of the boot.
    pub boot: u32,
    /// Whether it is on trial, or `None` if it cannot be updated.
    pub is_on_trial: Option<bool>,
}

/// The access to a board from outside its sessions. Clones share it.
#[derive(Clone, Default)]
pub struct Handle(Arc<Inner>);

#[derive(Default)]
struct Inner {
    live: Mutex<Live>,
    /// Set once a session has published the statuses of all pods, and cleared when the board has gone silent.
    firmware: watch::Sender<Option<Firmware>>,
    /// Held from the choice of an order's serial until the board has answered it.
    ordering: tokio::sync::Mutex<()>,
    upload_started: Notify,
}

#[derive(Default)]
struct Live {
    line: Option<Line>,
    /// The objects and the name of the gateway's own Node.
    gateway: Option<(Objects, String)>,
    target: Option<Target>,
    sighting: Option<Sighting>,
    clock: Clock,
    upload: Option<Upload>,
    /// The digest and the progress of a firmware update that is partly written.
    staging: Option<([u8; 32], Position)>,
    key: Option<SigningKey>,
    remote: Option<Remote>,
    /// The objects of the pods on the board, by their numbers.
    pods: SmallMap<u8, Shared>,
    usage: Option<NodeUsage>,
    previous_usage: Option<NodeUsage>,
}

impl Live {
    /// Discards the state that is valid for only one boot of one board.
    fn forget_boot(&mut self) {
        self.clock = Clock::default();
        self.upload = None;
        self.staging = None;
        self.usage = None;
    }
}

impl Handle {
    fn live(&self) -> MutexGuard<'_, Live> {
        self.0.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn line(&self) -> Result<Line> {
        self.live().line.clone().context("the board does not respond")
    }

    /// Supplies the seed of the gateway's key.
    pub fn set_key(&self, seed: &[u8; 32]) {
        self.live().key = Some(SigningKey::from_bytes(seed));
    }

    /// Supplies the gateway's own Node, which gets the warning about another board on the line.
    pub fn set_gateway(&self, objects: Objects, name: &str) {
        self.live().gateway = Some((objects, name.to_owned()));
    }

    /// Returns a receiver that holds `None` while the node is not ready.
    pub fn firmware(&self) -> watch::Receiver<Option<Firmware>> {
        self.0.firmware.subscribe()
    }

    /// Fetches the images of a pod, and checks that the board could run it. The error is the reason why not.
    pub async fn prepare(&self, pod: serde_json::Value) -> Result<(), String> {
        self.prepare_and_hold(pod).await.map(drop)
    }

    /// Like [`prepare`](Self::prepare). The images stay on the gateway until the result is dropped.
    pub async fn prepare_and_hold(&self, pod: serde_json::Value) -> Result<Box<dyn Send>, String> {
        let target = self.live().target;
        let remote = self.live().remote.clone();
        let is_ready = self.0.firmware.borrow().is_some();
        let (target, remote) = target.zip(remote).filter(|_| is_ready).ok_or("the board does not respond")?;

        let document = document::prepare(target, remote, pod.into()).await.map_err(|obstacle| obstacle.message)?;
        Ok(Box::new(document.images))
    }

    /// Writes a firmware update to the board. It is not used yet. After a failure of the line, the next call resumes.
    pub async fn stage_firmware(&self, update: &[u8]) -> Result<()> {
        let line = self.line()?;
        let digest: [u8; 32] = update.get(DIGEST).unwrap_or_default().try_into()?;
        let earlier = self.live().staging.filter(|(known, _)| *known == digest);
        let mut position = earlier.map(|(_, position)| position).unwrap_or_default();

        let mut result = Ok(());
        while result.is_ok() && position.written < update.len() {
            self.live().staging = Some((digest, position));
            result = position.advance(&line, Area::Firmware, update).await.map(|next| position = next);
        }

        if result.as_ref().err().is_none_or(anyhow::Error::is::<Refusal>) {
            self.live().staging = None;
        }
        result
    }

    /// Describes how much of an update [`stage_firmware`](Self::stage_firmware) has written.
    pub fn staging_progress(&self, update: &[u8]) -> Option<String> {
        self.live().staging.map(|(_, position)| position.describe(update.len()))
    }

    /// Makes the board verify the staged update, stop its pods and restart into it.
    pub async fn try_firmware(&self, update: &[u8]) -> Result<()> {
        self.order(Change::TryFirmware(update.get(DIGEST).unwrap_or_default().try_into()?)).await.map(drop)
    }

    /// Ends the trial of the running firmware.
    pub async fn commit_firmware(&self) -> Result<()> {
        self.order(Change::CommitFirmware).await?;
        self.0.firmware.send_modify(|firmware| firmware.iter_mut().for_each(|it| it.is_on_trial = Some(false)));
        Ok(())
    }

    /// Signs an order, and has the board carry it out. Returns its serial.
    async fn order(&self, change: Change) -> Result<u32> {
        let line = self.line()?;
        let key = self.live().key.clone().context("the gateway has no key: set husk.microcontrollers.key")?;
        let _turn = self.0.ordering.lock().await;

        // The board keeps the counter, so a replaced gateway needs only the key.
        let hello = line.hello().await?;
        let known = self.live().sighting.and_then(|sighting| sighting.boot);
        ensure!(known.is_some_and(|(id, _)| id == hello.id), "another board is on the line");

        let Some(serial) = hello.serial.checked_add(1) else {
            bail!("the board has used up its serials: flash it again")
        };
        let order = Order { device: hello.id, serial, change };

        line.ask(Request::Order { order, signature: &key.sign(&order.message()).to_bytes() }).await?;
        Ok(serial)
    }
}

#[async_trait]
impl Rings for Handle {
    async fn number(&self, uid: &str) -> Option<u8> {
        self.live().pods.iter().find(|(_, pod)| meta(pod, "uid") == uid).map(|(number, _)| *number)
    }

    async fn read(&self, subject: Subject) -> Result<(Vec<u8>, WallClockEpoch)> {
        let line = self.line()?;
        let bytes = line.read(subject).await?;
        Ok((bytes, self.live().clock.epoch(u64::MAX)))
    }

    fn epoch(&self, time: u64) -> Option<WallClockEpoch> {
        Some(self.live().clock.epoch(time))
    }

    fn usage(&self) -> Option<NodeUsage> {
        self.live().usage.clone()
    }
}

/// Returns the backend for the API of a board.
pub fn board_backend(handle: Handle, objects: Objects) -> Arc<dyn Backend> {
    Arc::new(Logs { rings: Arc::new(handle), objects })
}

/// The state of a board that outlives its sessions.
pub struct BoardNode {
    name: String,
    id: Option<[u8; 16]>,
    handle: Handle,
    objects: Objects,
    remote: Remote,
    /// The last status of the Node.
    report: NodeReport,
    /// The last reported conditions besides the standard ones.
    conditions: Option<[NodeCondition; 2]>,
    is_noisy: bool,
    /// The ID of another board on the line, once it has been reported.
    wrong_board: Option<String>,
    /// The places of the latest upload, if it has failed.
    failed_places: Range<u8>,
    /// The zero of the monotonic times that the [`Clock`] gets.
    started: Instant,
    ownership: ownership::Ownership,
    documents: document::Documents,
}

impl BoardNode {
    /// Runs the pods in `objects` on the board. Never returns.
    pub async fn run(settings: Settings, handle: Handle, objects: Objects, remote: Remote) {
        let Settings { name, mut connection, id, key } = settings;
        if let Some(seed) = &key {
            handle.set_key(seed);
        }
        handle.live().remote = Some(remote.clone());

        let info =
            [("operatingSystem", "none"), ("architecture", "unknown")].map(|(key, value)| (key.into(), value.into()));
        let report = NodeReport { name: name.clone(), info: info.into(), ..NodeReport::default() };
        let mut node = Self {
            name,
            id,
            handle,
            objects,
            remote,
            report,
            conditions: None,
            is_noisy: false,
            wrong_board: None,
            failed_places: 0..0,
            started: Instant::now(),
            ownership: Default::default(),
            documents: Default::default(),
        };

        let mut cause = String::from("the board has not connected yet");
        let mut deadline = Instant::now() + GRACE_PERIOD;
        let mut next = None;
        loop {
            let opened = match next.take() {
                Some(transport) => Ok(transport),
                None => node.while_silent(connection.open(), deadline, &cause).await,
            };
            let error = match opened {
                Ok(transport) => tokio::select! {
                    error = session::run(&mut node, transport) => error,
                    // The board has restarted, and its old connection would only time out.
                    newer = connection.replacement() => {
                        next = Some(newer);
                        anyhow::anyhow!("the board has connected again")
                    }
                },
                Err(error) => error,
            };

            if node.handle.live().line.take().is_some() {
                deadline = Instant::now() + GRACE_PERIOD;
            }
            cause = format!("{error:#}");
            tracing::debug!(node = node.name, "a session has ended: {cause}");
            node.while_silent(sleep(if next.is_some() { Duration::ZERO } else { RETRY_DELAY }), deadline, &cause).await;
        }
    }

    fn current_conditions(&self) -> [NodeCondition; 2] {
        let (reason, message) = match self.is_noisy {
            true => ("FramesDamaged", NOISY),
            false => ("FramesIntact", "the line to the board damages few frames or none"),
        };
        let noise = NodeCondition { kind: "LineNoisy", is_true: self.is_noisy, reason, message: message.to_owned() };
        [self.ownership.condition(), noise]
    }

    /// Writes the status of the Node.
    async fn publish(&mut self) -> Result<(), StorageError> {
        let conditions = self.current_conditions();
        let options = NodeReportOptions { conditions: &conditions, ..NodeReportOptions::default() };
        self.objects.report_node_with_options(&self.report, options).await?;

        let was_noisy = self.conditions.replace(conditions).is_some_and(|[_, noise]| noise.is_true);
        if self.is_noisy && !was_noisy {
            tracing::warn!(node = self.name, "{NOISY}");
            self.objects.record_occurrence(Involved::Node, &self.name, EventKind::Warning, "LineNoisy", NOISY).await?;
        }
        Ok(())
    }

    /// Waits for `work`, and marks the node as not ready if the deadline passes first. Its pods stay as they are.
    async fn while_silent<T>(&mut self, work: impl Future<Output = T>, deadline: Instant, cause: &str) -> T {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            biased;
            () = sleep_until(deadline) => {}
            result = &mut work => return result,
        }

        if self.report.not_ready.is_none() {
            tracing::warn!(node = self.name, "the board is not ready: {cause}");
        }
        self.report.not_ready = Some(cause.to_owned());
        if let Err(error) = self.publish().await {
            tracing::debug!(%error, "cannot report that a board is not ready");
        }
        self.handle.live().usage = None;
        self.handle.0.firmware.send_if_modified(|firmware| firmware.take().is_some());
        work.await
    }
}

/// Returns bytes from the kernel's random number generator.
fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    // A request of up to 256 bytes is never cut short.
    rustix::rand::getrandom(&mut bytes[..], rustix::rand::GetRandomFlags::empty())?;
    Ok(bytes)
}
