//! Finds the local images of an object, and stores them on the node.

use std::io::Write as _;
use std::path::Path;

use husk_api::manifest::Entry;
use husk_engine::{Image, ImageError};
use husk_images::{Digest, Omitted, pack_directory, upload_file_name};
use serde_json::Value;

use super::{Digests, Modules, has_rollouts, recorded_digests, template_annotation};
use crate::client::apply::Mode;
use crate::client::connection::{Agent, ApiRequest, Server};
use crate::client::failure::Failure;
use crate::client::files::ResolvedObject;
use crate::client::query::Query;
use crate::client::upload::Upload;
use crate::out::{err, printable};

const ROUTE: &str = "/husk/modules";

/// The use that an object makes of an image.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Container,
    Volume,
}

impl Modules {
    /// Reads the images of an object that are paths, and stores those that its pods will be pinned to. `live` is the
    /// object on the server.
    pub(in crate::client) async fn store(
        agent: &Agent,
        server: Server,
        resolved: &ResolvedObject,
        live: Option<&Value>,
        mode: Mode,
    ) -> Result<Self, Failure> {
        let mut modules =
            Self { server, current: Digests::new(), ids: Digests::new(), uploads: Vec::new(), are_required: false };
        if server == Server::Microcontroller {
            return Ok(modules);
        }

        let is_remote = server == Server::Remote;
        let is_pinned = live.and_then(template_annotation).is_some();
        let needs_copies = is_remote || is_pinned || has_rollouts(&resolved.target.resource.kind);
        let recorded = live.and_then(recorded_digests).unwrap_or_default();

        for (path, usage) in image_paths(&resolved.source.written.json) {
            if is_remote && usage == Usage::Volume {
                if Path::new(&path).exists() {
                    warn(&format!("{path} must exist on the node: image volumes are not uploaded"));
                }
                continue;
            }

            let id = match Image::open(&path) {
                Ok(image) => image.id().to_owned(),
                // A path that is missing here may exist on the node.
                Err(error) if is_remote && !matches!(error, ImageError::NotFound { .. }) => {
                    return Err(Failure::other(error));
                }
                Err(error) => {
                    if let Some(digest) = recorded.get(&path) {
                        warn(&format!("{error}; its pods are not restarted"));
                        modules.current.insert(path, digest.clone());
                    }
                    continue;
                }
            };

            let gets_pinned = is_pinned || (needs_copies && live.is_none());
            if usage == Usage::Container && !gets_pinned {
                modules.are_required |= is_required(agent, resolved, &path, &id).await;
            }

            let mut digest = id.clone();
            if (needs_copies || modules.are_required) && usage == Usage::Container {
                let omitted = screen(Path::new(&path))?;
                match store_one(agent, resolved, Path::new(&path), &omitted, mode).await {
                    Ok((upload, stored)) => {
                        modules.uploads.push(upload);
                        digest = stored;
                    }
                    Err(failure) => {
                        tolerate(failure, server, &path)?;
                        if is_remote {
                            continue;
                        }
                    }
                }
            }
            modules.ids.insert(path.clone(), id);
            modules.current.insert(path, digest);
        }
        Ok(modules)
    }

    /// Makes sure that the modules are still stored, now that the applied object protects them from garbage collection.
    pub(in crate::client) async fn confirm(&self, agent: &Agent, mode: Mode) -> Result<(), Failure> {
        for upload in &self.uploads {
            send_if_missing(agent, upload, mode).await?;
        }
        Ok(())
    }
}

/// Returns the absolute paths among an object's images, each once. A container's use takes precedence.
fn image_paths(object: &Value) -> Vec<(String, Usage)> {
    let mut paths: Vec<(String, Usage)> = Vec::new();
    Entry::visit_images(&mut object.clone(), &mut |field, image| {
        if Path::new(image).is_absolute() && !paths.iter().any(|(path, _)| path == image) {
            paths.push((image.clone(), if field.ends_with(".reference") { Usage::Volume } else { Usage::Container }));
        }
    });
    paths
}

/// Returns whether an object has an image that is a path.
pub(super) fn has_image_paths(object: &Value) -> bool {
    !image_paths(object).is_empty()
}

/// Returns the files that the snapshot of a directory omits, and warns about them. Fails if it has a private key.
fn screen(path: &Path) -> Result<Omitted, Failure> {
    if !path.is_dir() {
        return Ok(Omitted::default());
    }

    let omitted = Omitted::screen(path).map_err(|error| Failure::Other(format!("{}: {error}", path.display())))?;
    if let Some(warning) = omitted.warning() {
        warn(&format!("{}: {warning}", path.display()));
    }
    Ok(omitted)
}

/// Stores a snapshot of a module or a directory, and returns it with its digest.
async fn store_one(
    agent: &Agent,
    resolved: &ResolvedObject,
    path: &Path,
    omitted: &Omitted,
    mode: Mode,
) -> Result<(Upload, String), Failure> {
    let failed = |error: std::io::Error| Failure::Other(format!("cannot copy {}: {error}", path.display()));
    let (file, digest) = if path.is_dir() {
        pack_directory(path, omitted).map_err(failed)?
    } else {
        // This converts the text format, which a board cannot read.
        let module = Image::read_module(path).map_err(Failure::other)?;
        let mut file = tempfile::tempfile().map_err(failed)?;
        file.write_all(&module).map_err(failed)?;
        (file, Digest::of(&module))
    };

    let upload = Upload::new(ROUTE, describe(resolved, path, &digest.to_string()), file).map_err(failed)?;
    send_if_missing(agent, &upload, mode).await?;
    Ok((upload, digest.to_string()))
}

/// Returns whether Pod Security or `husk.allowedHostPaths` keeps the object's pods from opening a path.
async fn is_required(agent: &Agent, resolved: &ResolvedObject, path: &str, id: &str) -> bool {
    let query = describe(resolved, Path::new(path), id).with("path", path).with("size", 0).with("dryRun", "All");
    let request = ApiRequest { method: "POST", ..ApiRequest::get(ROUTE) };

    // An agent that rejects this request would reject the upload too.
    agent.json(request.query(query)).await.is_ok_and(|response| response["required"] == true)
}

/// Returns the parameters of an upload.
fn describe(resolved: &ResolvedObject, path: &Path, digest: &str) -> Query {
    Query::default()
        .with("name", upload_file_name(path))
        .with("digest", digest)
        .flag("directory", path.is_dir())
        .with("resource", &resolved.target.resource.plural)
        .maybe("namespace", resolved.namespace.as_ref())
        .maybe("object", resolved.target.name.as_ref())
}

async fn send_if_missing(agent: &Agent, upload: &Upload, mode: Mode) -> Result<(), Failure> {
    if !upload.check(agent).await? && mode == Mode::Write {
        upload.send(agent).await?;
    }
    Ok(())
}

/// Turns a failure to store an image into a warning, if the node may still be able to open its path.
fn tolerate(failure: Failure, server: Server, path: &str) -> Result<(), Failure> {
    let cause = match failure {
        Failure::Server(status) if status.code == 404 => "this agent accepts no uploads; upgrade it".to_owned(),
        // An earlier agent forbids the unknown route to most roles. A current one will reject the object too.
        Failure::Server(status) if status.code == 403 || server == Server::Local => status.message,
        Failure::Other(message) if server == Server::Local => message,
        failure => return Err(failure),
    };

    let effect = if server == Server::Local { "an undo cannot return to it" } else { "it must exist on the node" };
    warn(&format!("{path} is not stored, so {effect}: {cause}"));
    Ok(())
}

fn warn(message: &str) {
    err(format_args!("Warning: {}", printable(message)));
}
