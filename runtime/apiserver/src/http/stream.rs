//! The `watch` verb, which streams one JSON event per line.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::http::api::Api;
use crate::http::listing::load_for;
use crate::http::negotiate::Form;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::selection::Selection;
use crate::http::serve::Parts;
use crate::http::table::{Include, metadata_only, table};
use crate::status::{ApiError, api_error};
use crate::storage::changes::Watch;
use crate::storage::{Object, Snapshot, StorageError, Update};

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
pub(crate) async fn watch(api: &Api, req: &ObjectRequest, parts: Parts) -> Result<Response, ApiError> {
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
        let objects = storage.snapshot(&scope, None).await.map_err(|error| api_error(error, resource, ""))?;
        let revision = objects.revision;
        (Some(objects.summaries()), revision)
    } else if since == 0 {
        (None, storage.revision())
    } else {
        (None, since)
    };
    let watch = storage.watch(scope, since);
    let (frames, receiver) = mpsc::channel(QUEUE_LENGTH);
    let response = parts.response(receiver);
    let writer = Writer { form: req.form, include, resource, selection, parts, columns_sent: false };
    let timeout = req.query.count("timeoutSeconds")?.filter(|seconds| *seconds > 0).map(Duration::from_secs);
    let deadline = Instant::now() + timeout.unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT);
    let feed = Feed {
        writer,
        initial_objects,
        initial_end: (initial == Some(true) && bookmarks).then_some(since),
        watch: Some(watch),
        deadline,
        next_bookmark: Instant::now() + BOOKMARK_PERIOD,
        bookmarks,
    };

    api.spawn(Box::pin(async move {
        tokio::select! {
            () = feed.run(&frames) => {}
            () = frames.closed() => {}
        }
    }));
    Ok(response)
}

/// State of one watch request.
struct Feed {
    writer: Writer,
    initial_objects: Option<Snapshot>,
    /// The revision of the bookmark that is due after the initial objects.
    initial_end: Option<u64>,
    /// The changes, or `None` after the last frame.
    watch: Option<Result<Watch, StorageError>>,
    deadline: Instant,
    next_bookmark: Instant,
    /// Whether the client accepts bookmarks.
    bookmarks: bool,
}

impl Feed {
    async fn run(mut self, frames: &mpsc::Sender<Bytes>) {
        while self.watch.is_some()
            && let Ok(place) = frames.reserve().await
        {
            let frame = self.step().await.unwrap_or_else(|error| {
                self.watch = None;
                Some(tree_frame("ERROR", &error.status()).into())
            });
            if let Some(frame) = frame {
                place.send(frame);
            }
        }
    }

    /// Handles the next initial object, change or timer, and returns its frame if the client receives one.
    async fn step(&mut self) -> Result<Option<Bytes>, ApiError> {
        let resource = self.writer.resource;
        let failed = |error| api_error(error, resource, "");

        if let Some(object) = self.initial_objects.as_mut().and_then(Iterator::next).transpose().map_err(failed)? {
            return self.writer.change(None, Some(object)).await;
        }

        self.initial_objects = None;
        if let Some(revision) = self.initial_end.take() {
            return Ok(Some(self.writer.bookmark(revision, true).into()));
        }

        let Some(watch) = &mut self.watch else { return Ok(None) };
        let watch = watch.as_mut().map_err(|error| failed(error.clone()))?;
        let update = tokio::select! {
            update = watch.next_update() => Some(update.map_err(failed)?),
            () = sleep_until(self.next_bookmark.min(self.deadline)) => None,
        };
        if let Some(Update { revision, before, after, .. }) = update {
            // The last state of an object that was deleted, or no longer matches, is sent with the current revision.
            return self.writer.change(before.map(|before| before.with_revision(revision)), after).await;
        }

        let revision = watch.revision();
        self.next_bookmark = Instant::now() + BOOKMARK_PERIOD;
        if Instant::now() >= self.deadline {
            self.watch = None;
        }
        Ok(self.bookmarks.then(|| self.writer.bookmark(revision, false).into()))
    }
}

/// Builds the frames of one watch.
struct Writer {
    form: Form,
    include: Include,
    resource: &'static crate::resource::Resource,
    selection: Selection,
    parts: Parts,
    columns_sent: bool,
}

impl Writer {
    async fn change(&mut self, before: Option<Object>, after: Option<Object>) -> Result<Option<Bytes>, ApiError> {
        let [before, after] = [before, after].map(|object| object.filter(|object| self.selection.matches(object)));
        let (kind, object) = match (before, after) {
            (None, Some(after)) => ("ADDED", after),
            (Some(_), Some(after)) => ("MODIFIED", after),
            (Some(before), None) => ("DELETED", before),
            (None, None) => return Ok(None),
        };

        let _admission = self.parts.admit().await?;
        let loaded = load_for(self.form, &object).await.map_err(|error| api_error(error, self.resource, ""));
        // A deletion is reported even if the deleted data can no longer be read.
        let object = if kind == "DELETED" { loaded.unwrap_or(object) } else { loaded? };

        let frame = self.object(kind, &object);
        Ok(Some(self.parts.charge(frame)))
    }

    fn object(&mut self, kind: &str, object: &Object) -> Vec<u8> {
        match self.form {
            Form::Table => {
                let object = object.to_value();
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                let table = table(self.resource, metadata, Some(&object), self.include, !self.columns_sent);
                self.columns_sent = true;
                tree_frame(kind, &table)
            }
            Form::Metadata => tree_frame(kind, &metadata_only(&object.metadata_only().to_value())),
            Form::Json | Form::Yaml => frame(kind, &|json| object.write_json(json)),
        }
    }

    fn bookmark(&self, revision: u64, ends_initial: bool) -> Vec<u8> {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if ends_initial {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        }
        let object =
            json!({"kind": self.resource.kind, "apiVersion": self.resource.api_version(), "metadata": metadata});
        match self.form {
            Form::Table => {
                let metadata = object["metadata"].clone();
                let mut table = table(self.resource, metadata, None, self.include, !self.columns_sent);
                if ends_initial {
                    // Only an object can carry the annotation.
                    table["rows"] = json!([{"cells": [], "object": metadata_only(&object)}]);
                }
                tree_frame("BOOKMARK", &table)
            }
            Form::Metadata => tree_frame("BOOKMARK", &metadata_only(&object)),
            Form::Json | Form::Yaml => tree_frame("BOOKMARK", &object),
        }
    }
}

fn tree_frame(kind: &str, object: &Value) -> Vec<u8> {
    frame(kind, &|json| respond::push_json(json, object))
}

fn frame(kind: &str, write_object: &dyn Fn(&mut Vec<u8>)) -> Vec<u8> {
    let mut json = format!("{{\"type\":\"{kind}\",\"object\":").into_bytes();
    write_object(&mut json);
    json.extend_from_slice(b"}\n");
    json
}
