//! Follows a collection by listing and then watching it, like client-go's reflector.

mod muting;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use husk_api::{deep_json, view};
use husk_apiserver::protobuf_event;
use husk_util::{has_metered_interface, idle};
use hyper::Method;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::muting::Muter;
use self::muting::{MUTED_DURATION, Muted};
use crate::backoff::pause;
use crate::client::{Body, MAX_BODY_BYTES, too_large};
use crate::json::without_managed_fields;
use crate::{Backoff, Client, Credentials, Error, encode, jitter};

/// Maximum number of objects in one response to a list request.
const PAGE_SIZE: u32 = 250;
/// Minimum duration that is requested for a watch, on an ordinary and on a metered link. The maximum is twice as long.
const WATCH_DURATION: Duration = Duration::from_secs(300);
const METERED_WATCH_DURATION: Duration = Duration::from_secs(3600);
/// Time after the requested duration at which a watch is considered stuck.
const WATCH_MARGIN: Duration = Duration::from_secs(30);
/// A watch that has lasted this long resets the back-off.
const HEALTHY_AFTER: Duration = Duration::from_secs(30);

/// Maximum age of a list that a watch continues on a new connection.
const MAX_RESUMED_AGE: Duration = Duration::from_secs(86_400);

/// A change in a collection. Objects have their `apiVersion` and `kind`, and no `managedFields`.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchEvent {
    /// The complete collection, which replaces everything that was reported before.
    Listed(Vec<Value>),
    /// An object was added or modified.
    Applied(Value),
    /// An object was deleted, or no longer matches the selector.
    Deleted(Value),
    /// A request failed. The watcher retries by itself, and the objects reported so far remain the best known state.
    Failed(Error),
}

/// A stream of the changes in a collection.
///
/// Behind a new connection there may be a rebuilt or restored cluster, which would accept a watch from an unknown
/// version and then stay silent. By default, a new connection therefore starts with a list.
pub struct Watcher {
    target: Target,
    /// The progress towards the next event. It is kept here so that a cancelled call loses nothing.
    step: Pin<Box<dyn Future<Output = (Box<Reflector>, WatchEvent)> + Send>>,
}

#[derive(Clone)]
struct Target {
    client: Client,
    /// The path and the start of the query, ending in `?` or `&`.
    prefix: String,
    is_metered: bool,
    is_compact: bool,
    resumes: bool,
    muter: Muter,
    filter: Option<Arc<ListFilter>>,
}

/// Decides whether a listed object is kept, given the number of objects that have been kept before it.
type ListFilter = dyn Fn(&Value, usize) -> bool + Send + Sync;

impl Watcher {
    /// Returns a watcher of the objects at `path` that match `field_selector`, which may be empty.
    pub fn new(client: Client, path: &str, field_selector: &str) -> Self {
        let prefix = match field_selector {
            "" => format!("{path}?"),
            _ => format!("{path}?fieldSelector={}&", encode(field_selector)),
        };
        Self::start(Target {
            client,
            prefix,
            is_metered: false,
            is_compact: false,
            resumes: false,
            muter: Muter::default(),
            filter: None,
        })
    }

    /// Selects longer watches without bookmarks, which cause less traffic while nothing changes.
    pub fn metered(self, metered: bool) -> Self {
        Self::start(Target { is_metered: metered, ..self.target })
    }

    /// Receives events in protobuf, for a kind that changes often.
    pub fn compact(self) -> Self {
        Self::start(Target { is_compact: true, ..self.target })
    }

    /// Accepts the requests of `muter`.
    pub(crate) fn muted_by(self, muter: Muter) -> Self {
        Self::start(Target { muter, ..self.target })
    }

    /// Omits objects from lists while their pages arrive, which limits the memory that a large collection needs.
    pub(crate) fn filtered(self, filter: Arc<ListFilter>) -> Self {
        Self::start(Target { filter: Some(filter), ..self.target })
    }

    /// Continues on a new connection without a list, unless the server's resource version has gone back.
    ///
    /// A cluster that was restored from a backup may have passed that version again. The changes that are missed then
    /// arrive with the next list, at the first connection after a day.
    pub(crate) fn resuming(self) -> Self {
        Self::start(Target { resumes: true, ..self.target })
    }

