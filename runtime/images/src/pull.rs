//! Resolves a container's image, and pulls it if necessary.
//!
//! A name is resolved in this order: a user-defined mapping, a path if it has the form of one, the image that the
//! pod was shipped with, an image in the store, a well-known name such as `busybox` (which stands for a guest, a Wasm program that ships with Husk), and a file next
//! to the manifest. Only store images are pulled, because a local file is always current. They are pulled first from
//! the local sources and then from the registry in the name.

mod authorization;
mod fetch;
pub(crate) mod key_removal;
mod paths;
mod retention;
mod shipped;
mod signed_only;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{self, Arc, PoisonError};

use husk_core::io::PodUid;
use husk_core::reasons;
use husk_core::spec::PullPolicy;
use husk_engine::{Image, ImageError, Metering};
use husk_util::task::BoxFuture;
use tokio::task::JoinError;

use self::authorization::Evidence;
use self::fetch::SourceLookup;
use crate::access::{ImageAccess, Login, Workload};
use crate::binding::Shipment;
use crate::bundle::trust::is_revoked;
use crate::config::ImagesConfig;
use crate::digest::Digest;
use crate::error::StoreError;
use crate::host_paths::HostPaths;
use crate::lease::Lease;
use crate::limiter::{ImageLocks, PullLimiter, RateLimits, Refusals, RegistryBackoff};
use crate::names::{ImageTable, Resolution, former_alias, is_agent_state};
use crate::pin::ModulePin;
use crate::reference::Reference;
use crate::registry::access::RegistryAccess;
use crate::registry::{Keyring, PullErrorKind, Registries};
use crate::store::{ImageStore, LeasedImage};

/// The agent's image manager.
#[derive(Clone, Debug)]
pub struct Images {
    inner: Arc<Inner>,
    linux: LinuxImages,
    host_paths: Arc<HostPaths>,
    /// The names that keep their former aliases.
    aliased: Vec<String>,
    /// Set in the handle for a pod from a bundle.
    shipment: Option<Arc<Shipment>>,
    /// Set in the handle for a pod.
    workload: Option<Workload>,
}

/// The treatment of an image whose config declares Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinuxImages {
    /// It is downloaded, because it may contain a module.
    Inspected,
    Skipped,
}

#[derive(Debug)]
struct Inner {
    settings: sync::RwLock<Arc<Settings>>,
    access: RegistryAccess,
    store: ImageStore,
    data_dir: PathBuf,
    /// `requireSignedBundles`, as configured when the agent started.
    signed_only: bool,
    image_locks: ImageLocks,
    backoff: RegistryBackoff,
    rate_limits: RateLimits,
    refusals: Refusals,
    /// Leases on the images of the pods on this node, whether or not they have started.
    reserved: sync::Mutex<BTreeMap<PodUid, Vec<Arc<Lease>>>>,
    /// Garbage collection is paused while a clone of this exists.
    pause: Arc<()>,
    is_importing: Arc<AtomicBool>,
}

/// Settings that can be replaced while the agent runs.
#[derive(Debug)]
struct Settings {
    table: ImageTable,
    config: ImagesConfig,
    limiter: PullLimiter,
}

/// Caller-specific context of a pull.
pub struct PullContext {
    /// Registry credentials.
    pub keys: Keyring,
    /// Callback for progress events.
    pub on_event: Box<dyn Fn(PullEvent) + Send + Sync>,
}

/// A progress event of a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullEvent {
    /// A registry pull has started.
    Started,
    /// The pull failed for this reason, and the image already on the node is used.
    FailedWithFallback(String),
}

impl PullContext {
    /// Creates a context with these credentials that ignores progress events.
    pub fn with(keys: Keyring) -> Self {
        Self { keys, on_event: Box::new(|_| {}) }
    }
}

/// An image that a container can be started from.
#[derive(Clone, Debug)]
pub struct ResolvedImage {
    /// The program and files that a container runs.
    pub image: Image,
    /// The container's `imageID`.
    pub id: String,
    /// Size in bytes if the image was pulled, or `None` if it was already on the node.
    pub pulled: Option<u64>,
    /// The manifest digest and the access of an image that a name has resolved to in the store.
    pub(crate) access: Option<(Digest, ImageAccess)>,
    /// Lease that keeps the image in the store.
    pub(crate) _lease: Option<Arc<Lease>>,
}

/// Error returned when a container's image is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ImageUnavailable {
    /// Reason for the container's waiting state.
    pub reason: &'static str,
    /// Explanation for the container status.
    pub message: String,
}

