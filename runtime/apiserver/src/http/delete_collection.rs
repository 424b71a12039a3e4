//! The `deletecollection` verb. Its response lists the deleted objects, so a long one is sent while they are deleted.

use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::http::api::Api;
use crate::http::body::Body;
use crate::http::read::{list_head, open_items};
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response, push_json};
use crate::http::selection::Selection;
use crate::http::serve::Completion;
use crate::http::write::delete_options;
use crate::registry::{DeleteOptions, ObjectRef};
use crate::resource::Resource;
use crate::status::{ApiError, api_error};
use crate::storage::Snapshot;

/// Size in bytes at which a part of the response is sent. Only an error in the first part can set the status code.
const PART_BYTES: usize = 1 << 20;
/// Time after which a smaller part is sent. A client that gives up before the first part would end the deletion.
const PART_TIME: Duration = Duration::from_secs(10);

/// A deletion in progress.
struct Deletion {
    api: Api,
    resource: &'static Resource,
    selection: Selection,
    options: DeleteOptions,
    remaining: Snapshot,
    /// The byte that precedes the next item of the list.
    separator: Option<u8>,
}

/// Deletes all objects that match the selectors.
pub(crate) async fn serve(api: &Api, req: &ObjectRequest, body: Body) -> Result<Response, ApiError> {
    let options = delete_options(req, &body)?;
    let resource = req.location.resource;
    let selection = Selection::from_query(resource, &req.query)?;
    let scope = resource.scope(req.location.namespace.as_deref());
    let remaining = api.objects().snapshot(&scope).await.map_err(|error| api_error(error, resource, ""))?.summaries();

    let start = open_items(&list_head(req, &json!({"resourceVersion": remaining.revision.to_string()})), "items");
    let mut deletion = Deletion { api: api.clone(), resource, selection, options, remaining, separator: None };
    let mut part = deletion.next_part(start).await?;
    if deletion.is_complete() {
        return Ok(respond::bytes(200, "application/json", part));
    }

    let (parts, receiver) = mpsc::channel(1);
    let completion = Completion::default();
    let mut response = respond::stream("application/json", receiver);
    response.extensions_mut().insert(completion.clone());

    respond::spawn(Box::pin(async move {
        loop {
            // A client may disconnect as soon as it has the status code.
            let _ = parts.send(part).await;
            if deletion.is_complete() {
                return completion.set();
            }

            part = match deletion.next_part(Vec::new()).await {
                Ok(part) => part,
                Err(error) => return tracing::warn!(error = error.message, "a collection was deleted only in part"),
            };
        }
    }));
    Ok(response)
}

impl Deletion {
    /// Deletes objects and appends them to `json`, until the part is due or the list ends.
    async fn next_part(&mut self, mut json: Vec<u8>) -> Result<Bytes, ApiError> {
        let start = Instant::now();
        while json.len() < PART_BYTES
            && (json.is_empty() || start.elapsed() < PART_TIME)
            && let Some(object) = self.remaining.next()
        {
            let object = object.map_err(|error| api_error(error, self.resource, ""))?;
            if !self.selection.matches(&object) || object.is_replica() {
                continue;
            }

            let target = ObjectRef::new(self.resource, object.namespace(), object.name());
            match self.api.registry().delete(target, &self.options).await {
                Ok(outcome) => {
                    json.extend(self.separator.replace(b','));
                    push_json(&mut json, &outcome.object);
                }
                // The object was deleted concurrently.
                Err(error) if error.code == 404 => {}
                Err(error) => return Err(error),
            }
        }

        if self.is_complete() {
            json.extend_from_slice(b"]}");
        }
        Ok(json.into())
    }

    fn is_complete(&self) -> bool {
        self.remaining.len() == 0
    }
}
