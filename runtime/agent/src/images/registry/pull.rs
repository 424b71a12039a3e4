//! The order to pull one image: all that whoever carries it out has to know.

use std::fmt;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::config::Registries;
use super::failure::{PullFailure, WhyNot};
use super::keyring::{Keyring, Login};
use crate::images::{ImageStore, Imported, Reference, files};

/// Bytes of a file with certificates: those of all the world are a quarter of that.
const MOST_CERTIFICATES: u64 = 1 << 20;

/// An image that is to be pulled into a store.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pull {
    /// Its name, completed.
    pub(super) image: String,
    /// The folder of the store.
    pub(super) store: PathBuf,
    /// Without TLS.
    pub(super) insecure: bool,
    /// Who may vouch for the registry.
    pub(super) ca: Option<String>,
    /// What it may be told, in this order.
    pub(super) logins: Vec<Login>,
    /// What of the credentials could not be used.
    pub(super) problems: Vec<String>,
    /// So long it has to answer.
    pub(super) answer: Duration,
    /// So long nothing may come of what it sends.
    pub(super) idle: Duration,
}

/// How far a pull is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Bytes that are there.
    pub done: u64,
    /// Bytes that were not there at the beginning.
    pub total: u64,
}

impl Pull {
    /// Looks up what is said of the image's registry; waits for the disk.
    ///
    /// # Errors
    /// A file that the configuration names can't be used, or this node takes images of signed bundles only.
    pub fn new(
        store: &ImageStore,
        image: &Reference,
        registries: &Registries,
        keys: &Keyring,
    ) -> Result<Self, PullFailure> {
        store.allows(Path::new(&image.to_string()), None)?;
        let known = registries.of(image.registry());
        let node = |message: String| PullFailure::new(WhyNot::Node, message);
        let folder = std::path::absolute(store.folder());
        let folder = folder.map_err(|error| PullFailure::of_disk(store.folder(), &error))?;
        let ca = known.ca_file.as_ref().map(|path| {
            let wrong = |what: String| node(format!("caFile of registry {}: {}: {what}", known.host, path.display()));
            let text = files::read(path, MOST_CERTIFICATES).map_err(|error| wrong(error.to_string()))?;
            let text = String::from_utf8(text).map_err(|_| wrong("no certificates in PEM".into()))?;
            let has_some = text.contains("-----BEGIN CERTIFICATE-----");
            if has_some { Ok(text) } else { Err(wrong("no certificates in PEM".into())) }
        });
        let mut keys = keys.clone();
        registries.credentials.iter().for_each(|path| keys.add_file(path));
        Ok(Self {
            image: image.to_string(),
            store: folder,
            insecure: known.insecure,
            ca: ca.transpose()?,
            logins: keys.of(image),
            problems: keys.problems().to_vec(),
            answer: registries.patience,
            idle: registries.patience,
        })
    }

    /// The registry has no longer than this to say whether it has the image.
    #[must_use]
    pub(crate) fn answered_within(mut self, longest: Duration) -> Self {
        self.answer = self.answer.min(longest);
        self
    }

    /// Does it. What was fetched stays if it fails.
    ///
    /// # Errors
    /// Why it can't be done.
    pub fn run(&self, progress: &mut dyn FnMut(Progress)) -> Result<Imported, PullFailure> {
        self.run_until(std::future::pending(), progress)
    }

    /// The same in a thread of this process. Whoever gives this up ends it.
    pub(crate) async fn run_here(self) -> Result<Imported, PullFailure> {
        let (wanted, unwanted) = oneshot::channel::<()>();
        let nobody_needs_it = async {
            let _ = unwanted.await;
        };
        let done = crate::task::spawn_blocking(move || self.run_until(nobody_needs_it, &mut |_| {})).await;
        drop(wanted);
        done?
    }

    /// The same, until nobody needs it any more.
    pub(super) fn run_until(
        &self,
        nobody_needs_it: impl Future<Output = ()>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Imported, PullFailure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| PullFailure::new(WhyNot::Node, format!("can't start: {error}")))?;
        let done = runtime.block_on(async {
            tokio::select! {
                done = self.carry_out(progress) => done,
                () = nobody_needs_it => Err(PullFailure::new(WhyNot::Node, "nobody needs the image any more")),
            }
        });
        // A name that is still being looked up is waited for by nobody.
        runtime.shutdown_background();
        done
    }

    #[cfg(feature = "pull")]
    async fn carry_out(&self, progress: &mut dyn FnMut(Progress)) -> Result<Imported, PullFailure> {
        super::fetch::pull(self, progress).await
    }

    #[cfg(not(feature = "pull"))]
    async fn carry_out(&self, _: &mut dyn FnMut(Progress)) -> Result<Imported, PullFailure> {
        const REMEDY: &str = "import the image with `husk image import`, or name a folder with it in husk.imageSources";
        Err(PullFailure::new(WhyNot::Node, format!("this husk is built without pulling from registries: {REMEDY}")))
    }
}

/// Without passwords.
impl fmt::Debug for Pull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pull").field("image", &self.image).field("logins", &self.logins).finish_non_exhaustive()
    }
}
