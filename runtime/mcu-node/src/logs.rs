//! The API server's backend for the containers of a board. It supports logs, which are read from the board's rings.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use async_trait::async_trait;
use husk_api::WallClockEpoch;
use husk_api::json::items;
use husk_apiserver::{
    ApiError, Attached, Backend, BoxFuture, Exit, LogLine, LogSource, NodeUsage, Objects, PODS, Streams, Target,
};
use husk_core::Instant;
use husk_mcu_wire::message::{Line, Subject, Tail};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::messages::{containers, meta};

/// Interval between polls of a board while a client is watching.
pub const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The connection to a board.
#[async_trait]
pub trait Rings: Send + Sync + 'static {
    /// Returns the number under which the board knows the pod with this uid.
    async fn number(&self, uid: &str) -> Option<u8>;

    /// Reads a subject, and returns it with the origin of its times.
    async fn read(&self, subject: Subject) -> Result<(Vec<u8>, WallClockEpoch)>;

    /// Returns the origin that applies to one time of the board, if the drift of its clock is known.
    fn epoch(&self, _time: u64) -> Option<WallClockEpoch> {
        None
    }

    /// Returns the latest usage of the containers.
    fn usage(&self) -> Option<NodeUsage> {
        None
    }
}

/// The backend.
pub struct Logs<R> {
    /// The board.
    pub rings: Arc<R>,
    /// The objects of its API.
    pub objects: Objects,
}

/// Read position in the log of a container instance.
struct Cursor {
    uid: String,
    container: u8,
    /// The instance's `containerID`.
    id: Value,
    /// Sequence number of the next line to read.
    next: u64,
}

impl Cursor {
    fn new(target: Target<'_>, previous: bool) -> Option<Self> {
        let container = containers(target.pod).position(|name| name == target.container)? as u8;
        let status = status(target.pod, target.container);
        let is_last = previous || status["state"]["waiting"].is_object();
        let id = if is_last { &status["lastState"]["terminated"] } else { status }["containerID"].clone();
        Some(Self { uid: target.uid().to_owned(), container, id, next: 0 })
    }

    async fn read(&mut self, rings: &impl Rings) -> Result<Vec<LogLine>> {
        let pod = rings.number(&self.uid).await.context("the pod is gone from the board, and so is its log")?;
        let (bytes, wall) = rings.read(Subject::Log(pod, self.container)).await?;
        let (first, ring): Tail<'_, Line<'_>> = postcard::from_bytes(&bytes)?;

        // An ID ends with the number of its instance.
        let own = self.id.as_str().and_then(|id| id.rsplit(['/', '-']).next()?.parse().ok());
        let mut lines = Vec::new();
        for Line { time, attempt, text } in ring.iter().skip(self.next.saturating_sub(first) as usize) {
            if own == Some(attempt) {
                let time = rings.epoch(time).unwrap_or(wall).0.checked_add(Instant::from_millis(time).since_epoch())?;
                let whole = text.strip_suffix(b"\n");
                lines.push(LogLine { time, text: whole.unwrap_or(text).to_vec().into(), partial: whole.is_none() });
            }
        }
        self.next = first.saturating_add(ring.iter().count() as u64);
        Ok(lines)
    }
}

fn status<'a>(pod: &'a Value, container: &str) -> &'a Value {
    let mut all =
        ["initContainerStatuses", "containerStatuses"].into_iter().flat_map(|list| items(&pod["status"][list]));
    all.find(|status| status["name"] == container).unwrap_or(&Value::Null)
}

#[async_trait]
impl<R: Rings> Backend for Logs<R> {
    async fn logs(&self, target: Target<'_>, previous: bool, follow: bool) -> Result<LogSource, ApiError> {
        let failed = |error: anyhow::Error| ApiError::internal(format!("{error:#}"));
        let mut cursor = Cursor::new(target, previous).context("the pod has no such container").map_err(failed)?;
        let lines = cursor.read(&*self.rings).await.map_err(failed)?;

        let (sender, more) = mpsc::channel(64);
        let (rings, objects) = (self.rings.clone(), self.objects.clone());
        let key = PODS.key(meta(target.pod, "namespace"), meta(target.pod, "name"));
        let container = target.container.to_owned();
        tokio::spawn(async move {
            // Read once more after the container exits, to get its final output.
            let mut is_running = follow;
            while is_running && !sender.is_closed() {
                tokio::time::sleep(POLL_INTERVAL).await;
                let pod = objects.get(&key).await.ok()?.unwrap_or_default();
                let current = status(&pod, &container);
                is_running = meta(&pod, "uid") == cursor.uid
                    && current["containerID"] == cursor.id
                    && current["state"]["running"].is_object();

                for line in cursor.read(&*rings).await.ok()? {
                    sender.send(line).await.ok()?;
                }
            }
            Some(())
        });
        Ok(LogSource { lines, more: follow.then_some(more) })
    }

    async fn exec(&self, _: Target<'_>, _: Vec<String>, _: bool, _: Streams) -> Result<BoxFuture<Exit>, ApiError> {
        Err(ApiError::bad_request(
            "exec is not supported: a board runs only the commands in its signed bundle or pod specs",
        ))
    }

    async fn attach(&self, _: Target<'_>, _: bool, _: Streams) -> Result<Attached, ApiError> {
        Err(ApiError::bad_request("containers of a board have no input: use `husk logs -f` to see their output"))
    }

    fn usage(&self) -> Option<NodeUsage> {
        self.rings.usage()
    }
}