    /// Starts again with a list.
    pub fn relist(&mut self) {
        *self = Self::start(self.target.clone());
    }

    /// Waits for the next event. It is cancel-safe.
    pub async fn next(&mut self) -> WatchEvent {
        let (reflector, event) = self.step.as_mut().await;
        self.step = Box::pin(reflector.step());
        event
    }

    fn start(target: Target) -> Self {
        let reflector = Reflector {
            target: target.clone(),
            backoff: Backoff::default(),
            delay: Duration::ZERO,
            state: State::Listing,
        };
        Self { target, step: Box::pin(Box::new(reflector).step()) }
    }
}

struct Reflector {
    target: Target,
    backoff: Backoff,
    /// The time to wait before the next request.
    delay: Duration,
    state: State,
}

/// The next thing that a reflector does.
#[derive(Default)]
enum State {
    #[default]
    Listing,
    /// It checks whether the position is valid on the current connection, and otherwise lists.
    Resuming(Position),
    /// It requests a watch, unless the position's connection has ended.
    Opening(Position),
    Watching(Position, Box<Stream>),
}

struct Position {
    /// The last resource version.
    version: String,
    /// The number of the connection that delivered the version.
    connection: u64,
    /// The time of the list from which the position has advanced.
    listed: Instant,
    /// The cluster in which the version may be used on another connection, if the watcher resumes.
    cluster: Option<Arc<Credentials>>,
    muted: Option<Muted>,
}

impl Reflector {
    async fn step(mut self: Box<Self>) -> (Box<Self>, WatchEvent) {
        loop {
            let error = match self.advance().await {
                Ok(Some(event)) => return (self, event),
                Ok(None) => continue,
                Err(error) => error,
            };

            self.recover_from(&error);
            if error.code() != Some(410) && error != Error::NotJoined {
                return (self, WatchEvent::Failed(error));
            }
        }
    }

    fn recover_from(&mut self, error: &Error) {
        let was_watching = matches!(self.state, State::Watching(..));
        self.end_stream();
        self.delay = self.backoff.delay_after(error);

        match error {
            _ if !error.is_transient() || error.code() == Some(504) => self.state = State::Listing,
            // A list would only add to the load of a server that has asked for less.
            Error::Status { code: 429, .. } => {}
            Error::Unreachable { .. } if !was_watching => {}
            _ => self.change_state(State::Resuming),
        }
    }

    /// Takes the position, if there is one, into another state.
    fn change_state(&mut self, next: impl FnOnce(Position) -> State) {
        self.state = match std::mem::take(&mut self.state) {
            State::Listing => State::Listing,
            State::Resuming(position) | State::Opening(position) | State::Watching(position, _) => next(position),
        };
    }

    /// Performs one request, or reads one event.
    async fn advance(&mut self) -> Result<Option<WatchEvent>, Error> {
        if let State::Watching(position, stream) = &mut self.state {
            let event = tokio::select! {
                biased;
                event = stream.next() => event?,
                Some(name) = self.target.muter.accept(), if position.muted.is_none() => {
                    position.muted = Some(Muted::Requested(name));
                    self.end_stream();
                    return Ok(None);
                }
            };

            if let Some(event) = event {
                return position.interpret(event);
            }
            if !self.end_stream() {
                self.delay = self.backoff.next_delay();
            }
            return Ok(None);
        }

        let mut credentials = self.target.client.credentials();
        tokio::select! {
            () = pause(std::mem::take(&mut self.delay)) => {}
            _ = credentials.changed() => {}
        }
        self.target.client.ready().await;

        let current = *self.target.client.connections().borrow();
        match &mut self.state {
            State::Opening(position) if position.connection == current => {
                if let Some(Muted::Unchecked(name)) = &position.muted
                    && self.target.has_object(name).await?
                {
                    self.state = State::Listing;
                    return Ok(None);
                }

                let muted = match position.muted.take() {
                    Some(Muted::Requested(name)) => Some(name),
                    _ => None,
                };
                let stream = self.target.watch(&position.version, muted.as_deref()).await?;
                position.muted = muted.map(Muted::Unchecked);
                if stream.body.connection() == current {
                    self.change_state(|position| State::Watching(position, stream));
                }
                return Ok(None);
            }
            State::Opening(_) => {
                // A server that closes every connection must not cause an unbroken series of lists.
                self.delay = self.backoff.next_delay();
                self.change_state(State::Resuming);
                return Ok(None);
            }
            State::Resuming(position) => {
                if let Some(connection) = self.target.resume(position).await? {
                    position.connection = connection;
                    self.change_state(State::Opening);
                    return Ok(None);
                }
            }
            State::Listing | State::Watching(..) => {}
        }

        let (objects, position) = self.target.list().await?;
        self.state = State::Opening(position);
        Ok(Some(WatchEvent::Listed(objects)))
    }

