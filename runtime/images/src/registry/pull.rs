//! A self-contained request to pull one image.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::config::Registries;
use super::failure::{Failure, PullErrorKind, PullFailure};
use super::keyring::{Keyring, Login};
use crate::code::metering_name;
use crate::{ImageStore, Imported, Reference, files};

/// Maximum size of a CA file in bytes. A full set of public root certificates is about a quarter of this.
const MAX_CA_FILE_BYTES: u64 = 1 << 20;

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
    /// The failure of an earlier pull of this name whose download was unusable.
    #[serde(default)]
    pub(crate) refused: Option<Failure>,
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
    /// Creates a request from the settings of the image's registry. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if a configured file is unusable, or if this node requires signatures and the registry is not listed.
    pub fn new(
        store: &ImageStore,
        image: &Reference,
        registries: &Registries,
        keys: &Keyring,
    ) -> Result<Self, PullFailure> {
        if !registries.is_configured(image.registry()) {
            store.check_signed(Path::new(&image.to_string()), None)?;
        }
        let dir = std::path::absolute(store.folder());
        let dir = dir.map_err(|error| PullFailure::from_io(store.folder(), &error))?;
        let metering = metering_name(store.metering()).to_owned();
        Ok(Self { store: dir, metering, ..Self::without_store(image, registries, keys)? })
    }

    /// Creates a request that has only the settings for reaching the registry.
    pub(super) fn without_store(
        image: &Reference,
        registries: &Registries,
        keys: &Keyring,
    ) -> Result<Self, PullFailure> {
        let config = registries.config_for(image.registry());
        let node = |message: String| PullFailure::new(PullErrorKind::Node, message);
        let ca = config.ca_file.as_ref().map(|path| {
            let wrong = |what: String| node(format!("caFile of registry {}: {}: {what}", config.host, path.display()));
            let bytes = files::read(path, MAX_CA_FILE_BYTES).map_err(|error| wrong(error.to_string()))?;
            let text = husk_util::internal::pem::normalize(&bytes);
            let has_some = text.contains("-----BEGIN CERTIFICATE-----");
            if has_some { Ok(text) } else { Err(wrong("no certificates in PEM".into())) }
        });
        let mut keys = keys.clone();
        registries.credentials.iter().for_each(|path| keys.add_file(path));
        Ok(Self {
            image: image.to_string(),
            store: PathBuf::new(),
            insecure: config.insecure,
            ca: ca.transpose()?,
            logins: keys.lookup(image),
            problems: keys.problems().to_vec(),
            answer: registries.patience,
            idle: registries.patience,
            trusted_keys: Vec::new(),
            metering: String::new(),
            refused: None,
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
        let done = husk_engine::task::spawn_blocking(move || self.run_until(Some(cancelled), &mut |_| {})).await;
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
        super::fetch::pull(self, progress).await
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