impl Images {
    /// Creates the image manager for the store in `data_dir`.
    pub fn new(
        table: ImageTable,
        config: ImagesConfig,
        data_dir: &Path,
        metering: Metering,
        access: RegistryAccess,
    ) -> Self {
        let (limiter, signed_only) = (PullLimiter::new(max_parallel_pulls(&config)), config.signed_only);
        let settings = sync::RwLock::new(Arc::new(Settings { table, config, limiter }));
        let (store, reserved) = (ImageStore::of(data_dir).for_metering(metering), sync::Mutex::default());
        let (image_locks, backoff) = (ImageLocks::default(), RegistryBackoff::default());
        let (data_dir, rate_limits) = (data_dir.to_owned(), RateLimits::default());
        let inner = Inner {
            settings,
            access,
            store,
            data_dir,
            signed_only,
            image_locks,
            backoff,
            rate_limits,
            refusals: Refusals::default(),
            reserved,
            pause: Arc::default(),
            is_importing: Arc::default(),
        };
        Self {
            inner: Arc::new(inner),
            linux: LinuxImages::Inspected,
            host_paths: Arc::default(),
            aliased: Vec::new(),
            shipment: None,
            workload: None,
        }
    }

    /// Returns a handle whose pulls refuse a large Linux image without downloading its layers.
    #[must_use]
    pub fn skipping_linux(self) -> Self {
        Self { linux: LinuxImages::Skipped, ..self }
    }

    /// Returns a handle for which these names keep the aliases that they had before Husk 0.7.
    #[must_use]
    pub fn with_former_aliases(self, aliased: Vec<String>) -> Self {
        Self { aliased, ..self }
    }

    /// Sets the keys that are trusted to sign pulled images: PEM files, or directories of them. Each pull reads them.
    ///
    /// A stored image whose key is not among them counts as unsigned.
    pub fn set_trusted_keys(&self, paths: Vec<PathBuf>) {
        self.inner.store.trust_only(paths, is_revoked);
    }

    /// Returns the flag to set while bundles are about to be imported. An absent image then does not count as unsigned.
    pub fn importing_flag(&self) -> Arc<AtomicBool> {
        self.inner.is_importing.clone()
    }

    /// Opens a stored image, unless it lacks a signature that the node requires.
    fn open_permitted(&self, reference: &Reference) -> Result<Option<LeasedImage>, StoreError> {
        Ok(self.inner.store.open_leased(reference)?.filter(|held| self.is_permitted(held)))
    }

    fn is_permitted(&self, held: &LeasedImage) -> bool {
        let has_lost_code = held.removed_key.is_some() && !husk_engine::can_compile();
        held.is_signed || !(self.inner.signed_only || has_lost_code)
    }

    /// Replaces the name table and the configuration. Pulls in progress keep the previous ones.
    pub fn set(&self, table: ImageTable, config: ImagesConfig) {
        let mut settings = self.inner.settings.write().unwrap_or_else(PoisonError::into_inner);
        let limiter = settings.limiter.with_limit(max_parallel_pulls(&config));
        *settings = Arc::new(Settings { table, config, limiter });
    }

