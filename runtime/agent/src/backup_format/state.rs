//! The store's part of a backup, in the postcard format.

use std::io;
use std::sync::Arc;

use husk_core::record::PodRecord;
use serde::{Deserialize, Serialize};

use super::invalid;

/// Small files, by their paths in the data directory.
pub(crate) type Attachments = Vec<(Arc<str>, Arc<[u8]>)>;

/// The contents of a store at one moment.
#[derive(Deserialize, Serialize)]
pub(crate) struct State {
    pub(crate) objects: Vec<SavedObject>,
    pub(crate) records: Vec<(Arc<str>, Arc<[u8]>)>,
    pub(crate) facts: Vec<(Arc<str>, Arc<[u8]>)>,
    /// Encoded after the other fields, where release 3 ignores it.
    #[serde(skip)]
    pub(crate) attachments: Attachments,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct SavedObject {
    pub(crate) resource: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: Arc<str>,
    pub(crate) body: Arc<[u8]>,
}

/// Encodes a part of a [`State`].
pub(crate) fn encode(part: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_allocvec(part).map_err(|error| invalid(error.to_string()))
}

impl State {
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        encode(&(self, &self.attachments))
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let damaged = |_| invalid("its objects are damaged");
        let (mut state, rest): (Self, _) = postcard::take_from_bytes(bytes).map_err(damaged)?;
        if !rest.is_empty() {
            state.attachments = postcard::from_bytes(rest).map_err(damaged)?;
        }

        match state.records.iter().find(|(_, record)| PodRecord::from_bytes(record).is_err()) {
            Some((uid, _)) => Err(invalid(format!("the record of pod {uid} is damaged or needs a newer husk"))),
            None => Ok(state),
        }
    }
}
