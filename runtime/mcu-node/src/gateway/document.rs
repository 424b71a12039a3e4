//! Turns a pod of the API into the bundle that is written to a place, in the background.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use husk_api::json::items;
use husk_api::k8s;
use husk_apiserver::Shared;
use husk_core::spec::PodMeta;
use husk_engine::Image;
use husk_mcu_wire::admission::Admission;
use husk_mcu_wire::bundle::{self, ALIGNMENT, Bundle};
use husk_mcu_wire::manifest::{self, Command, Manifest};
use husk_mcu_wire::{Board, List, SECTOR, node};
use husk_node::{Process, Remote};
use husk_util::{Backoff, hex};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::code::{self, Firmware};
use crate::encode::{self, CALL_STACK, Encoded, Program, Source, saturated};
use crate::fields::{self, Origin};
use crate::messages::{self, meta};

/// Initial and maximum delay before a failed preparation is repeated.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// The code in the bundle of a pod starts at a multiple of this number of bytes.
const CODE_ALIGNMENT: usize = 1024;

/// The reason of an [`Obstacle`] that is no failure.
pub(super) const CREATING: &str = "ContainerCreating";

/// The properties of a board on which the bundle of a pod depends.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Target {
    pub(super) board: &'static Board,
    pub(super) firmware: Firmware,
}

/// The reason why a pod is not on the board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    pub(super) reason: String,
    pub(super) message: String,
}

impl Obstacle {
    pub(super) fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into() }
    }
}

/// Returns the text that a board keeps about a pod: its uid, and the digest of the fields that an update can change.
pub(super) fn label(pod: &Value) -> String {
    let containers = ["initContainers", "containers"].into_iter().flat_map(|list| items(&pod["spec"][list]));
    let mutable: Value = containers.map(|container| json!([container["image"], container["resources"]])).collect();
    let digest = Sha256::digest(json!([mutable, pod["spec"]["activeDeadlineSeconds"]]).to_string() + &call_stacks(pod));
    format!("{} {}", meta(pod, "uid"), hex(&digest[..8]))
}

/// Returns the annotations of a pod that set call stacks, as one text.
fn call_stacks(pod: &Value) -> String {
    let mut text = String::new();
    for (key, size) in pod["metadata"]["annotations"].as_object().into_iter().flatten() {
        if key.starts_with(CALL_STACK) {
            text.extend([" ", key.as_str(), "=", size.as_str().unwrap_or_default()]);
        }
    }
    text
}

/// A pod that is ready to be written.
#[derive(Clone)]
pub(super) struct Document {
    pub(super) bundle: Arc<[u8]>,
    /// Keeps the pod's images in the store.
    pub(super) images: Arc<dyn Send + Sync>,
}

/// The document of a pod, or the reason why there is none.
type Prepared = Result<Document, Obstacle>;

/// The preparations, by the [`label`] of their pods.
#[derive(Default)]
pub(super) struct Documents {
    all: BTreeMap<String, Entry>,
    tasks: JoinSet<(String, Prepared)>,
}

#[derive(Default)]
struct Entry {
    /// `None` until the first attempt has ended.
    result: Option<Prepared>,
    task: Option<tokio::task::AbortHandle>,
    retry: Option<Instant>,
    backoff: Option<Backoff>,
    /// The last bundle that the board has refused. Writing it again would only wear the flash.
    refused: Option<(Arc<[u8]>, Obstacle)>,
}

impl Entry {
    fn fail(&mut self, obstacle: Obstacle) {
        let backoff = self.backoff.get_or_insert(Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF));
        self.retry = Some(Instant::now() + backoff.next_delay());
        self.result = Some(Err(obstacle));
    }
}

impl Documents {
    /// Returns the latest result for a pod, and starts an attempt if one is due.
    pub(super) fn get(&mut self, target: Target, remote: &Remote, pod: &Shared) -> Option<Prepared> {
        let key = label(pod);
        let entry = self.all.entry(key.clone()).or_default();

        let is_due = entry.result.is_none() || entry.retry.is_some_and(|time| time <= Instant::now());
        if is_due && entry.task.is_none() {
            let preparation = prepare(target, remote.clone(), pod.clone());
            entry.retry = None;
            entry.task = Some(self.tasks.spawn(async move { (key, preparation.await) }));
        }
        entry.result.clone()
    }

