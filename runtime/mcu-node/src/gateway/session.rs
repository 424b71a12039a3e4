//! One session: it reads the board's state whenever that or the API changes, and acts on the difference.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use husk_api::status_object;
use husk_apiserver::{EventTimes, Involved, Key, PODS, Shared};
use husk_core::PodRecord;
use husk_core::event::Event;
use husk_mcu_wire::Board;
use husk_mcu_wire::message::{self, Cause, NodeEvent, Subject, Summary};
use husk_mcu_wire::node::{Hello, Refusal, v3};
use husk_util::certificate_time::TIME_UNKNOWN_FILE;
use husk_util::{SmallMap, hex};
use jiff::Timestamp;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::document::Target;
use super::identity::Sighting;
use super::line::{Line, NoNode};
use super::sockets::Poller;
use super::transport::Transport;
use super::{BoardNode, Firmware, status, traps, upload};
use crate::code;
use crate::messages::{self, meta};

/// Maximum interval between two passes if the board reports its changes, and if it does not.
const NODE_INTERVAL: Duration = Duration::from_secs(5);
const BUNDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum interval, which leaves the line to the guests' calls while a pod changes quickly.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum interval at which a board gets the time of day.
const TIME_INTERVAL: Duration = Duration::from_secs(60);
/// The start of 2025 in Unix milliseconds. A gateway with an earlier time has not set its clock yet.
const MIN_TIME: i64 = 1_735_689_600_000;

pub(super) struct Session<'a> {
    pub(super) node: &'a mut BoardNode,
    pub(super) line: &'a Line,
    pub(super) board: &'static Board,
    pub(super) summary: Summary,
    /// The causes of the latest boots, newest first, if the firmware keeps them.
    pub(super) boots: Vec<Cause>,
    pub(super) target: Target,
    /// The time at which the board next gets the time of day.
    time_due: Instant,
    /// The state of a node at the start of the latest pass.
    pub(super) hello: Option<Hello>,
    /// The reason why the board takes no pods from this gateway.
    pub(super) refusal: Option<String>,
    /// Whether the gateway had its key at the start of the session.
    had_key: bool,
    /// Whether this session has marked the node as ready.
    is_announced: bool,
    next_event: u64,
    /// The revision of each record that has been published, by the uid on the board.
    revisions: SmallMap<String, u32>,
    /// The exit codes of terminating containers, by the uid of their pod.
    pub(super) exits: BTreeMap<String, BTreeMap<u8, i32>>,
    /// The labels of the pods in places, by their serials.
    pub(super) labels: BTreeMap<u32, String>,
    /// The grace periods that the board has been given, by the uid on the board.
    pub(super) graces: SmallMap<String, Option<u32>>,
    /// The last reported obstacle to the update of a running pod, by its label.
    pub(super) warned: SmallMap<String, super::document::Obstacle>,
}

/// Works on a board until its connection fails or it restarts, and returns that cause.
pub(super) async fn run(node: &mut BoardNode, transport: Transport) -> anyhow::Error {
    let (line, driver) = Line::new(transport);
    let error = tokio::select! {
        // The driver knows why a request has failed.
        biased;
        error = driver => error,
        Err(error) = Box::pin(work(node, &line)) => error,
    };

    node.is_noisy = line.noise().is_high();
    error
}

async fn work(node: &mut BoardNode, line: &Line) -> Result<Infallible> {
    let mut session = Session::open(node, line).await?;
    let mut changes = session.node.objects.watch_from_now(PODS.scope(None))?;
    session.synchronize().await?;

    let changed = Notify::new();
    let BoardNode { handle, remote, objects, name, .. } = &*session.node;
    let poller = session.hello.as_ref().map(|hello| Poller {
        line,
        handle: handle.clone(),
        remote: remote.clone(),
        objects: objects.clone(),
        node_name: name.clone(),
        boot: hello.boot,
        changed: &changed,
    });
    let interval = if poller.is_some() { NODE_INTERVAL } else { BUNDLE_INTERVAL };
    let handle = handle.clone();

    let polling = async {
        let Some(poller) = poller else { return std::future::pending().await };
        poller.run().await
    };
    let passes = async {
        loop {
            tokio::select! {
                // One pass covers all changes, so the watch starts again from here.
                _ = changes.next_key() => {}
                () = changed.notified() => {}
                () = session.node.documents.progress() => {}
                () = tokio::time::sleep(interval) => {}
            }
            tokio::time::sleep(MIN_INTERVAL).await;
            changes = session.node.objects.watch_from_now(PODS.scope(None))?;

            session.synchronize().await?;
        }
    };
    tokio::select! {
        result = polling => result,
        result = passes => result,
        result = upload::run(&handle, line, &changed) => result,
    }
}

