//! A self-contained request to pull one image.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_engine::FuelCounter;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::access::RegistryAccess;
use super::config::Registries;
use super::failure::{Failure, PullErrorKind, PullFailure};
use super::keyring::Keyring;
use super::proxy::ProxySettings;
use crate::access::Login;
use crate::code::metering_name;
use crate::{Digest, ImageStore, Imported, Reference, files};

/// Maximum size in bytes of the file with a client certificate.
const MAX_IDENTITY_BYTES: u64 = 1 << 20;

/// The manifest digest of a stored image, and the keys in PEM whose signatures of it are wanted.
pub(crate) type SignatureQuery = (Digest, String);

/// A request to pull an image into a store.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pull {
    /// Fully qualified image name.
    pub(super) image: String,
    /// Directory of the store.
    pub(super) store: PathBuf,
    /// Whether to use plain HTTP.
    pub(super) insecure: bool,
    /// PEM certificates of the CAs that verify the registry.
    pub(super) ca: Option<String>,
    /// Credentials to try, in order.
    pub(super) logins: Vec<Login>,
    /// Descriptions of the credentials that were unusable.
    pub(super) problems: Vec<String>,
    /// Timeout for a response from the registry.
    pub(super) answer: Duration,
    /// Maximum time without received data during a download.
    pub(super) idle: Duration,
    /// Absolute paths of the keys whose signatures make precompiled code acceptable.
    pub(super) trusted_keys: Vec<PathBuf>,
    /// Name of the metering mode that precompiled code must have.
    pub(super) metering: String,
    #[serde(default)]
    pub(super) uses_wasmtime_fuel: bool,
    /// The failure of an earlier pull of this name whose download was unusable.
    #[serde(default)]
    pub(crate) refused: Option<Failure>,
    /// Set if only signatures are fetched, and no image.
    #[serde(default)]
    pub(crate) signatures_of: Option<SignatureQuery>,
    /// Whether an image that appears to hold only Linux programs is refused before its layers are downloaded.
    #[serde(default)]
    pub(crate) skips_linux: bool,
    /// The client certificate and its key, in PEM.
    #[serde(default)]
    pub(super) identity: Option<String>,
    /// The proxy to try first.
    #[serde(default)]
    pub(super) proxy: Option<ProxySettings>,
    /// The name and the settings with which a mirror is tried first.
    #[serde(default)]
    pub(super) mirror: Option<Box<Self>>,
    /// Whether a child process must confine itself, because its parent has.
    #[serde(default)]
    pub(super) is_confined: bool,
}

/// Progress of a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Number of bytes downloaded.
    pub done: u64,
    /// Total size in bytes of the blobs that the store lacked at the start.
    pub total: u64,
}

impl Pull {
    pub(super) fn fuel_counter(&self) -> FuelCounter {
        if self.uses_wasmtime_fuel { FuelCounter::Wasmtime } else { FuelCounter::default() }
    }

    /// Creates a request from the settings of the image's registry. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if a configured file is unusable, or if this node requires signatures and the registry is not listed.
    pub fn new(
        store: &ImageStore,
        image: &Reference,
        registries: &Registries,
        keys: &Keyring,
        access: &RegistryAccess,
    ) -> Result<Self, PullFailure> {
        let mirrored = access.mirrored(image);
        if !registries.is_configured(image.registry()) && mirrored.is_none() {
            store.check_signed(Path::new(&image.to_string()), None)?;
        }
        let dir = std::path::absolute(store.folder());
        let dir = dir.map_err(|error| PullFailure::from_io(store.folder(), &error))?;
        let metering = metering_name(store.metering()).to_owned();
        let mirror =
            mirrored.map(|name| Self::without_store(&name, registries, keys, access).map(Box::new)).transpose()?;
        Ok(Self { store: dir, metering, mirror, ..Self::without_store(image, registries, keys, access)? })
    }

    /// Creates a request that has only the settings for reaching the registry.
    pub(super) fn without_store(
        image: &Reference,
        registries: &Registries,
        keys: &Keyring,
        access: &RegistryAccess,
    ) -> Result<Self, PullFailure> {
        let config = registries.config_for(image.registry());
        let node = |message: String| PullFailure::new(PullErrorKind::Node, message);
        let uplink = access.uplink.trusting(config.ca_file.as_deref());
        let ca = uplink.read_roots().map_err(|error| node(format!("caFile of registry {}: {error}", config.host)))?;
        if let Some((path, text)) = config.ca_file.as_ref().zip(ca.as_ref())
            && !text.contains("-----BEGIN CERTIFICATE-----")
        {
            return Err(node(format!(
                "caFile of registry {}: {}: no certificates in PEM",
                config.host,
                path.display()
            )));
        }

        let identity = access.client_certificates.get(image.registry()).map(|path| {
            let bytes = files::read(path, MAX_IDENTITY_BYTES);
            let wrong = |error| node(format!("husk.registryClientCertificates: {}: {error}", path.display()));
            bytes.map(|bytes| husk_util::pem::normalize(&bytes)).map_err(wrong)
        });

        let mut keys = keys.clone();
        registries.credentials.iter().for_each(|path| keys.add_file(path));
        keys.ask_helper(image);
        Ok(Self {
            image: image.to_string(),
            store: PathBuf::new(),
            insecure: config.insecure,
            ca,
            logins: keys.lookup(image),
            problems: keys.problems().to_vec(),
            answer: registries.patience,
            idle: registries.patience,
            trusted_keys: Vec::new(),
            metering: String::new(),
            uses_wasmtime_fuel: access.fuel_counter == FuelCounter::Wasmtime,
            refused: None,
            skips_linux: false,
            signatures_of: None,
            identity: identity.transpose()?,
            proxy: ProxySettings::from_uplink(&uplink),
            mirror: None,
            #[cfg(target_os = "linux")]
            is_confined: husk_confine::is_confined(),
            #[cfg(not(target_os = "linux"))]
            is_confined: false,
        })
    }

