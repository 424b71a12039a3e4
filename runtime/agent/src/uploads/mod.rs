//! Imports the modules and bundles that arrive through the API.

pub(crate) mod retention;

use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use husk_apiserver::internal::{Upload, UploadKind, Uploads};
use husk_apiserver::{ApiError, Objects};
use husk_engine::Image;
use husk_images::bundle::{BundleError, ForNode, TakenBundle, Trust, take};
use husk_images::internal::{HostPaths, MAX_UPLOADED_ARCHIVE, PathUse, UploadFormat, managed_keys_or};
use husk_images::{Digest, ImageStore, StoreError};
use serde_json::{Value, json};

use self::retention::Retention;
use crate::node_events::{self, NodeEvent};
use crate::sources::bundles::inbox::{BundlesConfig, InboxEvent};
use crate::sources::bundles::to_node_event;
use crate::tasks::named;

/// Disk space that uploads leave to the node's state.
const STATE_RESERVE: u64 = 4 << 20;

/// Serves the uploads of a node.
pub(crate) struct NodeUploads {
    pub(crate) data_dir: PathBuf,
    pub(crate) node: ForNode,
    /// `None` if the agent does not run the pods of bundles.
    pub(crate) bundles: Option<BundlesConfig>,
    /// `husk.requireSignedBundles`.
    pub(crate) signed_only: bool,
    pub(crate) host_paths: HostPaths,
    pub(crate) objects: Objects,
    pub(crate) retention: Arc<Retention>,
    /// Disk space that the uploads in progress have claimed.
    pub(crate) claimed: AtomicU64,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// A dry run, which removes nothing.
    Check,
    Import,
}

/// Disk space that other uploads cannot count on until this is dropped.
struct Claim<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Uploads for NodeUploads {
    fn allows_path(&self, path: &str) -> bool {
        self.host_paths.decide(Path::new(path), PathUse::Image { base: &self.data_dir }).is_ok()
    }

    fn check(&self, upload: &Upload) -> Result<Value, ApiError> {
        self.check_policy(upload)?;

        let is_stored = match &upload.kind {
            UploadKind::Module(digest) | UploadKind::Directory(digest) => {
                // In this order, a stored module stays for as long as an existing object refers to it.
                self.retention.refresh().map_err(store_error)?;
                self.store().has_upload(Path::new(&upload.name), parse_digest(digest)?).map_err(store_error)?
            }
            UploadKind::Bundle { .. } => false,
        };
        if !is_stored {
            self.claim_space(upload, Purpose::Check)?;
        }
        Ok(json!({"stored": is_stored}))
    }

    fn import(&self, upload: &Upload, content: &mut dyn Read) -> Result<Value, ApiError> {
        self.check_policy(upload)?;
        let _claim = self.claim_space(upload, Purpose::Import)?;

        let (format, digest) = match &upload.kind {
            UploadKind::Module(digest) => (UploadFormat::Module, digest),
            UploadKind::Directory(digest) => (UploadFormat::Directory, digest),
            UploadKind::Bundle { signed_only, allow_downgrade } => {
                let trust = self.trust()?.signed_only(self.signed_only || *signed_only);
                return self.import_bundle(upload, &trust.allow_downgrade(*allow_downgrade), content);
            }
        };

        let name = Path::new(&upload.name);
        self.store().import_upload(name, format, parse_digest(digest)?, upload.size, content).map_err(store_error)?;
        Ok(json!({"stored": true}))
    }
}

impl NodeUploads {
    fn store(&self) -> ImageStore {
        ImageStore::of(&self.data_dir)
    }

    /// Rejects a module that this node would never run.
    fn check_policy(&self, upload: &Upload) -> Result<(), ApiError> {
        let name = &upload.name;
        match upload.kind {
            UploadKind::Bundle { .. } => Ok(()),
            _ if self.signed_only => Err(store_error(StoreError::NotSigned { path: name.into() })),
            _ if !self.node.has_compiler => Err(ApiError::bad_request(format!(
                "{name}: this node has no compiler; import a signed bundle from `husk bundle build --target`"
            ))),
            _ => Ok(()),
        }
    }

