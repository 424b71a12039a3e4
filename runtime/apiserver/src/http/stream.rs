//! The `watch` verb, which streams one JSON event per line.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::http::api::Api;
use crate::http::negotiate::Form;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::selection::Selection;
use crate::http::table::{Include, metadata_only, table};
use crate::status::{ApiError, api_error};
use crate::storage::changes::{Change, Watch};
use crate::storage::{Scan, Shared, StorageError, set_revision};

/// Number of frames buffered for a client, each as large as an object. A slower client falls behind and gets an
/// `Expired` error once its changes are no longer retained.
const QUEUE_LENGTH: usize = 1;
/// Duration of a watch if the client sets no timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(45 * 60);
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// Interval between bookmarks.
const BOOKMARK_PERIOD: Duration = Duration::from_secs(60);
/// Annotation on the bookmark that follows the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// Handles `watch`.
pub(crate) async fn watch(api: &Api, req: &ObjectRequest) -> Result<Response, ApiError> {
    let resource = req.location.resource;
    let selection = Selection::from_query(resource, &req.query)?;
    let include = Include::from_query(&req.query)?;
    let scope = resource.scope(req.location.namespace.as_deref());
    let storage = api.objects().storage(&scope.resource);
    let asked = req.query.get("resourceVersion").unwrap_or("0");
    let since: u64 = asked
        .parse()
        .map_err(|_| ApiError::bad_request(format!("Invalid value: {asked:?}: resourceVersion is not a number")))?;
    let bookmarks = req.query.flag("allowWatchBookmarks");
    let initial = req.query.get("sendInitialEvents").map(|_| req.query.flag("sendInitialEvents"));
    if initial == Some(true) && req.query.get("resourceVersionMatch") != Some("NotOlderThan") {
        let message = "sendInitialEvents is forbidden unless resourceVersionMatch is set to NotOlderThan";
        return Err(ApiError::new(422, "Invalid", message));
    }
    if since > storage.revision() {
        let error = StorageError::Future { asked: since, current: storage.revision() };
        return Err(api_error(error, resource, ""));
    }
    // Without a starting revision, the client first receives the existing objects.
    let (initial_objects, since) = if initial == Some(true) || (since == 0 && initial != Some(false)) {
        let scan = storage.scan(&scope, None).await.map_err(|error| api_error(error, resource, ""))?;
        let revision = scan.revision;
        (Some(scan), revision)
    } else if since == 0 {
        (None, storage.revision())
    } else {
        (None, since)
    };
    let watch = storage.watch(scope, since);
    let (frames, receiver) = mpsc::channel(QUEUE_LENGTH);
    let writer = Writer { frames, form: req.form, include, resource, selection, columns_sent: false };
    let timeout = req.query.count("timeoutSeconds")?.filter(|seconds| *seconds > 0).map(Duration::from_secs);
    let deadline = Instant::now() + timeout.unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT);
    let feed =
        Feed { writer, initial_objects, since, deadline, bookmarks, marks_initial: initial == Some(true) && bookmarks };
    let api = api.clone();
    tokio::spawn(async move {
        tokio::select! {
            // The feed ends on disconnect or timeout, and neither needs to be reported.
            _ = feed.run(watch) => {}
            () = api.ended() => {}
        }
    });
    Ok(respond::stream("application/json", receiver))
}

/// Signals that the client disconnected.
struct Disconnected;

/// State of one watch request.
struct Feed {
    writer: Writer,
    initial_objects: Option<Scan>,
    since: u64,
    deadline: Instant,
    /// Whether the client accepts bookmarks.
    bookmarks: bool,
    /// Whether to send a bookmark after the initial objects.
    marks_initial: bool,
}