    /// Records that the board does not take a pod's bundle.
    pub(super) fn refuse(&mut self, pod: &Value, bundle: Arc<[u8]>, obstacle: Obstacle) {
        let entry = self.all.entry(label(pod)).or_default();
        entry.refused = Some((bundle, obstacle.clone()));
        entry.fail(obstacle);
    }

    /// Forgets the pods that need no bundle any more.
    pub(super) fn retain(&mut self, labels: &[String]) {
        let unneeded = self.all.extract_if(.., |key, _| !labels.contains(key));
        unneeded.filter_map(|(_, entry)| entry.task).for_each(|task| task.abort());
    }

    /// Waits until an attempt has ended. It is cancel safe.
    pub(super) async fn progress(&mut self) {
        let Some(joined) = self.tasks.join_next().await else { return std::future::pending().await };
        let Ok((key, result)) = joined else { return };
        let Some(entry) = self.all.get_mut(&key) else { return };

        entry.task = None;
        match (result, entry.refused.clone()) {
            (Ok(document), Some((refused, obstacle))) if document.bundle == refused => entry.fail(obstacle),
            (Ok(document), _) => entry.result = Some(Ok(document)),
            (Err(obstacle), _) => entry.fail(obstacle),
        }
    }
}

/// Fetches the images of a pod, and returns its bundle.
pub(super) async fn prepare(target: Target, remote: Remote, object: Shared) -> Prepared {
    let unsupported = |message: String| Obstacle::new("UnsupportedPod", message);
    if let Some((path, why)) = fields::unsupported(&object, Origin::Gateway).first() {
        return Err(unsupported(format!("{path}: {why}")));
    }
    if target.firmware == Firmware::Version2 && !call_stacks(&object).is_empty() {
        return Err(unsupported(format!("{CALL_STACK}: the board's call stack is fixed; update its firmware")));
    }
    let pod: k8s::Pod = husk_api::from_json(&object).map_err(|error| unsupported(error.to_string()))?;

    let spec = husk_api::core_spec(&pod);
    let wanted: Vec<_> = spec.all_containers().map(|(_, it)| (it.image.to_string(), it.image_pull_policy)).collect();
    let mut images = BTreeMap::new();
    for (name, policy) in wanted {
        let found = remote.image(&pod, &name, policy).await;
        images.insert(name, found.map_err(|error| Obstacle::new(error.reason, error.message))?);
    }

    let encode = move || -> Prepared {
        let attempt = |firmware| {
            let images = images.iter().map(|(name, found)| (name.as_str(), &found.image)).collect();
            let source =
                SignedCode { target: Target { firmware, ..target }, remote: &remote, images, code: Vec::new() };
            write(target, &pod, &label(&object), source)
        };
        let bundle = match attempt(target.firmware) {
            // The code for older firmware is never native, and therefore smaller.
            Err(obstacle) if obstacle.reason == "OutOfflash" => {
                let interpreted = attempt(Firmware::Version2).map_err(|_| obstacle)?;
                tracing::warn!("pod {} is interpreted: its native code exceeds the flash", meta(&object, "name"));
                interpreted
            }
            result => result?,
        };
        Ok(Document { bundle, images: Arc::new(images) })
    };
    husk_util::task::spawn_blocking(encode).await.map_err(|error| unsupported(error.to_string()))?
}

