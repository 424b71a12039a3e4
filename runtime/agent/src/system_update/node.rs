//! Publishes the update status on the Node, and reads the Node's request.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use husk_api::system_update::{ALLOW_DOWNGRADE, BOARD_LABEL, COMMITTED_LABEL, STAGE_ONLY, STATUS, URL, VERSION_LABEL};
use husk_apiserver::{NODES, Objects, StorageError};
use husk_core::event::EventKind;
use husk_update::{Install, Phase, RunDir, Status};
use husk_util::idle;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use serde_json::Value;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use crate::node_events::{self, NodeEvent};

/// Delay before retrying after a failure, and the polling interval if inotify is unavailable.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum length of a label's value.
const MAX_LABEL: usize = 63;

/// The update that the Node's annotations request, or the reason why they are invalid.
pub(crate) type Request = Result<Option<Install>, String>;

/// Keeps the Node and `requests` up to date. Never returns.
pub(super) async fn run(run_dir: &RunDir, objects: &Objects, name: &str, requests: &watch::Sender<Request>) {
    let notifications =
        watch_dir(run_dir).inspect_err(|error| tracing::warn!(%error, "polling the update status")).ok();
    loop {
        if let Err(error) = follow(run_dir, notifications.as_ref(), objects, name, requests).await {
            tracing::warn!(%error, "cannot report the update status on the Node; retrying");
        }
        idle(tokio::time::sleep(RETRY_DELAY)).await;
    }
}

async fn follow(
    run_dir: &RunDir,
    notifications: Option<&AsyncFd<OwnedFd>>,
    objects: &Objects,
    name: &str,
    requests: &watch::Sender<Request>,
) -> Result<(), StorageError> {
    let (key, scope) = (NODES.key("", name), NODES.scope(None));
    let mut changes = objects.watch_from_now(scope.clone())?;
    loop {
        let mut events = Vec::new();
        if let Some(node) = objects.get(&key).await? {
            let request = request(&node);
            let invalid = request.clone().err().map(|problem| NodeEvent::warning("UpdateRequestInvalid", problem));
            if requests.send_if_modified(|known| std::mem::replace(known, request) != *known) {
                events.extend(invalid);
            }
        }
        if let Some(status) = run_dir.status().map(Status::without_progress) {
            let mut has_changed = false;
            let mut update = |node: &mut Value| {
                has_changed = set_status(node, &status);
                has_changed
            };
            objects.modify(&key, &mut update).await?;
            events.extend(event(&status).filter(|_| has_changed));
        }
        node_events::record(objects, name, events).await;
        tokio::select! {
            change = idle(changes.next_key()) => drop(change?),
            () = changed(notifications) => {}
        }
    }
}

/// Watches for a new status, and for the end of a worker, which closes the lock file.
fn watch_dir(run_dir: &RunDir) -> io::Result<AsyncFd<OwnedFd>> {
    let notifications = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
    inotify::add_watch(&notifications, run_dir.path(), WatchFlags::MOVED_TO | WatchFlags::CLOSE_WRITE)?;
    // SAFETY: an `OwnedFd` keeps the same open descriptor until it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(notifications, Interest::READABLE) }?)
}

/// Waits for notifications and discards them.
async fn changed(notifications: Option<&AsyncFd<OwnedFd>>) {
    if let Some(notifications) = notifications
        && let Ok(mut ready) = notifications.readable().await
    {
        let mut buffer = [0_u8; 512];
        while rustix::io::read(notifications, &mut buffer[..]).is_ok() {}
        ready.clear_ready();
    } else {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

pub(crate) fn request(node: &Value) -> Request {
    let annotations = &node["metadata"]["annotations"];
    let Some(url) = annotations[URL].as_str().map(str::trim).filter(|url| !url.is_empty()) else { return Ok(None) };
    let flag = |key: &str| match annotations[key].as_str() {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(format!("the annotation {key} is not a boolean; set it to \"true\" or \"false\"")),
    };
    Ok(Some(Install {
        url: Some(url.to_owned()),
        allow_downgrade: flag(ALLOW_DOWNGRADE)?,
        stage_only: flag(STAGE_ONLY)?,
    }))
}

/// Sets the Node's labels and annotation. Returns whether any has changed.
pub(crate) fn set_status(node: &mut Value, status: &Status) -> bool {
    // A label cannot contain the `+` of a version's build metadata.
    let label = |text: &dyn ToString| {
        let label: String = text.to_string().replace('+', "_").chars().take(MAX_LABEL).collect();
        Value::from(label.trim_end_matches(['-', '.', '_']))
    };
    let committed = if status.phase == Phase::Trial { status.other_version.as_ref() } else { Some(&status.version) };

    let before = node["metadata"].clone();
    let metadata = &mut node["metadata"];
    metadata["labels"][VERSION_LABEL] = label(&status.version);
    metadata["labels"][COMMITTED_LABEL] = committed.map_or_else(|| "".into(), |version| label(version));
    metadata["labels"][BOARD_LABEL] = label(&status.board);
    metadata["annotations"][STATUS] = serde_json::to_string(status).unwrap_or_default().into();
    *metadata != before
}

/// Returns the event for a new status, if it marks the end of a step.
pub(crate) fn event(status: &Status) -> Option<NodeEvent> {
    let (kind, reason, verb) = match status.phase {
        Phase::Staged => (EventKind::Normal, "UpdateStaged", "is staged"),
        Phase::Trial => (EventKind::Normal, "UpdateOnTrial", "is on trial"),
        Phase::Committed => (EventKind::Normal, "UpdateCommitted", "is committed"),
        Phase::RolledBack => (EventKind::Warning, "UpdateRolledBack", "was rolled back"),
        Phase::Failed => (EventKind::Warning, "UpdateFailed", "has failed"),
        _ => return None,
    };
    let target = status.target.as_ref().map(|target| format!(" to version {target}")).unwrap_or_default();
    let cause = status.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
    Some(NodeEvent { kind, reason, message: format!("The update{target} {verb}{cause}") })
}
