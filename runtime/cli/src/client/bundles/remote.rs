//! `husk bundle import`, `ls`, `switch`, `rollback` and `rm` with `--kubeconfig`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_images::bundle::{Effect, Release, ReleaseState, Report};
use husk_images::{Omitted, Order, pack_directory, upload_file_name};
use serde::Deserialize;

use super::{BundleClient, ImportOptions, Purpose, ROUTE};
use crate::client::connection::{ApiRequest, Connection};
use crate::client::failure::Failure;
use crate::client::query::Query;
use crate::client::upload::Upload;

/// Timeout for a list. A node that has lost power does not close its connections.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a removal, which may wait for an import.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(600);

/// The response to the description of an upload.
#[derive(Deserialize)]
struct Capabilities {
    /// Whether the agent compares, lists and removes bundles.
    #[serde(default)]
    compares: bool,
    /// Whether it stages them.
    #[serde(default)]
    stages: bool,
}

impl BundleClient {
    /// Creates a client for the agent of a kubeconfig.
    pub(crate) fn for_kubeconfig(kubeconfig: PathBuf) -> io::Result<Self> {
        Self::new(&Connection::from_kubeconfig(kubeconfig))
    }

    async fn upload(&self, path: &Path, options: ImportOptions<'_>) -> Result<Report, Failure> {
        let query = Query::default()
            .with("name", upload_file_name(path))
            .flag("signedOnly", options.signed_only)
            .flag("allowDowngrade", options.allow_downgrade)
            .flag("stageOnly", options.order == Order::Stage)
            .flag("compare", options.purpose == Purpose::Compare);
        let upload = open(path).and_then(|file| Upload::new(ROUTE, query, file));
        let upload = upload.map_err(|error| Failure::Other(format!("{}: {error}", path.display())))?;

        let response = upload.describe(&self.agent).await.map_err(|failure| match failure.is_not_found() {
            true => Failure::other("this agent accepts no uploads; upgrade it, or import the bundle on the node"),
            false => failure,
        })?;
        let agent: Capabilities = serde_json::from_value(response).map_err(Failure::other)?;
        if !agent.compares && options.purpose != Purpose::Import {
            return Err(Failure::other("this agent is too old for --dry-run and --wait; upgrade it, or omit them"));
        }

        if !agent.stages && options.order == Order::Stage {
            return Err(Failure::other("this agent is too old for --stage-only; upgrade it, or omit the flag"));
        }

        // A file that is not a bundle should not cost a transfer over a slow link.
        husk_images::bundle::BundleHeader::open(path).map_err(Failure::other)?;

        serde_json::from_value(upload.send(&self.agent).await?).map_err(Failure::other)
    }

    pub(crate) fn install(&self, path: &Path, options: ImportOptions<'_>) -> Result<Report, Failure> {
        self.runtime.block_on(self.upload(path, options))
    }

    pub(crate) fn installed(&self) -> Result<Vec<Release>, Failure> {
        #[derive(Deserialize)]
        struct List {
            items: Vec<Release>,
        }

        let list: List = self.call(ApiRequest::get(ROUTE), LIST_TIMEOUT).map_err(explain_age)?;
        Ok(list.items)
    }

    pub(crate) fn command(&self, name: &str, order: Order) -> Result<Release, Failure> {
        // An earlier agent would take the request for an empty upload.
        if self
            .installed()?
            .iter()
            .any(|it| it.name == name && it.running.is_none() && it.state == ReleaseState::Committed)
        {
            return Err(Failure::other("this agent is too old to switch or roll back bundles; upgrade it"));
        }

        let command = if order == Order::RollBack { "rollback" } else { "switch" };
        let request = ApiRequest { method: "POST", ..ApiRequest::get(ROUTE) };
        self.call(request.query(Query::default().with("name", name).with("command", command)), REMOVAL_TIMEOUT)
    }

    pub(crate) fn uninstall(&self, name: &str) -> Result<Effect, Failure> {
        let request = ApiRequest { method: "DELETE", ..ApiRequest::get(ROUTE) };
        self.call(request.query(Query::default().with("name", name)), REMOVAL_TIMEOUT).map_err(explain_age)
    }
}

fn explain_age(failure: Failure) -> Failure {
    match &failure {
        Failure::Server(status) if status.code == 405 => Failure::other(
            "this agent is too old to list or remove bundles; upgrade it, or run the command on the node",
        ),
        _ => failure,
    }
}

fn open(path: &Path) -> io::Result<File> {
    if path.metadata()?.is_file() {
        File::open(path)
    } else if husk_images::is_layout(path) {
        pack_directory(path, &Omitted::default()).map(|(file, _)| file)
    } else {
        Err(io::Error::other("not a bundle; name a tar archive or a directory from `husk bundle build`"))
    }
}
