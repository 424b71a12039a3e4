//! The stores and credentials of a gateway's microcontrollers.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use husk_store::{Opened, Options, Store};

use super::create;
use super::writer::Writer;
use crate::backup_format::state::Attachments;
use crate::backup_format::{BOARDS, CLUSTER, FIRMWARE_RECORD, STATE};
use crate::state::boot::boot;
use crate::state::encryption;

/// The stores of the configured boards by name. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct BoardStores(Arc<Mutex<Vec<NamedStore>>>);

type NamedStore = (String, Weak<Store>);

impl BoardStores {
    /// Registers the store of a board. A dangling reference stands for a store that is not open yet.
    #[cfg(feature = "microcontrollers")]
    pub(crate) fn set(&self, name: &str, store: Weak<Store>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(known, _)| known != name);
        all.push((name.to_owned(), store));
    }

    fn all(&self) -> Vec<NamedStore> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the store of a board. That of a board which is not configured stays open until it is dropped.
    pub(super) fn get(&self, data_dir: &Path, name: &str) -> io::Result<Arc<Store>> {
        if let Some((_, store)) = self.all().iter().find(|(known, _)| known == name) {
            let closed = || io::Error::new(io::ErrorKind::ResourceBusy, "its store is not open; see the agent's log");
            return store.upgrade().ok_or_else(closed);
        }

        let dir = data_dir.join(BOARDS).join(name);
        if !dir.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Arc::new(open(&dir, Options::new(boot()))?.store))
    }
}

/// Opens or creates the store in a board's directory.
pub(crate) fn open(dir: &Path, options: Options) -> io::Result<Opened> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let opened = encryption::open(&dir.join("state.db"), options, husk_update::is_on_trial());
    opened.map_err(|error| io::Error::other(error.to_string()))
}

/// Returns the objects and the files of all boards, including those that are not configured at present.
pub(super) fn capture(writer: &mut Writer<'_>, stores: &BoardStores) -> io::Result<Attachments> {
    let mut dirs = writer.list(BOARDS);
    for (name, _) in stores.all() {
        let dir = format!("{BOARDS}/{name}");
        if !dirs.contains(&dir) {
            dirs.push(dir);
        }
    }

    let mut attachments = Attachments::new();
    for dir in dirs {
        let name = &dir[BOARDS.len() + 1..];
        match writer.retries.run(|| stores.get(writer.data_dir, name)) {
            Ok(store) => {
                let mut state = Vec::new();
                create::capture(writer, &store, name).write(&mut state)?;
                attachments.push((format!("{dir}/{STATE}").into(), state.into()));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => writer.missing.push(format!("the objects of node {name}: {error}")),
        }

        let mut files = writer.list(&format!("{dir}/{CLUSTER}"));
        files.push(format!("{dir}/{FIRMWARE_RECORD}"));
        for path in files {
            if let Some(bytes) = writer.read(&path) {
                attachments.push((path.into(), bytes.into()));
            }
        }
    }
    Ok(attachments)
}
