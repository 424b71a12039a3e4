//! `/husk/modules` and `/husk/bundles`, Husk extensions that import code into the node's image store. The latter also
//! lists, switches and removes bundles.

use std::io::Read;
use std::sync::Arc;

use hyper::body::{Body as _, Incoming};
use hyper::{Method, Request};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::access::attributes::Attributes;
use crate::access::user::User;
use crate::access::{pod_security, rbac};
use crate::http::api::Api;
use crate::http::backup::require_administrator;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::http::streamed_body::{self, STALL_TIMEOUT};
use crate::resources::RESOURCES;
use crate::status::ApiError;

const BUNDLES: &str = "/husk/bundles";

/// Maximum length of a file name in bytes.
const MAX_NAME: usize = 255;

/// Limits the concurrent uploads, each of which takes a thread and disk space.
static SLOTS: Semaphore = Semaphore::const_new(4);

/// The route of an upload.
#[derive(Clone, Copy, Debug)]
pub(crate) enum UploadRoute {
    Modules,
    Bundles,
}

/// The description of an upload, which precedes its content.
#[derive(Debug)]
pub struct Upload {
    /// The file's name, without a directory.
    pub name: String,
    /// Size of the content in bytes.
    pub size: u64,
    /// The kind of content.
    pub kind: UploadKind,
}

/// The kind of content of an upload.
#[derive(Debug)]
pub enum UploadKind {
    /// A module with this digest.
    Module(String),
    /// A directory image, as a tar archive with this digest.
    Directory(String),
    /// A bundle.
    Bundle {
        /// Whether it needs a trusted signature even if the node requires none.
        signed_only: bool,
        /// Whether it may be older than the last one of its name.
        allow_downgrade: bool,
        /// The purpose of the upload.
        action: BundleAction,
    },
}

/// The purpose of a bundle's upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BundleAction {
    /// It is imported.
    Import,
    /// It is imported, but does not start before a [`BundleCommand::Switch`].
    Stage,
    /// It is checked and compared with the node, and nothing changes.
    Compare,
}

/// A command about an installed bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BundleCommand {
    /// Its latest release gets a trial.
    Switch,
    /// The release before that one runs.
    RollBack,
}

/// The receiver of uploads. Its methods are called on a thread that may block.
pub trait Uploads: Send + Sync + 'static {
    /// Returns whether the node's settings let a pod name this path as its image. This method must not block.
    fn allows_path(&self, path: &str) -> bool;

    /// Runs the checks that need no content, and returns the body of the response.
    fn check(&self, upload: &Upload) -> Result<Value, ApiError>;

    /// Imports the content, and returns the body of the response.
    fn import(&self, upload: &Upload, content: &mut dyn Read) -> Result<Value, ApiError>;

    /// Returns the installed bundles with their states.
    fn list_bundles(&self) -> Result<Value, ApiError>;

    /// Returns the source of an object, for an import by another process.
    fn owner_of(&self, kind: &str, namespace: &str, name: &str) -> Value;

    /// Removes a bundle, with `signed_only` only one that has a trusted signature. Returns the effect.
    fn remove_bundle(&self, name: &str, signed_only: bool) -> Result<Value, ApiError>;

    /// Records a command, with `signed_only` only for a bundle that has a trusted signature. Returns its release.
    fn command_bundle(&self, name: &str, command: BundleCommand, signed_only: bool) -> Result<Value, ApiError>;
}

/// Serves the two routes. Only the first call has an effect.
pub fn set_uploads(api: &Api, uploads: Arc<dyn Uploads>) {
    let _ = api.parts().uploads.set(uploads);
}

/// Returns whether a request uploads a module for a pod or workload that the user may apply. Such a user can already
/// run any image from a registry. A user who may deliver bundles may also list them, to learn the result.
pub(crate) async fn allows(api: &Api, user: &User, request: &Request<Incoming>) -> Result<bool, ApiError> {
    if request.uri().path() == BUNDLES && request.method() == Method::GET {
        let delivery = Attributes { verb: "post", path: Some(BUNDLES), ..Attributes::default() };
        return Ok(rbac::decide(api.objects(), user, &delivery).await?.is_allowed);
    }
    if request.uri().path() != "/husk/modules" {
        return Ok(false);
    }

    let query = Query::parse(request.uri().query().unwrap_or_default());
    let has_pods = |kind: &str| kind == "Pod" || husk_api::manifest::template_path(kind).is_some();
    let Some(resource) = RESOURCES.iter().find(|it| query.get("resource") == Some(it.plural) && has_pods(it.kind))
    else {
        return Ok(false);
    };

    let action = Attributes {
        verb: "patch",
        path: None,
        group: resource.group,
        resource: resource.plural,
        namespace: query.get("namespace").unwrap_or_default(),
        name: query.get("object").unwrap_or_default(),
    };
    Ok(rbac::decide(api.objects(), user, &action).await?.is_allowed)
}

