//! The exchange between the scan of the manifest directories and the releases, which choose the version of each file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_api::static_pod::StaticPod;
use husk_util::FileVersion;
use tokio::sync::watch;

use super::objects::FileObject;

/// Maximum time for which static pods wait for the choice. They must run even if the store does not respond.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(5);

/// The definitions in one version of a file.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) pods: Vec<Arc<FilePod>>,
    pub(crate) objects: Vec<Arc<FileObject>>,
    /// The digest of the bundle that has written the file.
    pub(crate) bundle: Option<String>,
}

/// A static pod that a file defines.
#[derive(Debug)]
pub(crate) struct FilePod {
    pub(crate) pod: StaticPod,
    /// The rank of a bundle's claim on the pod.
    pub(crate) rank: Option<i32>,
}

/// The files as one scan has found them.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Shipped {
    /// The files by name, with the prefix of their directory.
    pub(crate) files: BTreeMap<String, ShippedFile>,
    /// The prefixes of the directories that could be listed.
    pub(crate) listed: Vec<&'static str>,
    /// Whether no file was being written, renamed or removed.
    pub(crate) is_settled: bool,
    /// The version of the bundles' directory, which changes with every command about a bundle.
    pub(crate) bundle_dir: Option<FileVersion>,
}

#[derive(Debug)]
pub(crate) struct ShippedFile {
    /// The last valid version that this run of the agent has read.
    pub(crate) contents: Option<Arc<Contents>>,
    /// The first reason why the present version is not used.
    pub(crate) problem: Option<String>,
    /// The directory against which the paths of its images are resolved.
    pub(crate) base: PathBuf,
    /// Whether the file has just disappeared, as it does during a rename.
    pub(crate) is_missing: bool,
}

impl PartialEq for ShippedFile {
    fn eq(&self, other: &Self) -> bool {
        self.contents.as_ref().map(Arc::as_ptr) == other.contents.as_ref().map(Arc::as_ptr)
            && (&self.problem, self.is_missing) == (&other.problem, other.is_missing)
    }
}

/// The definitions that must be in effect.
#[derive(Debug, Default)]
pub(crate) struct Choice {
    /// The latest scan that the choice takes into account.
    pub(crate) shipped: Arc<Shipped>,
    /// A file that is not among these is used as it is.
    pub(crate) files: BTreeMap<String, Arc<Contents>>,
}

/// The end of a [`channel`] that the scan uses.
#[derive(Debug)]
pub(crate) struct Offers {
    shipped: watch::Sender<Arc<Shipped>>,
    pub(crate) choice: watch::Receiver<Arc<Choice>>,
}

/// The end of a [`channel`] that the releases use.
pub(crate) struct Chooser {
    pub(crate) shipped: watch::Receiver<Arc<Shipped>>,
    pub(crate) choice: watch::Sender<Arc<Choice>>,
}

pub(crate) fn channel() -> (Offers, Chooser) {
    let shipped = watch::Sender::default();
    let choice = watch::Sender::default();
    let shipments = shipped.subscribe();

    (Offers { shipped, choice: choice.subscribe() }, Chooser { shipped: shipments, choice })
}

impl Offers {
    /// Publishes a scan if it differs from the last one, and returns the choice for it.
    pub(crate) async fn offer(&mut self, shipped: Shipped) -> Arc<Choice> {
        if **self.shipped.borrow() != shipped {
            let shipped = Arc::new(shipped);
            self.shipped.send_replace(shipped.clone());

            let answer = self.choice.wait_for(|choice| Arc::ptr_eq(&choice.shipped, &shipped));
            let _ = tokio::time::timeout(CHOICE_TIMEOUT, answer).await;
        }
        self.choice.borrow_and_update().clone()
    }
}
