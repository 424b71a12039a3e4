//! The `log` subresource.

pub(crate) mod reverted;
mod websocket;

use bytes::{BufMut, Bytes, BytesMut};
use hyper::Request;
use hyper::body::Incoming;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::mpsc;

use crate::backend::{LogLine, LogSource, LogTail, Target};
use crate::http::api::Api;
use crate::http::container;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::http::route::Location;
use crate::http::upgrade::{self, Handshake};
use crate::status::ApiError;

/// Number of chunks buffered for a client. The container's log does not wait for a slower client.
const QUEUE_LENGTH: usize = 16;
/// Approximate size in bytes of the chunks in which existing lines are sent.
const CHUNK_SIZE: usize = 16 << 10;

/// Options that select and format log lines.
#[derive(Clone, Debug, Default, PartialEq)]
struct LogOptions {
    tail: Option<u64>,
    since: Option<Timestamp>,
    timestamps: bool,
    limit: Option<u64>,
}

impl LogOptions {
    fn from_query(query: &Query) -> Result<Self, ApiError> {
        let invalid = |field: &str, why: &str| {
            ApiError::new(422, "Invalid", format!("PodLogOptions \"\" is invalid: {field}: Invalid value: {why}"))
        };
        let seconds = query.number("sinceSeconds")?;
        let time = query.get("sinceTime").map(|text| {
            text.parse::<Timestamp>().map_err(|_| {
                ApiError::bad_request(format!("query parameter sinceTime: {text:?} is not an RFC 3339 time"))
            })
        });
        let since = match (seconds, time.transpose()?) {
            (Some(_), Some(_)) => {
                return Err(invalid("sinceSeconds", "at most one of sinceTime or sinceSeconds may be specified"));
            }
            (Some(seconds), None) if seconds < 1 => return Err(invalid("sinceSeconds", "must be greater than 0")),
            (Some(seconds), None) => {
                let ago = SignedDuration::from_secs(seconds);
                Some(Timestamp::now().checked_sub(ago).unwrap_or(Timestamp::MIN))
            }
            (None, time) => time,
        };
        let limit = query.number("limitBytes")?;
        if limit.is_some_and(|limit| limit < 1) {
            return Err(invalid("limitBytes", "must be greater than 0"));
        }
        let tail = query.number("tailLines")?;
        if tail.is_some_and(|tail| tail < 0) {
            return Err(invalid("tailLines", "must be greater than or equal to 0"));
        }
        Ok(Self {
            tail: tail.map(i64::unsigned_abs),
            since,
            timestamps: query.flag("timestamps"),
            limit: limit.map(i64::unsigned_abs),
        })
    }

    fn includes(&self, line: &LogLine) -> bool {
        self.since.is_none_or(|since| line.time >= since)
    }
}

/// Handles a log request, with a chunked response or over WebSocket.
pub(crate) async fn serve(
    api: &Api,
    location: &Location,
    query: &Query,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    let pod = match container::pod(api, location).await {
        Err(error) if error.code == 404 => {
            reverted::pod(api, location.namespace(), location.name.as_deref().unwrap_or_default()).await.ok_or(error)?
        }
        found => found?,
    };
    let name = container::resolve_name(&pod, query.get("container"))?;
    start(api, Target { pod: &pod, container: &name }, query, request).await
}

/// Starts sending the log of a container.
pub(crate) async fn start(
    api: &Api,
    target: Target<'_>,
    query: &Query,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    let options = LogOptions::from_query(query)?;
    let previous = query.flag("previous");
    let saved = reverted::log(api, target, previous).await;
    if saved.is_none() {
        container::check_has_log(target.pod, target.container, previous)?;
    }

    let handshake = upgrade::is_websocket(request).then(|| Handshake::websocket(request, &websocket::PROTOCOLS));
    let handshake = handshake.transpose()?;
    let follow = query.flag("follow");
    let source = match (saved, options.tail) {
        (Some(saved), _) => saved,
        (None, None) => api.backend().logs(target, previous, follow).await?,
        (None, Some(lines)) => {
            api.backend().log_tail(target, previous, follow, LogTail { lines, since: options.since }).await?
        }
    };
    let (chunks, receiver) = mpsc::channel(QUEUE_LENGTH);
    api.spawn(Box::pin(async move {
        // An error means only that the client disconnected or the byte limit was reached.
        let _ = send(source, &options, Sink { chunks, remaining_bytes: options.limit }).await;
    }));
    let Some(handshake) = handshake else { return Ok(respond::stream("text/plain", receiver)) };
    let protocol = handshake.protocol;
    upgrade::spawn(api, request, move |connection| websocket::serve(connection, protocol, receiver));
    Ok(handshake.response())
}

/// Signals that the client disconnected or the byte limit was reached.
struct Done;

struct Sink {
    chunks: mpsc::Sender<Bytes>,
    remaining_bytes: Option<u64>,
}

