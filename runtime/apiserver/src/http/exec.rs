//! The `exec` and `attach` subresources: validation of the request and selection of the transport.

mod channels;
mod process;
mod protocol;
mod spdy;

use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use serde_json::Value;

use self::process::{Input, Output, pipe};
use self::protocol::Protocol;
use crate::backend::{Attached, Streams, Target};
use crate::http::api::Api;
use crate::http::container;
use crate::http::query::Query;
use crate::http::respond::Response;
use crate::http::route::Location;
use crate::http::upgrade::{self, Handshake};
use crate::resource::Endpoint;
use crate::status::ApiError;

/// Response header with the ID of the attached container instance. It is a Husk extension that other clients ignore.
const CONTAINER_ID: HeaderName = HeaderName::from_static("husk-container-id");

/// The parameters of an exec or attach request.
pub(crate) struct Options {
    /// The command to execute, or `None` to attach.
    command: Option<Vec<String>>,
    /// Whether the client has requested stdin, stdout and stderr.
    streams: [bool; 3],
    tty: bool,
}

impl Options {
    /// Reads the options. `stream_names` are the names of the parameters for stdin, stdout and stderr.
    pub(crate) fn from_query(query: &Query, stream_names: [&str; 3], is_exec: bool) -> Result<Self, ApiError> {
        let streams = stream_names.map(|name| query.flag(name));
        if streams == [false; 3] {
            return Err(ApiError::bad_request("you must specify at least one of stdin, stdout, stderr"));
        }
        let command: Vec<String> = query.all("command").map(str::to_owned).collect();
        if is_exec && command.is_empty() {
            return Err(ApiError::bad_request("you must specify at least 1 command for the container"));
        }
        Ok(Self { command: is_exec.then_some(command), streams, tty: query.flag("tty") })
    }
}

/// Handles a request for one of the subresources.
pub(crate) async fn respond(
    api: &Api,
    location: &Location,
    query: &Query,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    let pod = container::pod(api, location).await?;
    let name = container::resolve_name(&pod, query.get("container"))?;
    let is_exec = location.subresource.is_some_and(|subresource| subresource.endpoint == Endpoint::Exec);
    let options = Options::from_query(query, ["stdin", "stdout", "stderr"], is_exec)?;
    start(api, &pod, &name, options, request).await
}

/// Starts or attaches to a process in the container `name`, and upgrades the connection.
pub(crate) async fn start(
    api: &Api,
    pod: &Value,
    name: &str,
    Options { command, streams: [stdin, stdout, stderr], tty }: Options,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    container::check_running(pod, name)?;
    let is_spdy = upgrade::is_spdy(request);
    let handshake = if is_spdy {
        Handshake::spdy(request, &protocol::SPDY_NAMES)?
    } else {
        Handshake::websocket(request, &protocol::NAMES)?
    };
    let protocol = Protocol::new(handshake.protocol);
    let (stdin, process_stdin) = pipe(stdin);
    let (process_stdout, stdout) = pipe(stdout);
    // A terminal merges stderr into stdout.
    let (process_stderr, stderr) = pipe(stderr && !tty);
    let (resize, process_resize) = pipe(tty);
    let streams =
        Streams { stdin: process_stdin, stdout: process_stdout, stderr: process_stderr, resize: process_resize };
    let target = Target { pod, container: name };
    let (container_id, exit) = match command {
        Some(command) => (None, api.backend().exec(target, command, tty, streams).await?),
        None => {
            let Attached { container_id, exit } = api.backend().attach(target, tty, streams).await?;
            (Some(container_id), exit)
        }
    };
    let (input, output) = (Input { stdin, resize }, Output::new(stdout, stderr, exit));
    upgrade::spawn(api, request, move |connection| async move {
        if is_spdy {
            let (mut reader, mut writer) = tokio::io::split(connection);
            spdy::serve(&mut reader, &mut writer, protocol, input, output).await;
        } else {
            channels::serve(connection, protocol, input, output).await;
        }
    });
    let mut response = handshake.response();
    if let Some(Ok(id)) = container_id.as_deref().map(HeaderValue::from_str) {
        response.headers_mut().insert(CONTAINER_ID, id);
    }
    Ok(response)
}
