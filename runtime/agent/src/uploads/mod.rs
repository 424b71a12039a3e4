//! Imports the modules and bundles that arrive through the API.

pub(crate) mod retention;

use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use husk_apiserver::{ApiError, BundleAction, BundleCommand, Objects, Upload, UploadKind, Uploads};
use husk_engine::Image;
use husk_images::bundle::{BundleError, ForNode, Installer, ObjectId, Outcome, Report, SavedStatus, Trust};
use husk_images::{Digest, HostPaths, ImageStore, MAX_UPLOADED_ARCHIVE, Order, PathUse, StoreError, UploadFormat};
use serde_json::{Value, json};
use tokio::sync::watch;

use self::retention::Retention;
use crate::node_events::{self, NodeEvent};
use crate::sources::bundles::inbox::{BundlesConfig, InboxEvent};
use crate::sources::bundles::to_node_event;
use crate::sources::owners::Owners;
use crate::sources::rehearsals::Rehearser;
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
    pub(crate) owners: Owners,
    pub(crate) releases: watch::Receiver<SavedStatus>,
    pub(crate) rehearser: Rehearser,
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
        // An earlier agent would ignore the request for a comparison, and import the bundle.
        Ok(match upload.kind {
            UploadKind::Bundle { .. } => json!({"stored": is_stored, "compares": true, "stages": true}),
            UploadKind::Module(_) | UploadKind::Directory(_) => json!({"stored": is_stored}),
        })
    }

    fn import(&self, upload: &Upload, content: &mut dyn Read) -> Result<Value, ApiError> {
        self.check_policy(upload)?;
        let is_comparison = matches!(upload.kind, UploadKind::Bundle { action: BundleAction::Compare, .. });
        let _claim = self.claim_space(upload, if is_comparison { Purpose::Check } else { Purpose::Import })?;

        let (format, digest) = match &upload.kind {
            UploadKind::Module(digest) => (UploadFormat::Module, digest),
            UploadKind::Directory(digest) => (UploadFormat::Directory, digest),
            UploadKind::Bundle { signed_only, allow_downgrade, action } => {
                let trust = self.trust()?;
                let trust = if self.signed_only || *signed_only { trust.signed_only(true) } else { trust };
                return self.import_bundle(upload, &trust.allow_downgrade(*allow_downgrade), *action, content);
            }
        };

        let name = Path::new(&upload.name);
        self.store().import_upload(name, format, parse_digest(digest)?, upload.size, content).map_err(store_error)?;
        Ok(json!({"stored": true}))
    }

    fn list_bundles(&self) -> Result<Value, ApiError> {
        let status = self.releases.borrow().clone();
        Ok(json!({"items": status.installed(&self.data_dir).map_err(store_error)?}))
    }

    fn owner_of(&self, kind: &str, namespace: &str, name: &str) -> Value {
        let id = ObjectId { kind: kind.into(), namespace: namespace.into(), name: name.into() };
        json!({"owner": self.owners.owner_of(&id, &self.node)})
    }

    fn remove_bundle(&self, name: &str, signed_only: bool) -> Result<Value, ApiError> {
        let trust = self.trust()?.signed_only(signed_only);
        let effect = found(name, self.with_installer(|installer| installer.remove(name, &trust)))?;

        let message = format!("removed the bundle {name}{}", effect.to_suffix());
        tracing::info!("{message}");
        self.record(NodeEvent::normal("BundleRemoved", message));
        Ok(json!(effect))
    }

    fn command_bundle(&self, name: &str, command: BundleCommand, signed_only: bool) -> Result<Value, ApiError> {
        let trust = self.trust()?.signed_only(signed_only);
        let status = self.releases.borrow().clone();
        let order = match command {
            BundleCommand::Switch => Order::Run,
            BundleCommand::RollBack => Order::RollBack,
        };

        Ok(json!(found(name, self.with_installer(|installer| installer.request(name, order, &status, &trust)))?))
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
        let (trust, problems) = config.policy().trust(&self.data_dir);

        for problem in problems {
            self.record(InboxEvent::InvalidKey(problem).into_node_event());
        }
        Ok(trust)
    }

    fn with_installer<T>(&self, work: impl FnOnce(Installer<'_>) -> T) -> T {
        self.owners.with_installer(&self.data_dir, &self.node, work)
    }

    fn import_bundle(
        &self,
        upload: &Upload,
        trust: &Trust,
        action: BundleAction,
        content: &mut dyn Read,
    ) -> Result<Value, ApiError> {
        let name = Path::new(&upload.name);
        let received = self.store().receive(name, upload.size, content).map_err(store_error)?;
        let path = received.path();

        let result = self.with_installer(|installer| match action {
            BundleAction::Import => installer.import(&path, trust),
            BundleAction::Stage => Installer { order: Order::Stage, ..installer }.import(&path, trust),
            BundleAction::Compare => {
                installer.dry_run(&path, trust, &|name, text| self.rehearser.check(name, text, &self.node))
            }
        });
        let result = result.map(|(taken, effect)| Report::new(&taken, effect)).map_err(|error| {
            // The staging directory means nothing to the user.
            let mut error = bundle_error(error);
            error.message = error.message.replace(&*path.to_string_lossy(), &upload.name);
            error
        });

        if action != BundleAction::Compare {
            let outcome =
                result.as_ref().map_or_else(|error| Outcome::refused(error), |it| Outcome::imported(name, it));
            self.record(to_node_event(outcome));
        }
        result.map(|report| json!(report))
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

/// Converts the result of a command about the installed bundle `name`.
fn found<T>(name: &str, result: Result<Option<T>, BundleError>) -> Result<T, ApiError> {
    match result {
        Ok(Some(value)) => Ok(value),
        Ok(None) => {
            let message = format!("no bundle `{name}`; list installed bundles with `husk bundle ls`");
            Err(ApiError::new(404, "NotFound", message))
        }
        Err(BundleError::NotSigned { .. }) => {
            let message = format!("the bundle {name} has no trusted signature; ask a cluster-admin to do this");
            Err(ApiError::new(403, "Forbidden", message))
        }
        Err(error) => Err(bundle_error(error)),
    }
}

fn bundle_error(error: BundleError) -> ApiError {
    match error {
        BundleError::Layout(error) => store_error(error),
        error => ApiError::bad_request(error.to_string()),
    }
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