    /// Accepts the precompiled code of an image that one of these keys has signed. A path is a PEM file, or a directory
    /// of them.
    #[must_use]
    pub fn with_trusted_keys(mut self, paths: &[PathBuf]) -> Self {
        self.trusted_keys = paths.iter().filter_map(|path| std::path::absolute(path).ok()).collect();
        self
    }

    /// Returns the logins in the order in which they are tried. `None` stands for anonymous access.
    #[cfg(feature = "pull")]
    pub(super) fn logins_to_try(&self) -> Vec<Option<&Login>> {
        match self.logins.as_slice() {
            [] => vec![None],
            logins => logins.iter().map(Some).collect(),
        }
    }

    /// Limits the time that the registry may take to respond to a request.
    #[must_use]
    pub(crate) fn with_response_timeout(mut self, timeout: Duration) -> Self {
        self.answer = self.answer.min(timeout);
        self.mirror = self.mirror.map(|mirror| Box::new(mirror.with_response_timeout(timeout)));
        self
    }

    /// Returns the user names that the pull tries. A registry applies its rate limits per user.
    pub(crate) fn users(&self) -> Vec<String> {
        self.logins.iter().map(|login| login.username.clone()).collect()
    }

    /// Runs the pull on the current thread. Downloaded data is kept if it fails.
    ///
    /// # Errors
    /// Returns the reason why the pull failed.
    pub fn run(&self, progress: &mut dyn FnMut(Progress)) -> Result<Imported, PullFailure> {
        self.run_until(None, progress).map_err(|failure| failure.reported)
    }

    /// Runs the pull on a blocking thread of this process. Dropping the future cancels it.
    pub(crate) async fn run_in_process(self) -> Result<Imported, Failure> {
        let (cancel_guard, cancelled) = oneshot::channel();
        let done = husk_util::task::spawn_blocking(move || self.run_until(Some(cancelled), &mut |_| {})).await;
        drop(cancel_guard);
        done?
    }

    /// Runs the pull until it finishes or the sender of `cancelled` is dropped.
    pub(super) fn run_until(
        &self,
        cancelled: Option<oneshot::Receiver<()>>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Imported, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error| Failure::new(PullErrorKind::Node, format!("cannot start Tokio: {error}")))?;
        let done = runtime.block_on(async {
            tokio::select! {
                done = self.execute(progress) => done,
                Some(_) = async { Some(cancelled?.await) } => Err(Failure::new(PullErrorKind::Node, "the pull was cancelled")),
            }
        });
        // Do not wait for a DNS lookup that is still in progress.
        runtime.shutdown_background();
        done
    }

    #[cfg(feature = "pull")]
    async fn execute(&self, progress: &mut dyn FnMut(Progress)) -> Result<Imported, Failure> {
        let mut failures: Vec<Failure> = Vec::new();
        // A fallback uplink may reach neither the mirror nor the proxy.
        for source in self.mirror.as_deref().into_iter().chain([self]) {
            let direct = source.proxy.is_some().then(|| Self { proxy: None, ..source.clone() });
            let known = failures.len();
            for source in [source].into_iter().chain(&direct) {
                match super::fetch::pull(self, source, progress).await {
                    Err(failure) if failure.may_succeed_elsewhere() => failures.push(failure),
                    result => return result,
                }
            }
            // The first route is the one that the configuration asks for.
            failures.truncate(known + 1);
        }

        // Only the registry knows that an image does not exist. The loop has tried it last.
        let telling = failures.iter().position(|failure| failure.why() != PullErrorKind::Unknown);
        Err(failures.swap_remove(telling.unwrap_or(failures.len() - 1)))
    }

    #[cfg(not(feature = "pull"))]
    async fn execute(&self, _: &mut dyn FnMut(Progress)) -> Result<Imported, Failure> {
        const REMEDY: &str = "import the image with `husk image import`, or add its directory to husk.imageSources";
        Err(Failure::new(PullErrorKind::Node, format!("this husk is built without registry support: {REMEDY}")))
    }
}

/// Omits the passwords.
impl fmt::Debug for Pull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pull").field("image", &self.image).field("logins", &self.logins).finish_non_exhaustive()
    }
}
