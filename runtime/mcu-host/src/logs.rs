//! API server backend for a board's containers. It supports only logs.

use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use husk_apiserver::{
    ApiError, Attached, Backend, BoxFuture, Exit, LogLine, LogSource, Objects, PODS, Streams, Target,
};
use husk_core::Instant;
use husk_mcu_wire::message::{Line, Subject, Tail};
use serde_json::Value;
use tokio::sync::{Mutex, mpsc};

use crate::messages::{containers, meta};
use crate::mirror::{Mirror, key};
use crate::proxy::POLL_INTERVAL;

pub(crate) struct Logs {
    pub(crate) mirror: Arc<Mutex<Mirror>>,
    pub(crate) objects: Objects,
}

/// Read position in the log of a container instance.
struct Cursor {
    subject: Subject,
    /// The instance's `containerID`.
    id: Value,
    /// Sequence number of the next line to read.
    next: u64,
}

impl Cursor {
    fn new(mirror: &Mirror, target: Target<'_>, previous: bool) -> Option<Self> {
        let pod = mirror.pods.iter().position(|pod| meta(pod, "uid") == target.uid())?;
        let container = containers(target.pod).position(|name| name == target.container)?;
        let status = status(target.pod, target.container);
        let is_last = previous || status["state"]["waiting"].is_object();
        let id = if is_last { &status["lastState"]["terminated"] } else { status }["containerID"].clone();
        Some(Self { subject: Subject::Log(pod as u8, container as u8), id, next: 0 })
    }

    fn read(&mut self, mirror: &mut Mirror) -> Result<Vec<LogLine>> {
        let bytes = mirror.link.read(self.subject)?;
        let (first, ring): Tail<'_, Line<'_>> = postcard::from_bytes(&bytes)?;
        let mut lines = Vec::new();
        for Line { time, attempt, text } in ring.iter().skip(self.next.saturating_sub(first) as usize) {
            if self.id == format!("husk://{attempt}") {
                let (time, whole) =
                    (mirror.wall.0.checked_add(Instant::from_millis(time).since_epoch())?, text.strip_suffix(b"\n"));
                lines.push(LogLine { time, text: whole.unwrap_or(text).to_vec().into(), partial: whole.is_none() });
            }
        }
        self.next = first.saturating_add(ring.iter().count() as u64);
        Ok(lines)
    }
}

fn status<'a>(pod: &'a Value, container: &str) -> &'a Value {
    let lists =
        ["initContainerStatuses", "containerStatuses"].into_iter().filter_map(|list| pod["status"][list].as_array());
    lists.flatten().find(|status| status["name"] == container).unwrap_or(&Value::Null)
}

#[async_trait]
impl Backend for Logs {
    async fn logs(&self, target: Target<'_>, previous: bool, follow: bool) -> Result<LogSource, ApiError> {
        let failed = |error: anyhow::Error| ApiError::internal(format!("{error:#}"));
        let mut mirror = self.mirror.lock().await;
        let mut cursor = Cursor::new(&mirror, target, previous).context("the pod is gone").map_err(failed)?;
        let lines = cursor.read(&mut mirror).map_err(failed)?;
        let (sender, more) = mpsc::channel(64);
        let (mirror, objects) = (self.mirror.clone(), self.objects.clone());
        let (key, uid, container) = (key(&PODS, target.pod), target.uid().to_owned(), target.container.to_owned());
        tokio::spawn(async move {
            // Read once more after the container exits, to get its final output.
            let mut is_running = follow;
            while is_running && !sender.is_closed() {
                tokio::time::sleep(POLL_INTERVAL).await;
                let pod = objects.get(&key).await.ok()?.unwrap_or_default();
                let current = status(&pod, &container);
                is_running = meta(&pod, "uid") == uid
                    && current["containerID"] == cursor.id
                    && current["state"]["running"].is_object();
                let lines = cursor.read(&mut *mirror.lock().await).ok()?;
                for line in lines {
                    sender.send(line).await.ok()?;
                }
            }
            Some(())
        });
        Ok(LogSource { lines, more: follow.then_some(more) })
    }

    async fn exec(&self, _: Target<'_>, _: Vec<String>, _: bool, _: Streams) -> Result<BoxFuture<Exit>, ApiError> {
        Err(ApiError::bad_request("exec is not supported: a board runs only the commands in its signed bundle"))
    }

    async fn attach(&self, _: Target<'_>, _: bool, _: Streams) -> Result<Attached, ApiError> {
        Err(ApiError::bad_request("containers of a board have no input: use `husk logs -f` to see their output"))
    }
}
