//! The agent's files that have spares: keys, credentials, managed settings and trusted keys.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use husk_apiserver::Credentials;
use husk_node::KubeletConfig;
use husk_util::data_dir::{ENTRIES, Spare, is_pem};
use husk_util::spare;
use husk_util::spare::{Removal, Writer};

use crate::paths::is_reserved_for_node;

/// The locations of the files that have spares.
#[derive(Clone)]
pub(crate) struct ProtectedFiles {
    pub(crate) data_dir: PathBuf,
    pub(crate) credentials: Option<PathBuf>,
    trusted_keys: Vec<PathBuf>,
}

impl ProtectedFiles {
    pub(crate) fn new(node: &KubeletConfig, credentials: Option<PathBuf>) -> Self {
        Self {
            data_dir: node.data_dir.clone(),
            credentials,
            trusted_keys: node.trusted_keys.clone().unwrap_or_default(),
        }
    }

    /// Repairs all files, and updates their spares.
    pub(crate) fn protect(&self) {
        self.protect_credentials();
        if let Err(error) = husk_images::protect_images(&self.data_dir) {
            tracing::warn!(%error, "cannot verify the image store");
        }
    }

    pub(super) fn protect_credentials(&self) {
        protect_keys(&self.data_dir, &self.trusted_keys);

        let Some(dir) = &self.credentials else { return };
        spare::protect_directory(dir, Writer::User, &mut || {
            // `husk kubeconfig` creates a new pair if both are removed.
            let pair = [Credentials::CERTIFICATE, Credentials::KEY].map(|name| dir.join(name));
            let is_removed = pair.iter().all(|path| matches!(path.try_exists(), Ok(false)));
            let removal = if is_removed { Removal::IsIntended } else { Removal::IsDamage };
            pair.iter().for_each(|path| spare::protect(path, removal, is_pem));

            let is_list = |text: &str| text.len() <= 64 || text.contains(char::is_whitespace);
            spare::protect(&dir.join(Credentials::TOKENS), Removal::IsIntended, is_list);
        });
    }
}

/// Repairs the keys, the cluster credentials and the managed settings of a node, and updates their spares.
pub(crate) fn protect_keys(data_dir: &Path, trusted_keys: &[PathBuf]) {
    protect_node(data_dir);
    for board in fs::read_dir(data_dir.join("boards")).into_iter().flatten().map_while(Result::ok) {
        protect_node(&board.path());
    }
    crate::managed::protect(data_dir);

    let is_key = |name: &OsStr| Path::new(name).extension().is_some_and(|it| it.eq_ignore_ascii_case("pem"));
    for dir in trusted_keys.iter().filter(|dir| is_reserved_for_node(dir, data_dir) && dir.is_dir()) {
        spare::protect_user_files(dir, is_key);
    }
}

/// Protects the data directory of the node, or that of one of its microcontrollers.
fn protect_node(data_dir: &Path) {
    protect_entries(data_dir, data_dir);
    protect_entries(data_dir, &data_dir.join("cluster"));
}

/// Protects the files of one directory in `data_dir`.
fn protect_entries(data_dir: &Path, dir: &Path) {
    spare::protect_directory(dir, Writer::Agent, &mut || {
        for entry in ENTRIES {
            let Some(Spare { removal, is_valid }) = entry.spare else { continue };
            let path = data_dir.join(entry.path);
            if path.parent() == Some(dir) {
                spare::protect(&path, removal, is_valid);
            }
        }
    });
}