    /// Closes the watch, if there is one, and returns whether it lasted long enough to count as healthy.
    fn end_stream(&mut self) -> bool {
        let State::Watching(_, stream) = &self.state else { return false };
        let was_healthy = stream.started.elapsed() >= HEALTHY_AFTER;
        if was_healthy {
            self.backoff.reset();
        }

        self.change_state(State::Opening);
        was_healthy
    }
}

impl Target {
    /// Returns the prefix with a further condition for the name in its field selector.
    fn narrowed(&self, operator: &str, name: &str) -> String {
        format!("{}{}&", self.prefix.trim_end_matches('&'), encode(&format!(",metadata.name{operator}{name}")))
    }

    async fn has_object(&self, name: &str) -> Result<bool, Error> {
        let list = self.client.get(self.narrowed("=", name).trim_end_matches('&')).await?;
        Ok(list["items"][0].is_object())
    }

    async fn watch(&self, version: &str, muted: Option<&str>) -> Result<Box<Stream>, Error> {
        let (duration, bookmarks) = match self.is_metered || has_metered_interface() {
            _ if muted.is_some() => (MUTED_DURATION, ""),
            true => (jitter(METERED_WATCH_DURATION, 1.0), ""),
            false => (jitter(WATCH_DURATION, 1.0), "&allowWatchBookmarks=true"),
        };
        let version = encode(version);
        let seconds = duration.as_secs();
        let prefix = muted.map_or_else(|| self.prefix.clone(), |name| self.narrowed("!=", name));
        let path = format!("{prefix}watch=true&resourceVersion={version}&timeoutSeconds={seconds}{bookmarks}");

        let client = if self.is_compact { self.client.compact() } else { self.client.clone() };
        let body = client.send(Method::GET, &path, None).await?;
        let started = Instant::now();
        let deadline = started + duration + WATCH_MARGIN;
        Ok(Box::new(Stream { body, buffer: Vec::new(), scanned: 0, started, deadline }))
    }

    /// Returns the number of the current connection, if a watch on it may continue at `position`.
    async fn resume(&self, position: &Position) -> Result<Option<u64>, Error> {
        let Self { client, prefix, .. } = self;
        let current = client.credentials().borrow().clone();
        let is_same = current.zip(position.cluster.as_ref()).is_some_and(|(new, old)| new.is_same_cluster(old));
        if !is_same || position.listed.elapsed() >= MAX_RESUMED_AGE {
            return Ok(None);
        }

        let body = client.send(Method::GET, &format!("{prefix}limit=1"), None).await?;
        let connection = body.connection();
        let page = client.json(body).await?;

        let number = |version: &str| version.parse::<u64>().ok();
        let versions = resource_version(&page).and_then(number).zip(number(&position.version));
        Ok(versions.is_some_and(|(new, old)| new >= old).then_some(connection))
    }

