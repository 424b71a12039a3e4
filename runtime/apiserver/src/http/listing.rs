//! The items of a list response, of which only a bounded part is in memory.
//!
//! The status, the warnings and the `continue` token precede the items but depend on all of them. A first pass over the
//! snapshot therefore measures the items, and keeps those that fit into the buffer. A second pass streams the others.

use bytes::Bytes;
use husk_api::placeholder;
use husk_util::payer;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::CONTENT_LENGTH;
use jiff::Timestamp;
use tokio::sync::mpsc;

use crate::http::negotiate::Form;
use crate::http::respond::{self, Response, push_json};
use crate::http::selection::Selection;
use crate::http::serve::{Completion, Parts};
use crate::http::table::{Include, metadata_only, row};
use crate::resource::Resource;
use crate::storage::{LAST_APPLIED, Object, Snapshot, StorageError, load};

/// Size in bytes at which a part of a streamed list is sent.
const PART_BYTES: usize = 64 << 10;
/// Size in bytes above which a list is streamed.
const BUFFER_BYTES: usize = 256 << 10;
/// Size of the buffer for items that are parsed, for which a second pass is expensive.
const PARSED_BUFFER_BYTES: usize = 4 << 20;
/// The end of a list's JSON.
const END: &[u8] = b"]}";

/// Returns the size above which the list for a request is streamed.
pub(super) fn buffer_bytes(request: &Request<Incoming>, form: Form) -> usize {
    match form {
        // A container pays for the second pass, but the buffer is charged to it only once it is full.
        _ if payer::current().is_some() => BUFFER_BYTES,
        Form::Table | Form::Metadata => PARSED_BUFFER_BYTES,
        Form::Json | Form::Yaml => super::compression::max_bytes(request).max(BUFFER_BYTES),
    }
}

/// The selection and the format of a list's items.
pub(super) struct Items {
    pub(super) resource: &'static Resource,
    pub(super) selection: Selection,
    pub(super) form: Form,
    pub(super) include: Include,
    /// The time for the ages in a table, which both passes must agree on.
    pub(super) now: Timestamp,
}

impl Items {
    fn write(&self, object: &Object, json: &mut Vec<u8>) {
        match self.form {
            Form::Table => push_json(json, &row(self.resource, &object.to_value(), self.include, self.now)),
            Form::Metadata => push_json(json, &metadata_only(&object.metadata_only().to_value())),
            Form::Json | Form::Yaml => object.write_json(json),
        }
    }

    /// Sends the `first` part, the selected objects and the end of the list. Returns `None` if the response is incomplete.
    async fn send(self, first: Bytes, mut objects: Snapshot, parts: Parts, queue: mpsc::Sender<Bytes>) -> Option<()> {
        queue.send(first).await.ok()?;

        while objects.len() > 0 {
            let place = queue.reserve().await.ok()?;
            let _admission = parts.admit().await.ok()?;

            let part = self.next_part(&mut objects).await;
            let part = part.inspect_err(|error| tracing::warn!(%error, "a list response was cut short")).ok()?;
            place.send(parts.charge(part));
        }
        Some(())
    }

    /// Returns the JSON of the next selected objects. The last part ends the list.
    async fn next_part(&self, objects: &mut Snapshot) -> Result<Vec<u8>, StorageError> {
        let mut json = Vec::new();
        while json.len() < PART_BYTES
            && let Some(object) = objects.next().transpose()?
        {
            if self.selection.matches(&object) {
                json.push(b',');
                self.write(&load_for(self.form, &object).await?, &mut json);
            }
        }

        if objects.len() == 0 {
            json.extend_from_slice(END);
        }
        Ok(json)
    }
}

/// One page of a list, after the first pass.
pub(super) struct Listing {
    items: Items,
    /// The JSON of the first items.
    buffered: Vec<u8>,
    /// The objects of the page that follow those in `buffered`.
    rest: Snapshot,
    /// Length of the JSON for `rest`.
    rest_bytes: u64,
    warnings: Vec<String>,
    /// If another page follows, the last item of this one, and the number of objects from the next item on.
    pub(super) next_page: Option<(Object, usize)>,
}