impl<'a> Session<'a> {
    async fn open(node: &'a mut BoardNode, line: &'a Line) -> Result<Self> {
        let (hello, refusal) = match line.hello().await {
            Ok(hello) => (Some(hello), None),
            Err(error) if error.is::<NoNode>() || error.is::<Refusal>() => (None, Some(error.to_string())),
            Err(error) => return Err(error),
        };
        node.verify_identity(hello.as_ref()).await?;

        let own_key = node.handle.live().key.as_ref().map(|key| key.verifying_key().to_bytes());
        let refusal = refusal.or_else(|| {
            let is_other = hello.as_ref().map(|hello| hello.gateway_key) != own_key;
            is_other.then(|| "the board was flashed for another key than husk.microcontrollers.key".to_owned())
        });

        let summary = line.summary().await?;
        let board = crate::model::board(&summary.board)
            .with_context(|| format!("the gateway does not know the board {:?}: update it", summary.board))?;

        let response = if hello.is_some() { line.ask_v3(v3::Request::Boots).await? } else { None };
        let (firmware, boots) = match response {
            Some(v3::Response::Boots(boots)) => (code::Firmware::Version3, boots),
            _ => (code::Firmware::Version2, Vec::new()),
        };
        let target = Target { board, firmware };
        let sighting = Sighting::new(hello.as_ref(), &summary);

        let mut live = node.handle.live();
        if live.target.replace(target) != Some(target) {
            node.documents = Default::default();
        }
        if !live.sighting.replace(sighting).is_some_and(|earlier| sighting.continues(&earlier)) {
            live.forget_boot();
        }
        drop(live);

        let (revisions, exits, labels, graces, warned) = Default::default();
        Ok(Self {
            node,
            line,
            board,
            summary,
            boots,
            target,
            time_due: Instant::now(),
            hello,
            refusal,
            had_key: own_key.is_some(),
            is_announced: false,
            next_event: 0,
            revisions,
            exits,
            labels,
            graces,
            warned,
        })
    }

    /// Runs a pass, and then brings the Node's status up to date.
    async fn synchronize(&mut self) -> Result<()> {
        let passed = self.pass().await;
        self.node.is_noisy = self.line.noise().is_high();

        let result = match passed {
            Ok(()) if !self.is_announced => self.announce().await,
            Ok(()) if self.node.conditions != Some(self.node.current_conditions()) => {
                self.node.publish().await.map_err(Into::into)
            }
            result => result,
        };

        match result {
            // A full or read-only disk must not take the network from the guests.
            Err(error) if error.is::<husk_apiserver::StorageError>() => {
                tracing::debug!(%error, "cannot store a board's pods");
                Ok(())
            }
            result => result,
        }
    }

    /// Marks the node as ready.
    async fn announce(&mut self) -> Result<()> {
        let version = self.hello.as_ref().map_or(&self.summary.version, |hello| &hello.version).clone();
        let mut report = messages::node_report(&self.node.name, self.board, &version);
        let kubelet_version = husk_api::git_version(env!("CARGO_PKG_VERSION"));
        let own = [
            ("osImage", format!("Husk firmware {version} on {}", self.board.name)),
            ("kubeletVersion", kubelet_version),
        ];
        let identity = self.hello.iter().flat_map(|it| [("systemUUID", hex(&it.id)), ("bootID", it.boot.to_string())]);
        report.info.extend(own.into_iter().chain(identity).map(|(field, text)| (field.to_owned(), text)));

        if std::mem::replace(&mut self.node.report, report).not_ready.is_some() {
            tracing::info!(node = self.node.name, "the board is ready");
        }
        self.node.publish().await?;
        self.is_announced = true;

        let hello = self.hello.as_ref().filter(|_| self.refusal.is_none());
        let boot = hello.map_or(0, |hello| hello.boot);
        let firmware = Firmware { board: self.board, version, boot, is_on_trial: hello.and_then(|it| it.is_on_trial) };
        self.node.handle.0.firmware.send_replace(Some(firmware));
        Ok(())
    }

    async fn pass(&mut self) -> Result<()> {
        if let Some(known) = &mut self.hello {
            // A serial port stays open while its cable is moved.
            let hello = self.line.hello().await?;
            ensure!((hello.id, hello.boot) == (known.id, known.boot), "the board has restarted or was exchanged");
            *known = hello;
        }

        let asked = self.node.started.elapsed();
        let summary = self.line.summary().await?;
        let generation = |summary: &Summary| summary.bundle.as_ref().map(|bundle| bundle.generation);
        let is_same_boot = summary.booted == self.summary.booted
            && summary.now >= self.summary.now
            && generation(&summary) == generation(&self.summary);
        ensure!(is_same_boot, "the board has restarted");
        ensure!(self.had_key || self.node.handle.live().key.is_none(), "the gateway's key has appeared");
        self.summary = summary;

        self.synchronize_clocks(asked).await?;
        self.node.handle.live().line = Some(self.line.clone());
        // A failure of the store must not stop deletions, and the next pass tries again.
        drop(self.remember_board().await);

        // A pod that is missing from this list has already reported its exit codes.
        let residents = self.residents().await?;
        self.publish_events().await?;
        let mirrored = self.mirror_bundle().await;
        self.reconcile(residents).await?;
        self.measure().await?;
        mirrored
    }