    fn settings(&self) -> Arc<Settings> {
        self.inner.settings.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the named image, pulling it if the policy requires. `base` is the directory of the manifest. The upload that
    /// `pin` names is preferred to the file that `name` is the path of. `cause` is set if a pull from the registry fails.
    pub fn ensure<'a>(
        &'a self,
        name: &'a str,
        pin: Option<ModulePin>,
        base: &'a Path,
        policy: PullPolicy,
        context: &'a PullContext,
        cause: &'a mut Option<PullErrorKind>,
    ) -> BoxFuture<'a, Result<ResolvedImage, ImageUnavailable>> {
        Box::pin(async move {
            let (workload, logins) = (self.workload, context.keys.pod_logins());
            let request = PullRequest { name: name.to_owned(), pin, base: base.to_owned(), policy, workload, logins };
            let (images, settings, owned_request) = (self.clone(), self.settings(), request.clone());

            // A path may be on a volume that hangs. Its lookups then occupy one thread, however many pods are replaced.
            let path_lock =
                if ImageTable::is_path(name) { Some(self.inner.image_locks.acquire(&name).await) } else { None };
            let find = move || {
                let _path_lock = path_lock;
                images.find_authorized(&owned_request, &settings)
            };
            let found = match blocking(find).await? {
                LocalLookup::Found(found) => *found,
                LocalLookup::NeedsPull(reference) => {
                    let pulled = self.pull(request.clone(), reference, context, cause).await;
                    let (images, request) = (self.clone(), request.clone());
                    match self.shipment {
                        Some(_) => blocking(move || images.unless_shipped(&request, pulled)).await?,
                        None => pulled?,
                    }
                }
            };

            self.record_run(&request, &found).await;
            Ok(found)
        })
    }

    /// Pulls an image from the local sources or its registry, or else returns the one that is on the node.
    async fn pull(
        &self,
        request: PullRequest,
        reference: Reference,
        context: &PullContext,
        cause: &mut Option<PullErrorKind>,
    ) -> Result<ResolvedImage, ImageUnavailable> {
        // Serialize pulls of the same image, so that later callers find it present, and apply the configured limit on
        // parallel pulls.
        let settings = self.settings();
        let _image_lock = self.inner.image_locks.acquire(&reference).await;
        let _permit = settings.limiter.acquire().await;
        let (images, owned_request) = (self.clone(), request.clone());
        let (sources, named) = (settings.clone(), reference.clone());
        let lookup = blocking(move || images.pull_from_sources(&owned_request, &named, &sources)).await?;
        let mut lookup = match lookup {
            SourceLookup { fetched: Some(found), .. } => return Ok(found),
            lookup => lookup,
        };

        let mut failure = None;
        if let Some(registries) = settings.registries(&reference, lookup.guest.is_ok())
            && !(lookup.present.is_some() && self.inner.backoff.is_unreachable(reference.registry()))
        {
            (context.on_event)(PullEvent::Started);
            let failure = match self.pull_from_registry(&reference, registries, &lookup, context).await {
                Ok(found) => return Ok(found),
                Err(error) => failure.insert(error),
            };

            *cause = Some(failure.why);
            if let Some(found) = lookup.present.take_if(|_| failure.why == PullErrorKind::Denied) {
                let (images, request) = (self.clone(), request.clone());
                let authorized = move || Ok::<_, ImageUnavailable>(images.authorized(&request, found, Evidence::Run));
                lookup.present = blocking(authorized).await?;
            }
            if lookup.present.is_some() {
                (context.on_event)(PullEvent::FailedWithFallback(failure.message.clone()));
            }
        }

        let images = self.clone();
        blocking(move || lookup.fallback(failure, &|path| images.open_file(&request, path))).await
    }

    /// Like `find_local`, but a pod must pull a stored image for which it has no known credentials.
    fn find_authorized(&self, request: &PullRequest, settings: &Settings) -> Result<LocalLookup, ImageUnavailable> {
        let found = match self.find_local(request, settings)? {
            LocalLookup::Found(found) if !request.may_use(&found, Evidence::CredentialsOrRun) => found,
            lookup => return Ok(lookup),
        };

        match request.name.parse() {
            Ok(reference) if request.policy != PullPolicy::Never => Ok(LocalLookup::NeedsPull(reference)),
            _ => match self.authorized(request, *found, Evidence::CredentialsOrRun) {
                Some(found) => Ok(LocalLookup::Found(Box::new(found))),
                // The pod's status has only the kubelet's message for an absent image.
                None => Err(request.unauthorized()).inspect_err(|error| tracing::warn!("{error}")),
            },
        }
    }

    /// Returns the image if it is already on the node, unless the policy requires checking for a newer one.
    fn find_local(&self, request: &PullRequest, settings: &Settings) -> Result<LocalLookup, ImageUnavailable> {
        let by_name = || self.find_by_name(request, settings);
        if self.shipment.is_some()
            && request.policy == PullPolicy::Always
            && let Ok(pull @ LocalLookup::NeedsPull(_)) = by_name()
        {
            return Ok(pull);
        }

        self.find_shipped(request)?.map_or_else(by_name, |found| Ok(LocalLookup::Found(Box::new(found))))
    }

    /// Like `find_local`, but ignores the pod's shipment.
    fn find_by_name(&self, request: &PullRequest, settings: &Settings) -> Result<LocalLookup, ImageUnavailable> {
        let PullRequest { name, base, policy, .. } = request;
        let here = |found| Ok(LocalLookup::Found(Box::new(found)));
        if self.inner.signed_only {
            let is_importing = self.inner.is_importing.load(Ordering::Acquire);
            let if_absent = if is_importing { signed_only::awaited } else { signed_only::absent };
            let found = signed_only::find(name, base, &settings.table, &self.inner.store, if_absent, &|| {
                self.guest(request, &settings.table)
            });
            let wants_pull = *policy == PullPolicy::Always || *policy == PullPolicy::IfNotPresent && found.is_err();
            let registries = settings.config.registries.as_ref().filter(|_| wants_pull);
            return match registries
                .and_then(|registries| signed_only::pullable(name, base, &settings.table, registries))
            {
                Some(reference) => Ok(LocalLookup::NeedsPull(reference)),
                None => found.and_then(here),
            };
        }

        if ImageTable::is_path(name) && settings.table.user_mapping(name).is_none() {
            return self.find_path(request).and_then(here);
        }

        let open_file = |path| self.open_file(request, path);
        let reference = match settings.table.classify(name, base) {
            Resolution::File(path) => return here(open(path)?),
            Resolution::MissingFile(message) => return Err(missing(*policy, message)),
            Resolution::Name(reference) => reference,
            Resolution::InvalidReference { invalid, beside } => {
                let invalid = ImageUnavailable { reason: reasons::INVALID_IMAGE_NAME, message: invalid };
                let beside = beside.filter(|_| self.may_be_file(request));
                return beside.ok_or(invalid).and_then(open_file).and_then(here);
            }
        };
        let guest = self.guest(request, &settings.table);
        let can_pull = *policy != PullPolicy::Never
            && (!settings.config.sources.is_empty() || settings.registries(&reference, guest.is_ok()).is_some());
        if can_pull && *policy == PullPolicy::Always {
            return Ok(LocalLookup::NeedsPull(reference));
        }
        match self.open_permitted(&reference) {
            Ok(Some(held)) => here(present(&reference, held)),
            // A damaged image may be repaired by pulling it again.
            Ok(None) | Err(_) if can_pull => Ok(LocalLookup::NeedsPull(reference)),
            Ok(None) => here(guest.map_err(|message| missing(*policy, message)).and_then(open_file)?),
            Err(error) => Err(damaged(&error)),
        }
    }

    /// Like [`ImageTable::guest`], but ignores a file that the pod may not use.
    fn guest(&self, request: &PullRequest, table: &ImageTable) -> Result<PathBuf, String> {
        let PullRequest { name, base, .. } = request;
        if let Some(guest) = former_alias(name).filter(|_| self.aliased.contains(name)) {
            return table.guest_of_node(guest);
        }
        if self.may_be_file(request) { table.guest(name, base) } else { table.guest_of_node(name) }
    }

    /// Returns whether a name that does not have the form of a path may resolve to a file beside the manifest.
    fn may_be_file(&self, request: &PullRequest) -> bool {
        let PullRequest { name, base, .. } = request;
        !self.inner.signed_only && self.decide(request).is_ok() && !is_agent_state(name, base, &self.inner.data_dir)
    }
}