impl Listing {
    /// Makes the first pass. A `limit` of 0 selects all items.
    pub(super) async fn measure(
        items: Items,
        mut objects: Snapshot,
        limit: u64,
        buffer_bytes: usize,
    ) -> Result<Self, StorageError> {
        let rest = objects.clone();
        let mut page = Self { items, buffered: Vec::new(), rest, rest_bytes: 0, warnings: Vec::new(), next_page: None };

        let mut count = 0;
        let mut last = None;
        while let Some(object) = objects.next().transpose()? {
            if !page.items.selection.matches(&object) {
                continue;
            }
            if let Some(last) = last.take_if(|_| count == limit) {
                page.next_page = Some((last, objects.len() + 1));
                page.rest.drop_last(objects.len() + 1);
                break;
            }

            let kept = page.buffered.len();
            page.buffered.extend((count > 0).then_some(b','));
            page.items.write(&load_for(page.items.form, &object).await?, &mut page.buffered);
            if kept <= buffer_bytes {
                page.rest = objects.clone();
            } else {
                page.rest_bytes += (page.buffered.len() - kept) as u64;
                page.buffered.truncate(kept);
            }

            page.warnings.extend(problem(&object));
            last = Some(object);
            count += 1;
        }
        Ok(page)
    }

    /// Returns the response. `start` is the JSON of the list up to its first item.
    pub(super) fn into_response(self, start: Vec<u8>, parts: Parts) -> Response {
        let Self { items, buffered: mut json, rest, rest_bytes, warnings, .. } = self;
        json.splice(..0, start);
        if rest_bytes == 0 {
            json.extend_from_slice(END);
            return respond::with_warnings(respond::bytes(200, "application/json", json.into()), &warnings);
        }

        let (queue, receiver) = mpsc::channel(1);
        let completion = Completion::default();
        let mut response = parts.response(receiver);
        response.headers_mut().insert(CONTENT_LENGTH, ((json.len() + END.len()) as u64 + rest_bytes).into());
        response.extensions_mut().insert(completion.clone());

        let first = parts.charge(json);
        respond::spawn(Box::pin(async move {
            if items.send(first, rest, parts, queue).await.is_some() {
                completion.set();
            }
        }));
        respond::with_warnings(response, &warnings)
    }
}

/// Returns as much of an object as a format shows.
pub(super) async fn load_for(form: Form, object: &Object) -> Result<Object, StorageError> {
    // A summary lacks the value of this annotation.
    let is_sufficient = form == Form::Metadata && !object.meta().annotations().contains_key(LAST_APPLIED);
    if is_sufficient { Ok(object.clone()) } else { load(object.clone()).await }
}

/// Returns the warning about an object, if it is a placeholder.
pub(super) fn problem(object: &Object) -> Option<String> {
    if object.is_placeholder() { placeholder::problem(&object.to_value()) } else { None }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http_body_util::BodyExt as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::http::query::Query;
    use crate::resources::SECRETS;

    const ITEM_BYTES: usize = 10_000;

    async fn listing(limit: u64, buffer_bytes: usize) -> Listing {
        let load = |index: usize| {
            let metadata = json!({"name": index.to_string(), "labels": {"odd": (index % 2).to_string()}});
            Ok(Object::from_value(&json!({"metadata": metadata, "data": {"a": "x".repeat(ITEM_BYTES)}})))
        };
        let selection = Selection::from_query(&SECRETS, &Query::parse("labelSelector=odd%3D1")).expect("a selector");
        let items =
            Items { resource: &SECRETS, selection, form: Form::Json, include: Include::None, now: Timestamp::MIN };
        Listing::measure(items, Snapshot::new(1, 60, Arc::new(load)), limit, buffer_bytes).await.expect("readable")
    }

    #[tokio::test]
    async fn streamed_list_equals_buffered_one_in_bounded_parts() {
        for (limit, expected) in [(0, 30), (20, 20), (30, 30)] {
            let start = || Vec::from(*br#"{"items":["#);
            let whole = listing(limit, usize::MAX).await.into_response(start(), Parts::default());
            let whole = whole.into_body().collect().await.expect("a body").to_bytes();
            let list: Value = serde_json::from_slice(&whole).expect("JSON");
            assert_eq!(list["items"].as_array().map(Vec::len), Some(expected));

            let mut response = listing(limit, ITEM_BYTES).await.into_response(start(), Parts::default());
            let mut streamed = Vec::new();
            while let Some(Ok(frame)) = response.body_mut().frame().await {
                let part = frame.into_data().expect("data");
                assert!(part.len() < PART_BYTES + 2 * ITEM_BYTES);
                streamed.extend_from_slice(&part);
            }
            assert_eq!(streamed, whole);
            assert_eq!(response.headers()[CONTENT_LENGTH], whole.len().to_string());
        }
    }
}
