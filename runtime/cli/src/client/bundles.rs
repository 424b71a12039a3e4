//! The client of `/husk/bundles`.

use std::cell::Cell;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use husk_images::Order;
use husk_images::bundle::{ObjectId, Owner};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use super::connection::{Agent, ApiRequest, Connection};
use super::failure::Failure;
use super::query::Query;

const ROUTE: &str = "/husk/bundles";
/// Timeout for a question to the agent on this machine. An import does not depend on the answer.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The flags of one import.
#[derive(Clone, Copy)]
pub(crate) struct ImportOptions<'a> {
    pub(crate) signed_only: bool,
    pub(crate) allow_downgrade: bool,
    /// The digests of the bundles that a repeated, unattended import may replace.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    pub(crate) replaces_only: Option<&'a str>,
    pub(crate) purpose: Purpose,
    /// Whether the release starts, or is only staged.
    pub(crate) order: Order,
}

/// The extent of an import.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Compare,
    Import,
    /// The command will wait for the verdict.
    Follow,
    /// The node imports the bundle for itself, and reports the outcome as an event.
    Unattended,
}

/// A blocking client for one agent.
pub(crate) struct BundleClient {
    runtime: Runtime,
    agent: Agent,
    /// Whether the agent has failed to name an owner, so that it is not asked again.
    has_failed: Cell<bool>,
}

impl BundleClient {
    fn new(connection: &Connection) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { runtime, agent: connection.agent(), has_failed: Cell::new(false) })
    }

    /// Creates a client for the agent at a Unix socket.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    pub(crate) fn for_socket(socket: PathBuf) -> io::Result<Self> {
        Self::new(&Connection::for_socket(socket))
    }

    /// Returns the source of an object, if the agent runs and has it.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    pub(crate) fn owner_of(&self, id: &ObjectId) -> Option<Owner> {
        #[derive(Deserialize)]
        struct Response {
            owner: Option<Owner>,
        }
        if self.has_failed.get() {
            return None;
        }

        let query = Query::default().with("kind", &id.kind).with("namespace", &id.namespace).with("name", &id.name);
        let response = self.call::<Response>(ApiRequest::get(ROUTE).query(query), LOCAL_TIMEOUT);
        if let Err(Failure::Other(cause)) = &response {
            crate::out::warn(format_args!("the objects of files and clients are not compared: {cause}"));
        }

        self.has_failed.set(response.is_err());
        response.ok()?.owner
    }

    fn call<T: DeserializeOwned>(&self, request: ApiRequest<'_>, timeout: Duration) -> Result<T, Failure> {
        let response = self.runtime.block_on(async { tokio::time::timeout(timeout, self.agent.json(request)).await });
        let late = |_| Failure::Other(format!("the agent did not respond within {} s", timeout.as_secs()));
        serde_json::from_value(response.map_err(late)??).map_err(Failure::other)
    }
}

#[cfg(all(feature = "cluster", feature = "tools"))]
mod remote;
