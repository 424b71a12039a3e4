//! Sources of pods and objects other than the API: manifest files and bundles.

pub(crate) mod bundles;
pub(crate) mod contents;
mod dir_watcher;
pub(crate) mod objects;
pub(crate) mod owners;
pub(crate) mod rehearsals;
pub(crate) mod static_pods;