impl Feed {
    async fn run(mut self, watch: Result<Watch, StorageError>) -> Result<(), Disconnected> {
        for object in self.initial_objects.take().into_iter().flatten() {
            match object {
                Ok(object) if self.writer.selection.matches(&object) => self.writer.object("ADDED", &object).await?,
                Ok(_) => {}
                Err(error) => return self.writer.error(error).await,
            }
        }
        if self.marks_initial {
            self.writer.bookmark(self.since, true).await?;
        }
        let mut watch = match watch {
            Ok(watch) => watch,
            Err(error) => return self.writer.error(error).await,
        };
        let mut next_bookmark = Instant::now() + BOOKMARK_PERIOD;
        loop {
            let wake = next_bookmark.min(self.deadline);
            let frames = self.writer.frames.clone();
            tokio::select! {
                change = watch.next() => match change {
                    Ok(change) => self.writer.change(&change).await?,
                    Err(error) => return self.writer.error(error).await,
                },
                () = sleep_until(wake) => {
                    if self.bookmarks {
                        self.writer.bookmark(watch.revision(), false).await?;
                    }
                    if Instant::now() >= self.deadline {
                        return Ok(());
                    }
                    next_bookmark = Instant::now() + BOOKMARK_PERIOD;
                }
                () = frames.closed() => return Err(Disconnected),
            }
        }
    }
}

struct Writer {
    frames: mpsc::Sender<Bytes>,
    form: Form,
    include: Include,
    resource: &'static crate::resource::Resource,
    selection: Selection,
    columns_sent: bool,
}

impl Writer {
    async fn change(&mut self, change: &Change) -> Result<(), Disconnected> {
        let fits = |object: Option<&Shared>| object.is_some_and(|object| self.selection.matches(object));
        match (fits(change.before.as_ref()), &change.after, fits(change.after.as_ref())) {
            (false, Some(after), true) => self.object("ADDED", &after.clone()).await,
            (true, Some(after), true) => self.object("MODIFIED", &after.clone()).await,
            (true, after, false) => {
                // The object was deleted or no longer matches the selectors. Send its last matching state with the
                // current revision.
                let removed = change.removed.as_ref().filter(|_| after.is_none());
                let last_state = match (removed, &change.before) {
                    (Some(removed), _) => (**removed).clone(),
                    (None, Some(before)) => {
                        let mut last_state = (**before).clone();
                        set_revision(&mut last_state, change.revision);
                        last_state
                    }
                    (None, None) => return Ok(()),
                };
                self.object("DELETED", &last_state).await
            }
            _ => Ok(()),
        }
    }

    async fn object(&mut self, kind: &str, object: &Value) -> Result<(), Disconnected> {
        match self.form {
            Form::Table => {
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                let rows = std::iter::once(object);
                let table = table(self.resource, metadata, rows, self.include, !self.columns_sent);
                self.columns_sent = true;
                self.frame(kind, &table).await
            }
            Form::Metadata => self.frame(kind, &metadata_only(object)).await,
            Form::Json | Form::Yaml => self.frame(kind, object).await,
        }
    }

    async fn bookmark(&mut self, revision: u64, ends_initial: bool) -> Result<(), Disconnected> {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if ends_initial {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let object =
            json!({"kind": self.resource.kind, "apiVersion": self.resource.api_version(), "metadata": metadata});
        match self.form {
            Form::Table => {
                let metadata = object["metadata"].clone();
                let mut table = table(self.resource, metadata, std::iter::empty(), self.include, !self.columns_sent);
                if ends_initial {
                    // Only an object can carry the annotation.
                    table["rows"] = json!([{"cells": [], "object": metadata_only(&object)}]);
                }
                self.frame("BOOKMARK", &table).await
            }
            Form::Metadata => self.frame("BOOKMARK", &metadata_only(&object)).await,
            Form::Json | Form::Yaml => self.frame("BOOKMARK", &object).await,
        }
    }

    async fn error(&mut self, error: StorageError) -> Result<(), Disconnected> {
        let status = api_error(error, self.resource, "").status();
        self.frame("ERROR", &status).await
    }

    async fn frame(&mut self, kind: &str, object: &Value) -> Result<(), Disconnected> {
        let mut bytes = format!("{{\"type\":\"{kind}\",\"object\":").into_bytes();
        // Writing to a vector can't fail.
        let _ = serde_json::to_writer(&mut bytes, object);
        bytes.extend_from_slice(b"}\n");
        self.frames.send(bytes.into()).await.map_err(|_| Disconnected)
    }
}