    /// Samples the board's clock from the summary that was requested at `asked`, and sends the time of day if it is due.
    async fn synchronize_clocks(&mut self, asked: Duration) -> Result<()> {
        let now = Timestamp::now().as_millisecond();
        let answered = self.node.started.elapsed().as_millis() as i64;
        let interval = asked.as_millis() as i64..=answered;
        let has_changed = self.node.handle.live().clock.observe(self.summary.now, interval, now - answered);
        self.node.handle.live().sighting = Some(Sighting::new(self.hello.as_ref(), &self.summary));

        let is_due = self.hello.is_some() && (has_changed || self.time_due <= Instant::now());
        if is_due && now >= MIN_TIME && !Path::new(TIME_UNKNOWN_FILE).exists() {
            self.line.ask_v3(v3::Request::SetTime { unix_millis: now as u64 }).await?;
            self.time_due = Instant::now() + TIME_INTERVAL;
        }
        Ok(())
    }

    /// Publishes an event whose times are those of the board.
    pub(super) async fn copy_event(&self, about: Involved<'_>, event: &Event) -> Result<()> {
        let [first, last] = [event.first_seen, event.last_seen]
            .map(|time| self.node.handle.live().clock.epoch(time.since_epoch().as_millis() as u64).timestamp(time));
        Ok(self.node.objects.copy_event(about, event, EventTimes { first, last }, &self.node.name).await?)
    }

    async fn publish_events(&mut self) -> Result<()> {
        let bytes = self.line.read(Subject::Events).await?;
        let pods = self.node.handle.live().pods.clone();

        for (time, code) in messages::new_events(&bytes, &mut self.next_event, &self.summary)? {
            if let NodeEvent::Stopped(number, container, exit) = code {
                let Some(pod) = pods.get(&number) else { continue };
                self.exits.entry(meta(pod, "uid").to_owned()).or_default().insert(container, exit);
            }

            let event = match code {
                NodeEvent::Started(cause) => self.boot_event(cause, 0),
                _ => messages::node_event(&self.node.name, (time, code), &|number| pods.get(&number).map(|pod| &**pod)),
            };
            self.copy_event(Involved::Node, &event).await?;
        }
        Ok(())
    }

    /// Publishes the status and the events of an admitted pod, if its record has changed. `id` is its uid on the board.
    pub(super) async fn publish_record(
        &mut self,
        pod: &Shared,
        (number, id): (u8, &str),
        revision: u32,
    ) -> Result<Shared> {
        if self.revisions.get(id) == Some(&revision) {
            return Ok(pod.clone());
        }
        let record = match self.line.read(Subject::Record(number)).await {
            // The pod has just gone.
            Err(error) if error.downcast_ref() == Some(&message::Refusal::NotFound) => return Ok(pod.clone()),
            bytes => PodRecord::from_bytes(&bytes?)?,
        };

        // The board does not know the names of images, of the pod or of its Node.
        let full_name = format!("{}_{}({})", meta(pod, "name"), meta(pod, "namespace"), meta(pod, "uid"));
        for event in record.events().filter(|event| event.reason != "Pulled" && event.reason != "Scheduled") {
            let message = event.message.replace(&format!("{id}_({id})"), &full_name);
            let event = Event { pod: meta(pod, "uid").into(), message, ..event.clone() };
            self.copy_event(Involved::Pod(pod), &event).await?;
        }

        let clock = self.node.handle.live().clock.clone();
        let mut status = serde_json::to_value(status_object(record.status(), &clock.epoch(0)))?;
        status::correct_times(&mut status, &clock);
        traps::name_functions(&mut status, pod, &self.node.remote).await;

        let updated = self.set_status(pod, status::of_board(status, pod, id)).await?;
        self.revisions.insert(id.to_owned(), revision);
        Ok(updated)
    }

    /// Forgets a pod that has left the board.
    pub(super) fn forget(&mut self, id: &str) {
        self.revisions.remove(id);
        self.graces.remove(id);
    }

    /// Replaces the status of a pod, and returns its object.
    pub(super) async fn set_status(&self, pod: &Shared, status: Value) -> Result<Shared> {
        let replace = |stored: &mut Value| {
            meta(stored, "uid") == meta(pod, "uid")
                && std::mem::replace(&mut stored["status"], status.clone()) != status
        };
        let stored = self.node.objects.update(&key(pod), replace).await?;
        Ok(stored.filter(|stored| meta(stored, "uid") == meta(pod, "uid")).unwrap_or_else(|| pod.clone()))
    }

    /// Completes the deletion of a pod that is not on the board.
    pub(super) async fn finish(&mut self, pod: &Shared) -> Result<()> {
        let exits = self.exits.remove(meta(pod, "uid")).unwrap_or_default();
        self.set_status(pod, status::ended(pod, &exits, Timestamp::now())).await?;
        Ok(self.node.objects.end(&key(pod), meta(pod, "uid")).await?)
    }
}

pub(super) fn key(pod: &Value) -> Key {
    PODS.key(meta(pod, "namespace"), meta(pod, "name"))
}

/// Returns the grace period of a deleted pod. `None` stands for the pod's own, as after a deletion by force.
pub(super) fn grace_period(pod: &Value) -> Option<u32> {
    pod["metadata"]["deletionGracePeriodSeconds"].as_u64().filter(|seconds| *seconds > 0).map(crate::encode::saturated)
}