    /// Reads all pages. The read is consistent, because a stale cache could bring deleted pods back.
    async fn list(&self) -> Result<(Vec<Value>, Position), Error> {
        let Self { client, prefix, filter, .. } = self;
        let (mut objects, mut continuation, mut first_connection) = (Vec::new(), String::new(), None);
        loop {
            let body = client.send(Method::GET, &format!("{prefix}limit={PAGE_SIZE}{continuation}"), None).await?;
            let connection = *first_connection.get_or_insert(body.connection());
            let mut page = client.json(body).await?;
            let items = page.get_mut("items").map(Value::take);
            let kind = page["kind"].as_str().and_then(|kind| kind.strip_suffix("List"));
            let (Some(kind), Some(version), Some(items)) = (kind, resource_version(&page), items) else {
                return Err(malformed("list"));
            };
            let items = match items {
                Value::Array(items) if items.iter().all(Value::is_object) => items,
                Value::Null => Vec::new(),
                _ => return Err(malformed("list")),
            };
            for mut object in items {
                (object["apiVersion"], object["kind"]) = (page["apiVersion"].clone(), kind.into());
                if filter.as_ref().is_none_or(|is_kept| is_kept(&object, objects.len())) {
                    objects.push(without_managed_fields(object));
                }
            }
            match page["metadata"]["continue"].as_str().filter(|token| !token.is_empty()) {
                Some(token) if continuation.ends_with(&format!("={}", encode(token))) => return Err(malformed("list")),
                Some(token) => continuation = format!("&continue={}", encode(token)),
                None => {
                    let cluster = client.credentials().borrow().clone().filter(|_| self.resumes);
                    let version = version.to_owned();
                    return Ok((
                        objects,
                        Position { version, connection, listed: Instant::now(), cluster, muted: None },
                    ));
                }
            }
        }
    }
}

impl Position {
    /// Converts an event, and advances to its version.
    fn interpret(&mut self, mut event: Value) -> Result<Option<WatchEvent>, Error> {
        let object = event.get_mut("object").map(Value::take).unwrap_or_default();
        if event["type"] == "ERROR" {
            let code = object["code"].as_u64().and_then(|code| u16::try_from(code).ok());
            return Err(Error::from_status(code.unwrap_or(500), &object, None));
        }
        let version = resource_version(&object).ok_or_else(|| malformed("watch event"))?;
        version.clone_into(&mut self.version);

        match event["type"].as_str() {
            Some("ADDED" | "MODIFIED") => Ok(Some(WatchEvent::Applied(without_managed_fields(object)))),
            Some("DELETED") => Ok(Some(WatchEvent::Deleted(without_managed_fields(object)))),
            Some("BOOKMARK") => Ok(None),
            _ => Err(malformed("watch event")),
        }
    }
}

/// The response to a watch request: one JSON object per line, or protobuf frames that start with their length.
struct Stream {
    body: Body,
    buffer: Vec<u8>,
    /// The length of the start of `buffer` that is known to contain no newline.
    scanned: usize,
    started: Instant,
    deadline: Instant,
}

impl Stream {
    /// Returns the next event, or `None` when the server ends the watch.
    async fn next(&mut self) -> Result<Option<Value>, Error> {
        loop {
            let event = if self.body.is_protobuf { self.take_frame()? } else { self.take_line()? };
            if event.is_some() {
                return Ok(event);
            }

            let chunk = idle(timeout_at(self.deadline, self.body.chunk())).await;
            match chunk.map_err(|_| Error::unreachable("the server did not end a watch in time".into()))?? {
                Some(chunk) if self.buffer.len() + chunk.len() > MAX_BODY_BYTES => return Err(too_large()),
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                // The next watch delivers an incomplete event again.
                None => return Ok(None),
            }
        }
    }

    fn take_line(&mut self) -> Result<Option<Value>, Error> {
        while let Some(at) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n') {
            let line = self.take(self.scanned + at + 1);
            if !line.trim_ascii().is_empty() {
                return deep_json::parse(line.trim_ascii()).map(Some).map_err(|_| malformed("watch event"));
            }
        }

        self.scanned = self.buffer.len();
        Ok(None)
    }

    fn take_frame(&mut self) -> Result<Option<Value>, Error> {
        const PREFIX: usize = size_of::<u32>();
        let Some((length, rest)) = self.buffer.split_first_chunk::<PREFIX>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if rest.len() < length {
            return Ok(None);
        }

        let frame = self.take(PREFIX + length);
        protobuf_event(&frame[PREFIX..]).map(Some).ok_or_else(|| self.body.undecodable())
    }

    /// Removes the start of the buffer. Splitting also releases the memory of a large event.
    fn take(&mut self, length: usize) -> Vec<u8> {
        self.scanned = 0;
        let rest = self.buffer.split_off(length);
        std::mem::replace(&mut self.buffer, rest)
    }
}

fn resource_version(object: &Value) -> Option<&str> {
    Some(view::meta(object).resource_version()).filter(|version| !version.is_empty())
}

fn malformed(what: &str) -> Error {
    Error::Invalid(format!("the server sent a malformed {what}; check any proxy in front of the API server"))
}