    fn claim_space(&self, upload: &Upload, purpose: Purpose) -> Result<Claim<'_>, ApiError> {
        let Upload { name, size, kind } = upload;
        let (limit, copies) = match kind {
            UploadKind::Module(_) => {
                // Validation reads a module into memory.
                let memory = husk_node::host::machine::memory().map_or(u64::MAX, |memory| memory.available / 2);
                (Image::MAX_MODULE.min(memory), 1)
            }
            // An archive is on the disk together with its contents.
            UploadKind::Directory(_) | UploadKind::Bundle { .. } => (MAX_UPLOADED_ARCHIVE, 2),
        };
        if *size > limit {
            let message = format!("{name}: {size} bytes exceed this node's limit of {limit} bytes; make it smaller");
            return Err(ApiError::new(413, "RequestEntityTooLarge", message));
        }

        let needed = size * copies;
        let others = self.claimed.fetch_add(needed, Ordering::Relaxed);
        let claim = Claim { total: &self.claimed, bytes: needed };

        let store = self.store();
        let lacking = || store.free_space().map_or(0, |free| (needed + others + STATE_RESERVE).saturating_sub(free));

        // As in a local import, unused images make way for a bundle. They stay if that would not be enough.
        if matches!(kind, UploadKind::Bundle { .. }) && lacking() > 0 && lacking() <= self.unused_bytes()? {
            match purpose {
                Purpose::Check => return Ok(claim),
                Purpose::Import => store.prune().map_err(store_error)?,
            };
        }

        match lacking() {
            0 => Ok(claim),
            lacking => Err(disk_full(&format!("{name}: needs {needed} bytes, and the disk lacks {lacking}"))),
        }
    }

    fn unused_bytes(&self) -> Result<u64, ApiError> {
        self.retention.refresh().map_err(store_error)?;

        let images = self.store().list().map_err(store_error)?;
        Ok(images.iter().filter(|image| !image.in_use).map(|image| image.bytes).sum())
    }

    /// Reads the node's trusted keys.
    fn trust(&self) -> Result<Trust, ApiError> {
        let config = self.bundles.as_ref().ok_or_else(ApiError::no_such_path)?;
        let (trust, problems) = Trust::read(&managed_keys_or(config.keys.clone(), &self.data_dir));

        for problem in problems {
            self.record(to_node_event(&InboxEvent::InvalidKey(problem)));
        }
        Ok(trust)
    }

    fn import_bundle(&self, upload: &Upload, trust: &Trust, content: &mut dyn Read) -> Result<Value, ApiError> {
        let name = Path::new(&upload.name);
        let received = self.store().receive(name, upload.size, content).map_err(store_error)?;
        let path = received.path();

        let mut error = match take(&path, &self.data_dir, trust, &self.node) {
            Ok(taken) => {
                let report = bundle_report(&taken);
                self.record(to_node_event(&InboxEvent::Imported(name.into(), Box::new(taken))));
                return Ok(report);
            }
            Err(BundleError::Layout(error)) => store_error(error),
            Err(error) => ApiError::bad_request(error.to_string()),
        };

        // The staging directory means nothing to the user.
        error.message = error.message.replace(&*path.to_string_lossy(), &upload.name);
        self.record(NodeEvent::warning("BundleRefused", format!("bundle rejected, and nothing was changed: {error}")));
        Err(error)
    }

    fn record(&self, event: NodeEvent) {
        let objects = self.objects.clone();
        let node = self.node.name.clone();
        tokio::spawn(named(
            "an upload's event",
            async move { node_events::record(&objects, &node, vec![event]).await },
        ));
    }
}

fn bundle_report(taken: &TakenBundle) -> Value {
    let images: Value = (taken.images.iter())
        .map(|image| json!({"digest": image.digest.to_string(), "names": image.names, "notes": image.notes}))
        .collect();
    let replaces = taken.replaces.map(|digest| digest.to_string());

    json!({"images": images, "pods": taken.pods, "summary": taken.to_string(), "replaces": replaces})
}

fn parse_digest(text: &str) -> Result<Digest, ApiError> {
    text.parse().map_err(|error| ApiError::bad_request(format!("digest: {error}")))
}

fn store_error(error: StoreError) -> ApiError {
    let message = error.to_string();
    match error {
        StoreError::Io { source, .. } => match source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => disk_full(&message),
            _ => ApiError::internal(message),
        },
        _ => ApiError::bad_request(message),
    }
}

fn disk_full(cause: &str) -> ApiError {
    ApiError::new(507, "InsufficientStorage", format!("{cause}; free some space on the node's disk"))
}