impl Sink {
    async fn send(&mut self, chunk: Bytes) -> Result<(), Done> {
        let length = self
            .remaining_bytes
            .map_or(chunk.len(), |left| chunk.len().min(usize::try_from(left).unwrap_or(usize::MAX)));
        self.remaining_bytes = self.remaining_bytes.map(|left| left - length as u64);
        self.chunks.send(chunk.slice(..length)).await.map_err(|_| Done)?;
        if self.remaining_bytes == Some(0) { Err(Done) } else { Ok(()) }
    }
}

async fn send(source: LogSource, options: &LogOptions, mut sink: Sink) -> Result<(), Done> {
    let lines: Vec<&LogLine> = source.lines.iter().filter(|line| options.includes(line)).collect();
    let first = options.tail.map_or(0, |tail| first_of_tail(&lines, tail));
    let mut chunk = BytesMut::new();
    let mut is_continuation = false;
    for line in &lines[first..] {
        write(line, options.timestamps && !is_continuation, &mut chunk);
        is_continuation = line.partial;
        if chunk.len() >= CHUNK_SIZE {
            sink.send(chunk.split().freeze()).await?;
        }
    }
    if !chunk.is_empty() {
        sink.send(chunk.split().freeze()).await?;
    }
    drop(lines);
    let Some(mut more) = source.more else { return Ok(()) };
    loop {
        let line = tokio::select! {
            line = more.recv() => line,
            () = sink.chunks.closed() => return Err(Done),
        };
        let Some(line) = line else { return Ok(()) };
        if options.includes(&line) {
            write(&line, options.timestamps && !is_continuation, &mut chunk);
            is_continuation = line.partial;
            sink.send(chunk.split().freeze()).await?;
        }
    }
}

/// Returns the index at which the last `tail` lines start. The fragments of a line count as one line.
fn first_of_tail(lines: &[&LogLine], tail: u64) -> usize {
    let begins = |at: usize| at == 0 || !lines[at - 1].partial;
    let mut beginnings = (0..lines.len()).rev().filter(|at| begins(*at));
    match usize::try_from(tail) {
        Ok(0) => lines.len(),
        Ok(tail) => beginnings.nth(tail - 1).unwrap_or(0),
        Err(_) => 0,
    }
}

fn write(line: &LogLine, timestamp: bool, chunk: &mut BytesMut) {
    if timestamp {
        chunk.put_slice(format!("{:.9} ", line.time).as_bytes());
    }
    chunk.put_slice(&line.text);
    if !line.partial {
        chunk.put_u8(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(second: i64, text: &'static str) -> LogLine {
        LogLine { time: Timestamp::from_second(second).expect("a time"), text: text.into(), partial: false }
    }

    async fn sent(query: &str, lines: Vec<LogLine>) -> String {
        let options = LogOptions::from_query(&Query::parse(query)).expect("a query");
        let (chunks, mut receiver) = mpsc::channel(QUEUE_LENGTH);
        let _ = send(LogSource { lines, more: None }, &options, Sink { chunks, remaining_bytes: options.limit }).await;
        let mut text = Vec::new();
        while let Some(chunk) = receiver.recv().await {
            text.extend_from_slice(&chunk);
        }
        String::from_utf8(text).expect("text")
    }

    #[tokio::test]
    async fn partial_entries_form_one_line() {
        let chunk = |second, text| LogLine { partial: true, ..line(second, text) };
        let lines = || vec![line(1, "one"), chunk(2, "t"), chunk(3, "w"), line(4, "o"), chunk(5, "three")];
        assert_eq!(sent("", lines()).await, "one\ntwo\nthree");
        assert_eq!(sent("tailLines=2", lines()).await, "two\nthree");
        let time = |second| format!("1970-01-01T00:00:0{second}.000000000Z");
        let timed = format!("{} two\n{} three", time(2), time(5));
        assert_eq!(sent("timestamps=true&tailLines=2", lines()).await, timed);
    }

    #[tokio::test]
    async fn tail_since_and_limit_select_lines() {
        let lines = || vec![line(1, "one"), line(2, "two"), line(3, "three")];
        assert_eq!(sent("", lines()).await, "one\ntwo\nthree\n");
        assert_eq!(sent("tailLines=2", lines()).await, "two\nthree\n");
        assert_eq!(sent("tailLines=0", lines()).await, "");
        assert_eq!(sent("limitBytes=6", lines()).await, "one\ntw");
        assert_eq!(sent("sinceTime=1970-01-01T00:00:03Z", lines()).await, "three\n");
        assert_eq!(sent("timestamps=true&tailLines=1", lines()).await, "1970-01-01T00:00:03.000000000Z three\n");
        assert!(LogOptions::from_query(&Query::parse("tailLines=-1")).is_err());
        assert!(LogOptions::from_query(&Query::parse("sinceSeconds=1&sinceTime=1970-01-01T00:00:03Z")).is_err());
    }
}