impl From<ImageError> for ImageUnavailable {
    fn from(error: ImageError) -> Self {
        Self { reason: reasons::ERR_IMAGE_PULL, message: error.to_string() }
    }
}

impl Settings {
    /// Returns the registry settings if the image's registry should be contacted. A configured registry always is. An
    /// unlisted one is skipped if the name resolves to a guest, or if it has no registry and thus names a Linux image.
    fn registries(&self, image: &Reference, has_guest: bool) -> Option<&Registries> {
        let registries = self.config.registries.as_ref()?;
        let is_pullable = !has_guest && !image.is_official();
        (registries.is_configured(image.registry()) || is_pullable).then_some(registries)
    }
}

/// Parameters of a request for an image.
#[derive(Clone)]
struct PullRequest {
    name: String,
    /// Digest of the upload that stands for the path `name`.
    pin: Option<ModulePin>,
    base: PathBuf,
    policy: PullPolicy,
    workload: Option<Workload>,
    /// The logins in the pod's Secrets.
    logins: Vec<Login>,
}

/// Result of looking for an image on the node.
enum LocalLookup {
    Found(Box<ResolvedImage>),
    /// The image must be pulled.
    NeedsPull(Reference),
}

pub(super) fn open(path: PathBuf) -> Result<ResolvedImage, ImageUnavailable> {
    let image = super::recent_files::get_or_open(&path, || super::builtin::open(&path))?;
    Ok(ResolvedImage { id: image.id().to_owned(), image, pulled: None, access: None, _lease: None })
}

/// Describes a stored image that was already on the node.
pub(super) fn present(reference: &Reference, held: LeasedImage) -> ResolvedImage {
    let access = Some((held.digest, held.access));
    ResolvedImage { id: reference.image_id(held.digest), image: held.image, pulled: None, access, _lease: held.lease }
}

fn missing(policy: PullPolicy, message: String) -> ImageUnavailable {
    let reason = match policy {
        PullPolicy::Never => reasons::ERR_IMAGE_NEVER_PULL,
        PullPolicy::Always | PullPolicy::IfNotPresent => reasons::ERR_IMAGE_PULL,
    };
    ImageUnavailable { reason, message }
}

pub(super) fn damaged(error: &StoreError) -> ImageUnavailable {
    ImageUnavailable { reason: reasons::IMAGE_INSPECT_ERROR, message: error.to_string() }
}

/// Returns the maximum number of parallel pulls. The default is one, as in the kubelet, because concurrent pulls slow
/// each other down.
fn max_parallel_pulls(config: &ImagesConfig) -> Option<NonZeroU32> {
    config.registries.as_ref().map_or(NonZeroU32::new(1), |registries| registries.parallel)
}

/// Runs blocking disk I/O on the blocking thread pool.
async fn blocking<T: Send + 'static, E: From<JoinError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    husk_util::task::spawn_blocking(work).await?
}

impl From<JoinError> for ImageUnavailable {
    fn from(error: JoinError) -> Self {
        Self { reason: reasons::ERR_IMAGE_PULL, message: error.to_string() }
    }
}