/// Handles an upload, or with `dryRun` checks its description.
pub(crate) async fn serve(
    api: &Api,
    route: UploadRoute,
    request: &mut Request<Incoming>,
) -> Result<Response, ApiError> {
    let uploads = api.parts().uploads.get().ok_or_else(ApiError::no_such_path)?.clone();
    let query = Query::parse(request.uri().query().unwrap_or_default());
    if request.method() != Method::POST || query.get("command").is_some() {
        let consumer = match (route, request.method()) {
            (UploadRoute::Bundles, &Method::GET) => reading(api, uploads, &query).await?,
            (UploadRoute::Bundles, &Method::DELETE) => removal(api, uploads, &query).await?,
            (UploadRoute::Bundles, &Method::POST) => command(api, uploads, &query).await?,
            _ => return Err(ApiError::method_not_allowed()),
        };
        return Ok(respond::json(200, &streamed_body::consume(request.body_mut(), consumer).await?));
    }

    let size = query.count("size")?.or(request.body().size_hint().exact());
    let size = size.ok_or_else(|| ApiError::bad_request("size: required without a Content-Length"))?;
    let upload = Upload { name: file_name(&query)?, size, kind: kind(api, route, &query).await? };

    let consumer: streamed_body::Consumer = if query.dry_run()? {
        let namespace = query.get("namespace").unwrap_or_default();
        let is_required = match query.get("path") {
            Some(path) => !uploads.allows_path(path) || pod_security::is_enforced(api.objects(), namespace).await?,
            None => false,
        };
        Box::new(move |_| {
            let mut response = uploads.check(&upload)?;
            if is_required {
                response["required"] = true.into();
            }
            Ok(response)
        })
    } else {
        let Ok(Ok(slot)) = tokio::time::timeout(STALL_TIMEOUT, SLOTS.acquire()).await else {
            return Err(ApiError::new(429, "TooManyRequests", "too many uploads are in progress; try again later"));
        };
        Box::new(move |content| {
            let _slot = slot;
            uploads.import(&upload, content)
        })
    };
    Ok(respond::json(200, &streamed_body::consume(request.body_mut(), consumer).await?))
}

async fn reading(api: &Api, uploads: Arc<dyn Uploads>, query: &Query) -> Result<streamed_body::Consumer, ApiError> {
    if query.get("kind").is_none() {
        return Ok(Box::new(move |_| uploads.list_bundles()));
    }

    require_administrator(api).await?;
    let [kind, namespace, name] =
        ["kind", "namespace", "name"].map(|key| query.get(key).unwrap_or_default().to_owned());
    Ok(Box::new(move |_| Ok(uploads.owner_of(&kind, &namespace, &name))))
}

async fn removal(api: &Api, uploads: Arc<dyn Uploads>, query: &Query) -> Result<streamed_body::Consumer, ApiError> {
    if query.dry_run()? {
        return Err(ApiError::bad_request("dryRun: not supported for the removal of a bundle; omit it"));
    }

    // As for a delivery, a rule for the URL covers only signed bundles.
    let name = file_name(query)?;
    let signed_only = require_administrator(api).await.is_err();
    Ok(Box::new(move |_| uploads.remove_bundle(&name, signed_only)))
}

async fn command(api: &Api, uploads: Arc<dyn Uploads>, query: &Query) -> Result<streamed_body::Consumer, ApiError> {
    let command = match query.get("command") {
        _ if query.dry_run()? => return Err(ApiError::bad_request("dryRun: not supported with a command; omit it")),
        Some("switch") => BundleCommand::Switch,
        Some("rollback") => BundleCommand::RollBack,
        _ => return Err(ApiError::bad_request("command: must be switch or rollback")),
    };

    // A rollback is a downgrade.
    let name = file_name(query)?;
    let signed_only = match require_administrator(api).await {
        Err(error) if command == BundleCommand::RollBack => return Err(error),
        result => result.is_err(),
    };
    Ok(Box::new(move |_| uploads.command_bundle(&name, command, signed_only)))
}

fn file_name(query: &Query) -> Result<String, ApiError> {
    let name = query.get("name").unwrap_or_default();
    if matches!(name, "" | "." | "..") || name.len() > MAX_NAME || name.chars().any(|c| c == '/' || c.is_control()) {
        return Err(ApiError::bad_request("name: must be a file name, without a directory or control characters"));
    }
    Ok(name.to_owned())
}

async fn kind(api: &Api, route: UploadRoute, query: &Query) -> Result<UploadKind, ApiError> {
    let digest = query.get("digest").unwrap_or_default();
    match route {
        UploadRoute::Modules if query.flag("directory") => Ok(UploadKind::Directory(digest.to_owned())),
        UploadRoute::Modules => Ok(UploadKind::Module(digest.to_owned())),
        UploadRoute::Bundles => {
            // A bundle's objects bypass RBAC, so a rule for the URL permits only the delivery of current, signed ones.
            let allow_downgrade = query.flag("allowDowngrade");
            let signed_only = match require_administrator(api).await {
                Ok(()) => query.flag("signedOnly"),
                Err(error) if allow_downgrade => return Err(error),
                Err(_) => true,
            };
            let action = match (query.flag("compare"), query.flag("stageOnly")) {
                (true, _) => BundleAction::Compare,
                (false, true) => BundleAction::Stage,
                (false, false) => BundleAction::Import,
            };
            Ok(UploadKind::Bundle { signed_only, allow_downgrade, action })
        }
    }
}