fn write(target: Target, pod: &k8s::Pod, label: &str, mut source: SignedCode<'_>) -> Result<Arc<[u8]>, Obstacle> {
    let Target { board, firmware } = target;
    let mut first = None;
    let mut report = |path: &str, cause: &str| {
        let reason = if path.ends_with(".env") { "CreateContainerConfigError" } else { "UnsupportedPod" };
        first.get_or_insert_with(|| Obstacle::new(reason, format!("{path}: {cause}")));
    };
    let Encoded { mut spec, cpu, containers } = encode::pod(board, pod, &mut source, &mut report);
    first.map_or(Ok(()), Err)?;

    // The names are the largest part of a spec, and the gateway restores them in the status.
    spec.init_containers.iter_mut().chain(&mut spec.containers).for_each(|it| it.image = Default::default());
    let spec = postcard::to_allocvec(&(PodMeta::default(), spec)).unwrap_or_default();
    let entry = manifest::Pod { object: label.as_bytes(), spec: &spec, cpu, containers: List::new(&containers) };

    let mut modules = Vec::new();
    let mut code = Vec::new();
    let mut engine_heap = 0_u32;
    for signed in &source.code {
        modules.extend(List::bytes_of(&manifest::Module {
            offset: saturated(code.len()),
            length: saturated(signed.len()),
        }));
        code.extend(signed);
        code.resize(code.len().next_multiple_of(ALIGNMENT), 0);
        engine_heap = engine_heap.saturating_add(Bundle::read(signed).map_or(0, |it| it.manifest.engine_heap));
    }

    // A pod that does not fit on an empty board is not worth writing.
    Admission::new(board, engine_heap).admit(&entry, &mut |_, _| {}).map_err(|rejection| {
        let (reason, message) = messages::rejection(board, rejection);
        Obstacle { reason, message }
    })?;

    let calibration = Command { module: 0, function: "", arguments: &[], memory: 0, heap: 0 };
    let pods = List::bytes_of(&entry);
    let manifest = Manifest {
        name: "",
        board: board.name,
        engine_heap,
        calibration,
        modules: List::new(&modules),
        pods: List::new(&pods),
    };

    let (limit, remedy) = match firmware {
        Firmware::Version2 => (SECTOR, "make its modules smaller, or update the firmware"),
        Firmware::Version3 => (node::places(board) * SECTOR, "make its modules smaller"),
    };
    match write_padded(manifest, &code) {
        bytes if bytes.len() <= limit => Ok(bytes.into()),
        bytes => {
            let message = format!("the pod takes {} bytes of flash, and may take {limit}: {remedy}", bytes.len());
            Err(Obstacle::new("OutOfflash", message))
        }
    }
}

/// Writes a bundle whose code keeps its offset when the spec changes a little, so that an upload can skip it. The unused
/// name is the padding, which never costs a further sector.
fn write_padded(manifest: Manifest<'_>, code: &[u8]) -> Vec<u8> {
    let plain = bundle::write(&manifest, code);
    let head = plain.len() - code.len();

    // From 128 bytes on, the length of a name takes a second byte.
    let name = " ".repeat((head + 129).next_multiple_of(CODE_ALIGNMENT) - head - 1);
    let padded = bundle::write(&Manifest { name: &name, ..manifest }, code);
    if padded.len().div_ceil(SECTOR) == plain.len().div_ceil(SECTOR) { padded } else { plain }
}

/// The signed code in the modules of a pod's images.
struct SignedCode<'a> {
    target: Target,
    remote: &'a Remote,
    images: BTreeMap<&'a str, &'a Image>,
    /// The bundles of code, without duplicates.
    code: Vec<Vec<u8>>,
}

impl Source for SignedCode<'_> {
    fn process(&self, pod: &k8s::Pod, container: &k8s::Container) -> Result<Process> {
        self.remote.process(pod, container).map_err(|cause| anyhow!(cause))
    }

    fn program(&mut self, image: &str, command: &[String], args: &[String]) -> Result<Program> {
        let (binary, argv) = self.images.get(image).context("the image is missing")?.program(command, args)?;
        let selected = code::select(&binary, self.target.board, self.target.firmware)?;
        let signed = selected.bytes;

        let index = self.code.iter().position(|known| known == signed).unwrap_or_else(|| {
            self.code.push(signed.to_vec());
            self.code.len() - 1
        });
        selected.program(index.try_into()?, &argv)
    }
}
